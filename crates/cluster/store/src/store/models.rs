//! Drives the models of the ordered key spaces: passes requests and events to their leaders and services, and does what
//! these ask (see [`crate::models`]).

use quorate_proto::{MergeStep, Op};

use super::Store;
use super::model_requests::Sender;
use super::model_services::{ModelServices, ThisNode};
use crate::api::{ClientOutcome, ClientRequest, OwnRequest, RequestId};
use crate::error::StoreError;
use crate::model::leader::{Awaits, LeaderAction, LeaderEvent};
use crate::pending::waiters::QueuedWrite;
use crate::pending::waiting::{Interruption, Waiting};
use crate::replica::reads::Follows;
use crate::service::{ServiceAction, ServiceEvent};
use crate::time::Times;

/// Leaders.
impl Store {
    /// Takes a request for an ordered shard that has passed the store's own checks.
    #[inline(never)]
    pub(super) fn lead_by_model(
        &mut self,
        times: Times,
        replica_index: usize,
        request: Waiting,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        if !replica.serves() {
            self.host.interrupt(request, replica.not_leader());
            return Ok(());
        }
        let Some((leading, mut state)) = replica.leading(&mut self.host) else {
            let awaits = match &request {
                Waiting::Read(read) if read.in_order => Awaits::All,
                _ => Awaits::Committed,
            };
            return self.go_on(times, replica_index, request, awaits);
        };
        let rows_before = leading.kept_rows();
        match leading.intercept(&mut state, request) {
            Some(passed) => self.go_on(times, replica_index, passed.waiting, passed.awaits)?,
            None => {
                let rows = leading.kept_rows() - rows_before;
                replica.admission.held.add_rows_ahead(rows);
            }
        }
        self.poll_leader(times, replica_index)
    }

    fn tell_leader(
        &mut self,
        times: Times,
        replica_index: usize,
        event: LeaderEvent<'_>,
    ) -> Result<(), StoreError> {
        if let Some((leading, mut state)) = self.shards[replica_index].leading(&mut self.host) {
            leading.on(&mut state, event);
        }
        self.poll_leader(times, replica_index)
    }

    /// Ends the kept requests whose time is over, and ticks the leaders of the shards that are awake.
    pub(super) fn tick_leaders(&mut self, times: Times, steady_ms: u64) -> Result<(), StoreError> {
        let (timeouts, mono_us) = (self.host.timeouts(times), times.mono_us);
        // A leader's request may wake another shard.
        for replica_index in self.shards.awake_indexes().to_vec() {
            let replica = &mut self.shards[replica_index];
            if replica.leading(&mut self.host).is_none() {
                continue;
            }
            let sender = Sender::Leader(replica.descriptor().shard, replica.raft.term());
            let cause = || Interruption::Timeout(self.model_requests.awaited_by(sender));
            replica.time_out_kept(&mut self.host, timeouts, cause);
            self.tell_leader(times, replica_index, LeaderEvent::Tick { steady_ms, mono_us })?;
        }
        Ok(())
    }

    fn poll_leader(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        while let Some((leading, mut state)) = self.shards[replica_index].leading(&mut self.host)
            && let Some(action) = leading.poll(&mut state)
        {
            let term = leading.term();
            match action {
                LeaderAction::Release(request) => {
                    self.go_on(times, replica_index, request.waiting, Awaits::All)?
                }
                LeaderAction::Retry(request) => self.host.interrupt(request.waiting, Interruption::Busy),
                LeaderAction::KeepStart => self.change_start(times, replica_index, MergeStep::KeepStart),
                LeaderAction::ReleaseStart => {
                    self.change_start(times, replica_index, MergeStep::ReleaseStart)
                }
                LeaderAction::Ask(request) => {
                    let shard = self.shards[replica_index].descriptor().shard;
                    self.ask_for_model(times, Sender::Leader(shard, term), request)?;
                }
            }
        }
        Ok(())
    }

    fn change_start(&mut self, times: Times, replica_index: usize, step: MergeStep) {
        self.shards[replica_index].take_own_write(&mut self.host, times, Op::Merge(step));
    }

    /// Proposes a write, or confirms a read.
    fn go_on(
        &mut self,
        times: Times,
        replica_index: usize,
        request: Waiting,
        awaits: Awaits,
    ) -> Result<(), StoreError> {
        match request {
            Waiting::Read(read) => {
                let left = match awaits {
                    Awaits::EarlierTerms => {
                        self.shards[replica_index].take_unaffected_read(&mut self.host, read)
                    }
                    _ => Some(read),
                };
                let follows = Follows::log_if(awaits == Awaits::All);
                left.map_or(Ok(()), |read| self.lead_read(times, replica_index, follows, read))
            }
            Waiting::Write(QueuedWrite {
                op, session, write, ..
            }) => {
                self.shards[replica_index].take_write(&mut self.host, times, op, session, write);
                Ok(())
            }
        }
    }
}

/// Services.
impl Store {
    /// Returns a request unless a service keeps it.
    #[inline(never)]
    pub(super) fn offer_to_services(
        &mut self,
        times: Times,
        request: ClientRequest,
    ) -> Option<ClientRequest> {
        let (node, services) = self.node_and_services(times);
        services.intercept(&node, request)
    }

    pub(super) fn tell_services(&mut self, times: Times, event: ServiceEvent<'_>) -> Result<(), StoreError> {
        (0..self.model_services.count()).try_for_each(|position| self.tell_service(times, position, event))
    }

    fn tell_service(
        &mut self,
        times: Times,
        position: usize,
        event: ServiceEvent<'_>,
    ) -> Result<(), StoreError> {
        let (mut node, services) = self.node_and_services(times);
        for action in services.on(position, &mut node, event) {
            match action {
                ServiceAction::Answer(id, answer) => self.host.reply(id, ClientOutcome::Done(answer)),
                ServiceAction::Release(request) => self.route(times, request)?,
                ServiceAction::Ask(request) => {
                    self.ask_for_model(times, Sender::Service(position), request)?
                }
            }
        }
        Ok(())
    }

    fn node_and_services(&mut self, times: Times) -> (ThisNode<'_>, &mut ModelServices) {
        let node = ThisNode {
            host: &mut self.host,
            shards: &self.shards,
            requests: &self.requests,
            control: &self.control,
            times,
        };
        (node, &mut self.model_services)
    }
}

/// The requests that both make.
impl Store {
    fn ask_for_model(&mut self, times: Times, sender: Sender, request: OwnRequest) -> Result<(), StoreError> {
        let request = self.model_requests.begin(sender, request);
        self.client(times, request)
    }

    pub(super) fn model_request_ended(
        &mut self,
        times: Times,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), StoreError> {
        match self.model_requests.end(id) {
            Some((Sender::Service(position), number)) => {
                self.tell_service(times, position, ServiceEvent::Answered(number, outcome))
            }
            Some((Sender::Leader(shard, term), number)) => match self.shards.find(shard) {
                Some(replica_index) if self.shards[replica_index].raft.term() == term => {
                    self.tell_leader(times, replica_index, LeaderEvent::Answered(number, outcome))
                }
                _ => Ok(()),
            },
            None => Ok(()),
        }
    }
}
