//! The archiver's rounds against a simulated cluster with faults (Y5, Y7).
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

#![allow(clippy::unwrap_used, reason = "an error is a failed test, in helpers too")]

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_archive::follow::{Progress, Round};
use quorate_proto::{
    Answer, ArchiveAnswer, ArchiveQuery, ArchiveRecord, BackupStep, Commands, ControlCommand, ControlQuery,
    CopyReport, Feature, FirstRegion, ForwardBody, Manage, Op, Query, decode_archive_answer,
    decode_archive_record,
};
use quorate_raft::Payload;
use quorate_random::Rng;
use quorate_sim::script::Call;
use quorate_sim::{SECOND, Setup, World};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, Target};

const NODES: usize = 5;
const PATIENCE_US: u64 = 60 * SECOND;

struct Archiver {
    progress: Progress,
    /// The keys that the archived entries write.
    keys: BTreeSet<Bytes>,
    breaks: Vec<ShardId>,
    merges: usize,
}

impl Archiver {
    fn begin(world: &mut World) -> Self {
        let has_switched = |world: &World| (0..NODES).all(|node| world.knows(node, Feature::Archives));
        world
            .wait_until("the version", PATIENCE_US, has_switched)
            .unwrap();
        let mut archiver = Self {
            progress: Progress::resume(None, 1),
            keys: BTreeSet::new(),
            breaks: Vec::new(),
            merges: 0,
        };
        archiver.catch_up(world);
        archiver
    }

    fn catch_up(&mut self, world: &mut World) {
        let is_complete = (0..50).any(|_| {
            world.run_for(SECOND / 5).unwrap();
            self.cycle(world, 0)
        });
        assert!(is_complete, "no round is complete");
    }

    /// A round through this node, and the missing bases without their rows. Returns whether the round was complete.
    fn cycle(&mut self, world: &mut World, node: usize) -> bool {
        let (progress, now_ms) = (&mut self.progress, world.now_us() / 1000);
        let mut round = progress.begin_round(now_ms);
        let listed = Vec::from_iter(world.shards().iter().filter(|id| **id > 0).map(|id| ShardId(*id)));
        let key_spaces = match read(world, node, ShardId(0), Query::Control(ControlQuery::ForArchiver)) {
            Some(Some(ArchiveAnswer::Controller { key_spaces, .. })) => Some(key_spaces),
            _ => None,
        };
        let mut waiting = next_shards(
            progress,
            &mut round,
            (world, node),
            &listed,
            key_spaces.as_deref(),
        );
        while let Some(shard) = waiting.pop() {
            let (index, term) = progress.position(shard);
            if let Some(answer) = read(
                world,
                node,
                shard,
                Query::Archive(ArchiveQuery::Log { index, term }),
            ) {
                let page = answer.map(|answer| match answer {
                    ArchiveAnswer::Log(page) => *page,
                    other => panic!("{other:?}"),
                });
                waiting.extend(
                    progress
                        .take_log(&mut round, shard, page)
                        .unwrap()
                        .then_some(shard),
                );
            }
            if waiting.is_empty() {
                waiting = next_shards(
                    progress,
                    &mut round,
                    (world, node),
                    &listed,
                    key_spaces.as_deref(),
                );
            }
        }
        if let Some(key_spaces) = key_spaces {
            progress.end_round(round, &listed, &key_spaces, world.now_us() / 1000);
        }
        if progress.whole_checkpoint().is_some() {
            progress.end_checkpoint();
        } else if progress.needs_checkpoint() {
            progress.begin_checkpoint(1);
        }
        for shard in listed {
            if progress.lacks_base(shard)
                && let Some(Some(ArchiveAnswer::Opened { base, .. })) = read(
                    world,
                    node,
                    shard,
                    Query::Archive(ArchiveQuery::Base(BackupStep::Open)),
                )
            {
                progress.begin_base(*base);
                progress.end_base();
            }
        }
        let (records, _, time_ms) = progress.take_piece();
        let report = Op::Control(Box::new(ControlCommand::Copied(CopyReport::Archived(time_ms))));
        world.request(node, Target::Shard(ShardId(0)), ForwardBody::Write(report));
        records.iter().filter(|record| self.store(record)).count() == 1
    }

    /// Returns whether the record ends a round.
    fn store(&mut self, record: &Bytes) -> bool {
        match decode_archive_record(record).unwrap() {
            ArchiveRecord::Entries { entries, .. } => {
                for entry in entries {
                    if let Payload::Normal(data) = entry.payload {
                        let ops = Commands::decode(&data)
                            .flat_map(|command| command.unwrap().op.into_single_writes());
                        self.keys.extend(ops.filter_map(|op| op.keys().next().cloned()));
                    }
                }
            }
            ArchiveRecord::Break { shard } => self.breaks.push(shard),
            ArchiveRecord::Complete { .. } => return true,
            ArchiveRecord::Merge { .. } => self.merges += 1,
            ArchiveRecord::Base(_) | ArchiveRecord::Rows { .. } | ArchiveRecord::Users { .. } => {}
        }
        false
    }
}

/// The shards to read next, after the last entries of those that were merged.
fn next_shards(
    progress: &mut Progress,
    round: &mut Round,
    (world, node): (&mut World, usize),
    listed: &[ShardId],
    key_spaces: Option<&[FirstRegion]>,
) -> Vec<ShardId> {
    loop {
        let shards = progress.next_shards(round, listed, key_spaces);
        let Some(shard) = shards
            .is_empty()
            .then(|| progress.next_ended(round, listed))
            .flatten()
        else {
            return shards;
        };
        for other in 0..NODES {
            let Some(carrier) = world.status(other).iter().map(|replica| replica.shard).max() else {
                continue;
            };
            let (store, (index, term)) = (store_of(other), progress.position(shard));
            let query = Query::Archive(ArchiveQuery::EndedLog {
                store,
                shard,
                index,
                term,
            });
            if let Some(Some(ArchiveAnswer::EndedLog { page, merge })) = read(world, node, carrier, query)
                && !progress.take_ended(round, shard, *page, &merge).unwrap()
            {
                break;
            }
        }
    }
}

/// The answer, unless it takes more than a second.
fn ask(world: &mut World, node: usize, target: Target, body: ForwardBody) -> Option<Answer> {
    let (id, until_us) = (world.request(node, target, body), world.now_us() + SECOND);
    let has_ended = |world: &World| world.told(id).is_some() || world.now_us() >= until_us;
    world.wait_until("an answer", PATIENCE_US, has_ended).unwrap();
    match world.told(id)? {
        ClientOutcome::Done(answer) => Some(answer.clone()),
        _ => None,
    }
}

/// The inner `None` is the answer Nil.
fn read(world: &mut World, node: usize, shard: ShardId, query: Query) -> Option<Option<ArchiveAnswer>> {
    match ask(world, node, Target::Shard(shard), ForwardBody::Read(query))? {
        Answer::Bulk(bytes) => Some(Some(decode_archive_answer(&bytes).unwrap())),
        Answer::Nil => Some(None),
        other => panic!("{other:?}"),
    }
}

fn store_of(node: usize) -> StoreId {
    StoreId(node as u64 + 1)
}

fn disturb(world: &mut World, rng: &mut Rng) {
    let shard = *rng.pick(&Vec::from_iter(
        world.shards().iter().copied().filter(|id| *id > 0),
    ));
    let (other, leader) = (
        rng.below(NODES as u64) as usize,
        world.leader_of(shard).unwrap_or(0),
    );
    // Long enough for idle shards to hibernate.
    world.run_for(rng.below(2) * 3 * SECOND).unwrap();
    match rng.below(6) {
        0 if world.is_up(leader) => world.crash_power(leader),
        1 => world.isolate(leader),
        2 => world.pause(leader, 2 * SECOND),
        3 => drop(world.split(leader, shard, rng.below(16_384) as u16, 3)),
        4 => {
            let (add, remove) = (vec![store_of(other)], vec![store_of(leader)]);
            world.wish(leader, shard, Manage::Change { add, remove });
        }
        _ => {}
    }
}

#[test]
fn a_complete_round_has_every_write_that_was_acknowledged_before_it() {
    for seed in 1..=2 {
        let mut setup = Setup::new(NODES as u64).replicas(3).shards(2).seed(seed);
        setup.plan.net.wire = true;
        let (mut world, mut rng) = (setup.start(), Rng::new(seed));
        let (mut archiver, client) = (Archiver::begin(&mut world), world.client("writer"));
        let (mut acknowledged, mut complete) = (BTreeSet::new(), 0);
        for step in 0..12 {
            disturb(&mut world, &mut rng);
            for nth in 0..2 {
                let key = Bytes::from(format!("{step}-{nth}"));
                if world
                    .ask(client, Call::put(&key, "v").within_ms(2_000))
                    .unwrap()
                    .is_done()
                {
                    acknowledged.insert(key);
                }
            }
            if archiver.cycle(&mut world, rng.below(NODES as u64) as usize) {
                assert!(
                    archiver.keys.is_superset(&acknowledged),
                    "seed {seed}, step {step}"
                );
                complete += 1;
            }
            world.heal_network();
            world.start_all();
        }
        archiver.catch_up(&mut world);
        assert!(
            complete >= 3 && acknowledged.len() >= 12,
            "seed {seed} shows too little"
        );
        assert!(archiver.keys.is_superset(&acknowledged), "seed {seed}");
        assert_eq!(archiver.breaks, [], "seed {seed}");
    }
}

/// F6. Between two rounds, shards are split and merged again that the archiver has never seen listed.
#[test]
fn the_archive_has_no_gap_at_a_merge() {
    let mut world = Setup::new(NODES as u64).replicas(5).shards(2).seed(1).start();
    let (mut archiver, client) = (Archiver::begin(&mut world), world.client("writer"));
    archiver.catch_up(&mut world);
    world.run_for(3 * SECOND).unwrap();
    let mut acknowledged = BTreeSet::new();
    // Without a slot it merges the first two shards.
    for (step, slot) in [None, Some(8_000), Some(3_000), None, None]
        .into_iter()
        .enumerate()
    {
        for nth in 0..6 {
            let key = Bytes::from(format!("{step}-{nth}"));
            assert!(
                world
                    .ask(client, Call::put(&key, "v").within_ms(9_000))
                    .unwrap()
                    .is_done()
            );
            acknowledged.insert(key);
        }
        let mut shards = world.shards()[1..].to_vec();
        shards.sort_by_key(|shard| world.slots_of(*shard));
        let wish = match slot {
            Some(_) => Manage::Split { slot, ids: None },
            None => Manage::Merge {
                right: ShardId(shards[1]),
                is_automatic: false,
            },
        };
        let has_changed = (0..20).any(|_| {
            world.wish(0, shards[0], wish.clone());
            world.run_for(SECOND).unwrap();
            world.shards().len() != shards.len() + 1
        });
        assert!(has_changed, "{wish:?}");
    }
    archiver.catch_up(&mut world);
    assert!(archiver.keys.is_superset(&acknowledged));
    assert_eq!((archiver.merges, archiver.breaks), (3, Vec::new()));
}

#[test]
fn a_recovery_from_a_lost_majority_is_a_break() {
    let mut world = Setup::new(NODES as u64).replicas(3).seed(1).start();
    let mut archiver = Archiver::begin(&mut world);
    let (survivor, lost, held) = (2, [3, 4], world.holders(1));
    let add = (2..5)
        .map(store_of)
        .filter(|store| !held.contains(store))
        .collect();
    let remove = (0..2)
        .map(store_of)
        .filter(|store| held.contains(store))
        .collect();
    world.wish(0, 1, Manage::Change { add, remove });
    world.await_held_by(1, &[2, 3, 4], PATIENCE_US).unwrap();
    archiver.catch_up(&mut world);
    world.await_equal(1, PATIENCE_US).unwrap();
    for node in lost {
        world.crash(node);
        world.lose(node);
    }
    let are_known = |world: &World| matches!(world.losses(&lost), Some(Ok(_)));
    world
        .wait_until("the losses are known", PATIENCE_US, are_known)
        .unwrap();
    let losses = world.losses(&lost).unwrap().unwrap();
    assert_eq!(world.give_up(1, survivor), [], "the survivor has the whole log");
    let (operator, shards) = (
        world.client("operator"),
        losses.into_iter().filter_map(|loss| loss.recovery),
    );
    assert!(
        world
            .recover(operator, &lost, shards.collect())
            .unwrap()
            .is_done()
    );
    world.run_for(3 * SECOND).unwrap();
    archiver.catch_up(&mut world);
    assert!(archiver.breaks.contains(&ShardId(1)), "{:?}", archiver.breaks);
}
