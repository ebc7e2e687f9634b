//! Helpers that send a publish/subscribe message to one store, to all stores, or to this store's other workers.

use quorate_proto::{Feature, PeerMessage, PubSubMessage};
use quorate_storage::StoreId;

use crate::model::worker_io::WorkerIo;

pub(super) fn send(io: &mut impl WorkerIo, to: StoreId, message: PubSubMessage) {
    io.send_if_known(to, Feature::Queues, PeerMessage::PubSub(Box::new(message)));
}

pub(super) fn send_to_all(io: &mut impl WorkerIo, message: &PubSubMessage) {
    for to in io.peers() {
        send(io, to, message.clone());
    }
}

/// Passes a message to the other workers, as if another store had sent it.
pub(super) fn tell_workers(io: &mut impl WorkerIo, message: &PubSubMessage) {
    if io.has_other_workers() {
        io.pass_to_workers(PeerMessage::PubSub(Box::new(message.clone())));
    }
}
