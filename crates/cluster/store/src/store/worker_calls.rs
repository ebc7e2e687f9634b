//! Calls the [`WorkerModel`], which has the Redis features that span shards, such as transactions and Pub/Sub. The store
//! passes it events, and the requests for a *coordinator*: a shard without keys that runs cross-shard transactions.
//! The driver (the server or the simulator) knows the model's type, and gets direct access to it.

use std::any::Any;

use quorate_proto::{ForwardBody, Outcome, addressing};

use super::Store;
use super::worker_context::{Deferred, Replicas, WorkerContext};
use super::worker_model::{Coordinated, WorkerEvent, WorkerModel};
use crate::error::StoreError;
use crate::options::StoreOptions;
use crate::pending::cost::Cost;
use crate::pending::waiters::ForLeader;
use crate::time::Times;
use crate::workers::notes::Note;

impl Store {
    /// The worker's model.
    #[inline]
    #[must_use]
    pub fn worker_model(&self) -> &dyn Any {
        &*self.worker_model
    }

    /// The worker's model, for a change that leaves its status as it is.
    #[inline]
    pub fn worker_model_mut(&mut self) -> &mut dyn Any {
        &mut *self.worker_model
    }

    /// Gives the worker's model something that is no [`Input`](crate::Input), such as the result of a task.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn with_worker_model(
        &mut self,
        times: Times,
        call: impl FnOnce(&mut dyn Any, &mut WorkerContext<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.call_worker_model(times, |model, context| call(model, context))?;
        self.run_queues(times)
    }

    /// The replicas of this worker, as its model sees them.
    #[must_use]
    pub fn replica_states(&self) -> Replicas<'_> {
        let (shards, requests) = (&self.shards, &self.requests);
        Replicas { shards, requests }
    }

    /// The store's settings.
    #[must_use]
    pub fn options(&self) -> &StoreOptions {
        &self.host.options
    }

    #[inline(never)]
    pub(super) fn tell_worker_model(
        &mut self,
        times: Times,
        event: WorkerEvent<'_>,
    ) -> Result<(), StoreError> {
        self.call_worker_model(times, |model, context| model.on(context, event))
    }

    #[inline]
    pub(super) fn poll_worker_model(&mut self, times: Times) -> Result<(), StoreError> {
        debug_assert_eq!(
            self.host.model_status,
            self.worker_model.status(),
            "the model has changed its status unseen"
        );
        if self.host.model_status.needs_poll {
            return self.tell_worker_model(times, WorkerEvent::Poll);
        }
        Ok(())
    }

    fn call_worker_model(
        &mut self,
        times: Times,
        call: impl FnOnce(&mut dyn WorkerModel, &mut WorkerContext<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut context = WorkerContext {
            times,
            key_counts: &mut self.services.key_counts,
            host: &mut self.host,
            shards: &mut self.shards,
            requests: &self.requests,
            control: &mut self.control,
            deferred: Vec::new(),
        };
        call(&mut *self.worker_model, &mut context)?;
        let deferred = context.deferred;
        self.host.model_status = self.worker_model.status();
        for work in deferred {
            match work {
                Deferred::Request(request) => self.client(times, request)?,

                Deferred::Message(from, message) => {
                    self.route_to_worker(times, from, message, |message| Note::Peer { from, message })?;
                }
            }
        }
        Ok(())
    }

    /// Takes a request that a coordinator answers from its memory, or through a batch.
    #[inline(never)]
    pub(super) fn ask_coordinator(
        &mut self,
        times: Times,
        request: ForLeader,
        cost: Cost,
    ) -> Result<(), StoreError> {
        // Keep the request with the waiter, so that a local client's read can be retried like a forwarded one.
        let (replica, waiter) = (
            &mut self.shards[request.replica_index],
            request.waiter.retrying(request.request),
        );
        let shard = replica.descriptor().shard;
        if !replica.serves() {
            self.host.answer(waiter, Outcome::NotLeader { leader: None });
            return self.tell_worker_model(times, WorkerEvent::CoordinatorRole(shard));
        }
        if addressing::cross_shard(&request.body).is_some() {
            replica.load.coordinate(1);
            // A batch that only reads adds nothing to the log, and a hibernating shard reports no load.
            if replica.is_asleep() {
                replica.mark_dirty(&mut self.host);
            }
            replica
                .admission
                .held
                .add_aside(request.client, cost, times.mono_us);
        }
        let request = Coordinated {
            shard,
            session: request
                .session
                .filter(|_| matches!(request.body, ForwardBody::Write(_))),
            body: request.body,
            waiter,
            deadline: request.deadline,
            charge: (request.client, cost),
            in_order: request.in_order,
            bytes_max: request.bytes_max,
        };
        self.tell_worker_model(times, WorkerEvent::Coordinate(request))
    }

    /// Whether the cluster is to get its first coordinator before any command needs it, and has none yet. Users who choose
    /// or place the shards themselves get it on demand, so that their programs meet no shard that they do not know.
    #[must_use]
    pub fn awaits_coordinator(&self) -> bool {
        let options = &self.host.options;
        options.automatic_first_borders
            && options.schedule.is_some()
            && self.shards.coordinators().next().is_none()
    }
}
