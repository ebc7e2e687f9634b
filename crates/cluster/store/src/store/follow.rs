//! Serves reads as a follower (rules R4 to R7; Raft thesis §6.4).
//!
//! The reads that a replica gets in one turn share a question to the leader. That is a forwarded read and no message of the
//! core, so a leader with a lease needs no round for it. Whatever goes wrong has one cure: the leader gets the reads.

use std::collections::BTreeMap;

use quorate_model_common::Budgeted;
use quorate_model_common::counts::KeyCounts;
use quorate_model_common::panics::contain;
use quorate_proto::{Answer, ForwardBody, Outcome, Query, ReadIndex};
use quorate_storage::ShardId;

use super::Store;
use super::follower_reads::{Batch, QUESTIONS};
use super::read_lines::Reader;
use crate::api::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode, Target};
use crate::error::StoreError;
use crate::model::{self, Served};
use crate::pending::jobs::JobKind;
use crate::pending::waiters::{FollowerRead, Line};
use crate::replica::Replica;
use crate::time::Times;
use crate::workers::notes::Note;

/// Ticks after which reads go to the leader, because their question was lost or the replica lags.
const PATIENCE_TICKS: u64 = 3;

impl Batch {
    /// Its index, if the replica may serve it now.
    fn reached_by(&self, replica: &Replica) -> Option<ReadIndex> {
        let applied = replica.applied();
        // R5: the leader of a later term does not know that its entries are shown here.
        self.index
            .filter(|read| applied.index >= read.index && applied.term == read.term)
    }
}

impl Store {
    /// Answers the stale reads of this turn, and asks for the read indexes of the others.
    pub(super) fn begin_follower_reads(&mut self, times: Times) -> Result<(), StoreError> {
        let mut by_shard: BTreeMap<ShardId, Vec<FollowerRead>> = BTreeMap::new();
        for read in std::mem::take(&mut self.follower_reads.new) {
            if read.may_be_stale {
                let outcome = self.read_as_follower(&read, times.wall_ms)?;
                self.served_as_follower(times, read, outcome);
            } else {
                by_shard.entry(read.shard).or_default().push(read);
            }
        }
        for (shard, reads) in by_shard {
            let all = &mut self.follower_reads;
            all.questions += 1;
            let question = RequestId(QUESTIONS.start + all.questions % (QUESTIONS.end - QUESTIONS.start));
            all.asked.insert(question, shard);
            all.waiting.entry(shard).or_default().push_back(Batch {
                question,
                asked_us: times.mono_us,
                until_tick: self.host.ticks() + PATIENCE_TICKS,
                index: None,
                reads,
            });
            let request = ClientRequest {
                id: question,
                stream: question.0,
                target: Target::Shard(shard),
                body: ForwardBody::Read(Query::ReadIndex),
                session: None,
                mode: RouteMode::Proxy,
                read_from: ReadFrom::Leader,
                timeout_ms: (PATIENCE_TICKS * self.host.options.tick_us / 1000) as u32,
            };
            self.client(times, request)?;
        }
        Ok(())
    }

    /// Takes the outcome of a question.
    pub(super) fn take_read_index(
        &mut self,
        question: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), StoreError> {
        let all = &mut self.follower_reads;
        let Some(shard) = all.asked.remove(&question) else {
            return Ok(());
        };
        let (Some(at), Some(batches)) = (self.shards.find(shard), all.waiting.get_mut(&shard)) else {
            return Ok(());
        };
        // R4: the answer says nothing about reads that came after the question.
        let Some(batch) = batches.iter_mut().find(|batch| batch.question == question) else {
            return Ok(());
        };
        let replica = &mut self.shards[at];
        replica.mark_dirty(&mut self.host);
        if let ClientOutcome::Done(Answer::ReadIndex(read)) = *outcome
            && replica.is_readable()
        {
            // The core would hear of it only with the next append or heartbeat (ADR 2).
            replica
                .raft
                .report_committed(read.index, read.term)
                .map_err(StoreError::raft(shard))?;
            // Appends travel ahead of the answer, so a replica that lacks the entry is not about to get it.
            batch.index = Some(read).filter(|read| read.index <= replica.raft.commit());
        }
        if batch.index.is_none() {
            batch.until_tick = 0;
        }
        Ok(())
    }

    /// Answers the reads whose index is applied, and passes on those that wait no longer. R7: both in order.
    pub(super) fn end_follower_reads(&mut self, times: Times) -> Result<(), StoreError> {
        let mut waiting = std::mem::take(&mut self.follower_reads.waiting);
        for (shard, batches) in &mut waiting {
            while let Some(batch) = batches.front() {
                let reached = self
                    .shards
                    .get(*shard)
                    .and_then(|replica| batch.reached_by(replica));
                if reached.is_none() && self.host.ticks() < batch.until_tick {
                    break;
                }
                // R6: the most that the leader's clock shows by now. By a slow clock here, keys would outlive their deadline.
                let waited_ms = times.mono_us.saturating_sub(batch.asked_us).div_ceil(1000);
                for read in batches.pop_front().into_iter().flat_map(|batch| batch.reads) {
                    let outcome = match reached {
                        Some(index) => {
                            self.read_as_follower(&read, index.wall_ms.saturating_add(waited_ms))?
                        }
                        None => Served::Elsewhere,
                    };
                    self.served_as_follower(times, read, outcome);
                }
            }
        }
        waiting.retain(|_, batches| !batches.is_empty());
        self.follower_reads.waiting = waiting;
        Ok(())
    }

    /// Reads the applied state; `Elsewhere` if only a leader can answer.
    fn read_as_follower(&mut self, read: &FollowerRead, wall_ms: u64) -> Result<Served, StoreError> {
        let Some(replica) = self
            .shards
            .get(read.shard)
            .filter(|replica| replica.is_readable())
        else {
            return Ok(Served::Elsewhere);
        };
        // R6: after a split the key's rows are still in this space, but the index says nothing about the shard that has them.
        let descriptor = replica.descriptor();
        if model::address_of_query(&read.query).is_some_and(|address| !descriptor.has(&address)) {
            return Ok(Served::Elsewhere);
        }
        if descriptor
            .gave_away(|| model::unsplittables::of_query(&read.query))
            .is_some()
        {
            return Ok(Served::Elsewhere);
        }
        let (rows, mut counts) = (self.host.allowance.rows(), KeyCounts::default());
        let (view, applied) = (Budgeted::new(&*self.host.engine, rows), replica.applied());
        let answer = contain(|| {
            model::serve_as_follower(&view, descriptor, applied, wall_ms, &read.query, &mut counts)
        });
        self.host.allowance.spend(rows - view.left());
        Ok(match answer {
            Err(error) if error.is_postponed() => {
                let reading =
                    model::reading_as_follower(&*self.host.engine, descriptor, applied, wall_ms, &read.query);
                Served::Job(reading, JobKind::after(&view))
            }
            Err(error) => self.host.fail_read(error)?,
            Ok(Some(answer)) => self.services.answer_within(answer, counts, read.bytes_max),
            Ok(None) => Served::Elsewhere,
        })
    }

    fn served_as_follower(&mut self, times: Times, read: FollowerRead, served: Served) {
        let line = Line::Following(read.worker, read.ordering_queue);
        if matches!(served, Served::Job(..)) || self.read_lines.first_of(line).is_some() {
            self.line_up(times, line, Reader::Follower(read), served);
        } else {
            self.answer_as_follower(&read, served);
        }
    }

    pub(super) fn answer_as_follower(&mut self, read: &FollowerRead, served: Served) {
        let outcome = match served {
            Served::Done(outcome) => Some(outcome),
            Served::TooLong(bytes) => Some(Outcome::TooLong(bytes)),
            _ => None,
        };
        match outcome {
            Some(Outcome::Done(_)) if read.may_be_stale => self.host.counters.reads_stale += 1,
            Some(Outcome::Done(_)) => self.host.counters.reads_by_follower += 1,
            _ => {}
        }
        if read.worker == self.host.worker().number {
            self.requests.follower_answered(&mut self.host, read.id, outcome);
        } else {
            self.host
                .team
                .tell(read.worker, Note::FollowerAnswer(read.id, outcome));
        }
    }
}
