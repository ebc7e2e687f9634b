//! Calls the data models' *services*, which may intercept clients' requests before they are routed, and carries out their
//! actions. Also sends the requests that a model makes on its own, from a service or at a shard's leader, and returns
//! their outcomes. See [`crate::plugin`].

use super::Store;
use super::model_requests::Sender;
use super::model_services::{ModelServices, ThisNode};
use crate::api::{ClientOutcome, ClientRequest, OwnRequest, RequestId};
use crate::error::StoreError;
use crate::model::ShardEvent;
use crate::service::{ServiceAction, ServiceEvent};
use crate::time::Times;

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

    pub(super) fn ask_for_model(
        &mut self,
        times: Times,
        sender: Sender,
        request: OwnRequest,
    ) -> Result<(), StoreError> {
        let request = self.model_requests.begin(sender, request);
        self.client(times, request)
    }

    pub(super) fn model_request_ended(
        &mut self,
        times: Times,
        id: RequestId,
        outcome: ClientOutcome,
    ) -> Result<(), StoreError> {
        match self.model_requests.end(id) {
            Some((Sender::Service(position), number)) => {
                self.tell_service(times, position, ServiceEvent::Answered(number, &outcome))
            }
            Some((Sender::Leader(shard, term), number)) => match self.shards.find(shard) {
                Some(replica_index) if self.shards[replica_index].raft.term() == term => {
                    let answered = ShardEvent::Answered(number, Box::new(outcome));
                    self.shards[replica_index].tell_model(&mut self.host, answered);
                    Ok(())
                }
                _ => Ok(()),
            },
            None => Ok(()),
        }
    }
}
