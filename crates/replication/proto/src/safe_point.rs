//! The safe point of MVCC garbage collection: the timestamp below which old versions of transactional keys may be
//! removed. The controller stores it.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::codec::wire;
use crate::{ControlCommand, ForwardBody, Op};

wire! {
    /// A change of the [`SafePoint`]. Safe to retry.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum SafePointCommand {
        /// A client raises the safe point, as far as the holds allow. Answers the safe point. A timestamp in the future
        /// is out of range.
        Set {
            /// The timestamp.
            to: u64,
        } = 1,
        /// Like `Set`, sent by the cluster's own garbage collector according to the retention time. Does nothing while
        /// clients manage the safe point.
        Follow {
            /// The timestamp.
            to: u64,
        } = 2,
        /// Keeps the safe point from passing a timestamp, like TiKV's service safe point. Answers the lowest hold, or
        /// the safe point if there is no hold or `at` is below it. So the hold is in force if the answer is at most
        /// `at`.
        Hold {
            /// The name of the holder. Replaces an earlier hold with this name.
            service: Bytes,
            /// The timestamp.
            at: u64,
            /// For how long; 0 releases it.
            ttl_ms: u64,
        } = 3,
    }

    /// The safe point and its holds. Invariant: `at` never falls, and no hold is below it.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct SafePoint {
        /// Snapshots from this timestamp on can be read.
        pub at: u64,
        /// Clients manage the safe point until this time of the controller.
        pub manual_until_ms: u64,
        /// The holds, by the name of their service.
        pub holds: BTreeMap<Bytes, SafePointHold>,
    }

    /// A snapshot that a backup or another service still needs.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct SafePointHold {
        /// Its timestamp.
        pub at: u64,
        /// The time of the controller at which the hold ends.
        pub until_ms: u64,
    }
}

impl SafePointCommand {
    /// Wraps this as a request for the controller's shard.
    #[must_use]
    pub fn into_body(self) -> ForwardBody {
        ForwardBody::Write(Op::Control(Box::new(ControlCommand::SafePoint(self))))
    }
}
