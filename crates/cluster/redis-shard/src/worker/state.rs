//! [`Worker`]: what the Redis model keeps once for each worker (a thread of a node, with its shards), because it outlives a
//! replica or belongs to no single shard.
//!
//! Codes such as E9 name rules in `docs/internals/rules.md`.

use std::any::Any;
use std::sync::Arc;

use quorate_proto::Decide;

use super::in_doubt::InDoubt;
use crate::coordinator::Coordinators;
use crate::messages::ForClients;
use crate::pubsub::{Outbox, PubSub};
use crate::reads::listings::Listings;
use crate::reads::long_replies::LongReplies;
use crate::scripts::code_cache::CodeCache;

pub(crate) struct Worker {
    pub(crate) pubsub: PubSub,
    /// Whether answers may have to wait for subscribers somewhere in the cluster (E9).
    pub(super) has_subscribers: bool,
    /// What pub/sub has for this worker's connections, until the worker takes it.
    pub(crate) for_clients: ForClients,
    /// The coordinators of cross-shard transactions that this worker leads.
    pub(crate) coordinators: Coordinators,
    /// The questions to coordinators about transactions that stay prepared.
    pub(super) in_doubt: InDoubt,
    /// The code of scripts and functions.
    pub(crate) code_cache: CodeCache,
    /// The replies that are sent in parts.
    pub(crate) long_replies: LongReplies,
    /// The engine snapshots from which a KEYS reads its pages.
    pub(crate) listings: Listings,
    /// What queries cache of search indexes. All workers share it.
    pub(crate) index_cache: Arc<quorate_model_search::IndexCache>,
    /// The messages of the entries that are being applied. They are sent once those are written to the engine.
    pub(crate) outbox: Outbox,
    /// The coordinators' decisions among those entries.
    pub(crate) decided: Vec<Decide>,
}

impl Worker {
    /// The worker's model, as the store passes it.
    pub(crate) fn in_use(worker: &dyn Any) -> &Self {
        worker.downcast_ref().expect("the store runs Redis's model")
    }

    /// The worker's model, as the store passes it for changes.
    #[inline]
    pub(crate) fn of(worker: &mut dyn Any) -> &mut Self {
        worker.downcast_mut().expect("the store runs Redis's model")
    }
}
