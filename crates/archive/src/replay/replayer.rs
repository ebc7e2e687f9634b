//! Takes the pieces of an archive in order, applies what lies before the window, and at the end makes the cut.

use bytes::Bytes;
use quorate_proto::ArchiveRecord;
use quorate_storage::engine::Engine;
use quorate_storage::{ClusterId, ShardId};
use quorate_store::replay::Replay;

use super::batches::Batches;
use super::chain::{Chain, records};
use super::cut::{Bounds, Cut};
use super::fault::Fault;
use super::percolator;
use super::spool::{Merge, Spool};
use super::state::State;
use crate::{Catalog, Piece};

/// A replay up to a time, which is fed with pieces until it [has enough](Self::has_enough).
pub(super) struct Replayer {
    cluster: ClusterId,
    time_ms: u64,
    first_piece: u64,
    chain: Chain,
    replay: Replay,
    spool: Spool,
    /// The number of rounds that have ended, which is also the number of the current one.
    round: u64,
    /// The last round that ended before the time.
    before: Option<u64>,
    /// The first round that began at the time or later.
    after: Option<u64>,
    users: Option<Bytes>,
    /// The shards that were merged during the checkpoint. A split in an older base's log can bring one back.
    superseded: Vec<ShardId>,
}

impl Replayer {
    /// Begins at the newest checkpoint that has the time. `engine` must be empty.
    pub(super) fn new(catalog: &Catalog, time_ms: u64, engine: Box<dyn Engine>) -> Result<Self, Fault> {
        let checkpoint = catalog
            .checkpoints
            .iter()
            .rfind(|checkpoint| checkpoint.from_ms <= time_ms);
        let checkpoint = checkpoint.ok_or(Fault::Outside)?;
        Ok(Self {
            cluster: catalog.cluster,
            time_ms,
            first_piece: checkpoint.first,
            chain: Chain::new(*checkpoint),
            replay: Replay::new(engine),
            spool: Spool::new()?,
            round: 0,
            before: None,
            after: None,
            users: None,
            superseded: Vec::new(),
        })
    }

    /// The number of the piece that it needs first.
    pub(super) fn first_piece(&self) -> u64 {
        self.first_piece
    }

    /// Whether it has the whole window.
    pub(super) fn has_enough(&self) -> bool {
        self.after.is_some_and(|after| self.round > after + 1)
    }

    pub(super) fn push(&mut self, piece: &Piece) -> Result<(), Fault> {
        self.chain.begin_piece(piece.number)?;
        for (record, bytes) in records(piece).zip(&piece.records) {
            if self.has_enough() {
                break;
            }
            let record = record?;
            if !self.chain.take(&record)? {
                continue;
            }
            match record {
                ArchiveRecord::Base(base) => self.replay.begin_base(*base),
                ArchiveRecord::Rows {
                    shard,
                    pairs,
                    is_last,
                } => self.replay.load(shard, pairs, is_last)?,
                ArchiveRecord::Entries { shard, .. } => self.spool.push(shard, self.round, bytes)?,
                ArchiveRecord::Break { shard } => {
                    self.replay.remove(shard);
                    self.spool.remove(shard);
                }
                ArchiveRecord::Merge { ended, merged } if self.chain.is_whole() => {
                    self.spool.push_merge(Merge {
                        round: self.round,
                        ended,
                        merged,
                    })
                }
                ArchiveRecord::Merge {
                    ended: (left, right), ..
                } => {
                    self.superseded.extend([left, right]);
                    for shard in [left, right] {
                        self.replay.remove(shard);
                        self.spool.remove(shard);
                    }
                }
                ArchiveRecord::Complete { begun_ms, ended_ms } => self.end_round(begun_ms, ended_ms)?,
                ArchiveRecord::Users { wall_ms, dump } if wall_ms <= self.time_ms => self.users = Some(dump),
                ArchiveRecord::Users { .. } => {}
            }
        }
        Ok(())
    }

    fn end_round(&mut self, begun_ms: u64, ended_ms: u64) -> Result<(), Fault> {
        if self.chain.is_whole() && self.after.is_none() {
            if ended_ms <= self.time_ms {
                // Earlier rounds were read before this one began, and all that was committed then is a consistent cut.
                self.spool.apply_before(self.round, &mut self.replay)?;
                self.before = Some(self.round);
            }
            self.after = (begun_ms >= self.time_ms).then_some(self.round);
        }
        self.round += 1;
        Ok(())
    }

    /// Makes the cut, and applies the entries up to it.
    pub(super) fn finish(mut self) -> Result<State, Fault> {
        let (Some(before), Some(after), true) = (self.before, self.after, self.has_enough()) else {
            return Err(Fault::Outside);
        };
        let (window, replay, time_ms) = (&self.spool, &mut self.replay, self.time_ms);
        let mut cut = Cut::by_time(
            window,
            replay,
            Bounds {
                before,
                after,
                time_ms,
            },
        )?;
        let batches = Batches::shorten(&mut cut, window, replay)?;
        cut.apply(window, replay)?;
        self.superseded.iter().for_each(|shard| replay.remove(*shard));
        batches.finish(window, replay)?;
        let read_ts = percolator::finish(window, replay)?;
        State::new(self.replay, (self.cluster, time_ms), read_ts, self.users)
    }
}
