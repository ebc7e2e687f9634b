//! How stores (nodes) register with the controller, the cluster's placement service, and what it answers. A new store
//! is *admitted* once, which gives it an id, and then registers at each start.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::{ClusterId, Incarnation, StoreId};

use crate::Roles;
use crate::codec::wire;

wire! {
    /// A store as the controller knows it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct StoreRecord {
        /// The store.
        pub store: StoreId,
        /// The number drawn when it was formatted (P7).
        pub incarnation: Incarnation,
        /// Its address for clients. Each address has at most [`ADDRESS_BYTES_MAX`].
        pub client: Bytes,
        /// Its address for other nodes.
        pub peer: Bytes,
        /// Its address for tools (HTTP).
        pub http: Bytes,
        /// Labels that its operator gave it, such as its zone.
        pub labels: Labels,
        /// Which shards it may hold.
        pub roles: Roles,
    }

    /// A store's administrative state, which operators set.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
    pub enum Service {
        /// Replicas may be placed on it.
        #[default]
        Active = 1,
        /// Its replicas are moved away, and it gets no new ones.
        Draining = 2,
        /// It is gone for good. Nothing may connect under its id again (P7).
        Removed = 3,
    }

    /// The controller's answer to a new store that joins.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Admission {
        /// The cluster.
        pub cluster: ClusterId,
        /// The store's id.
        pub store: StoreId,
        /// All registered stores, this one included, in the order of their ids.
        pub stores: Vec<StoreRecord>,
    }
}

/// The answer to a store that registers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registered {
    /// The version of the cluster.
    pub version: u16,
    /// Replicas of each shard, as in [`FirstState`](crate::FirstState). None in a cluster of the first version.
    pub replicas: Option<u8>,
    /// All registered stores in the order of their ids, removed ones without addresses.
    pub stores: Vec<StoreRecord>,
}

/// Names and values. Checked by [`are_labels`].
pub type Labels = BTreeMap<Bytes, Bytes>;

/// The label that names a store's zone. Stores of a zone are likely to fail together, so a shard's replicas are
/// spread over zones.
pub const ZONE: &[u8] = b"zone";
/// The label with the number of the group that a store wants to join. Its prefix leaves a plain `group` free for
/// operators.
pub const GROUP: &[u8] = b"quorate/group";
/// The most labels that a store may have.
pub const LABELS_MAX: usize = 16;
/// The most bytes in a label's name, and in its value.
pub const LABEL_BYTES_MAX: usize = 64;

/// Whether these labels are valid: at most [`LABELS_MAX`], with names and values of 1 to [`LABEL_BYTES_MAX`] letters,
/// digits and `-` `_` `.` `/` `:`.
#[must_use]
pub fn are_labels(labels: &Labels) -> bool {
    let is_text = |text: &Bytes| {
        let mut bytes = text.iter();
        (1..=LABEL_BYTES_MAX).contains(&text.len())
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_./:".contains(byte))
    };
    labels.len() <= LABELS_MAX && labels.iter().all(|(name, value)| is_text(name) && is_text(value))
}

/// The most bytes in an address of a [`StoreRecord`].
pub const ADDRESS_BYTES_MAX: usize = 300;
