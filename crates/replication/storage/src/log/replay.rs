//! Replays the *frames* (checksummed batches of writes) of the Raft log when it is opened. That rebuilds the index of live
//! records, collects each shard's entries, and marks the shards that a corrupt range, or *hole*, may have affected.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Entry, Index};

use super::entries::Entries;
use super::frame::{self, Frame};
use super::index::{LogIndex, RecordPosition};
use super::op::{self, DamageNote, HolePlace, Op, Run};
use super::recover::damaged;
use super::scan::Hole;
use super::segment;
use super::{OpenError, Recovered, RecoveredShard};
use crate::ShardId;

/// The state built from the frames replayed so far.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub(super) index: LogIndex,
    entries: BTreeMap<ShardId, Entries>,
    /// The corrupt ranges that no note covers yet, each with whether its shards are unknown.
    holes: BTreeMap<HolePlace, bool>,
    /// The newest segment that has such a hole with unknown shards.
    damage_open: Option<u64>,
    /// Records are missing, although no hole is there.
    has_gaps: bool,
    pub(super) notes: Vec<String>,
}

impl Replay {
    /// Applies a frame that is stored at `offset` of `segment`, or is about to be copied there.
    pub(super) fn frame(&mut self, frame: &Frame<'_>, segment: u64, offset: u64) -> Result<(), OpenError> {
        if let Some(damaged) = self.damage_open {
            // A shard that was not seen before the damage may have been in it.
            for shard in frame::shards(frame.table) {
                if !self.index.contains(shard) {
                    self.index.suspect(shard, damaged);
                }
            }
        }
        for op in op::ops(frame) {
            let Some((at, op)) = op else {
                let reason = format!("the record at offset {} cannot be read", frame.offset);
                return Err(damaged(&segment::name(segment), &reason));
            };
            let place = RecordPosition {
                segment,
                offset: at - frame.offset + offset,
            };
            if self.op(&op, place).is_none() {
                let reason = format!("the entries at offset {at} cannot be read");
                return Err(damaged(&segment::name(segment), &reason));
            }
        }
        Ok(())
    }

    fn op(&mut self, op: &Op<'_>, place: RecordPosition) -> Option<()> {
        match op {
            Op::Append(run) => {
                let entries = self.entries.entry(run.shard).or_default();
                read_entries(run, |read| entries.append(read))?;
                self.index
                    .append(run.shard, run.first, run.last(), run.len(), place);
            }
            Op::Relocated(run) => {
                let entries = self.entries.entry(run.shard).or_default();
                read_entries(run, |read| entries.insert(read))?;
                self.index
                    .relocated(run.shard, run.first, run.last(), run.len(), place);
            }
            Op::HardState {
                shard,
                replica,
                state,
            } => {
                self.index.hard_state(*shard, *replica, *state, place.segment);
            }
            Op::Compact { shard, index, term } => {
                self.index.compact(*shard, *index, *term, place.segment);
                self.drop_entries_through(*shard, *index);
            }
            Op::Reset { shard, index, term } => {
                self.index.reset(*shard, *index, *term, place.segment);
                self.entries.remove(shard);
            }
            Op::Tombstone { shard, replica } => {
                self.index.tombstone(*shard, *replica, place.segment);
                if self.index.state(*shard).replica.is_none() {
                    self.entries.remove(shard);
                }
            }
            Op::State { shard, state } => {
                self.index.set_state(*shard, *state, place.segment);
                self.drop_entries_through(*shard, state.base.0);
            }
            Op::HoleKnown(hole) => {
                self.holes.remove(hole);
            }
            Op::DamageKnown { unlisted, named } => {
                if !named {
                    self.holes.clear();
                }
                let open = self.holes.iter().filter(|(_, is_open)| **is_open);
                self.damage_open = open.map(|(hole, _)| hole.segment).next_back();
                if *unlisted {
                    self.index.set_unlisted_suspect(place.segment);
                }
            }
        }
        Some(())
    }

    fn drop_entries_through(&mut self, shard: ShardId, index: Index) {
        if let Some(entries) = self.entries.get_mut(&shard) {
            entries.drop_through(index.0);
        }
    }

    /// Handles corruption of synced data (P3): quarantines every shard whose records it may have hit.
    pub(super) fn damage(&mut self, hole: &Hole, segment: u64) {
        let (name, start, end) = (segment::name(segment), hole.start, hole.end);
        let place = HolePlace { segment, start, end };
        self.holes.insert(place, hole.shards.is_none());
        let whose = match &hole.shards {
            Some(shards) => {
                for shard in shards {
                    self.index.suspect(*shard, segment);
                }
                let list: Vec<String> = shards.iter().map(ToString::to_string).collect();
                format!("shards {}", list.join(", "))
            }
            None => {
                self.damage_open = Some(segment);
                for shard in self.index.shards().collect::<Vec<_>>() {
                    self.index.suspect(shard, segment);
                }
                "any shard".into()
            }
        };
        self.notes.push(format!(
            "{name}: damage at offsets {start} to {end}, which were synced; it may have hit {whose}: quarantined"
        ));
    }

    /// Whether there is damage that no frame accounts for.
    pub(super) fn has_new_damage(&self) -> bool {
        self.has_gaps || !self.holes.is_empty()
    }

    /// The note that records the newly found corruption.
    pub(super) fn damage_note(&self) -> DamageNote {
        DamageNote {
            holes: self.holes.keys().copied().collect(),
            unlisted: self.damage_open.is_some() || self.index.unlisted_suspect(),
        }
    }

    /// Quarantines every shard whose log has a gap, and discards its entries after the gap.
    pub(super) fn check_gaps(&mut self, newest_segment: u64) {
        for shard in self.index.shards().collect::<Vec<_>>() {
            if self.index.has_gap(shard) {
                let last = self.index.last(shard);
                self.notes.push(format!(
                    "shard {shard}: entries after {last} are missing: quarantined"
                ));
                self.index.forget_above(shard, last);
                self.index.suspect(shard, newest_segment);
                self.has_gaps = true;
            }
        }
    }

    /// What the log held, and the index of it.
    pub(super) fn finish(mut self) -> (LogIndex, Recovered) {
        let mut recovered = Recovered {
            notes: self.notes,
            ..Recovered::default()
        };
        recovered.unlisted_quarantined = self.index.unlisted_suspect();
        for shard in self.index.shards() {
            let state = self.index.state(shard);
            let last = self.index.last(shard);
            let mut entries = self.entries.remove(&shard).unwrap_or_default();
            entries.cut_from(last.0 + 1);
            let entries = entries.into_vec();
            debug_assert_eq!(
                entries.len() as u64,
                last.0 - state.base.0.0,
                "shard {shard}: entries and index"
            );
            let shard_state = RecoveredShard {
                replica: state.replica,
                hard_state: state.hard_state,
                base: state.base,
                entries,
                quarantined: state.suspect_entries || state.suspect_hard_state,
                is_replica_in_doubt: state.suspect_hard_state,
                tombstone: state.tombstone,
            };
            recovered.shards.insert(shard, shard_state);
        }
        (self.index, recovered)
    }
}

/// Passes the decoded entries of a run to `take`. Returns `None` if one is malformed or missing.
fn read_entries(run: &Run<'_>, take: impl FnOnce(&mut dyn Iterator<Item = Entry>)) -> Option<()> {
    let mut count = 0;
    let entries = run.raw().map_while(|(index, raw)| op::entry(index, raw));
    take(&mut entries.inspect(|_| count += 1));
    (count == run.count).then_some(())
}
