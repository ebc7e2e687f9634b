//! Holds a worker's [`Service`]s: the parts of data models that belong to no single shard. A service may intercept a
//! client's request before it is routed, and keep it until it answers or releases it. `ThisNode` is its view of the node.

use quorate_model_common::metrics::Counters;
use quorate_proto::{Answer, ControlQuery};
use quorate_request::KeySpace;
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientOutcome, ClientRequest, Refusal, Target};
use crate::control::Control;
use crate::control::heartbeats::leadership;
use crate::host::Host;
use crate::options::StoreOptions;
use crate::pending::routed::OrderingQueueKey;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::service::{Node, Service, ServiceAction, ServiceEvent, Services};
use crate::shards::Shards;
use crate::time::Times;

/// The services of a worker.
pub(super) struct ModelServices {
    all: Vec<Box<dyn Service>>,
    /// How many requests they keep.
    kept: usize,
    /// Whether one has kept a request since the last [`ServiceEvent::EndOfTurn`].
    has_new: bool,
}

impl ModelServices {
    pub(super) fn new(make: Services) -> Self {
        Self {
            all: make(),
            kept: 0,
            has_new: false,
        }
    }

    pub(super) fn kept(&self) -> usize {
        self.kept
    }

    #[inline]
    pub(super) fn has_new(&self) -> bool {
        self.has_new
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Shows a request to each service. Returns it unless one keeps it.
    pub(super) fn intercept(&mut self, node: &ThisNode<'_>, request: ClientRequest) -> Option<ClientRequest> {
        let mut all = self.all.iter_mut();
        let passed = all.try_fold(request, |request, service| {
            service.intercept(node, node.times, request)
        });
        if passed.is_none() {
            (self.kept, self.has_new) = (self.kept + 1, true);
        }
        passed
    }

    /// Gives an event to the service at this position.
    pub(super) fn on(
        &mut self,
        position: usize,
        node: &mut ThisNode<'_>,
        event: ServiceEvent<'_>,
    ) -> Vec<ServiceAction> {
        // The first service hears of the end of a turn first, and a request that is kept after that needs another.
        self.has_new &= !(position == 0 && matches!(event, ServiceEvent::EndOfTurn));
        let times = node.times;
        let actions = self.all[position].on(node, times, event);
        self.kept -= actions
            .iter()
            .filter(|action| !matches!(action, ServiceAction::Ask(_)))
            .count();
        actions
    }

    /// Refuses all kept requests, because the node stops.
    pub(super) fn shut_down(&mut self, host: &mut Host) {
        for request in self.all.iter_mut().flat_map(|service| service.take_back()) {
            self.kept -= 1;
            host.reply(request.id, ClientOutcome::NotApplied(Refusal::ShuttingDown));
        }
        assert_eq!(self.kept, 0, "a service has dropped a request without an outcome");
    }
}

pub(super) struct ThisNode<'a> {
    pub(super) host: &'a mut Host,
    pub(super) shards: &'a Shards,
    pub(super) requests: &'a Requests,
    pub(super) control: &'a Control,
    pub(super) times: Times,
}

impl Node for ThisNode<'_> {
    fn id(&self) -> StoreId {
        self.host.id()
    }

    fn options(&self) -> &StoreOptions {
        &self.host.options
    }

    fn is_up(&self, store: StoreId) -> bool {
        self.host.peers.is_up(store)
    }

    fn has_replica(&self, shard: ShardId) -> bool {
        self.shards.get(shard).is_some_and(Replica::is_readable) || self.shards.neighbor(shard).is_some()
    }

    fn has_key_space(&self, space: KeySpace) -> bool {
        self.shards.runs_in(space).next().is_some()
    }

    fn has_routed(&self, stream: u64, target: Target) -> bool {
        self.requests
            .has_ordering_queue(OrderingQueueKey::of(stream, target))
    }

    fn ask_own_controller(&self, query: &ControlQuery) -> Option<Answer> {
        let leadership = leadership(self.shards, self.times).filter(|_| !self.host.is_stopping())?;
        Some(self.control.unconfirmed_answer(leadership, query))
    }

    fn counters(&mut self) -> &mut Counters {
        &mut self.host.counters
    }
}
