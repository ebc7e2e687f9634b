//! Each kind of row names the cluster version that it needs: no older one, or an old release would open data that it
//! misreads, and no newer one, or a store would take that version to be in force.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::{Space, Spaces, commands, encodings, feature_of_changes, feature_of_pair};
use quorate_proto::{Answer, CLUSTER_VERSION_MAX, Feature, ForwardBody, Run, Token};

use crate::model::{MapView, SPACE};

const NOW_MS: u64 = 100_000;
const REDIS_8: u16 = Feature::Redis8Behavior.since();

/// Commands that each leave one kind of state of Redis 8 in the stream `s`.
const NEW_STATE: &[&str] = &[
    "xcfgset s idmp-maxsize 7",
    "xadd s idmp p m * f v",
    "xgroup createconsumer s g idle",
    "xreadgroup group g c count 1 claim 5000 streams s >",
    "xnack s g fail ids 1 0-1",
];

struct Shard {
    view: MapView,
    database: u8,
}

impl Shard {
    /// A shard with the encodings of large keys, and a stream `s` with a pending entry.
    fn new(database: u8, entries: u32) -> Self {
        let mut view = MapView::default();
        let spaces = Spaces {
            data: SPACE,
            sessions: Space(0),
            only: None,
        };
        for op in encodings::search(&view, spaces).unwrap() {
            assert_eq!(view.run(NOW_MS, &op), Answer::Ok);
        }
        let mut shard = Self { view, database };
        for number in 1..=entries {
            shard.run(REDIS_8 - 1, &format!("xadd s 0-{number} f v"));
        }
        shard.run(REDIS_8 - 1, "xgroup create s g 0");
        shard.run(REDIS_8 - 1, "xreadgroup group g c count 2 streams s >");
        shard
    }

    fn run(&mut self, cluster_version: u16, line: &str) {
        let mut args = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
        commands::correct(&mut args, cluster_version);
        let run = Run {
            keys: Vec::new(),
            commands: vec![args],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        };
        let ForwardBody::Write(op) = run.into_body(self.database, true) else {
            panic!("not a write")
        };
        let Answer::Reply(reply) = self.view.run(NOW_MS, &op) else {
            panic!("no reply")
        };
        assert!(!matches!(reply.tokens().next(), Some(Token::Error(_))), "{line}");
    }

    /// Whether the rows need Redis 8. The answer must be the same for a snapshot and for a script's effects.
    fn needs_redis_8(&self) -> bool {
        let rows = || self.view.pairs.iter();
        let of_snapshot = rows().any(|(key, value)| version_of(key, value) >= REDIS_8);
        let without_space = |key: &Bytes| Bytes::from([&key[..1], &key[5..]].concat());
        let changes = Vec::from_iter(rows().map(|(key, value)| (without_space(key), Some(value.clone()))));
        assert_eq!(feature_of_changes(&changes).is_some(), of_snapshot);
        of_snapshot
    }
}

fn version_of(key: &[u8], value: &Bytes) -> u16 {
    feature_of_pair(key, value).map_or(0, Feature::since)
}

#[test]
fn each_kind_of_new_state_is_recognized_in_small_and_large_streams() {
    for (database, entries) in [(0, 3), (0, 200), (1, 3), (1, 200)] {
        for line in NEW_STATE {
            let mut shard = Shard::new(database, entries);
            assert!(!shard.needs_redis_8());
            shard.run(CLUSTER_VERSION_MAX, line);
            assert!(
                shard.needs_redis_8(),
                "{line}, database {database}, {entries} entries"
            );
        }
    }
}

/// A kind of row that is added to streams must be added here.
#[test]
fn each_kind_of_row_of_a_stream_is_classified() {
    const PAGE: char = 254 as char;
    for (database, kind, name_at) in [(0, b'e', 15), (1, b'E', 13)] {
        let mut shard = Shard::new(database, 200);
        NEW_STATE
            .iter()
            .for_each(|line| shard.run(CLUSTER_VERSION_MAX, line));
        let mut new_rows = BTreeMap::new();
        for (key, value) in shard.view.pairs.iter().filter(|(key, _)| key[0] == kind) {
            *new_rows.entry(key[name_at] as char).or_default() +=
                u32::from(version_of(key, value) == REDIS_8);
        }
        // One of two consumers has an active time of its own, and one of three pending entries is released.
        let expected = [
            ('e', 0),
            ('g', 1),
            ('k', 1),
            ('l', 3),
            ('m', 1),
            ('n', 1),
            ('o', 1),
            ('p', 1),
            ('q', 0),
            (PAGE, 0),
        ];
        assert_eq!(new_rows, BTreeMap::from(expected));
    }
}

#[test]
fn the_rows_of_other_types_are_not_taken_for_those_of_a_stream() {
    for database in [0, 1] {
        let mut shard = Shard::new(database, 3);
        let numbers = String::from_iter((0..2000).map(|number| format!(" {number}")));
        let removed = String::from_iter((0..1000).map(|number| format!(" {number}")));
        for command in ["lpush l", "rpush l", "sadd set", "hset h", "zadd z"] {
            shard.run(CLUSTER_VERSION_MAX, &format!("{command}{numbers}"));
        }
        shard.run(CLUSTER_VERSION_MAX, &format!("srem set{removed}"));
        shard.run(CLUSTER_VERSION_MAX, "setrange long 9000000 x");
        assert!(!shard.needs_redis_8());
    }
}

#[test]
fn documents_and_filters_need_their_version() {
    for (database, line) in [
        (0, "json.set j $ 1"),
        (1, "json.set j $ 1"),
        (0, "bf.add f 1"),
        (1, "bf.add f 1"),
    ] {
        let mut shard = Shard::new(database, 3);
        shard.run(Feature::ModuleTypes.since(), line);
        let newest = shard
            .view
            .pairs
            .iter()
            .map(|(key, value)| version_of(key, value))
            .max();
        assert_eq!(newest, Some(Feature::ModuleTypes.since()));
        assert!(shard.needs_redis_8(), "the effects of a script show it too");
    }
}

#[test]
fn summaries_of_chunks_and_lists_of_bits_need_their_version() {
    let document = format!("json.set k $ [{}0]", "1,".repeat(5000));
    for (database, line) in [
        (0, &document[..]),
        (1, &document),
        (0, "bf.add k 1"),
        (1, "bf.add k 1"),
    ] {
        for feature in [Feature::ModuleTypes, Feature::Redis88Results] {
            let mut shard = Shard::new(database, 3);
            shard.run(feature.since(), line);
            shard.run(feature.since(), "expire k 100");
            let rows = || shard.view.pairs.iter();
            assert_eq!(
                rows().map(|(key, value)| version_of(key, value)).max(),
                Some(feature.since())
            );
            let without_space = |key: &Bytes| Bytes::from([&key[..1], &key[5..]].concat());
            let changes =
                Vec::from_iter(rows().map(|(key, value)| (without_space(key), Some(value.clone()))));
            assert_eq!(feature_of_changes(&changes), Some(feature));
        }
    }
}
