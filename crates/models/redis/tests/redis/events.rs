//! Keyspace notifications: commands must publish what a subscriber of Redis gets, in the same order.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::Bytes;
use quorate_model_redis::KeyEvents;
use quorate_proto::{Notification, Resp};
use quorate_random::Rng;

use super::{
    Beside, bits, blocking, databases, geo, hash, hyperloglog, key, line, list, set, sorted_set, string,
};

/// Commands of each generator.
const COMMANDS: u64 = 3_000;

/// The events of the commands of one case are compared together, since Redis may remove an expired key at any time. `pause`
/// lets a millisecond pass.
const CASES: &[&str] = &[
    "set s 1 ex 100",
    "set s 2 keepttl",
    "getex s ex 200",
    "getex s persist",
    "getex s persist",
    "getex s pxat 1",
    "set s 1 pxat 1; exists s",
    "set s 1; set s 2 xx pxat 1; exists s",
    "set s 1 nx pxat 1; exists s",
    "set s 1; expireat s 99999999999; expireat s 99999999999; expire s 5 gt; persist s; expire s -1",
    "msetnx twice 1 twice 2",
    "append empty ; append empty ; setrange none 5 ",
    "set e 1 px 1; pause; set e 2",
    "set e 1 px 1; pause; setnx e 2",
    "set e 1 px 1; pause; incr e",
    "set e 1 px 1; pause; lset e 0 refused; lset e 0 again",
    "set e 1 px 1; pause; rpush e a",
    "lmove e e left right",
    "set f 1 px 1; pause; rpoplpush e f",
    "lpop f 0; ltrim f 0 -1; lmove f twice left left; ltrim f 1 0",
    "setbit b 1 0; setbit b 1 0; bitfield b set u8 0 0; bitfield b set u8 8 0",
    "bitfield b overflow fail incrby u8 80 1000; bitfield c overflow fail incrby u8 0 1000",
    "bitop or b c; bitop or b none; bitop or b none",
    "sadd t 1; sadd u 1; smove t u 1; spop u",
    "zadd z 1 a; zincrby z 0 a; zadd z incr 1 a; zremrangebylex z - +; zremrangebylex z - +",
    "rpush o 2 1; sort o store p; sort o store p; sort none store p; sort none store p",
    "copy o p; copy o p; copy o p replace; rename p q; rename q q; renamenx q o; rename q o; unlink o none",
    "select 1; set m 1; move m 2; select 2; move m 1",
    "select 2; set m 1 px 1; pause; select 1; move m 2",
];

/// Both, with a subscriber at Redis.
pub(super) struct Listening {
    beside: Beside,
    subscriber: BufReader<UnixStream>,
    pub(super) compared: usize,
}

impl Listening {
    fn new(letters: &str) -> Self {
        Self::of(Beside::new(Resp::Two), letters)
    }

    pub(super) fn of(mut beside: Beside, letters: &str) -> Self {
        let set = line(&format!("config set notify-keyspace-events {letters}"));
        assert_eq!(beside.redis.run(&set), b"+OK\r\n");
        beside.ours.key_events = KeyEvents::parse(letters.as_bytes()).unwrap();
        let mut subscriber = beside.redis.connect();
        subscriber.write_all(b"psubscribe *\r\n").unwrap();
        let mut listening = Self {
            beside,
            subscriber: BufReader::new(subscriber),
            compared: 0,
        };
        listening.heard();
        listening
    }

    /// What Redis has published since the last time: all of it comes before the answer to a PING.
    fn heard(&mut self) -> Vec<String> {
        self.subscriber
            .get_mut()
            .write_all(b"ping end-of-events\r\n")
            .unwrap();
        let lines = (&mut self.subscriber).lines().map(Result::unwrap);
        let mut lines = lines.take_while(|text| text != "end-of-events");
        let mut events = Vec::new();
        while let Some(text) = lines.next() {
            if text.starts_with("__key") || text.starts_with("__subkey") {
                // The message's length is between.
                events.push(format!("{text} {}", lines.nth(1).unwrap()));
            }
        }
        events
    }

    pub(super) fn compare(&mut self, commands: &[Vec<Bytes>]) {
        for args in commands {
            if args[0] == "pause" {
                std::thread::sleep(Duration::from_millis(3));
            } else {
                self.beside.run(args);
            }
        }
        let theirs = self.heard();
        let (published, setting) = (
            std::mem::take(&mut self.beside.ours.published),
            self.beside.ours.key_events,
        );
        let ours = published
            .iter()
            .flat_map(|publication| publication.notifications(setting));
        let ours = Vec::from_iter(ours.map(shown));
        let sent = &self.beside.sent;
        assert_eq!(
            ours,
            theirs,
            "after\n  {}",
            sent[sent.len().saturating_sub(12)..].join("\n  ")
        );
        self.compared += ours.len();
    }
}

fn shown(notification: Notification<'_>) -> String {
    let (channel, payload) = (
        notification.channel(notification.database),
        notification.payload(),
    );
    String::from_utf8_lossy(&[channel, payload].join(&b' ')).into_owned()
}

#[test]
#[ignore = "needs Redis 8"]
fn of_restore() {
    let mut listening = Listening::new("EAn");
    for value in [&b"\0\x01v"[..], b"\x01\x01\x01v", b"\x13\0\0\0\0\0\0\0\0\0\0"] {
        for options in ["0 P", "0 P replace", "1 P replace absttl", "1 P absttl"] {
            let mut args = line(&format!("restore k {options}"));
            args[3] = quorate_model_redis::commands::dump::seal(value.to_vec(), 10).into();
            listening.compare(&[args]);
        }
    }
    assert_eq!(listening.compared, 15);
}

#[test]
#[ignore = "needs Redis 8"]
fn each_class_has_the_events_that_it_has_in_redis() {
    for letters in ["EAn", "Eg", "E$", "El", "Es", "Ez", "Ex", "En", "An"] {
        let mut listening = Listening::new(letters);
        for case in CASES {
            listening.compare(&case.split("; ").map(line).collect::<Vec<_>>());
        }
        assert_eq!(listening.compared > 0, letters.contains('E'), "{letters}");
    }
}

pub(crate) fn compare_family(table: &[&str], generate: impl Fn(&mut Rng) -> Vec<Bytes>, class: char) {
    // The second setting shows an event that is in the wrong class.
    for letters in ["EAnST".to_owned(), format!("K{class}")] {
        let mut listening = Listening::new(&letters);
        for case in table {
            listening.compare(&[line(case)]);
        }
        listening.compare(&[line("flushall")]);
        let mut rng = Rng::new(41);
        let count = std::env::var("QUORATE_COMMANDS").map_or(COMMANDS, |count| count.parse().unwrap());
        for _ in 0..count / 2 {
            listening.compare(&[generate(&mut rng)]);
        }
        assert!(listening.compared > 0, "{letters}");
    }
}

macro_rules! families {
    ($($test:ident: $family:ident::$table:ident, $class:literal;)+) => {$(
        #[test]
        #[ignore = "needs Redis 8"]
        fn $test() {
            compare_family($family::$table, $family::generate, $class);
        }
    )+};
}

families! {
    of_bits: bits::CASES, '$';
    of_blocking_commands: blocking::CASES, 'l';
    of_databases: databases::TABLE, 'g';
    of_estimates: hyperloglog::CASES, '$';
    of_hashes: hash::CASES, 'h';
    of_keys: key::CASES, 'g';
    of_lists: list::CASES, 'l';
    of_places: geo::CASES, 'z';
    of_sets: set::CASES, 's';
    of_sorted_sets: sorted_set::CASES, 'z';
    of_strings: string::CASES, '$';
}
