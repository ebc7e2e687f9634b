//! The data models that a node runs. The server, the simulator and the tools that read stored rows must all have these.

use quorate_etcd_shard::Etcd;
use quorate_ordered_shard::Ordered;
pub use quorate_ordered_shard::SERVICES;
use quorate_request::KeySpace;
use quorate_store::models::Models;

/// The model of each ordered key space.
pub const MODELS: Models = Models(|space| match space {
    KeySpace::Raw | KeySpace::Txn => &Ordered,
    KeySpace::Etcd => &Etcd,
});
