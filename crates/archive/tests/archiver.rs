//! Tests of what the archiver makes of the cluster's answers, with logs in memory in the place of a cluster (Y5, Y7).
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

#![allow(clippy::unwrap_used, reason = "an error is a failed test, in helpers too")]

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_archive::Reading;
use quorate_archive::follow::{ClockCheck, Progress};
use quorate_archive::replay::MemoryArchive;
use quorate_proto::{
    ArchiveRecord, Base, Command, Epoch, FirstRegion, KeySpace, LogPage, Membership, OnDemand, Op,
    RECOVERY_STRIDE, Split, Unsplittable, UnsplittableSet, decode_archive_record,
};
use quorate_raft::{ConfState, Entry, Index, Payload, ReplicaId, SnapshotMeta, Term};
use quorate_request::{Address, Span};
use quorate_storage::engine::{ModelDisk, ModelEngine};
use quorate_storage::{ShardId, StoreId};

/// Makes a test of each function, and lists them for the mutants.
macro_rules! cases {
    ($($name:ident)*) => {
        #[allow(dead_code, reason = "the search for mutants runs them")]
        pub(crate) const CASES: &[(&str, fn())] = &[$((stringify!($name), $name)),*];

        #[cfg(test)]
        mod tests {
            $(
                #[test]
                fn $name() {
                    super::$name();
                }
            )*
        }
    };
}

cases! {
    each_entry_is_archived_once_and_the_time_follows_a_round_behind
    children_continue_from_their_parents_without_a_base
    a_round_that_lacks_a_shard_is_not_complete
    a_refused_split_makes_no_shard
    a_database_that_has_moved_to_a_shard_must_be_read
    a_new_key_space_is_followed_from_its_empty_state
    a_log_that_is_gone_stops_the_time_until_all_shards_have_new_bases
    a_forced_recovery_is_a_break_even_if_the_log_matches
    a_shard_that_a_recovery_has_undone_is_dropped
    new_bases_leave_no_gap_in_the_entries_or_the_times
    a_checkpoint_outlasts_a_merge_that_the_archiver_has_missed
    entries_that_skip_an_index_are_refused
    a_clock_is_trusted_only_while_others_vouch_for_it
    no_round_counts_while_the_clock_is_behind_the_archive
}

const TERM: Term = Term(1);
const MEMBER: (ReplicaId, StoreId) = (ReplicaId(1), StoreId(1));

struct Shard {
    span: Span,
    epoch: Epoch,
    given_away: UnsplittableSet,
    /// The entries from index 2 on, and how many of them are compacted.
    entries: Vec<Bytes>,
    compacted: usize,
    is_listed: bool,
    answers: bool,
}

impl Shard {
    fn new(span: Span) -> Self {
        Self {
            span,
            epoch: Epoch {
                conf_ver: 1,
                version: 1,
            },
            given_away: UnsplittableSet::NONE,
            entries: Vec::new(),
            compacted: 0,
            is_listed: true,
            answers: true,
        }
    }

    fn applied(&self) -> Index {
        Index(self.entries.len() as u64 + 1)
    }

    /// A page has at most two entries.
    fn page_after(&self, index: Index) -> Option<LogPage> {
        let from = index.0 as usize - 1;
        let entries = self.entries.get(from..).filter(|_| from >= self.compacted)?;
        let entries = (index.0 + 1..).zip(entries).take(2).map(|(index, data)| Entry {
            term: TERM,
            index: Index(index),
            payload: Payload::Normal(data.clone()),
        });
        Some(LogPage {
            entries: entries.collect(),
            epoch: self.epoch,
            span: self.span.clone(),
            given_away: self.given_away.0,
            applied: self.applied(),
        })
    }
}

struct World {
    shards: BTreeMap<ShardId, Shard>,
    key_spaces: Vec<FirstRegion>,
    progress: Progress,
    now_ms: u64,
    /// The newest time that a piece has claimed.
    time_ms: u64,
}

impl World {
    /// Shards 1 and 2 with a whole checkpoint.
    fn new() -> Self {
        let shard = |id, slots: Range<u16>| (ShardId(id), Shard::new(Span::from_slots(slots)));
        let mut world = Self {
            shards: [shard(1, 0..8192), shard(2, 8192..16_384)].into(),
            key_spaces: Vec::new(),
            progress: Progress::resume(None, 1),
            now_ms: 1_000,
            time_ms: 0,
        };
        assert_eq!(world.cycle(), "base 1@1, base 2@1");
        assert_eq!(world.cycle(), "complete, checkpoint");
        world
    }

    fn shard(&mut self, id: u64) -> &mut Shard {
        self.shards.get_mut(&ShardId(id)).unwrap()
    }

    fn write(&mut self, id: u64, op: Op) {
        self.shard(id)
            .entries
            .push(Command::new(0, None, op).encode_to_bytes());
    }

    fn propose_split(&mut self, parent: u64, child: u64, border: Address) {
        let split = Split {
            is_automatic: false,
            border,
            child: ShardId(child),
            replicas: vec![MEMBER],
            epoch: self.shard(parent).epoch,
        };
        self.write(parent, Op::Split(Box::new(split)));
    }

    fn split(&mut self, parent: u64, child: u64, slot: u16) {
        let border = Address::from_slot(slot);
        self.propose_split(parent, child, border.clone());
        let (left, right) = self.shard(parent).span.split_at(&border).unwrap();
        self.shard(parent).span = left;
        self.shards.insert(ShardId(child), Shard::new(right));
    }

    /// A round, the missing bases and a piece, which it describes. Then the archiver restarts.
    fn cycle(&mut self) -> String {
        self.now_ms += 1_000;
        let (progress, shards) = (&mut self.progress, &self.shards);
        let listed = Vec::from_iter(shards.iter().filter(|(_, of)| of.is_listed).map(|(id, _)| *id));
        let mut round = progress.begin_round(self.now_ms);
        loop {
            let next = progress.next_shards(&mut round, &listed, Some(&self.key_spaces));
            if next.is_empty() {
                break;
            }
            for id in next.into_iter().filter(|id| shards[id].answers) {
                loop {
                    let page = shards[&id].page_after(progress.position(id).0);
                    if !progress.take_log(&mut round, id, page).unwrap() {
                        break;
                    }
                }
            }
        }
        progress.end_round(round, &listed, &self.key_spaces, self.now_ms + 100);
        if progress.needs_checkpoint() {
            progress.begin_checkpoint(1);
        }
        for id in listed {
            if progress.lacks_base(id) && shards[&id].answers {
                progress.begin_base(base_of(id, &shards[&id]));
                progress.end_base();
            }
        }
        let (records, state, time_ms) = progress.take_piece();
        self.time_ms = self.time_ms.max(time_ms);
        let mut said = Vec::from_iter(records.iter().filter_map(describe));
        self.progress = Progress::resume(Some(state.into()), 1);
        if self.progress.whole_checkpoint().is_some() {
            self.progress.end_checkpoint();
            said.push("checkpoint".to_owned());
        }
        said.join(", ")
    }
}

fn base_of(shard: ShardId, of: &Shard) -> Base {
    Base {
        shard,
        meta: SnapshotMeta {
            index: of.applied(),
            term: TERM,
            conf_state: ConfState {
                voters: [MEMBER.0].into(),
                ..ConfState::default()
            },
        },
        epoch: of.epoch,
        span: of.span.clone(),
        membership: Membership {
            last_replica: MEMBER.0,
            members: vec![MEMBER],
            wanted: vec![MEMBER],
            before: vec![MEMBER],
        },
        stamp_ms: 0,
        wall_ms: 1,
    }
}

fn describe(record: &Bytes) -> Option<String> {
    Some(match decode_archive_record(record).unwrap() {
        ArchiveRecord::Base(base) => format!("base {}@{}", base.shard, base.meta.index),
        ArchiveRecord::Entries { shard, entries } => {
            format!("{shard}: {}..={}", entries[0].index, entries.last()?.index)
        }
        ArchiveRecord::Break { shard } => format!("break {shard}"),
        ArchiveRecord::Complete { .. } => "complete".to_owned(),
        ArchiveRecord::Merge { merged, .. } => format!("merge {merged}"),
        ArchiveRecord::Rows { .. } | ArchiveRecord::Users { .. } => return None,
    })
}

fn each_entry_is_archived_once_and_the_time_follows_a_round_behind() {
    let mut world = World::new();
    (0..3).for_each(|_| world.write(2, Op::Noop));
    assert_eq!(world.cycle(), "2: 2..=3, 2: 4..=4, complete");
    assert_eq!(
        world.time_ms, 0,
        "the round before began before the checkpoint's first time"
    );
    assert_eq!(world.cycle(), "complete");
    assert_eq!(world.time_ms, world.now_ms - 1_000);
}

fn children_continue_from_their_parents_without_a_base() {
    let mut world = World::new();
    world.split(1, 5, 4_000);
    world.split(5, 3, 6_000);
    world.write(3, Op::Noop);
    assert_eq!(world.cycle(), "1: 2..=2, 5: 2..=2, 3: 2..=2, complete");
}

fn a_round_that_lacks_a_shard_is_not_complete() {
    let mut world = World::new();
    world.split(1, 3, 4_000);
    world.shard(3).is_listed = false;
    assert_eq!(world.cycle(), "1: 2..=2");
    world.shard(3).is_listed = true;
    world.shard(1).answers = false;
    assert_eq!(world.cycle(), "");
    world.shard(1).answers = true;
    assert_eq!(world.cycle(), "complete");
}

fn a_refused_split_makes_no_shard() {
    let mut world = World::new();
    world.propose_split(1, 3, Address::from_slot(4_000));
    assert_eq!(world.cycle(), "1: 2..=2, complete");
    assert_eq!(world.cycle(), "complete");
    world.split(1, 3, 4_000);
    assert_eq!(world.cycle(), "1: 3..=3, complete");
}

fn a_database_that_has_moved_to_a_shard_must_be_read() {
    let (mut world, database) = (World::new(), Unsplittable::Database(3));
    world.propose_split(1, 9, database.address());
    world.shard(1).given_away = UnsplittableSet::NONE.with(database);
    assert_eq!(world.cycle(), "1: 2..=2");
    world.shards.insert(ShardId(9), Shard::new(database.span()));
    world.write(9, Op::Noop);
    assert_eq!(world.cycle(), "9: 2..=2, complete");
}

fn a_new_key_space_is_followed_from_its_empty_state() {
    let (mut world, space) = (World::new(), OnDemand::Ordered(KeySpace::Raw));
    world.key_spaces.push(FirstRegion {
        space,
        shard: ShardId(9),
        members: vec![(ReplicaId(10), StoreId(1))],
    });
    assert_eq!(world.cycle(), "");
    world.shards.insert(ShardId(9), Shard::new(space.span()));
    world.write(9, Op::Noop);
    assert_eq!(world.cycle(), "base 9@1, 9: 2..=2, complete");
}

fn a_log_that_is_gone_stops_the_time_until_all_shards_have_new_bases() {
    let mut world = World::new();
    world.split(1, 3, 4_000);
    world.shard(1).compacted = 1;
    world.write(2, Op::Noop);
    assert_eq!(world.cycle(), "break 1, 2: 2..=2, base 1@2, base 2@2, base 3@1");
    assert_eq!(world.cycle(), "complete, checkpoint");
    assert_eq!((world.cycle().as_str(), world.time_ms), ("complete", 0));
    world.cycle();
    assert_eq!(world.time_ms, world.now_ms - 1_000);
}

fn a_forced_recovery_is_a_break_even_if_the_log_matches() {
    let mut world = World::new();
    world.shard(2).epoch.conf_ver += RECOVERY_STRIDE;
    world.write(2, Op::Noop);
    assert_eq!(world.cycle(), "break 2, base 1@1, base 2@2");
    assert_eq!(world.cycle(), "complete, checkpoint");
}

fn a_shard_that_a_recovery_has_undone_is_dropped() {
    let mut world = World::new();
    world.shards.remove(&ShardId(2));
    world.shard(1).span = Span::ALL_SLOTS;
    world.shard(1).epoch.conf_ver += RECOVERY_STRIDE;
    assert_eq!(world.cycle(), "break 1, base 1@1");
    assert_eq!(world.cycle(), "break 2, complete, base 1@1");
    assert_eq!(world.cycle(), "complete, checkpoint");
}

fn new_bases_leave_no_gap_in_the_entries_or_the_times() {
    let mut world = World::new();
    assert!(world.progress.begin_checkpoint(1));
    world.split(1, 3, 4_000);
    assert_eq!(world.cycle(), "1: 2..=2, complete, base 1@2, base 2@1, base 3@1");
    world.write(3, Op::Noop);
    assert_eq!(world.cycle(), "3: 2..=2, complete, checkpoint");
    assert_eq!(world.time_ms, world.now_ms - 1_000);
}

/// Shard 2 and the child of shard 1 lose their logs during a checkpoint, and are merged. The archiver claimed the later
/// times, but a restore waited for another base of shard 2, and kept the child beside the merged shard.
fn a_checkpoint_outlasts_a_merge_that_the_archiver_has_missed() {
    let (mut world, mut archive) = (World::new(), MemoryArchive::default());
    let mut progress = archive.resume();
    for id in [1, 2] {
        progress.begin_base(base_of(ShardId(id), world.shard(id)));
        progress.end_base();
    }
    world.split(1, 3, 4_000);
    let mut round = progress.begin_round(1);
    progress.take_log(&mut round, ShardId(2), None).unwrap();
    world
        .shards
        .insert(ShardId(4), Shard::new(Span::from_slots(4_000..16_384)));
    world.shard(4).epoch.version = 3;
    progress.begin_base(base_of(ShardId(4), world.shard(4)));
    progress.end_base();
    let listed = [1, 4].map(ShardId);
    for now_ms in [1_000, 2_000, 3_000] {
        let mut round = progress.begin_round(now_ms);
        for id in listed {
            let page = world.shards[&id].page_after(progress.position(id).0);
            progress.take_log(&mut round, id, page).unwrap();
        }
        progress.end_round(round, &listed, &[], now_ms + 1);
        archive.append(&mut progress);
    }
    assert_eq!(
        Vec::from_iter(archive.times().map(|times| times.into_inner())),
        [(1_001, 2_000)]
    );
    let engine = ModelEngine::open(&ModelDisk::new()).unwrap();
    let state = archive.replay(2_000, Box::new(engine)).unwrap();
    assert_eq!(Vec::from_iter(state.shards().shards().map(|of| of.shard)), listed);
}

fn entries_that_skip_an_index_are_refused() {
    let mut world = World::new();
    (0..2).for_each(|_| world.write(1, Op::Noop));
    let (page, mut round) = (world.shard(1).page_after(Index(2)), world.progress.begin_round(0));
    let error = world.progress.take_log(&mut round, ShardId(1), page).unwrap_err();
    assert_eq!(error.to_string(), "shard 1 sent entries that do not follow 1");
}

fn a_clock_is_trusted_only_while_others_vouch_for_it() {
    let at = |wall_ms, monotonic_ms| Reading {
        wall_ms,
        monotonic_ms,
    };
    let mut check = ClockCheck::default();
    for (now, leaders_ms, is_trusted, case) in [
        (at(50_000, 0), &[][..], false, "no leader answers"),
        (
            at(50_000, 0),
            &[10_000, 10_000, 50_000],
            false,
            "most leaders disagree",
        ),
        (
            at(10_000, 0),
            &[9_000, 11_000, 50_000],
            true,
            "one leader is wrong",
        ),
        (
            at(610_000, 600_000),
            &[900_000; 3],
            true,
            "the leaders' clocks have jumped",
        ),
        (at(700_000, 600_000), &[], false, "our clock has jumped"),
        (
            at(1_210_000, 1_200_000),
            &[1_212_500; 3],
            false,
            "ours may have drifted",
        ),
    ] {
        assert!(check.is_due(now), "{case}");
        check.compare(now, leaders_ms, now);
        assert_eq!(check.trusts(now), is_trusted, "{case}");
    }
}

fn no_round_counts_while_the_clock_is_behind_the_archive() {
    let mut world = World::new();
    world.now_ms -= 1_500;
    world.write(1, Op::Noop);
    assert_eq!(world.cycle(), "1: 2..=2");
    assert_eq!(world.cycle(), "complete");
}
