//! Passes the requests for a shard's leader through its admission control (rules A6 to A11; see `replica::admission`).
//!
//! A leader admits writes while the estimated cost of its unapplied ones is below a limit, the *window*. Otherwise they
//! wait in a queue that serves clients fairly. *Held* requests are admitted, but wait in the data model, as for a lock.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::{ForwardBody, Outcome, addressing, properties};

use super::Store;
use crate::error::StoreError;
use crate::pending::cost::Cost;
use crate::pending::fair_queue::Client;
use crate::pending::waiters::{ForLeader, Waiter};
use crate::replica::admission::estimate;
use crate::time::Times;

impl Store {
    /// Takes a request for a shard that this store leads, now or when it is its turn.
    #[inline]
    pub(super) fn take_as_leader(&mut self, times: Times, request: ForLeader) -> Result<(), StoreError> {
        let replica = &self.shards[request.replica_index];
        let is_charged = matches!(request.body, ForwardBody::Write(_))
            || addressing::cross_shard(&request.body).is_some() && replica.descriptor().span.is_coordinator();
        match request.client {
            Some(client) if is_charged && replica.admits(&self.host, client) => {
                self.admit_now(times, request)
            }
            Some(client) if is_charged || request.in_order && replica.admission.has(client) => {
                self.admit_or_queue(times, client, request)
            }
            _ => self.take_admitted(times, request, Cost::default()),
        }
    }

    #[inline]
    fn admit_now(&mut self, times: Times, request: ForLeader) -> Result<(), StoreError> {
        let cost = estimate(
            &self.host,
            self.shards[request.replica_index].descriptor(),
            &request.body,
        );
        self.take_admitted(times, request, cost)
    }

    #[inline(never)]
    fn admit_or_queue(&mut self, times: Times, client: Client, request: ForLeader) -> Result<(), StoreError> {
        let (replica_index, replica) = (request.replica_index, &self.shards[request.replica_index]);
        let follows = replica.admission.has(client);
        let is_urgent = |op| properties::is_urgent(op) || replica.model.is_awaited(op);
        if !(follows && request.in_order) && matches!(&request.body, ForwardBody::Write(op) if is_urgent(op))
        {
            return self.admit_now(times, request);
        }
        // What the model held may have moved on since it was last counted.
        if replica.admission.is_empty() && !replica.admission.held.is_empty() {
            self.survey_held(times, replica_index);
            if self.shards[replica_index].admits(&self.host, client) {
                return self.admit_now(times, request);
            }
        }
        self.shards[replica_index].queue_for_admission(&mut self.host, client, request, times.mono_us);
        Ok(())
    }

    /// Admits waiting requests while the window has room. Returns whether the next turn may find room for more, because some
    /// of these may not stay in the window.
    #[inline(never)]
    pub(super) fn admit_waiting(&mut self, times: Times, replica_index: usize) -> Result<bool, StoreError> {
        self.survey_held(times, replica_index);
        let (mut passed, mut has_admitted) = (None, false);
        while !self.shards[replica_index].must_return_queued() {
            let replica = &mut self.shards[replica_index];
            let Some((request, cost)) = replica.next_admitted(&mut self.host, &mut passed, times.mono_us)
            else {
                return Ok(has_admitted
                    && !replica.admission.is_empty()
                    && replica.admission.held.ahead_rows() > 0);
            };
            self.take_admitted(times, request, cost)?;
            has_admitted = true;
        }
        for request in self.shards[replica_index].admission.take_all() {
            let replica = &self.shards[replica_index];
            let outcome = if replica.takes_requests() {
                self.shards
                    .stale_epoch(replica_index, addressing::address_of_body(&request.body))
            } else {
                let leader = replica.leader_for_requests().filter(|_| !replica.is_leader());
                Outcome::NotLeader { leader }
            };
            self.return_request(request.waiter.retrying(request.request), outcome);
        }
        Ok(false)
    }

    /// Counts the admitted requests of a replica that are not in its log.
    pub(super) fn survey_held(&mut self, times: Times, replica_index: usize) {
        let replica = &mut self.shards[replica_index];
        let shard = replica.descriptor().shard;
        let mut held = replica.model.held(&replica.state(), self.host.timeouts(times));
        self.worker_model.add_held(shard, &mut held);
        replica.admission.held = held;
    }

    /// Updates what operators are told of the waiting work.
    pub(super) fn saturation_tick(&mut self, now_us: u64) {
        let mut backlogs = Vec::from_iter(self.read_queue.backlogs(&self.host));
        for replica in self.shards.awake() {
            let shard = replica.descriptor().shard;
            let all = replica.admission.backlogs().chain(replica.model.backlogs());
            backlogs.extend(all.map(|backlog| (shard, backlog)));
        }
        self.saturations.update(backlogs, now_us);
    }

    /// Returns a request for a retry. If it was forwarded, the rest of its pipeline is then returned too (O7).
    #[cold]
    pub(super) fn return_request(&mut self, waiter: Waiter, outcome: Outcome) {
        if let Waiter::Peer { store, id } = waiter {
            self.returned.insert(store, id);
        }
        self.host.answer(waiter, outcome);
    }
}
