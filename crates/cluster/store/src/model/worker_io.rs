//! The interface through which models, mainly for publish/subscribe, reach beyond their own shard.

use bytes::Bytes;
use quorate_proto::{Feature, PeerMessage, Published, Topic};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use crate::api::{Notice, RequestId};

/// Sends messages to other stores, to this store's other workers, and to this worker's clients.
pub(crate) trait WorkerIo {
    fn id(&self) -> StoreId;
    /// Whether this is the first worker, which acts for the whole store.
    fn is_first(&self) -> bool;
    /// Whether the store has other workers.
    fn has_other_workers(&self) -> bool;
    /// The number of this worker, and how many the store has.
    fn place(&self) -> (u8, u8);
    fn election_timeout_us(&self) -> u64;
    /// Whether the cluster has switched to a version with the feature.
    fn is_in_force(&self, feature: Feature) -> bool;
    /// Whether a store is connected and knows the feature.
    fn peer_knows(&self, store: StoreId, feature: Feature) -> bool;
    /// Sends an answer to the worker that it names, which may be another one of this store.
    fn send_back(&mut self, to: StoreId, message: PeerMessage);
    /// The stores that are connected.
    fn peers(&self) -> Vec<StoreId>;
    /// Sends a message, if the store is connected and knows the feature.
    fn send_if_known(&mut self, to: StoreId, feature: Feature, message: PeerMessage);
    /// Passes a message to another worker, as if another store had sent it.
    fn pass_to_worker(&mut self, worker: u8, message: PeerMessage);
    /// Tells the other workers that a topic has gone from `before` to `now` subscribers at this one.
    fn tell_subscribers(&mut self, topic: Topic, before: u32, now: u32);
    /// Gives the driver (the server or the simulator) messages for its clients.
    fn deliver(&mut self, published: Published);
    fn notify(&mut self, notice: Notice);
    /// Answers an `Input::Confirm`.
    fn confirm(&mut self, id: RequestId);
    /// Writes a row that belongs to no shard. It will be durable soon.
    fn keep(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError>;
}
