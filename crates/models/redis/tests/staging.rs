//! A Redis database moves from the shard of slot 0 to a dedicated shard. Its rows are first copied in steps,
//! while random commands go on changing it. The copy must end up equal to the original.

use bytes::Bytes;
use quorate_model_redis::dedicated::staging::{self, Mirror};
use quorate_model_redis::dedicated::{self, MoveState, staging_space};
use quorate_model_redis::{
    Generations, Space, Txn, apply, database_ranges, digest, export, import_key, key_stats,
};
use quorate_proto::{ForwardBody, Op, Run};
use quorate_storage::engine::{Pair, View, WriteBatch};

use crate::model::{MapView, Rng, SPACE};
use crate::redis::line;

/// The number of the database that moves.
const MOVED: u8 = 1;

/// A shard of slot 0, which applies entries as a replica does.
struct Shard {
    view: MapView,
    space: Space,
}

impl Shard {
    fn apply(&mut self, entries: &[(u64, Op)]) {
        let (mut txn, space) = (Txn::new(&self.view), self.space);
        for (now_ms, op) in entries {
            match *op {
                Op::MoveDatabase { database, rows } => {
                    _ = staging::step(&mut txn, space.into(), database, rows).unwrap()
                }
                Op::CountKeys => _ = key_stats::step(&mut txn, space.into(), 0..1, usize::MAX).unwrap(),
                _ => {
                    let moving = MoveState::load(&txn, space).unwrap().database();
                    let mirror =
                        moving.map(|database| Mirror::before_command(&txn, space, database).unwrap());
                    let begun = txn.begin_journal();
                    apply(&mut txn, space, *now_ms, &mut Generations::new(space), op).unwrap();
                    let written = txn.end_journal(begun);
                    mirror.inspect(|mirror| mirror.repeat(&mut txn, written, false).unwrap());
                }
            }
        }
        key_stats::settle(&mut txn, space.into()).unwrap();
        let batch = txn.into_batch();
        self.view.write(batch);
    }

    /// A replica that has got a snapshot of this one, in chunks of a few rows.
    fn snapshot(&self, space: Space) -> Self {
        let (mut changes, mut after) = (Vec::new(), None::<Bytes>);
        loop {
            let chunk = export(&self.view, self.space, after.as_deref(), 2_000).unwrap();
            let import = |(key, value): Pair| (import_key(space, &key).unwrap().into(), Some(value));
            changes.extend(chunk.pairs.into_iter().map(import));
            after = chunk.more;
            if after.is_none() {
                let mut view = MapView::default();
                view.write(WriteBatch { changes });
                return Self { view, space };
            }
        }
    }

    fn rows(&self, range: fn(Space) -> (Vec<u8>, Vec<u8>)) -> Vec<Pair> {
        let (start, end) = range(self.space);
        let rows = self.view.scan(&start, &end).map(Result::unwrap);
        rows.map(|(row, value)| (row.slice(start.len()..), value))
            .collect()
    }

    /// The sweep of the first garbage marker.
    fn next_sweep(&self) -> Option<Op> {
        let (marker, _) = self.rows(database_ranges::garbage).into_iter().next()?;
        let buried = vec![u64::from_be_bytes(marker[..].try_into().unwrap())];
        Some(Op::SweepDatabases {
            until_ms: 0,
            due_from: None,
            buried,
        })
    }

    /// The rows of keys, elements, deadlines and counts, once all garbage is removed.
    fn content(mut self) -> [Vec<Pair>; 4] {
        while let Some(sweep) = self.next_sweep() {
            self.apply(&[(0, sweep)]);
        }
        let mut content = [
            database_ranges::keys,
            database_ranges::elements,
            database_ranges::expiry,
            database_ranges::counts,
        ]
        .map(|range| self.rows(range));
        // The short names are those of the shard's own rows.
        content[3].retain(|(row, _)| row.len() > 8);
        content
    }
}

fn run(database: u8, commands: &str) -> Op {
    let commands = Vec::from_iter(commands.split("; ").map(line));
    let run = Run {
        is_transaction: true,
        commands,
        ..Run::default()
    };
    let ForwardBody::Write(op) = run.into_body(database, true) else {
        unreachable!()
    };
    op
}

fn random_command(rng: &mut Rng) -> String {
    let (number, long) = (rng.below(30), "x".repeat(4_200));
    let [key, other] = [(); 2].map(|()| format!("k{}", rng.below(8)));
    let database = 1 + rng.below(3);
    match rng.below(40) {
        0..3 => format!("rpush {key} {long} a b c d e f"),
        3..6 => format!("hset {key} long {long} a 1 b 2 c 3 d 4"),
        6..8 => format!("zadd {key} 0 {long} 1 a 2 b 3 c"),
        8..11 => format!("rpush {key} {number}"),
        11 | 12 => format!("lpop {key}"),
        13..16 => format!("hset {key} {number} 1"),
        16 | 17 => format!(
            "hpexpire {key} {} fields 1 {}",
            1 + number * 5,
            rng.pick(&["a", "b", "long"])
        ),
        18 | 19 => format!("zadd {key} {number} {number}"),
        20 => format!("setrange {key} {} x", number * 9_000),
        21 | 22 => format!("pexpire {key} {}", 1 + number * 10),
        23 => format!("del {key}"),
        24..27 => format!("rename {key} {other}"),
        27..33 => format!("move {key} {database}"),
        33 => format!("copy {key} {other} db {database} replace"),
        // This fails after it has popped, unless the other key is a list.
        34 | 35 => format!("rpoplpush {key} {other}"),
        36 => format!("swapdb {MOVED} {database}"),
        37 if rng.below(3) == 0 => "flushdb".into(),
        _ => format!("set s{number} 1 px {}", 1 + number * 10),
    }
}

#[test]
fn the_dedicated_shard_gets_exactly_the_rows_of_its_database() {
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        let [mut single, mut batched] = [(); 2].map(|()| Shard {
            view: MapView::default(),
            space: SPACE,
        });
        let mut entries = vec![(0, Op::BeginPacking), (0, Op::CountKeys)];
        single.apply(&entries);
        for now_ms in 1..80 + rng.below(200) {
            let op = match (rng.below(20), single.next_sweep()) {
                (0..3, _) if now_ms > 70 => Op::MoveDatabase {
                    database: MOVED,
                    rows: 2 + rng.below(12) as u16,
                },
                (3, Some(sweep)) => sweep,
                (4, _) => Op::SweepDatabases {
                    until_ms: now_ms,
                    due_from: Some(Bytes::new()),
                    buried: Vec::new(),
                },
                _ => {
                    let commands = Vec::from_iter((0..=rng.below(2)).map(|_| random_command(&mut rng)));
                    run(rng.pick(&[MOVED, MOVED, 2, 3]), &commands.join("; "))
                }
            };
            entries.push((now_ms, op));
            single.apply(&entries[entries.len() - 1..]);
            if rng.below(25) == 0 {
                batched.apply(&std::mem::take(&mut entries));
                batched = batched.snapshot(Space(batched.space.0 + 1));
                let digests = [&single, &batched].map(|shard| digest(&shard.view, shard.space).unwrap());
                assert_eq!(
                    digests[0], digests[1],
                    "seed {seed}: batches and snapshots change nothing"
                );
            }
        }

        let mut expected = single.snapshot(SPACE);
        let mut txn = Txn::new(&expected.view);
        for other in [2, 3] {
            dedicated::give_away(&mut txn, SPACE, other).unwrap();
        }
        let batch = txn.into_batch();
        expected.view.write(batch);

        batched.apply(&entries);
        let mut txn = Txn::new(&batched.view);
        staging::finish(&mut txn, batched.space.into(), MOVED).unwrap();
        let batch = txn.into_batch();
        batched.view.write(batch);
        batched.space = staging_space(batched.space, MOVED);
        assert!(batched.content() == expected.content(), "seed {seed}");
    }
}

#[test]
fn the_copy_ends_although_a_list_grows_faster_than_it_is_copied() {
    let mut shard = Shard {
        view: MapView::default(),
        space: SPACE,
    };
    let grow = (
        0,
        run(
            MOVED,
            &format!("rpush l {}{}", "x".repeat(4_200), " a".repeat(50)),
        ),
    );
    shard.apply(&[(0, Op::CountKeys), grow.clone()]);
    let step = (
        0,
        Op::MoveDatabase {
            database: MOVED,
            rows: 10,
        },
    );
    for _ in 0..10 {
        shard.apply(&[step.clone(), grow.clone()]);
    }
    let is_copied = staging::step(&mut Txn::new(&shard.view), SPACE.into(), MOVED, 0);
    assert_eq!(is_copied.unwrap(), Some(true));
}
