//! Runs a read against a replica's data model, on the event loop if its budget of rows (key-value pairs of
//! the engine) allows that, and otherwise returns it as a background *job*. `ReadContext` has the components
//! of the store that this needs. They are borrowed separately from the read queues, so that the queues'
//! methods can take them as an argument. A `replica_index` is a replica's position in [`Shards`].
//!
//! Codes such as J1 name rules in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_proto::{Answer, CommandError, Outcome, Query};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use super::worker_model::WorkerModel;
use crate::control::Control;
use crate::host::Host;
use crate::model::rsm::StateMachine;
use crate::model::{Context, Found, Reading, Served, Services, ShardModel, dispatch};
use crate::pending::deadline::Deadline;
use crate::pending::jobs::JobKind;
use crate::pending::waiters::{PendingRead, Waiter};
use crate::requests::Requests;
use crate::shards::Shards;
use crate::time::Times;

pub(super) struct ReadContext<'a> {
    pub(super) host: &'a mut Host,
    pub(super) shards: &'a mut Shards,
    pub(super) requests: &'a mut Requests,
    pub(super) services: &'a mut Services,
    pub(super) worker_model: &'a mut dyn WorkerModel,
    pub(super) control: &'a mut Control,
}

impl ReadContext<'_> {
    /// A replica's model, and what it needs to serve a request.
    #[inline]
    fn model(
        &mut self,
        times: Times,
        replica_index: usize,
    ) -> (&mut dyn ShardModel, Context<'_>, &mut dyn StateMachine) {
        let (model, shard) = self.shards[replica_index].model_and_state();
        let context = Context {
            shard,

            times,
            cluster_version: self.host.version.in_force(),
            engine: &*self.host.engine,
            services: self.services,
            worker: self.worker_model,
        };
        (model, context, self.control.machine())
    }

    /// Serves a confirmed read from a leader's applied state. If that would exceed this event-loop iteration's budget
    /// or wait for the disk, the result is a job (J1).
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        times: Times,
        replica_index: usize,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        match read.query {
            Query::Barrier => return Ok(Served::answer(Answer::Ok)),
            Query::ReadIndex => {
                return Ok(Served::answer(Answer::ReadIndex(
                    self.shards[replica_index].give_read_index(times),
                )));
            }
            Query::ConfirmMerge(ref border) => {
                let shard = self.shards[replica_index].descriptor();
                return Ok(Served::answer(if shard.span.start() == border {
                    Answer::Error(CommandError::NotHeardYet)
                } else {
                    Answer::Int(shard.shard.0 as i64)
                }));
            }
            _ => {}
        }
        let (models, rows) = (self.host.models, self.host.read_budget.rows());
        let (model, mut context, machine) = self.model(times, replica_index);
        let view = Budgeted::new(context.engine, rows);
        let served = dispatch::serve(models, (model, &mut context), machine, &view, read);
        let used = rows - view.left();
        self.host.read_budget.spend(used);
        self.shards[replica_index].load.counts.read_rows += used;
        match served {
            Ok(Served::Reading(reading)) => self.run_reading(times, replica_index, read, reading),
            Err(error) => self.host.fail_read(error),
            served => served,
        }
    }

    /// Runs a leader's [`Reading`] on this thread, if the budget allows it.
    #[inline(never)]
    fn run_reading(
        &mut self,
        times: Times,
        replica_index: usize,
        read: &PendingRead,
        reading: Box<Reading>,
    ) -> Result<Served, EngineError> {
        let rows = self.host.read_budget.rows();
        let view = Budgeted::new(reading.view(), rows);
        let found = reading.run(&view);
        self.host.read_budget.spend(rows - view.left());
        self.shards[replica_index].load.counts.read_rows += rows - view.left();
        let kind = JobKind::after(&view);
        match found {
            Err(error) if error.is_would_block() => Ok(Served::Job(reading, kind)),
            Err(error) => self.host.fail_read(error),
            Ok(found) => Ok(self.conclude(times, Some((replica_index, read)), read.bytes_max, found)),
        }
    }

    /// Turns what a [`Reading`] has found into the read's result. `leader` is the replica that has confirmed the read, if
    /// that replica still leads.
    pub(super) fn conclude(
        &mut self,
        times: Times,
        leader: Option<(usize, &PendingRead)>,
        bytes_max: Option<u32>,
        found: Found,
    ) -> Served {
        match (found, leader) {
            (Found::ForModel(found, _), Some((replica_index, read))) => {
                let (model, mut context, _) = self.model(times, replica_index);
                model.conclude(&mut context, read, found)
            }
            (found, _) => self.services.served(found, bytes_max),
        }
    }

    /// Answers a request once the Pub/Sub messages of its shard's applied entries are delivered (E9).
    #[inline]
    pub(super) fn answer_after_delivery(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: Outcome,
        deadline: Deadline,
    ) {
        if !self.host.model_status.is_delivering {
            return self.host.answer(waiter, outcome);
        }
        match self.worker_model.withhold(shard, waiter, outcome, deadline) {
            Some((waiter, outcome)) => self.host.answer(waiter, outcome),
            None => self.host.model_status = self.worker_model.status(),
        }
    }
}
