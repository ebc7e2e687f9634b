//! What all connections of a node share.

use std::collections::HashMap;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_grpc::Memory;

use crate::feed::Feed;
use crate::node::{Facts, Node, Options};

/// Names a range at a revision: the revision, its key and its range end.
pub(crate) type RangeAt = (i64, Vec<u8>, Vec<u8>);

/// The front end of one node.
pub struct Server {
    pub(crate) node: Box<dyn Node>,
    pub(crate) options: Options,
    pub(crate) memory: Arc<Memory>,
    /// The highest revision that this node has told a client.
    pub(crate) told_revision: AtomicI64,
    feed: Mutex<Feed>,
    /// How many keys are left for the clients that are reading a range in pages.
    counts: Mutex<HashMap<RangeAt, i64>>,
}

impl Server {
    /// A front end whose messages are charged to `memory`.
    pub fn new(node: Box<dyn Node>, options: Options, memory: Arc<Memory>) -> Arc<Self> {
        Arc::new(Self {
            node,
            options,
            memory,
            told_revision: AtomicI64::new(0),
            feed: Mutex::default(),
            counts: Mutex::default(),
        })
    }

    /// How many watches there are, and how many of them have events to send.
    pub fn watches(&self) -> (usize, usize) {
        self.feed().watches()
    }

    /// The state of the node and of the key space's shard.
    pub fn facts(&self) -> Facts {
        self.node.facts()
    }

    pub(crate) fn feed(&self) -> MutexGuard<'_, Feed> {
        self.feed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn counts(&self) -> MutexGuard<'_, HashMap<RangeAt, i64>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
