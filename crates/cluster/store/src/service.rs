//! [`Service`]: what a model does at a node, apart from any one shard.
//!
//! A *data model* is the code that gives the requests of a key space their meaning, such as TiKV's or etcd's
//! (see `plugin.rs`). Its service runs on each worker (a node's thread). It may *keep* clients' requests
//! before they are routed, for example to batch them, and send requests of its own. It does no I/O: the store
//! gives it events, and carries out the actions that it returns. The *controller* is the shard that manages
//! the cluster.

use quorate_model_common::metrics::Counters;
use quorate_proto::{Answer, ControlQuery};
use quorate_request::KeySpace;
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientOutcome, ClientRequest, OwnRequest, RequestId, Target};
use crate::options::StoreOptions;
use crate::time::Times;

/// The state of a model at one worker of a node. It lasts as long as the process, and is a client of the shards.
pub trait Service: Send {
    /// Sees a request of this worker before it is routed, unless it is for a hash slot. Returns it to let it go on now, or keeps it. A kept request must
    /// be answered or released within its timeout.
    fn intercept(
        &mut self,
        _node: &dyn Node,
        _times: Times,
        request: ClientRequest,
    ) -> Option<ClientRequest> {
        Some(request)
    }

    /// Takes an event, and returns what the store is to do, in order.
    fn on(&mut self, node: &mut dyn Node, times: Times, event: ServiceEvent<'_>) -> Vec<ServiceAction>;

    /// Gives up all kept requests, because the node stops.
    fn take_back(&mut self) -> Vec<ClientRequest> {
        Vec::new()
    }
}

/// Makes the services of one worker.
pub type Services = fn() -> Vec<Box<dyn Service>>;

/// What happens to a [`Service`].
#[derive(Clone, Copy, Debug)]
pub enum ServiceEvent<'a> {
    /// Comes periodically.
    Tick,
    /// An iteration of the event loop ends, in which some service has kept a request. This is the time to send a batch.
    EndOfTurn,
    /// The [`OwnRequest`] with this number has ended.
    Answered(u64, &'a ClientOutcome),
}

/// What a [`Service`] has the store do.
#[derive(Debug)]
pub enum ServiceAction {
    /// Answers a kept request.
    Answer(RequestId, Answer),
    /// Routes a kept request as usual.
    Release(ClientRequest),
    /// Sends a request.
    Ask(OwnRequest),
}

/// What a [`Service`] may know of its node. The store implements this.
pub trait Node {
    /// This store.
    fn id(&self) -> StoreId;
    /// Its settings.
    fn options(&self) -> &StoreOptions;
    /// Whether another store is connected.
    fn is_up(&self, store: StoreId) -> bool;
    /// Whether this store has a replica of the shard that can answer reads.
    fn has_replica(&self, shard: ShardId) -> bool;
    /// Whether a key space has been created. The first request for it would create it.
    fn has_key_space(&self, space: KeySpace) -> bool;
    /// Whether a connection has requests for this target that were routed, and are not answered yet.
    fn has_routed(&self, stream: u64, target: Target) -> bool;
    /// The controller's answer, if this worker believes that it leads the controller, and the node is not stopping.
    fn ask_own_controller(&self, query: &ControlQuery) -> Option<Answer>;
    /// The worker's metrics.
    fn counters(&mut self) -> &mut Counters;
}
