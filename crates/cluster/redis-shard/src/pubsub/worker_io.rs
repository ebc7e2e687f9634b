//! `WorkerIo`: all that the pub/sub code of one worker (a thread of a node) needs from outside: sending to other stores
//! (nodes) and workers, and delivering to its own clients. `Wires` implements it on the real store.

use bytes::Bytes;
use quorate_proto::{Answer, Feature, PeerMessage, Topic};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{Io, Opaque, Searcher};
use quorate_store::{ClientOutcome, RequestId};

use crate::messages::{Delivery, ForClients, Notice};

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
    /// Whether a store is connected and knows the feature.
    fn peer_knows(&self, store: StoreId, feature: Feature) -> bool;
    fn is_connected(&self, store: StoreId) -> bool;
    /// Sends a message to a store. An answer goes to the worker that it names, which may be another one of this store.
    fn send(&mut self, to: StoreId, message: PeerMessage);
    /// The stores that are connected.
    fn peers(&self) -> Vec<StoreId>;
    /// Passes a message to another worker, as if another store had sent it.
    fn pass_to_worker(&mut self, worker: u8, message: PeerMessage);
    /// Tells the other workers that a topic has gone from `before` to `now` subscribers at this one.
    fn tell_subscribers(&mut self, topic: Topic, before: u32, now: u32);
    /// Gives the driver (the server or the simulator) messages for its clients.
    fn deliver(&mut self, delivery: Delivery);
    /// Runs work within the budget of this iteration of the event loop, or else as a background job.
    fn searcher(&mut self) -> &mut dyn Searcher;
    fn notify(&mut self, notice: Notice);
    /// Answers a `RedisInput::Confirm`.
    fn confirm(&mut self, id: RequestId);
    /// Writes a row that belongs to no shard. It will be durable soon.
    fn keep(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError>;
}

/// Tells the other workers that a topic has gone from `before` to `now` subscribers at the sender.
#[derive(Debug)]
pub(crate) struct CountChanged {
    pub(crate) topic: Topic,
    pub(crate) before: u32,
    pub(crate) now: u32,
}

/// The [`WorkerIo`] of a real worker.
pub(crate) struct Wires<'a> {
    pub(crate) store: &'a mut dyn Io,
    pub(crate) clients: &'a mut ForClients,
}

impl WorkerIo for Wires<'_> {
    fn id(&self) -> StoreId {
        self.store.id()
    }

    fn is_first(&self) -> bool {
        self.store.place().0 == 0
    }

    fn has_other_workers(&self) -> bool {
        self.store.place().1 > 1
    }

    fn place(&self) -> (u8, u8) {
        self.store.place()
    }

    fn election_timeout_us(&self) -> u64 {
        self.store.options().election_timeout_us()
    }

    fn peer_knows(&self, store: StoreId, feature: Feature) -> bool {
        self.store.peer_knows(store, feature)
    }

    fn is_connected(&self, store: StoreId) -> bool {
        self.store.is_connected(store)
    }

    fn send(&mut self, to: StoreId, message: PeerMessage) {
        self.store.send(to, message);
    }

    fn peers(&self) -> Vec<StoreId> {
        self.store.peers()
    }

    fn pass_to_worker(&mut self, worker: u8, message: PeerMessage) {
        self.store.pass_to_worker(worker, message);
    }

    fn tell_subscribers(&mut self, topic: Topic, before: u32, now: u32) {
        self.store
            .tell_workers(Opaque::new(CountChanged { topic, before, now }));
    }

    fn deliver(&mut self, delivery: Delivery) {
        self.clients.published.push(delivery);
    }

    fn searcher(&mut self) -> &mut dyn Searcher {
        self.store
    }

    fn notify(&mut self, notice: Notice) {
        self.clients.notices.push(notice);
    }

    fn confirm(&mut self, id: RequestId) {
        self.store.reply(id, ClientOutcome::Done(Answer::Ok));
    }

    fn keep(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        self.store.keep(key, value)
    }
}
