//! Follows the steps of a merge that a replica has applied, and hands the replicas of merged shards to the new one.
//! `merge_decisions` decides a merge, and `membership::merge` describes the protocol.
//!
//! Each of the two shards logs a *freeze*, after which it takes no requests and its rows do not change. The
//! merge is then either rolled back, or committed. After a commit each frozen replica is stopped, and its
//! final state (a `Part`) goes to the worker (thread) of the new shard, where `membership::assembly` joins
//! the two.

use super::Store;
use super::archived_logs::ArchivedLogs;
use super::merge_decisions::MergeDecisions;
use crate::error::StoreError;
use crate::membership::lifecycle::take_out;
use crate::model::ShardEvent;
use crate::pending::waiting::Interruption;
use crate::time::Times;
use crate::workers::notes::{Note, Part};

impl Store {
    pub(super) fn merge_decisions(&mut self) -> MergeDecisions<'_> {
        MergeDecisions {
            host: &mut self.host,
            shards: &mut self.shards,
            copies: &mut self.copies,
            worker_model: &mut *self.worker_model,
        }
    }

    /// Called once a step of a merge is written to the engine.
    #[cold]
    pub(super) fn merge_step_applied(
        &mut self,
        times: Times,
        replica_index: usize,
        is_rollback: bool,
    ) -> Result<(), StoreError> {
        let (host, shards) = (&mut self.host, &mut self.shards);
        let shard = shards[replica_index].descriptor().shard;
        host.registry().lock().written(shards[replica_index].descriptor());
        host.routes_changed();
        if shards[replica_index].descriptor().frozen().is_some() {
            // A replica reports that it is ready for the merge only once its freeze is durable.
            host.durability.request();
            shards[replica_index].tell_model(host, ShardEvent::Interrupted(Interruption::Split));
            return self.merge_decisions().drive_merge(times, replica_index);
        }
        if is_rollback {
            host.counters.merges_rolled_back += 1;
            shards[replica_index].reset_background_writes();
        }
        shards.refresh();
        shards.tell_non_members(host, replica_index);
        self.requests.leader_became_known(host, shards, shard);
        Ok(())
    }

    /// Stops a replica that this store is merging, and passes it to the worker of the new shard.
    pub(super) fn retire(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        // If the cluster has an archive (a continuous backup), the replica's log is kept until it is copied
        // there.
        let end = self.archived_ms().and_then(|_| {
            ArchivedLogs::log_end(
                &self.shards[replica_index],
                times,
                self.shards[replica_index].descriptor().frozen(),
            )
        });
        let host = &mut self.host;
        let Some(merged) = self.shards[replica_index]
            .descriptor()
            .frozen()
            .map(|frozen| frozen.merge.merged)
        else {
            // It is an empty replica of the new shard, which the merge is about to replace.
            return Ok(());
        };
        let state = self.shards[replica_index].state();
        let inheritance = Vec::from_iter(
            self.shards[replica_index]
                .model
                .inheritance(&state, &state.descriptor.span),
        );
        let replica = take_out(host, &mut self.shards, replica_index);
        host.routes_changed();
        let part = Part {
            descriptor: replica.descriptor().clone(),
            has_led: replica.is_leader(),
            inheritance,
            copied_to: self.copies.take(host, replica.descriptor())?,
        };
        self.archived_logs.take(host, replica, end)?;
        if host.worker().has(merged) {
            return self.take_part(times, part);
        }
        host.team
            .tell(host.worker().of(merged), Note::Part(Box::new(part)));
        Ok(())
    }

    pub(super) fn take_part(&mut self, times: Times, part: Part) -> Result<(), StoreError> {
        if let Some(merged) = part.descriptor.frozen().map(|frozen| frozen.merge.merged) {
            self.assemblies.add(merged, part);
        }
        self.assemble(times)
    }

    pub(super) fn assemble(&mut self, times: Times) -> Result<(), StoreError> {
        self.assemblies.advance(&mut self.host, &mut self.shards, times)
    }
}
