//! Imports a running etcd or a snapshot file with its revisions, versions and leases, and compares an etcd with a *key
//! space*. A cluster can have several key spaces for etcd's clients, each like an etcd of its own.
//!
//! | file | what it does |
//! | --- | --- |
//! | `grpc` | makes calls on one connection |
//! | `source` | reads etcd's keys, events and leases, and reconnects |
//! | `target` | reads the key space, and sends it the steps of an import |
//! | `import` | copies, follows and cuts over |
//! | `prefixes` | says which keys count |
//! | `file` | imports a snapshot file |
//! | `users` | brings users and roles |
//! | `preview` | makes a dry run |
//! | `compare` | lists the keys and leases that differ |

mod compare;
mod file;
mod grpc;
mod import;
mod prefixes;
mod preview;
mod source;
mod target;
mod users;

use std::num::NonZeroU32;

use bytes::Bytes;
use quorate_client::Endpoint;
use quorate_model_etcd::Name;
use quorate_model_etcd::messages::etcd::KeyValue;

pub use self::compare::{Difference, Mismatch};
pub use self::import::Imported;
pub use self::prefixes::Prefixes;
pub use self::preview::Preview;
pub use self::target::usage;
pub use self::users::Logins;
use crate::cluster::Nodes;
use crate::failure::Failure;
use crate::observer::Observer;
pub use quorate_etcd_snapshot::is_snapshot;

/// The least key. As the end of a range, it means that there is no end.
const ZERO: Bytes = Bytes::from_static(&[0]);

/// An etcd and a key space of the cluster.
pub struct Sides<'a> {
    /// Members of the etcd. One that answers is enough. A snapshot file needs none.
    pub members: Vec<Endpoint>,
    /// The cluster. Its time for retries applies to the etcd too.
    pub nodes: Nodes,
    /// The key space.
    pub name: Name,
    /// Only the etcd's keys with these prefixes count.
    pub prefixes: Prefixes,
    /// Whether an import brings the users and roles. With `None` it does not, and says so if there are any.
    pub takes_users: Option<bool>,
    /// The most keys a second that are read from the etcd. Its events are not limited.
    pub rate: Option<NonZeroU32>,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

impl Sides<'_> {
    /// Prefixes without any key are most likely mistyped, and their import would use up the key space.
    fn check_prefixes(&self, has_keys: bool) -> Result<(), Failure> {
        match has_keys || self.prefixes.is_all() {
            true => Ok(()),
            false => Err(Failure::new(
                "no key has that prefix; nothing was written. --dry-run without --etcd-prefix lists the prefixes",
            )),
        }
    }

    /// With a prefix, only the leases of its keys are imported. So their ids are noted as the keys pass.
    fn lease_to_note(&self, pair: &KeyValue) -> Option<i64> {
        Some(pair.lease).filter(|id| *id != 0 && !self.prefixes.is_all())
    }
}

fn key_after(pair: &KeyValue) -> Bytes {
    [&pair.key[..], &[0]].concat().into()
}
