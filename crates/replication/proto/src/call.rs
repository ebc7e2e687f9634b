//! Requests for the data model of an ordered key space, and what a store needs to know of them.
//!
//! A store routes, admits and logs such a request by the properties of [`Call`] alone. Only the model knows what it means.
//! TiKV's calls have types of their own, because their bytes are released. Any other model sends an [`OpaqueCall`].

use std::hash::{Hash as _, Hasher};
use std::mem::discriminant;

use bytes::Bytes;
use quorate_request::{Address, KeySpace};

use crate::codec::wire;
use crate::ordered::{KeyRange, OrderedAnswer, OrderedRead, OrderedWrite};
use crate::{Answer, CommandError, ForwardBody, Op, Query, limits};

wire! {
    /// A read or a write in an encoding of its model's choice. Its answer is usually an [`Answer::Bulk`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OpaqueCall {
        /// The key by which it is routed. A split may take any other key to another shard before the call runs.
        pub at: Address,
        /// Which of the model's calls it is. Admission control learns the cost of each kind.
        pub kind: u8,
        /// Whether it is a write that a full disk accepts.
        pub frees_space: bool,
        /// Whether it is a write that others may be waiting for, and that therefore does not wait for its turn.
        pub is_urgent: bool,
        /// Its arguments, of at most [`SizeLimits::ordered_call`](limits::SizeLimits::ordered_call) bytes.
        pub data: Bytes,
    }
}

/// A request for the data model of an ordered key space.
#[derive(Clone, Copy, Debug)]
pub enum Call<'a> {
    /// A read of TiKV's API.
    Read(&'a OrderedRead),
    /// A write of TiKV's API.
    Write(&'a OrderedWrite),
    /// A read or a write of any other model.
    Opaque(&'a OpaqueCall),
}

impl Op {
    /// The write as a call of a key space's model, if it is one.
    #[must_use]
    #[inline]
    pub fn call(&self) -> Option<Call<'_>> {
        match self {
            Self::Ordered(write) => Some(Call::Write(write)),
            Self::Opaque(call) => Some(Call::Opaque(call)),
            _ => None,
        }
    }
}

impl Query {
    /// The read as a call of a key space's model, if it is one.
    #[must_use]
    #[inline]
    pub fn call(&self) -> Option<Call<'_>> {
        match self {
            Self::Ordered(read) => Some(Call::Read(read)),
            Self::Opaque(call) => Some(Call::Opaque(call)),
            _ => None,
        }
    }
}

impl ForwardBody {
    /// The request as a call of a key space's model, if it is one.
    #[must_use]
    #[inline]
    pub fn call(&self) -> Option<Call<'_>> {
        match self {
            Self::Write(op) => op.call(),
            Self::Read(query) => query.call(),
            Self::Manage(_) => None,
        }
    }
}

impl<'a> Call<'a> {
    /// The address by which it is routed.
    #[must_use]
    pub fn address(self) -> Address {
        let (is_raw, key) = match self {
            Self::Read(read) => (read.is_raw(), read.routing_key()),
            Self::Write(write) => (write.is_raw(), write.routing_key()),
            Self::Opaque(call) => return call.at.clone(),
        };
        Address::from_key(if is_raw { KeySpace::Raw } else { KeySpace::Txn }, &key)
    }

    /// The single keys that it names.
    pub fn keys(self) -> impl Iterator<Item = &'a Bytes> {
        let (listed, written) = match self {
            Self::Read(read) => (read.keys(), None),
            Self::Write(write) => (&[][..], Some(write.keys())),
            Self::Opaque(call) => (call.at.key().map_or(&[][..], std::slice::from_ref), None),
        };
        listed.iter().chain(written.into_iter().flatten())
    }

    /// The range of keys that it names.
    #[must_use]
    pub fn range(self) -> Option<&'a KeyRange> {
        match self {
            Self::Read(read) => read.range(),
            Self::Write(write) => write.range(),
            Self::Opaque(_) => None,
        }
    }

    /// Hashes what kind of call it is, without its arguments.
    pub fn hash_kind(self, hasher: &mut impl Hasher) {
        match self {
            Self::Read(read) => discriminant(read).hash(hasher),
            Self::Write(write) => discriminant(write).hash(hasher),
            Self::Opaque(call) => call.kind.hash(hasher),
        }
    }

    /// The answer to a call that is too large to reach a peer or a log.
    #[must_use]
    pub fn refusal(self) -> Option<Answer> {
        match self {
            Self::Read(_) => None,
            Self::Write(write) => write.check().err().map(|error| OrderedAnswer::from(error).into()),
            Self::Opaque(call) => {
                let (limits, key_bytes) = (limits::current(), call.at.key().map_or(0, Bytes::len));
                let is_too_long = key_bytes > limits.ordered_key || call.data.len() > limits.ordered_call;
                is_too_long.then_some(Answer::Error(CommandError::TooLong))
            }
        }
    }

    /// Whether a store with a full disk accepts it.
    #[must_use]
    pub fn frees_space(self) -> bool {
        match self {
            Self::Read(_) => true,
            Self::Write(write) => write.frees_space(),
            Self::Opaque(call) => call.frees_space,
        }
    }

    /// Whether others may be waiting for it, so that it must not wait for its turn.
    #[must_use]
    pub fn is_urgent(self) -> bool {
        match self {
            Self::Read(_) => false,
            Self::Write(write) => ends_locks(write),
            Self::Opaque(call) => call.is_urgent,
        }
    }

    /// Whether it is a read that needs a quorum even under a leader lease. MVCC garbage collection deletes data based on
    /// the locks that it has found, and stored data must never depend on clocks.
    #[must_use]
    pub fn needs_quorum(self) -> bool {
        matches!(self, Self::Read(OrderedRead::ScanLocks { .. }))
    }
}

/// Whether a write ends the locks of a transaction on ordered keys, or keeps them from expiring.
fn ends_locks(write: &OrderedWrite) -> bool {
    match write {
        OrderedWrite::Commit { .. }
        | OrderedWrite::Rollback { .. }
        | OrderedWrite::CheckStatus(_)
        | OrderedWrite::Resolve { .. }
        | OrderedWrite::ResolveKeys { .. }
        | OrderedWrite::PessimisticRollback { .. }
        | OrderedWrite::PessimisticRollbackRange { .. }
        | OrderedWrite::Heartbeat { .. } => true,
        OrderedWrite::RawWrite { .. }
        | OrderedWrite::RawDeleteRange { .. }
        | OrderedWrite::RawCompareAndSwap { .. }
        | OrderedWrite::Prewrite(_)
        | OrderedWrite::PessimisticLock(_)
        | OrderedWrite::CommitInOnePhase(_)
        | OrderedWrite::DestroyRange { .. }
        | OrderedWrite::RaiseSafePoint { .. }
        | OrderedWrite::Collect { .. } => false,
    }
}
