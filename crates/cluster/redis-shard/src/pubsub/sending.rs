//! Helpers that send a publish/subscribe message to one store (node), to all stores, or to this store's other
//! workers (threads). A message for a store that is not connected is dropped.

use quorate_proto::{PeerMessage, PubSubMessage};
use quorate_storage::StoreId;

use crate::pubsub::worker_io::WorkerIo;

pub(super) fn send(io: &mut impl WorkerIo, to: StoreId, message: PubSubMessage) {
    if io.is_connected(to) {
        io.send(to, PeerMessage::PubSub(Box::new(message)));
    }
}

pub(super) fn send_to_all(io: &mut impl WorkerIo, message: &PubSubMessage) {
    for to in io.peers() {
        send(io, to, message.clone());
    }
}

pub(super) fn other_workers<Io: WorkerIo>(io: &Io) -> impl Iterator<Item = u8> + use<Io> {
    let (own, count) = io.place();
    (0..count).filter(move |worker| *worker != own)
}

/// Passes a message to another worker, as if another store had sent it.
pub(super) fn tell_worker(io: &mut impl WorkerIo, worker: u8, message: PubSubMessage) {
    io.pass_to_worker(worker, PeerMessage::PubSub(Box::new(message)));
}

pub(super) fn tell_workers(io: &mut impl WorkerIo, message: &PubSubMessage) {
    for worker in other_workers(io) {
        tell_worker(io, worker, message.clone());
    }
}
