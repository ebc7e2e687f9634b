//! The client library's scripts, blocking pops, streams and subscriptions, on real clusters whose nodes are killed or hang.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::blocking::{Client, Subscription};
use quorate_client::resp::Reply;
use quorate_client::slots::slot_of;
use quorate_client::{Command, Consumer, End, EntryId, Error, Event, Message, Options, Script, Topic, Wait};
use rustix::process::Signal;

use crate::support::{Cluster, ask, bulk, until};

/// Longer than any recovery, so an error within this time is a bug.
const DEADLINE: Duration = Duration::from_secs(60);
const BRIEFLY: Wait = Wait::For(Duration::from_millis(50));

fn connect(cluster: &Cluster) -> Client {
    let client = Client::connect(cluster.addrs(), Options::default().deadline(DEADLINE)).unwrap();
    for node in 0..cluster.nodes.len() {
        until("the node has streams", || {
            ask(&mut cluster.client(node), "XLEN none") == Reply::Int(0)
        });
    }
    client
}

/// How many of a node's clients are blocked.
fn blocked(cluster: &Cluster, node: usize) -> usize {
    let Reply::Bulk(info) = ask(&mut cluster.client(node), "INFO clients") else {
        panic!("no INFO");
    };
    let info = String::from_utf8_lossy(&info);
    let count = info
        .lines()
        .find_map(|line| line.strip_prefix("blocked_clients:"));
    count.unwrap().parse().unwrap()
}

fn wait_blocked(cluster: &Cluster, node: usize, count: usize) {
    until("so many clients are blocked", || blocked(cluster, node) == count);
}

fn next(subscription: &mut Subscription) -> Event {
    subscription.receive_within(DEADLINE).unwrap().unwrap()
}

fn message(topic: &Topic, channel: &'static str, payload: &'static str) -> Event {
    Event::Message(Message {
        topic: topic.clone(),
        channel: channel.into(),
        payload: payload.into(),
    })
}

#[test]
fn typed_commands_work() {
    let cluster = Cluster::alone();
    let client = connect(&cluster);
    let add = Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
    let call = add.call().key("n").arg("2");
    assert_eq!(
        [client.eval(&call), client.eval(&call)],
        [Ok(Reply::Int(2)), Ok(Reply::Int(4))]
    );
    client.command(&Command::plain("SCRIPT").arg("FLUSH")).unwrap();
    assert_eq!(client.eval(&call), Ok(Reply::Int(6)));
    assert_eq!(client.transaction(&[call.command()]), Ok(vec![Reply::Int(8)]));
    let get = Script::read_only("return redis.call('GET', KEYS[1])");
    assert_eq!(client.eval(&get.call().key("n")), Ok(bulk("8")));
    assert_eq!(client.eval(&Script::new("return 7").call()), Ok(Reply::Int(7)));
    let sly = Script::new("redis.call('INCR', KEYS[1]) return redis.error_reply('NOSCRIPT mine')");
    for runs in 1..=2 {
        assert!(matches!(
            client.eval(&sly.call().key("runs")),
            Err(Error::Refused(_))
        ));
        assert_eq!(client.increment("runs", 0), Ok(runs));
    }

    for wait in [Wait::No, BRIEFLY] {
        assert_eq!(client.pop(["{l}1"], End::Left, wait), Ok(None));
        for element in ["a", "b"] {
            client.push("{l}1", End::Right, element).unwrap();
        }
        assert_eq!(
            client.pop_and_push(("{l}1", End::Right), ("{l}2", End::Left), wait),
            Ok(Some("b".into()))
        );
        for (key, element) in [("{l}2", "b"), ("{l}1", "a")] {
            assert_eq!(
                client.pop(["{l}2", "{l}1"], End::Left, wait),
                Ok(Some((key.into(), element.into())))
            );
        }
        client
            .command(
                &Command::write("ZADD")
                    .key("z")
                    .arg("1")
                    .arg("low")
                    .arg("inf")
                    .arg("high"),
            )
            .unwrap();
        assert_eq!(
            client.pop_scored(["z"], End::Right, wait),
            Ok(Some(("z".into(), "high".into(), f64::INFINITY)))
        );
    }

    let ids = ["1", "2", "3"].map(|value| client.stream_add("s", [("n", value)]).unwrap());
    let all = client.stream_range("s", .., 10).unwrap();
    assert_eq!(
        (all[2].id, &all[2].fields[..]),
        (ids[2], &[("n".into(), "3".into())][..])
    );
    assert_eq!(client.stream_range("s", ids[1]..ids[2], 10).unwrap(), all[1..2]);
    assert_eq!(
        client.stream_read("s", ids[0], 1, Wait::Forever).unwrap(),
        all[1..2]
    );
    assert_eq!(client.stream_read("s", ids[2], 1, BRIEFLY).unwrap(), []);
    assert_eq!(
        [0; 2].map(|_| client.group_create("s", "g", EntryId::ZERO)),
        [Ok(true), Ok(false)]
    );
    let [first, second] = ["first", "second"].map(|name| Consumer::new("s", "g", name));
    assert_eq!(client.group_read(&first, 10, BRIEFLY).unwrap(), all);
    assert_eq!(client.group_acknowledge(&first, [ids[1]]), Ok(1));
    assert_eq!(client.stream_trim("s", 2), Ok(1));
    let pending = client.group_pending(&first, EntryId::ZERO, 10).unwrap();
    assert_eq!(
        (pending[0].id, pending[0].fields.len(), &pending[1..]),
        (ids[0], 0, &all[2..])
    );
    assert_eq!(
        client.group_claim(&second, Duration::ZERO, EntryId::ZERO, 10),
        Ok((all[2..].to_vec(), None))
    );
    assert_eq!(
        (client.stream_length("s"), client.stream_last_id("s")),
        (Ok(2), Ok(ids[2]))
    );

    let (channel, pattern) = (Topic::channel("news"), Topic::pattern("old*"));
    let mut subscription = client.subscribe([channel.clone()]).unwrap();
    assert_eq!(client.publish("news", "1"), Ok(1));
    subscription.add(pattern.clone()).unwrap();
    assert!(matches!(
        subscription.add(Topic::channel([0; 70_000])),
        Err(Error::Refused(_))
    ));
    assert_eq!(next(&mut subscription), message(&channel, "news", "1"));
    subscription.remove(&channel);
    client.publish("news", "2").unwrap();
    client.publish("olds", "3").unwrap();
    assert_eq!(next(&mut subscription), message(&pattern, "olds", "3"));
    assert!(matches!(
        client.command(&Command::read("SUBSCRIBE").arg("news")),
        Err(Error::Refused(_))
    ));
}

#[test]
fn a_pop_that_waits_holds_nothing_else_up_and_ends_with_its_future() {
    let cluster = Cluster::alone();
    connect(&cluster);
    let options = Options::default().deadline(DEADLINE).in_flight_max(1);
    let client = Client::connect(cluster.addrs(), options).unwrap();
    let raw = Command::write("BLMPOP").arg("0").arg("1").arg("jobs").arg("LEFT");
    thread::scope(|scope| {
        let popped = scope.spawn(|| client.command(&raw));
        wait_blocked(&cluster, 0, 1);
        client.push("jobs", End::Left, "a").unwrap();
        assert_eq!(
            popped.join().unwrap(),
            Ok(Reply::Array(vec![bulk("jobs"), Reply::Array(vec![bulk("a")])]))
        );
    });
    let dropped = client.run(async |client| {
        let client = client.clone();
        let pop = tokio::spawn(async move { client.pop(["jobs"], End::Left, Wait::Forever).await });
        for count in [1, 0] {
            let since = std::time::Instant::now();
            while blocked(&cluster, 0) != count {
                assert!(since.elapsed() < DEADLINE, "{count} are to be blocked");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            pop.abort();
        }
        Ok(())
    });
    dropped.unwrap();
    client.push("jobs", End::Left, "b").unwrap();
    assert_eq!(
        client.pop(["jobs"], End::Left, Wait::No),
        Ok(Some(("jobs".into(), "b".into())))
    );
}

#[test]
fn each_job_is_made_and_taken_once_while_leaders_are_killed() {
    const JOBS: i64 = 240;
    const WORKERS: usize = 3;
    let mut cluster = Cluster::start(3, &[]);
    let client = connect(&cluster);
    client.group_create("{q}log", "g", EntryId::ZERO).unwrap();
    let (taken, received) = mpsc::channel::<(bool, Bytes)>();
    let mut threads = Vec::new();
    for (worker, is_of_list) in (0..WORKERS).flat_map(|worker| [(worker, true), (worker, false)]) {
        let (client, taken) = (client.clone(), taken.clone());
        let me = Consumer::new("{q}log", "g", worker.to_string());
        threads.push(thread::spawn(move || {
            loop {
                let job = if is_of_list {
                    client
                        .pop(["{q}jobs"], End::Left, Wait::Forever)
                        .unwrap()
                        .unwrap()
                        .1
                } else {
                    client.group_read(&me, 1, Wait::Forever).unwrap()[0].fields[0]
                        .1
                        .clone()
                };
                if job == "end" {
                    break;
                }
                taken.send((is_of_list, job)).unwrap();
            }
        }));
    }
    let maker = client.clone();
    threads.push(thread::spawn(move || {
        let make = Script::new(
            "local n = redis.call('INCR', KEYS[1]) \
             redis.call('RPUSH', KEYS[2], n) redis.call('XADD', KEYS[3], '*', 'n', n) return n",
        );
        let call = make.call().key("{q}count").key("{q}jobs").key("{q}log");
        (1..=JOBS).for_each(|n| assert_eq!(maker.eval(&call), Ok(Reply::Int(n))));
    }));
    let (mut jobs, mut killed) = (Vec::new(), None::<usize>);
    for count in 1..=2 * JOBS {
        let (is_of_list, job) = received.recv_timeout(DEADLINE).unwrap();
        jobs.push((is_of_list, String::from_utf8_lossy(&job).parse::<i64>().unwrap()));
        if count % 80 == 0 {
            if let Some(node) = killed.take() {
                cluster.nodes[node].start();
                cluster.wait_ready();
            } else {
                let leader = cluster.wait_leader_of(slot_of(b"q"));
                cluster.nodes[*killed.insert(leader)].kill();
            }
        }
    }
    for _ in 0..WORKERS {
        client.push("{q}jobs", End::Right, "end").unwrap();
        client.stream_add("{q}log", [("n", "end")]).unwrap();
    }
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    jobs.sort_unstable();
    let wanted = [false, true].map(|is_of_list| (1..=JOBS).map(move |n| (is_of_list, n)));
    assert_eq!(jobs, Vec::from_iter(wanted.into_iter().flatten()));
    assert_eq!(received.try_iter().count(), 0);
}

#[test]
fn subscriptions_and_waits_leave_a_node_that_is_killed_or_hangs() {
    let mut cluster = Cluster::start(3, &[]);
    let client = connect(&cluster);
    let topic = Topic::channel("news");
    for signal in [Signal::KILL, Signal::STOP] {
        // A client subscribes on the only node that it was given, and learns of the leaders there.
        let node = (cluster.wait_leader_of(0) + 1) % 3;
        let subscriber = Client::connect(
            [cluster.nodes[node].addr()],
            Options::default().deadline(DEADLINE),
        );
        let mut subscription = subscriber.unwrap().subscribe([topic.clone()]).unwrap();
        cluster.nodes[node].signal(signal);
        assert_eq!(next(&mut subscription), Event::Gap);
        for payload in ["1", "2"] {
            client.publish("news", payload).unwrap();
            assert_eq!(next(&mut subscription), message(&topic, "news", payload));
        }
        cluster.nodes[node].kill();
        cluster.nodes[node].start();
        cluster.wait_ready();
    }

    // The entry is added before the read is repeated, where `$` would stand for it.
    let read = Command::read("XREAD")
        .arg("BLOCK")
        .arg("0")
        .arg("STREAMS")
        .arg("s")
        .arg("$");
    let (sender, received) = mpsc::channel();
    let reader = client.clone();
    thread::spawn(move || sender.send(reader.command(&read)));
    let mut holder = None;
    until("the read is blocked", || {
        holder = (0..3).find(|node| blocked(&cluster, *node) == 1);
        holder.is_some()
    });
    cluster.nodes[holder.unwrap()].signal(Signal::STOP);
    let id = client.stream_add("s", [("a", "b")]).unwrap();
    let entry = Reply::Array(vec![
        bulk(&id.to_string()),
        Reply::Array(vec![bulk("a"), bulk("b")]),
    ]);
    let stream = Reply::Array(vec![bulk("s"), Reply::Array(vec![entry])]);
    assert_eq!(
        received.recv_timeout(DEADLINE).unwrap(),
        Ok(Reply::Array(vec![stream]))
    );
}
