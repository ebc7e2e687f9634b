//! Calls on etcd's key space, and the permissions that they need. As for ordered keys, each is checked as `get`, `set` or
//! `del` on its keys.

use bytes::Bytes;
use quorate_acl::User;
use quorate_model_etcd::messages::etcd::TxnRequest;
use quorate_model_etcd::{Keys, Operation, Read, Write};
use quorate_proto::ForwardBody;
use quorate_proto::ordered::KeyRange;
use quorate_store::{ReadFrom, Refusal, error_replies};

use crate::gate::Forbidden;
use crate::ordered::{may, may_look_up};
use crate::outcome::Failed;

/// The name of the key space that clients use.
pub const NAME: &[u8] = b"";

/// A typed request about etcd's keys. The store's answer is passed on unchanged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// Only checks that the caller may read these keys, each given as a key and a range end.
    MayRead(Vec<(Bytes, Bytes)>),
    /// Reads, at the replicas that may answer.
    Read(Read, ReadFrom),
    /// Writes.
    Write(Write),
}

impl Call {
    pub(crate) fn authorize(&self, user: &User) -> Result<(), Forbidden> {
        let may_delete_all = || may(user, "del", [], Some(&KeyRange::default()));
        match self {
            Self::MayRead(ranges) => {
                ranges
                    .iter()
                    .try_for_each(|(key, end)| may_use(user, "get", key, end))?;
                may_look_up(user)
            }
            Self::Read(Read::Txn(txn), _) | Self::Write(Write::Txn(txn)) => authorize_txn(user, txn),
            Self::Read(Read::Range(query), _) => (query.request.iter())
                .try_for_each(|range| may_use(user, "get", &range.key, &range.range_end)),
            Self::Read(Read::Events(query), _) => may_use(user, "get", &query.key, &query.range_end),
            // Only the answer shows which keys a lease has. The front end asks as the node, and checks them then.
            Self::Read(Read::Lease(call) | Read::KeepAlive(call), _) if call.lists_keys => {
                may(user, "get", [], Some(&KeyRange::default()))
            }
            Self::Read(Read::State(_) | Read::Lease(_) | Read::Leases(_), _) => may_look_up(user),
            Self::Read(Read::KeepAlive(_), _) | Self::Write(Write::Grant(_) | Write::Renew(_)) => {
                may(user, "set", [], None)
            }
            Self::Write(Write::Revoke(revoke)) if revoke.is_limited => may(user, "del", &revoke.keys, None),
            Self::Write(Write::Revoke(_) | Write::Compact(_) | Write::Sweep(_) | Write::Expire(_)) => {
                may_delete_all()
            }
            Self::Write(Write::Clear(_) | Write::Load(_) | Write::Open(_)) => {
                may(user, "quorate|restore", [], None)
            }
        }
    }

    /// The request for the store. `None` if the store is not involved.
    pub(crate) fn body(&self) -> Option<ForwardBody> {
        match self {
            Self::MayRead(_) => None,
            Self::Read(read, _) => Some(read.body(NAME)),
            Self::Write(write) => Some(write.body(NAME)),
        }
    }
}

/// Both branches are checked, whichever will run.
fn authorize_txn(user: &User, txn: &TxnRequest) -> Result<(), Forbidden> {
    (txn.compare.iter()).try_for_each(|compare| may_use(user, "get", &compare.key, &compare.range_end))?;
    for op in txn.success.iter().chain(&txn.failure) {
        let none = &Bytes::new();
        let (command, key, end, reads_too) = match op.operation() {
            Ok(Operation::Range(range)) => ("get", &range.key, &range.range_end, false),
            Ok(Operation::Put(put)) => ("set", &put.key, none, put.prev_kv),
            Ok(Operation::Delete(delete)) => ("del", &delete.key, &delete.range_end, delete.prev_kv),
            Ok(Operation::Txn(nested)) => {
                authorize_txn(user, nested)?;
                continue;
            }
            Err(_) => continue,
        };
        may_use(user, command, key, end)?;
        if reads_too {
            may_use(user, "get", key, end)?;
        }
    }
    Ok(())
}

fn may_use(user: &User, command: &str, key: &Bytes, range_end: &Bytes) -> Result<(), Forbidden> {
    let end = match Keys::of(key, range_end) {
        Keys::One(_) => return may(user, command, [key], None),
        Keys::From(_) => Bytes::new(),
        Keys::Between(..) => range_end.clone(),
    };
    may(user, command, [], Some(&KeyRange::new(key.clone(), end)))
}

/// Whether a write has failed because a disk is full, for which etcd's clients know an error of its own.
#[must_use]
pub fn is_disk_full(failed: &Failed) -> bool {
    let text = error_replies::not_applied(Refusal::DiskFull);
    failed.text.as_bytes() == AsRef::<[u8]>::as_ref(&text)
}
