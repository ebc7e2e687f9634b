//! Commands on large keys run as jobs on a thread pool, so that they do not hold up the event loop.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use quorate::client::{Client, Reply};
use rustix::process::Signal;

use crate::support::{Cluster, ask, bulk, metric, ok, until};

const PATIENCE: Duration = Duration::from_secs(120);

fn connect(cluster: &Cluster, node: usize, database: u8) -> Client {
    let mut client = Client::connect(&cluster.nodes[node].addr(), PATIENCE).unwrap();
    until("the database can be used", || {
        ask(&mut client, &format!("SELECT {database}")) == ok()
            && ask(&mut client, "SCARD none") == Reply::Int(0)
    });
    client
}

/// A connection to database 1 that can send ahead.
struct Piped {
    sender: TcpStream,
    replies: Client,
}

impl Piped {
    fn to(cluster: &Cluster) -> Self {
        let (sender, _) = connect(cluster, 0, 1).into_socket();
        let replies = Client::over(sender.try_clone().unwrap(), &cluster.nodes[0].addr(), PATIENCE);
        Self { sender, replies }
    }
}

/// Sends commands without waiting for each, and demands that none fails.
fn pipeline(client: &mut Piped, commands: &[String]) {
    for part in commands.chunks(500) {
        client
            .sender
            .write_all((part.join("\r\n") + "\r\n").as_bytes())
            .unwrap();
        for _ in part {
            let reply = client.replies.receive().unwrap();
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
    }
}

/// Adds so many elements, a thousand at a time.
fn fill(client: &mut Piped, head: &str, count: usize, element: fn(usize) -> String) {
    for first in (0..count).step_by(1000) {
        let elements: Vec<_> = (first..first + 1000).map(element).collect();
        pipeline(client, &[format!("{head} {}", elements.join(" "))]);
    }
}

fn total(cluster: &Cluster, name: &str) -> f64 {
    cluster.nodes.iter().map(|node| metric(node, name)).sum()
}

#[test]
fn jobs_apply_a_long_command_on_all_replicas_and_it_survives_a_kill() {
    let mut cluster = Cluster::start(3, &["--request-timeout-ms=50000"]);
    let mut client = Piped::to(&cluster);
    for first in (0..4000).step_by(100) {
        let members: Vec<_> = (first..first + 100).map(|n| format!("m{n}")).collect();
        pipeline(&mut client, &[format!("SADD s {}", members.join(" "))]);
    }
    pipeline(
        &mut client,
        &["MULTI", "INCR runs", "COPY s c", "EXEC"].map(String::from),
    );
    until("each node has had a job", || {
        cluster
            .nodes
            .iter()
            .all(|node| metric(node, "store_apply_jobs_total") > 0.0)
    });
    cluster.restart();
    let mut client = connect(&cluster, 1, 1);
    assert_eq!(ask(&mut client, "GET runs"), bulk("1"));
    assert_eq!(ask(&mut client, "SINTERCARD 2 s c"), Reply::Int(4000));
}

#[test]
fn long_reads_are_jobs_and_keep_their_place_in_a_pipeline_on_every_node() {
    const COUNT: usize = 50_000;
    let cluster = Cluster::start(3, &["--request-timeout-ms=50000"]);
    fill(&mut Piped::to(&cluster), "RPUSH l", COUNT, |n| format!("{n:020}"));
    let all: Vec<_> = (0..COUNT).map(|n| bulk(&format!("{n:020}"))).collect();
    for node in 0..3 {
        let (mut sender, _) = connect(&cluster, node, 1).into_socket();
        sender
            .write_all(b"LRANGE l 0 -1\r\nLLEN l\r\nRPOP l\r\n")
            .unwrap();
        let mut client = Client::over(sender, &cluster.nodes[node].addr(), PATIENCE);
        let left = COUNT - node;
        assert!(client.receive().unwrap() == Reply::Array(all[..left].to_vec()));
        assert_eq!(client.receive().unwrap(), Reply::Int(left as i64));
        assert_eq!(client.receive().unwrap(), all[left - 1]);
        assert!(matches!(ask(&mut client, "QUORATE DIGEST 1"), Reply::Array(parts) if parts.len() == 3));
    }
    until("the jobs are counted", || {
        total(&cluster, "store_medium_jobs_total") >= 3.0
    });
}

#[test]
fn a_node_that_was_killed_while_it_applied_an_entry_names_it() {
    let mut cluster = Cluster::alone();
    let mut client = Piped::to(&cluster);
    fill(&mut client, "RPUSH numbers", 300_000, |number| number.to_string());
    client
        .sender
        .write_all(&b"SORT numbers STORE sorted\r\n".repeat(20))
        .unwrap();
    let (node, said) = (&mut cluster.nodes[0], "the last process ended while it applied");
    let trace = node.data.join("APPLYING");
    until("the node stands still in an entry", || {
        node.signal(Signal::STOP);
        let is_applying = trace.exists();
        node.signal(if is_applying { Signal::KILL } else { Signal::CONT });
        is_applying
    });
    node.kill();
    node.start();
    cluster.wait_ready();
    assert_eq!(
        ask(&mut connect(&cluster, 0, 1), "LLEN sorted"),
        Reply::Int(300_000)
    );

    // After a stop, the next start says nothing.
    cluster.nodes[0].signal(Signal::TERM);
    cluster.nodes[0].wait_exit(PATIENCE);
    cluster.nodes[0].start();
    cluster.wait_ready();
    let log = std::fs::read_to_string(cluster.nodes[0].log()).unwrap();
    let [line] = Vec::from_iter(log.lines().filter(|line| line.contains(said)))[..] else {
        panic!("{log}")
    };
    for part in [
        "SORT",
        "numbers",
        "sorted",
        "(db 1)",
        "start it with a higher limit",
    ] {
        assert!(line.contains(part), "{line}");
    }
}

#[test]
fn a_script_that_copies_a_large_value_for_ever_runs_out_of_time() {
    let cluster = Cluster::alone();
    let mut client = connect(&cluster, 0, 1);
    let grow = "for _ = 1, 20 do redis.call('RPUSH', 'list', string.rep('x', 2^20)) end";
    assert_eq!(
        client
            .command(&["EVAL", grow, "1", "list"].map(str::as_bytes))
            .unwrap(),
        Reply::Nil
    );
    let copy = "while true do redis.call('COPY', 'list', 'copy', 'REPLACE') end";
    let reply = client
        .command(&["EVAL", copy, "2", "list", "copy"].map(str::as_bytes))
        .unwrap();
    assert!(
        matches!(&reply, Reply::Error(text) if text.contains("script_timeout_ms")),
        "{reply:?}"
    );
    assert_eq!(ask(&mut client, "EXISTS copy"), Reply::Int(0));
}
