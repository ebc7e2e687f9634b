//! The key counts that a shard keeps up to date as it applies entries agree with a full scan, although
//! looking them up reads no keys.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::Budgeted;
use quorate_model_redis::{
    self as kv, EntryTime, Generations, Read, ReadTime, Space, Spaces, Txn, key_stats,
};
use quorate_proto::{
    Answer, Expiry, ForwardBody, Op, Query, Reply, Run, ScanIn, ScanPosition, SetCondition, SetExpiry,
};
use quorate_random::Rng;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, Pairs, Seen, View};

use crate::model::MapView;
use crate::redis::line;

enum Entry {
    Write(Op),
    /// A step of the first count, with so many keys.
    Count(usize),
    Flush,
}

/// Answers two thirds of each multi-get, in reverse order.
struct Peeking<'a>(&'a MapView);

impl View for Peeking<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        View::get(self.0, key)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.0.scan(start, end)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.0.scan_reverse(start, end)
    }

    fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        for at in (0..keys.len()).rev().filter(|at| at % 3 != 1) {
            seen(at, self.get(keys[at]).unwrap().as_deref());
        }
    }
}

struct Replica {
    rows: MapView,
    spaces: Spaces,
    slots: Range<u16>,
    now_ms: u64,
    counts: bool,
}

impl Replica {
    fn new() -> Self {
        Self {
            rows: MapView::default(),
            spaces: Space(2).into(),
            slots: 0..SLOTS,
            now_ms: 1000,
            counts: true,
        }
    }

    /// Applies entries in one batch.
    fn apply(&mut self, entries: &[Entry]) -> Vec<Answer> {
        let view = Peeking(&self.rows);
        let (mut txn, mut answers) = (Txn::new(&view), Vec::new());
        let mut generations = Generations::new(self.spaces.sessions);
        for entry in entries {
            self.now_ms += 1;
            let time = EntryTime {
                shard_ms: self.now_ms,
                wall_ms: Some(self.now_ms),
            };
            match entry {
                Entry::Write(op) => {
                    answers.push(kv::apply(&mut txn, self.spaces.data, time, &mut generations, op).unwrap())
                }
                Entry::Count(rows) if self.counts => {
                    _ = key_stats::step(&mut txn, self.spaces, self.slots.clone(), *rows).unwrap()
                }
                Entry::Count(_) => {}
                Entry::Flush => self.spaces.data.0 += 1,
            }
        }
        key_stats::settle(&mut txn, self.spaces).unwrap();
        let batch = txn.into_batch();
        self.rows.write(batch);
        answers
    }

    fn page(&self, view: &dyn View, database: u8, slots: &Range<u16>, count_only: bool) -> Answer {
        let from = ScanPosition {
            slot: slots.start,
            hash: 0,
        };
        let page = ScanIn {
            database,
            kind: None,
            from,
            end_slot: slots.end,
            limit: u32::MAX,
            pattern: None,
            count_only,
        };
        let time = ReadTime {
            shard_ms: self.now_ms,
            wall_ms: self.now_ms,
        };
        match kv::query(view, self.spaces, time, &Query::ScanIn(Box::new(page))).unwrap() {
            Read::Answer(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    /// Fails if it reads more than a few rows.
    fn quick_count(&self, database: u8, slots: &Range<u16>) -> u64 {
        match self.page(&Budgeted::new(&self.rows, 16), database, slots, true) {
            Answer::Page {
                next: None, count, ..
            } => count,
            other => panic!("{other:?}"),
        }
    }
}

fn command(database: u8, text: &str) -> Entry {
    let run = Run {
        keys: Vec::new(),
        commands: vec![line(text)],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    match run.into_body(database, true) {
        ForwardBody::Write(op) => Entry::Write(op),
        other => panic!("{other:?}"),
    }
}

/// A SET that reads nothing.
fn set(key: String, expiry: SetExpiry) -> Entry {
    Entry::Write(Op::Set {
        key: key.into(),
        value: Bytes::new(),
        expiry,
        condition: SetCondition::Always,
        get: false,
    })
}

fn random_entry(rng: &mut Rng) -> Entry {
    let (database, tag, ms) = (rng.below(3) as u8, rng.below(4), 1 + rng.below(60));
    let key = format!("{{{tag}}}{}", rng.below(6));
    match rng.below(200) {
        0 => Entry::Flush,
        1 => Entry::Write(Op::FlushDatabases),
        2 => command(1, "swapdb 1 2"),
        3..10 => Entry::Count(3),
        10..20 => Entry::Write(Op::SweepDatabases {
            until_ms: u64::MAX,
            due_from: Some(Bytes::new()),
            buried: vec![u64::MAX - 1, 1],
        }),
        20..28 => Entry::Write(kv::removal_of(0, key.into())),
        28..50 => set(key, SetExpiry::Clear),
        50..60 => set(key, SetExpiry::Set(Expiry::In(ms as i64 - 20))),
        60..80 => command(1, "dbsize"),
        80..110 => command(database, &format!("hset {key} f v")),
        110..130 => command(database, &format!("hpexpire {key} {ms} fields 1 f")),
        130..145 => command(database, &format!("pexpire {key} {ms}")),
        145..155 => command(database, &format!("rename {key} {{{tag}}}0")),
        155..170 => command(database, &format!("del {key}")),
        _ => command(database, &format!("incr {key}")),
    }
}

#[test]
fn counts_answer_as_a_scan_does_wherever_batches_end() {
    let slot = kv::slot_of(b"0");
    for seed in 0..6 {
        let mut rng = Rng::new(seed);
        let (mut batched, mut single) = (Replica::new(), Replica::new());
        let mut scanned = Replica {
            counts: false,
            ..Replica::new()
        };
        for _ in 0..100 {
            let entries = Vec::from_iter((0..=rng.below(20)).map(|_| random_entry(&mut rng)));
            let answers = scanned.apply(&entries);
            assert_eq!(batched.apply(&entries), answers, "seed {seed}");
            assert_eq!(
                Vec::from_iter(entries.chunks(1).flat_map(|one| single.apply(one))),
                answers,
                "seed {seed}"
            );
            let [one, other] = [&batched, &single].map(|of| kv::digest(&of.rows, of.spaces).unwrap());
            assert_eq!(one, other, "seed {seed}");
            for (database, slots) in [(0, 0..SLOTS), (0, slot..slot + 1), (1, 0..1), (2, 0..1)] {
                for count_only in [true, false] {
                    let [found, expected] =
                        [&batched, &scanned].map(|of| of.page(&of.rows, database, &slots, count_only));
                    assert_eq!(
                        found, expected,
                        "seed {seed}, database {database}, slots {slots:?}"
                    );
                }
            }
        }
        assert!(key_stats::is_complete(&batched.rows, batched.spaces).unwrap());
    }
}

#[test]
fn a_count_reads_no_keys() {
    let mut replica = Replica::new();
    let keys = (0..500).flat_map(|n| {
        [
            set(format!("{{0}}{n}"), SetExpiry::Set(Expiry::In(1 << 40))),
            set(format!("k{n}"), SetExpiry::Clear),
            command(1, &format!("incr {n}")),
        ]
    });
    replica.apply(&Vec::from_iter(keys));
    replica.apply(&[Entry::Count(1000), Entry::Count(1000)]);
    let slot = kv::slot_of(b"0");
    assert_eq!(replica.quick_count(0, &(0..SLOTS)), 1000);
    assert_eq!(replica.quick_count(0, &(slot..slot + 1)), 500);
    assert_eq!(replica.quick_count(1, &(0..1)), 500);

    let Entry::Write(dbsize) = command(1, "dbsize") else {
        unreachable!()
    };
    let (few, space) = (Budgeted::new(&replica.rows, 16), replica.spaces.data);
    let answer = kv::apply(
        &mut Txn::new(&few),
        space,
        replica.now_ms,
        &mut Generations::new(space),
        &dbsize,
    );
    assert_eq!(answer.unwrap(), Answer::Reply(Reply::of(|reply| reply.int(500))));
}

#[test]
fn a_split_divides_the_counts_however_far_the_first_count_is() {
    const BORDER: u16 = 8000;
    let keys = (0..100).map(|n| format!("k{n}"));
    for counted in [10, 90, 100] {
        let mut replica = Replica::new();
        replica.apply(&Vec::from_iter(
            keys.clone().map(|key| set(key, SetExpiry::Clear)),
        ));
        replica.apply(&[Entry::Count(counted)]);
        let mut txn = Txn::new(&replica.rows);
        key_stats::split(&mut txn, replica.spaces, Space(1), BORDER).unwrap();
        let batch = txn.into_batch();
        replica.rows.write(batch);
        for (sessions, slots) in [(Space(2), 0..BORDER), (Space(1), BORDER..SLOTS)] {
            replica.spaces = Spaces {
                sessions,
                only: Some((slots.start, slots.end)),
                ..replica.spaces
            };
            replica.slots = slots.clone();
            replica.apply(&[Entry::Count(100)]);
            let own = keys
                .clone()
                .filter(|key| slots.contains(&kv::slot_of(key.as_bytes())));
            let own = own.count() as u64;
            assert_eq!(replica.quick_count(0, &slots), own);
            let listed = replica.page(&replica.rows, 0, &slots, false);
            assert!(
                matches!(listed, Answer::Page { count, .. } if count == own),
                "{listed:?}"
            );
        }
    }
}
