//! What etcd keeps in its bbolt database. The parts that are used here are the same from 3.4 to 3.7.

use bytes::Bytes;
use quorate_model_etcd::messages::etcd::{KeyValue, Permission, UserAddOptions};

/// Maps a [`Change`] to a `KeyValue`. It has every version of every key that no compaction has removed.
pub(crate) const KEYS: &str = "key";
/// Maps a lease's ID, in big-endian order, to a [`StoredLease`].
pub(crate) const LEASES: &str = "lease";
/// Has the revisions of compactions, and the member's position in the Raft log.
pub(crate) const META: &str = "meta";
/// Says whether authentication is enabled.
pub(crate) const AUTH: &str = "auth";
/// Maps a name to a [`StoredUser`].
pub(crate) const USERS: &str = "authUsers";
/// Maps a name to a [`StoredRole`].
pub(crate) const ROLES: &str = "authRoles";
/// These buckets describe the cluster that made the snapshot, and hold none of its data.
pub(crate) const CLUSTER_BUCKETS: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];

/// The keys in [`META`] of the last compaction that finished and of the last that began, in ascending order.
/// Their values have the form of a [`Change`].
pub(crate) const COMPACTIONS: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];
/// The key in [`AUTH`] whose value is the byte 1 if authentication is enabled.
pub(crate) const AUTH_ENABLED: &str = "authEnabled";

/// The place of a put or delete in etcd's history.
#[derive(Clone, Copy)]
pub(crate) struct Change {
    pub(crate) revision: i64,
    /// Orders the changes of one revision. Clients never see it.
    pub(crate) position: i64,
    pub(crate) is_delete: bool,
}

impl Change {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mark: &[u8] = if self.is_delete { b"t" } else { b"" };
        [
            &self.revision.to_be_bytes()[..],
            b"_",
            &self.position.to_be_bytes(),
            mark,
        ]
        .concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, rest) = bytes.split_first_chunk()?;
        let (position, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let (revision, position) = (i64::from_be_bytes(*revision), i64::from_be_bytes(*position));
        let is_valid = revision >= 0 && position >= 0 && matches!(mark, b"" | b"t");
        is_valid.then_some(Self {
            revision,
            position,
            is_delete: !mark.is_empty(),
        })
    }
}

/// Tells whether a put can have led to this pair.
pub(crate) fn is_possible(pair: &KeyValue) -> bool {
    !pair.key.is_empty() && (1..=pair.mod_revision).contains(&pair.create_revision) && pair.version >= 1
}

/// A lease. etcd can also store the time that remains, which is left out here.
#[derive(prost::Message)]
pub(crate) struct StoredLease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl: i64,
}

#[derive(prost::Message)]
pub(crate) struct StoredUser {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password_hash: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) roles: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    pub(crate) options: Option<UserAddOptions>,
}

#[derive(prost::Message)]
pub(crate) struct StoredRole {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub(crate) permissions: Vec<Permission>,
}
