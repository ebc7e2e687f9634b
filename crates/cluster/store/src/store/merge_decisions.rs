//! Decides a merge whose left shard is frozen, and finds the replicas of shards that were merged (rules F). A
//! *frozen* shard has logged that it takes no more requests. The left shard's leader asks all replicas of
//! both shards whether they are ready, and logs a commit or a rollback. The right shard's leader follows that
//! decision. A *space* is the key prefix of a shard's data in the engine. `membership::merge` describes the
//! protocol.
//!
//! A replica needs no entry to learn that its shard has ended. The existence of a shard that replaces it is proof enough,
//! and the routing table collects the reports of all shards.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::{
    Answer, CommandError, Merge, MergeBody, MergeMessage, MergeStep, Op, Outcome, PeerMessage, ShardInfo,
};
use quorate_storage::StoreId;

use super::worker_model::WorkerModel;
use crate::error::StoreError;
use crate::host::Host;
use crate::membership::copying::Copies;
use crate::membership::merge::{can_freeze, drop_merge_plan, freeze, plan_tick};
use crate::model::ShardEvent;
use crate::pending::waiters::NewWrite;
use crate::records::descriptor::{FIRST, members_only};
use crate::replica::merge::fits;
use crate::replica::reconfiguration::{Gathered, MergePlan};
use crate::shards::Shards;
use crate::time::Times;
use crate::workers::notes::Note;

/// Election timeouts for which the left leader waits until all replicas are ready.
const GATHER_TIMEOUTS: u64 = 2;

/// Ticks between two questions of the right leader about the left shard.
const ASK_TICKS: u64 = 10;

/// The parts of a store that deciding a merge needs.
pub(super) struct MergeDecisions<'a> {
    pub(super) host: &'a mut Host,
    pub(super) shards: &'a mut Shards,
    pub(super) copies: &'a mut Copies,
    pub(super) worker_model: &'a mut dyn WorkerModel,
}

impl MergeDecisions<'_> {
    /// Takes the next step of a replica that is merging.
    pub(super) fn merge_tick(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        plan_tick(self.host, &mut self.shards[replica_index], times)?;
        if let Some(merge) = self.shards[replica_index]
            .copying()
            .map(|copying| copying.merge.clone())
        {
            self.tell_all_replicas(times, &merge, MergeBody::Copy)?;
        }
        self.drive_merge(times, replica_index)
    }

    /// Does what is due for a replica, if it is frozen.
    pub(super) fn drive_merge(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        // A new leader may have taken a request before it applied its predecessor's freeze. The steps below replace the
        // plan, so that request is answered first.
        if self.shards[replica_index].descriptor().frozen().is_some()
            && self.shards[replica_index].has_merge_request()
        {
            drop_merge_plan(self.host, &mut self.shards[replica_index], Outcome::Busy);
        }
        let replica = &self.shards[replica_index];
        let Some(frozen) = replica.descriptor().frozen() else {
            return Ok(());
        };
        let merge = frozen.merge.clone();
        if frozen.is_decided {
            self.announce(replica_index, &merge, frozen.stamp_ms);
        } else if !replica.serves() || replica.applied().term != replica.raft.term() {
            // Only a leader that has applied all earlier entries knows that the merge is still open.
        } else if merge.left.shard == replica.descriptor().shard {
            self.gather(times, replica_index, &merge)?;
        } else if self.shards.version_of(merge.left.shard) > merge.left.epoch.version {
            self.decide(times, replica_index, MergeStep::Rollback(merge.merged));
        } else if self.host.ticks().is_multiple_of(ASK_TICKS) {
            // The left shard may have rolled back and left this store, unnoticed.
            for store in Vec::from_iter(self.host.peers.all_up()) {
                self.host.send((
                    store,
                    PeerMessage::ShardQuery {
                        shard: merge.left.shard,
                    },
                ));
            }
        }
        Ok(())
    }

    /// Asks all replicas of both shards whether they are ready, or gives up waiting for them.
    fn gather(&mut self, times: Times, replica_index: usize, merge: &Merge) -> Result<(), StoreError> {
        let (host, replica) = (&*self.host, &mut self.shards[replica_index]);
        let since_tick = match replica.take_merge_plan() {
            Some((MergePlan::Gathering(gathered), true)) => {
                let since_tick = gathered.since_tick;
                replica.plan_merge(MergePlan::Gathering(gathered));
                since_tick
            }
            Some((plan @ MergePlan::Deciding(_), true)) => {
                replica.plan_merge(plan);
                // If Raft has refused the earlier decision, a rollback is as good. Otherwise the rollback
                // follows that decision in the log, and has no effect.
                self.decide(times, replica_index, MergeStep::Rollback(merge.merged));
                return Ok(());
            }
            _ => {
                let since_tick = host.ticks();
                replica.plan_merge(MergePlan::Gathering(Gathered {
                    since_tick,
                    ..Gathered::default()
                }));
                since_tick
            }
        };
        let is_late = host.ticks() > since_tick + GATHER_TIMEOUTS * u64::from(host.options.election_ticks);
        if is_late || merge.replicas.iter().any(|(_, store)| !host.is_reachable(*store)) {
            self.decide(times, replica_index, MergeStep::Rollback(merge.merged));
            return Ok(());
        }
        self.tell_all_replicas(times, merge, MergeBody::Prepare)
    }

    fn tell_all_replicas(&mut self, times: Times, merge: &Merge, body: MergeBody) -> Result<(), StoreError> {
        for (_, store) in &merge.replicas {
            for to in [merge.left.shard, merge.right.shard] {
                let merge = merge.clone();
                self.send_merge_message(times, *store, MergeMessage { merge, to, body })?;
            }
        }
        Ok(())
    }

    /// Proposes to commit or roll back, unless one of the two was proposed within an election timeout.
    fn decide(&mut self, times: Times, replica_index: usize, step: MergeStep) {
        let (host, replica) = (&mut *self.host, &mut self.shards[replica_index]);
        let tick = match replica.take_merge_plan() {
            Some((MergePlan::Deciding(tick), true))
                if host.ticks() < tick + u64::from(host.options.election_ticks) =>
            {
                tick
            }
            _ => {
                replica.take_own_write(host, times, Op::Merge(step));
                host.ticks()
            }
        };
        replica.plan_merge(MergePlan::Deciding(tick));
    }

    fn send_merge_message(
        &mut self,
        times: Times,
        to: StoreId,
        message: MergeMessage,
    ) -> Result<(), StoreError> {
        if to == self.host.id() && self.host.worker().has(message.to) {
            return self.take_merge_message(times, to, message);
        }
        self.host.pass(to, PeerMessage::Merge(Box::new(message)));
        Ok(())
    }

    pub(super) fn take_merge_message(
        &mut self,
        times: Times,
        from: StoreId,
        message: MergeMessage,
    ) -> Result<(), StoreError> {
        let MergeMessage { merge, to, body } = message;
        let Some(replica_index) = self.shards.find(to) else {
            return Ok(());
        };
        let replica = &mut self.shards[replica_index];
        let is_frozen = replica
            .descriptor()
            .frozen()
            .is_some_and(|frozen| frozen.merge == merge);
        let answer = match body {
            MergeBody::Prepare if is_frozen => self.readiness(replica_index, &merge),
            MergeBody::Prepare if to == merge.right.shard => self.freeze_right(times, replica_index, &merge),
            MergeBody::Prepare => None,
            MergeBody::Copy => self.copy_for(replica_index, &merge)?,
            MergeBody::Copying { is_done } => {
                if let Some(copying) = replica.copying().filter(|copying| copying.merge == merge) {
                    copying.stores.insert(from, (self.host.ticks(), is_done));
                }
                None
            }
            MergeBody::Refused if replica.copying().is_some_and(|copying| copying.merge == merge) => {
                drop_merge_plan(
                    self.host,
                    replica,
                    Outcome::Done(Answer::Error(CommandError::NotReady)),
                );
                None
            }
            MergeBody::Ready { .. } | MergeBody::Refused => {
                let Some(gathered) = replica.gathered().filter(|_| is_frozen) else {
                    return Ok(());
                };
                let MergeBody::Ready { shard, leads } = body else {
                    self.decide(times, replica_index, MergeStep::Rollback(merge.merged));
                    return Ok(());
                };
                gathered.replicas.insert((shard, from));
                gathered.leaders.extend(leads.then_some(shard));
                if gathered.replicas.len() == 2 * merge.replicas.len() && gathered.leaders.len() == 2 {
                    self.decide(times, replica_index, MergeStep::Commit(merge.merged));
                }
                None
            }
        };
        let to = merge.left.shard;
        answer.map_or(Ok(()), |body| {
            self.send_merge_message(times, from, MergeMessage { merge, to, body })
        })
    }

    /// F8: does a replica's part in bringing two large shards into one data space. One shares its space, and the other
    /// copies its rows there and reports how far it is.
    fn copy_for(&mut self, replica_index: usize, merge: &Merge) -> Result<Option<MergeBody>, StoreError> {
        let (host, replica, (copied, kept)) =
            (&mut *self.host, &mut self.shards[replica_index], merge.copied());
        if host.health.is_full() || replica.serves() && !fits(replica.descriptor(), merge) {
            return Ok(Some(MergeBody::Refused));
        }
        if !fits(replica.descriptor(), merge) || !replica.is_readable() {
            return Ok(None);
        }
        if replica.descriptor().shard != copied.shard {
            if replica.share_space() {
                let (key, value) = replica.descriptor().record();
                host.write(vec![(key, Some(value))])?;
                host.routes_changed();
            }
            replica.mark_dirty(host);
            return Ok(None);
        }
        let of = self.shards[replica_index].descriptor();
        Ok(match self.shards.descriptor_of(kept.shard) {
            Some(kept) if kept.space == of.space => Some(MergeBody::Copying { is_done: true }),
            Some(kept) if kept.is_shared => Some(self.copies.request(host, of, kept)?),
            _ => None,
        })
    }

    /// Freezes the right shard if this replica leads it, or returns the refusal.
    fn freeze_right(&mut self, times: Times, replica_index: usize, merge: &Merge) -> Option<MergeBody> {
        let (host, replica) = (&mut *self.host, &mut self.shards[replica_index]);
        if !replica.serves() || replica.is_changing_span() {
            return None;
        }
        if !fits(replica.descriptor(), merge) || can_freeze(host, replica).is_err() {
            return Some(MergeBody::Refused);
        }
        freeze(host, replica, times, merge.clone(), NewWrite::own());
        None
    }

    /// F2: a frozen replica is ready once no crash can thaw it, and nothing would delay its part of the merge.
    fn readiness(&mut self, replica_index: usize, merge: &Merge) -> Option<MergeBody> {
        let (host, replica) = (&mut *self.host, &self.shards[replica_index]);
        let of = replica.descriptor();
        if of
            .frozen()
            .is_none_or(|frozen| replica.durability.durable_index() < frozen.index)
        {
            host.durability.request();
            return None;
        }
        let other = if of.shard == merge.left.shard {
            &merge.right
        } else {
            &merge.left
        };
        let is_copied = self
            .shards
            .descriptor_of(other.shard)
            .is_none_or(|other| other.space != of.space);

        if replica.is_being_rebuilt()
            || is_copied && !host.spaces.undeleted.admits(of.space, other.shard)
            || self.copies.is_finishing(of.shard)
            || !self.worker_model.has_delivered(of.shard)
        {
            return None;
        }
        let leads = replica.serves() && replica.applied().term == replica.raft.term();

        let shard = of.shard;
        if leads {
            self.worker_model
                .resigns(self.host, self.shards[replica_index].model_and_state());
            // The left leader's store campaigns first, but another one wins if its disk is slow.
            for (_, store) in &merge.replicas {
                self.shards[replica_index].tell_model(&mut *self.host, ShardEvent::HandOver(*store));
            }
        }
        Some(MergeBody::Ready { shard, leads })
    }

    /// Reports the new shard of a decided merge to all workers and, from the left leader, to the other stores.
    fn announce(&mut self, replica_index: usize, merge: &Merge, session_ms: u64) {
        let info = ShardInfo {
            shard: merge.merged,
            span: merge.span(),
            epoch: merge.epoch(),
            membership: members_only(merge.replicas.clone()),
            leader: None,
            term: FIRST.1,
            session_ms,
        };
        let (host, message) = (&mut *self.host, PeerMessage::ShardInfo(info.clone()));
        if self.shards[replica_index].is_leader() {
            for store in Vec::from_iter(host.peers.all_up()) {
                host.send((store, message.clone()));
            }
        }
        host.team.tell_all(Note::Peer {
            from: host.id(),
            message,
        });
        self.shards.take_report(info);
        self.end_replaced();
    }

    /// Ends the replicas whose shards were merged.
    pub(super) fn end_replaced(&mut self) {
        for (of, successor) in self.shards.replaced() {
            let mut registry = self.host.registry().lock();
            if let Some(frozen) = of
                .frozen()
                .filter(|frozen| frozen.merge.merged == successor.shard)
            {
                registry.begin_merge(&frozen.merge);
            }
            // F3: until the new shard has had a leader, it may need this store's state.
            let may_end = registry.is_merging(of.shard) || successor.leader.is_some();
            drop(registry);
            if may_end {
                self.host.actions.remove_replica(of.shard, of.ended());
            }
        }
    }
}
