//! Imports a running etcd with its revisions, versions and leases, and compares one with a *key space*. A
//! cluster can have several key spaces for etcd's clients, each like an etcd of its own.
//!
//! | file | what it does |
//! | --- | --- |
//! | `grpc` | makes calls on one connection |
//! | `source` | reads etcd's keys, events and leases, and reconnects |
//! | `target` | reads the key space, and sends it the steps of an import |
//! | `import` | copies, follows and cuts over |
//! | `compare` | lists the keys and leases that differ |

mod compare;
mod grpc;
mod import;
mod source;
mod target;

use std::num::NonZeroU32;

use bytes::Bytes;
use quorate_client::Endpoint;
use quorate_model_etcd::Name;
use quorate_model_etcd::messages::etcd::{KeyValue, RangeRequest};

pub use self::compare::{Difference, Mismatch};
pub use self::import::Imported;
use crate::cluster::Nodes;
use crate::observer::Observer;

/// The least key. As the end of a range, it means that there is no end.
const ZERO: Bytes = Bytes::from_static(&[0]);

/// An etcd and a key space of the cluster.
pub struct Sides<'a> {
    /// Members of the etcd. One that answers is enough.
    pub members: Vec<Endpoint>,
    /// The cluster. Its time for retries applies to the etcd too.
    pub nodes: Nodes,
    /// The key space.
    pub name: Name,
    /// The most keys a second that are read from the etcd. Its events are not limited.
    pub rate: Option<NonZeroU32>,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

/// All keys from one on, at a revision.
fn range_from(key: Bytes, revision: i64) -> RangeRequest {
    RangeRequest {
        key,
        range_end: ZERO,
        revision,
        ..RangeRequest::default()
    }
}

fn key_after(pair: &KeyValue) -> Bytes {
    [&pair.key[..], &[0]].concat().into()
}
