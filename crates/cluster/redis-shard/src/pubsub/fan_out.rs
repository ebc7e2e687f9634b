//! Chooses which stores (nodes), and which other workers (threads) of this store, get a pub/sub message. Those without a
//! matching subscriber are left out.
//!
//! Receivers detect losses by the chain of a shard's publishing entries, whose *links* are the messages of one entry. So
//! `directed` records what each was not sent, and reports that as a *run* of skipped entries before its next message.

use std::collections::BTreeSet;

use quorate_proto::PubSubMessage;
use quorate_storage::StoreId;

use super::PubSub;
use super::chain::Link;
use super::directed::Receiver;
use super::sending::{other_workers, tell_worker};
use crate::pubsub::worker_io::WorkerIo;

impl PubSub {
    /// Sends a link to those of the connected stores that need it. `subscribed` are the ones with matching subscribers.
    pub(super) fn send_to_stores(
        &mut self,
        io: &mut impl WorkerIo,
        link: &Link,
        subscribed: &BTreeSet<StoreId>,
    ) {
        for store in io.peers() {
            let is_wanted = subscribed.contains(&store) || !self.directions.listed.contains(&store);
            if self.directions.admits(
                io,
                Receiver::Store(store),
                (link.after, &link.published),
                is_wanted,
            ) {
                link.clone().send(io, store);
            }
        }
    }

    /// The other workers of this store that must get a message. `addressee` is the only one that it may be for. Sends them
    /// the runs that must precede it.
    pub(crate) fn workers_for(
        &mut self,
        io: &mut impl WorkerIo,
        message: &PubSubMessage,
        addressee: Option<usize>,
    ) -> Vec<u8> {
        let mut workers = Vec::from_iter(other_workers(io));
        workers.retain(|worker| addressee.is_none_or(|only| only == usize::from(*worker)));
        let directions = &mut self.directions;
        match message {
            PubSubMessage::Ordered { after, published, .. } => {
                let mut subscribed = BTreeSet::<u8>::new();
                (directions.workers).add_places(io.searcher(), &published.publications, &mut subscribed);
                workers.retain(|worker| {
                    let is_wanted = subscribed.contains(worker);
                    directions.admits(io, Receiver::Worker(*worker), (*after, published), is_wanted)
                });
            }
            PubSubMessage::Changed { .. } => {
                workers.retain(|worker| self.listening.is_tracking((io.id(), *worker)))
            }
            _ => {
                for worker in &workers {
                    directions.report_to(io, Receiver::Worker(*worker));
                }
            }
        }
        workers
    }

    /// Passes a message of this worker to the others that must get it.
    pub(super) fn share(&mut self, io: &mut impl WorkerIo, message: &PubSubMessage) {
        for worker in self.workers_for(io, message, None) {
            tell_worker(io, worker, message.clone());
        }
    }
}
