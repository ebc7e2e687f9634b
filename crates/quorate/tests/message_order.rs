//! Subscribers get messages in the order of their commands, whichever shards, nodes and workers these go through.

use crate::queues::Line;
use crate::support::Cluster;

const MESSAGES: u64 = 120;

/// A machine that stalls for seconds may make a command fail, or disconnect a subscriber. The run is then repeated.
const RUNS_MAX: usize = 5;

const COUNT: &str =
    "redis.call('set',KEYS[1],1);return(redis.call('publish',KEYS[2],redis.call('incr',KEYS[2])))";

/// Has `publish` send the numbers up to [`MESSAGES`] on a channel, and demands that two subscribers on each node get them in
/// order. `publish` returns whether all its commands have succeeded.
fn expect_in_order(cluster: &Cluster, name: &str, publish: impl Fn(&str) -> bool) {
    for run in 0..RUNS_MAX {
        let channel = format!("{name}{run}");
        let subscribe = |nth: usize| {
            let mut line = Line::open(cluster, nth % 3, 0);
            let command = if nth < 3 { "SUBSCRIBE" } else { "PSUBSCRIBE" };
            assert!(line.send(&format!("{command} {channel}")).read().ends_with(":1"));
            line
        };
        let mut subscribers: Vec<Line> = (0..6).map(subscribe).collect();
        let has_all = |line: &mut Line| {
            (1..=MESSAGES).all(|number| {
                let message = line.read();
                let is_next = message.ends_with(&format!(" {channel} {number}"));
                assert!(is_next || message.is_empty(), "{message} instead of {number}");
                is_next
            })
        };
        if publish(&channel) && subscribers.iter_mut().all(has_all) {
            return;
        }
    }
    panic!("{name}: each run has lost a command or a subscriber");
}

#[test]
fn no_subscriber_sees_a_step_backwards() {
    let cluster = Cluster::start(3, &["--workers", "3"]);
    // Four clients run a script that sets a new key, counts, and publishes the count.
    expect_in_order(&cluster, "count", |channel| {
        let mut lines: Vec<Line> = (0..4).map(|nth| Line::open(&cluster, nth % 3, 0)).collect();
        (0..MESSAGES / 4).all(|round| {
            for (nth, line) in lines.iter_mut().enumerate() {
                line.send(&format!("EVAL \"{COUNT}\" 2 new{round}.{nth} {channel}"));
            }
            lines.iter_mut().all(|line| line.read().starts_with(':'))
        })
    });
    // One client publishes in a transaction over two slots, and again after the reply.
    expect_in_order(&cluster, "chain", |channel| {
        let mut line = Line::open(&cluster, 0, 0);
        (1..=MESSAGES).step_by(2).all(|number| {
            line.send(&format!(
                "MULTI\r\nSET a{number} 1\r\nSET b{number} 1\r\nPUBLISH {channel} {number}\r\nEXEC"
            ));
            let replies = [(); 5].map(|()| line.read());
            let next = format!("PUBLISH {channel} {}", number + 1);
            replies[4].starts_with("+OK +OK") && line.send(&next).read().starts_with(':')
        })
    });
}
