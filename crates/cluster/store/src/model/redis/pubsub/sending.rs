//! Helpers that send a publish/subscribe message to one store, to all stores, or to this store's other workers.

use quorate_proto::{Feature, PeerMessage, PubSubMessage};
use quorate_storage::StoreId;

use crate::model::post::Post;

pub(super) fn send(post: &mut impl Post, to: StoreId, message: PubSubMessage) {
    post.send_if_known(to, Feature::Queues, PeerMessage::PubSub(Box::new(message)));
}

pub(super) fn send_to_all(post: &mut impl Post, message: &PubSubMessage) {
    for to in post.peers() {
        send(post, to, message.clone());
    }
}

/// Passes a message to the other workers, as if another store had sent it.
pub(super) fn tell_workers(post: &mut impl Post, message: &PubSubMessage) {
    if post.has_other_workers() {
        post.pass_to_workers(PeerMessage::PubSub(Box::new(message.clone())));
    }
}
