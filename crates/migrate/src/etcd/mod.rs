//! Imports a running etcd or a snapshot file with its revisions, versions and leases, and compares an etcd with a *key
//! space*. A cluster can have several key spaces for etcd's clients, each like an etcd of its own.
//!
//! | file | what it does |
//! | --- | --- |
//! | `grpc` | makes calls on one connection |
//! | `source` | reads etcd's keys, events and leases, and reconnects |
//! | `target` | reads the key space, and sends it the steps of an import |
//! | `import` | copies, follows and cuts over |
//! | `file` | imports a snapshot file |
//! | `users` | brings users and roles |
//! | `preview` | makes a dry run |
//! | `compare` | lists the keys and leases that differ |

mod compare;
mod file;
mod grpc;
mod import;
mod preview;
mod source;
mod target;
mod users;

use std::num::NonZeroU32;

use bytes::Bytes;
use quorate_client::Endpoint;
use quorate_etcd_snapshot::Auth;
use quorate_model_etcd::messages::etcd::{KeyValue, RangeRequest};
use quorate_model_etcd::{Keys, Name};

pub use self::compare::{Difference, Mismatch};
pub use self::import::Imported;
pub use self::preview::Preview;
pub use self::target::usage;
pub use self::users::Logins;
use crate::cluster::Nodes;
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
    /// Only the etcd's keys with this prefix count.
    pub prefix: Bytes,
    /// Whether an import brings the users and roles. With `None` it does not, and says so if there are any.
    pub takes_users: Option<bool>,
    /// The most keys a second that are read from the etcd. Its events are not limited.
    pub rate: Option<NonZeroU32>,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

impl Sides<'_> {
    /// The keys with the prefix, from one on, at a revision.
    fn range_from(&self, key: Bytes, revision: i64) -> RangeRequest {
        let [start, range_end] = Keys::with_prefix(&self.prefix).map(Bytes::from);
        RangeRequest {
            key: key.max(start),
            range_end,
            revision,
            ..RangeRequest::default()
        }
    }

    /// With a prefix, only the leases of its keys are imported. So their ids are noted as the keys pass.
    fn lease_to_note(&self, pair: &KeyValue) -> Option<i64> {
        Some(pair.lease).filter(|id| *id != 0 && !self.prefix.is_empty())
    }

    /// Whether these users and roles are to be brought.
    fn wants(&self, auth: &Auth) -> bool {
        if self.takes_users.is_none() && (auth.is_enabled || !auth.users.is_empty()) {
            self.observer.note(
                "the etcd has users, which are not copied without --users; whoever has the key space here can use all its keys",
            );
        }
        self.takes_users == Some(true)
    }
}

fn key_after(pair: &KeyValue) -> Bytes {
    [&pair.key[..], &[0]].concat().into()
}
