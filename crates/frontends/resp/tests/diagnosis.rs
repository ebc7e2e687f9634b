//! SLOWLOG, LATENCY, MONITOR, MEMORY USAGE, CLIENT REPLY and hot keys, by a clock that the tests set.

use quorate_proto::SAMPLED_ONE_IN;
use quorate_resp::latency::{Latencies, Throttle};
use quorate_resp::{ClientSession, LatencyEvent, SUBSCRIBER_BYTES_MAX};
use quorate_store::{ClientOutcome, RouteMode};
use quorate_testing::resp::encode;

use crate::client_support::{FakeStore, Harness, view};

struct Node {
    client: Harness,
    store: FakeStore,
    throttle: Throttle,
}

impl Node {
    fn new() -> Self {
        let view = view(&[0]);
        Self {
            store: FakeStore::new(view.routes.clone()),
            client: Harness::new(view, 1),
            throttle: Throttle::default(),
        }
    }

    /// The replies without their framing. The commands take `us`.
    fn taking(&mut self, us: u64, lines: &str) -> String {
        let replies = self.client.ask(&mut self.store, lines);
        let Harness {
            view,
            session,
            wall_ms,
            ..
        } = &mut self.client;
        let slow = (view.diagnosis.slow_us(), &mut self.throttle);
        let longest_us =
            std::mem::take(session.answered()).end(us, &mut Latencies::default(), slow, |slow| {
                view.diagnosis.log_slow(slow, Some(session), *wall_ms)
            });
        view.diagnosis
            .note_latency(LatencyEvent::Command, longest_us, *wall_ms);
        Vec::from_iter(replies.lines().filter(|line| !line.starts_with(['*', '$']))).join(" ")
    }

    fn say(&mut self, lines: &str) -> String {
        self.taking(0, lines)
    }

    fn feed(&self) -> String {
        String::from_utf8(self.client.view.diagnosis.take_feed(0).to_vec()).unwrap()
    }
}

#[test]
fn the_slow_log_has_the_beginning_of_what_was_slow() {
    let mut node = Node::new();
    node.taking(9_999, "CLIENT SETNAME me");
    node.client.send(&encode(&[b"SET", b"k", &[b'v'; 200]]));
    node.taking(10_000, "");
    let value = "v".repeat(128);
    assert_eq!(
        node.say("SLOWLOG GET"),
        format!(":0 :1700000000 :10000 SET k {value}... (72 more bytes) 127.0.0.1:5555 me")
    );
    assert_eq!(
        node.say("CONFIG SET slowlog-max-len 1 slowlog-log-slower-than 5"),
        "+OK"
    );
    node.taking(5, &format!("MGET{}", " k".repeat(40)));
    assert!(
        node.say("SLOWLOG GET -1")
            .ends_with("k ... (10 more arguments) 127.0.0.1:5555 me")
    );
    assert!(
        node.say("CONFIG SET slowlog-log-slower-than 7 slowlog-max-len 10001")
            .contains("between 0 and 10000")
    );
    assert_eq!(
        node.say("CONFIG GET slowlog*"),
        "slowlog-log-slower-than 5 slowlog-max-len 1"
    );
    node.taking(99_999, "CONFIG SET slowlog-log-slower-than -1\nSLOWLOG RESET");
    assert_eq!(node.say("SLOWLOG LEN"), ":0");
}

#[test]
fn those_that_had_to_wait_do_not_push_the_culprit_out() {
    let mut node = Node::new();
    node.taking(50_000, &format!("KEYS x\n{}", "GET k\n".repeat(500)));
    node.taking(100_000, "GET worse");
    assert_eq!(node.say("SLOWLOG LEN"), ":12");
    let log = node.say("SLOWLOG GET -1");
    assert!(log.contains("KEYS x") && log.contains("GET worse"), "{log}");
    node.say(&format!(
        "CONFIG SET slowlog-log-slower-than 0\n{}",
        "GET k\n".repeat(50)
    ));
    assert_eq!(node.say("SLOWLOG LEN"), ":63");
}

#[test]
fn latency_keeps_the_worst_of_each_second() {
    let mut node = Node::new();
    node.taking(900_000, "PING");
    assert_eq!(
        node.say("CONFIG SET latency-monitor-threshold 20\nLATENCY LATEST"),
        "+OK"
    );
    for ms in [40, 30, 19, 19, 20] {
        node.taking(ms * 1000, "PING");
        node.client.wall_ms += 500;
    }
    assert_eq!(
        node.say("LATENCY HISTORY command"),
        ":1700000000 :40 :1700000002 :20"
    );
    assert_eq!(node.say("LATENCY LATEST"), "command :1700000002 :20 :40");
    assert!(
        node.say("LATENCY DOCTOR")
            .contains("2 latency spikes, the worst of 40 ms")
    );
    assert_eq!(node.say("LATENCY GRAPH command").matches('#').count(), 75);
    assert_eq!(
        node.say("LATENCY RESET other\nLATENCY RESET\nLATENCY LATEST"),
        ":0 :1"
    );
}

#[test]
fn no_secret_is_logged_or_monitored() {
    let mut node = Node::new();
    node.client.view.diagnosis.switch_feed(true);
    let id = node.say("ONCE OPEN");
    node.say("CONFIG SET slowlog-log-slower-than 0");
    for command in [
        "ACL SETUSER ann on +@all ~* >sesame",
        "auth sesame",
        "AUTH ann sesame too many",
        "AUTHH sesame",
        "MULTI\nAUTH sesame\nDISCARD",
        "CONFIG SET slowlog-max-len 99 requirepass sesame",
        "QUORATE USERS ADD sesame",
        "COMMAND GETKEYS AUTH sesame",
        &format!("ONCE {id} 1 AUTH sesame"),
        &format!("ONCE {id} 1 SET k public"),
        &format!("ONCE STATUS {id} 1 k"),
        "HELLO 2 AUTH ann sesame",
    ] {
        node.say(command);
    }
    for shown in [node.feed(), node.say("SLOWLOG GET -1")] {
        assert!(shown.contains("public") && shown.contains("HELLO"), "{shown}");
        assert!(!shown.contains("sesame") && !shown.contains(&id), "{shown}");
    }
}

#[test]
fn the_feed_and_a_monitor_that_does_not_read_are_bounded() {
    let mut node = Node::new();
    node.say("PING");
    node.client.view.diagnosis.switch_feed(true);
    node.say("MONITOR\nECHO \"a\\r\\n\\x1b\\\"\"");
    assert_eq!(
        node.feed(),
        "1700000000.000000 [0 127.0.0.1:5555] \"ECHO\" \"a\\r\\n\\x1b\\\"\"\n"
    );
    node.say(&format!("EXISTS {}\n", "k".repeat(2000)).repeat(1200));
    let feed = node.feed();
    let dropped = 1201 - feed.lines().count();
    assert!(feed.len() < 1_100_000 && feed.ends_with(&format!("\"({dropped} commands not shown)\"\n")));
    let taken = (0..99)
        .take_while(|_| node.client.session.show(feed.as_bytes()))
        .count();
    assert_eq!(taken, SUBSCRIBER_BYTES_MAX >> 20);
}

#[test]
fn samples_miss_neither_loops_nor_short_connections() {
    let mut node = Node::new();
    for _ in 0..80 {
        node.say(&"GET one\nGET other\n".repeat(100));
    }
    for number in 0..8000 {
        node.client.session = ClientSession::new(1, String::new(), RouteMode::Proxy, 0).with_number(number);
        node.say("GET short");
    }
    let keys = node.client.view.diagnosis.hot_keys(node.client.wall_ms);
    assert_eq!(keys.len(), 3);
    assert!(
        keys.iter()
            .all(|key| (5000..11_000).contains(&(key.samples * SAMPLED_ONE_IN))),
        "{keys:?}"
    );
}

#[test]
fn only_the_replies_that_are_wanted_come_in_whatever_order_the_answers_do() {
    for (lines, replies) in [
        ("INCR a,CLIENT REPLY SKIP,INCR a,INCR a", ":1 :3"),
        ("CLIENT REPLY SKIP,CLIENT REPLY SKIP,NOPE,PING", "+PONG"),
        ("INCR a,CLIENT REPLY SKIP,INFO,INCR a", ":1 :2"),
        (
            "INCR a,CLIENT REPLY OFF,GET long,MGET a long,NOPE,CLIENT REPLY SKIP,INCR a,PING,CLIENT REPLY ON,GET a",
            ":1 +OK 2",
        ),
        (
            "CLIENT REPLY OFF,MULTI,RPUSH l x y,EXEC,LPOP l,RESET,LLEN l",
            "+RESET :1",
        ),
        ("CLIENT REPLY OFF,SUBSCRIBE news,PING", "subscribe news :1"),
    ] {
        for is_reversed in [false, true] {
            let mut node = Node::new();
            node.say("SETRANGE long 100000 x");
            node.client.line(&lines.replace(',', "\n"));
            let requests = node.client.take();
            let mut answers = Vec::from_iter(
                requests
                    .iter()
                    .map(|request| (request, node.store.answer(request, 1))),
            );
            if is_reversed {
                answers.reverse();
            }
            for (request, answer) in answers {
                node.client.complete(request, ClientOutcome::Done(answer));
            }
            assert_eq!(node.say(""), replies, "{lines}");
        }
    }
}

#[test]
fn memory_usage_follows_what_a_key_holds() {
    for (add, copies) in [
        ("APPEND k", 1),
        ("RPUSH k", 1),
        ("SADD k", 1),
        ("HSET k #", 1),
        ("HSETEX k EX 99 FIELDS 1 #", 1),
        ("ZADD k 1", 2),
        ("XADD k * f", 1),
    ] {
        let mut node = Node::new();
        assert_eq!(node.client.ask(&mut node.store, "MEMORY USAGE k"), "$-1\r\n");
        for count in 1..=200 {
            node.say(&format!("{} {count:0500}", add.replace('#', &count.to_string())));
            let least = match count {
                2 => 1000,
                200 => 100_000 * copies,
                _ => continue,
            };
            for samples in ["", "SAMPLES 0"] {
                let bytes: u64 = node.say(&format!("MEMORY USAGE k {samples}"))[1..]
                    .parse()
                    .unwrap();
                assert!(
                    (least..least * 5 / 4).contains(&bytes),
                    "{add}, {count} times: {bytes}"
                );
            }
        }
    }
}
