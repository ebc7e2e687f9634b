//! The types by which pub/sub and client-side caching (CLIENT TRACKING) cross the border between a store and its *driver*,
//! the server or the simulator, which has the clients' connections. `RedisInput` tells the store what the clients subscribe
//! to or track. `ForClients` has the messages and invalidations that the driver must deliver.
//!
//! Codes such as E4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{KeyEvents, Published, Topic};
use quorate_store::redis_hooks::Opaque;
use quorate_store::{Input, RequestId};

/// What the clients of a worker have asked for. It becomes an [`Input`].
#[derive(Clone, Debug)]
pub enum RedisInput {
    /// The number of this node's subscribers to a topic has changed.
    Subscribers {
        /// The topic.
        topic: Topic,
        /// The new number of subscribers.
        count: u32,
    },
    /// A client of this node sets which keyspace notifications the cluster publishes.
    KeyEvents(KeyEvents),
    /// The prefixes of the keys that clients of this worker track now. [`ForClients::notices`] tells of all changes of such
    /// keys, and perhaps of others. Each probe carries the prefixes, so they must be few.
    Tracking(Vec<Bytes>),
    /// Asks for a barrier. The outcome is Ok once all workers of the connected stores know of the subscriptions,
    /// notifications and tracking reported so far, or have been silent for too long (E4).
    Confirm(RequestId),
}

impl RedisInput {
    /// What an input has, if it is one of these.
    #[must_use]
    pub fn of(input: &Input) -> Option<&Self> {
        match input {
            Input::Model(input) => input.get(),
            _ => None,
        }
    }
}

impl From<RedisInput> for Input {
    fn from(input: RedisInput) -> Self {
        Self::Model(Opaque::new(input))
    }
}

/// News for the clients that subscribe or track keys (rules E).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// A write has changed keys.
    KeysChanged {
        /// The changed keys.
        keys: Vec<Bytes>,
        /// The write's request, if it is known to come from one of this worker's clients.
        by: Option<RequestId>,
    },
    /// A script has read keys that it does not declare. This comes before their later changes.
    KeysRead {
        /// The id of its client, which may be anywhere in the cluster.
        client: u64,
        /// The keys that were read.
        keys: Vec<Bytes>,
    },
    /// Any key may have changed.
    AllChanged,
    /// Messages may have been published that will never arrive.
    MessagesLost,
}

/// The patterns that match each channel, in the order of their names. A channel that none matches is left out.
pub(crate) type Matches = BTreeMap<Bytes, Vec<Bytes>>;

/// What an entry has published, for the subscribers of its channels and of the patterns that match them. An entry whose matching
/// takes long comes in several parts.
#[derive(Debug)]
pub struct Delivery {
    /// The messages and events.
    pub published: Published,
    pub(crate) matches: Matches,
}

impl Delivery {
    /// The subscribed patterns that get the messages on one of the entry's channels, unless that is sharded.
    #[must_use]
    pub fn patterns_of(&self, channel: &[u8]) -> &[Bytes] {
        self.matches.get(channel).map_or(&[], Vec::as_slice)
    }
}

/// What the driver is to deliver, beside the store's [`Effects`](quorate_store::Effects).
#[derive(Debug, Default)]
pub struct ForClients {
    /// Notices for this worker's subscribers and key-tracking clients. Deliver them before the store's replies.
    pub notices: Vec<Notice>,
    /// Messages for this node's subscribers, in order.
    pub published: Vec<Delivery>,
}

impl ForClients {
    /// Whether there is nothing to deliver.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.notices.is_empty() && self.published.is_empty()
    }
}
