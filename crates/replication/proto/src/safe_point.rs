//! The safe point: the timestamp below which old versions of transactional keys may be collected.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::codec::wire;
use crate::{ControlCommand, ForwardBody, Op};

wire! {
    /// A change of the [`SafePoint`]. It can be repeated.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum SafePointCommand {
        /// A client raises it, as far as the holds allow. Answers the safe point. A time in the future is out of range.
        Set {
            /// The timestamp.
            to: u64,
        } = 1,
        /// The same for the retention. It does nothing while clients set the safe point.
        Follow {
            /// The timestamp.
            to: u64,
        } = 2,
        /// Keeps it from passing a timestamp. Answers the lowest hold, or the safe point if there is none or `at` is below
        /// it. So the hold is in force if the answer is at most `at`.
        Hold {
            /// Who holds it. This replaces an earlier hold of that name.
            service: Bytes,
            /// The timestamp.
            at: u64,
            /// For how long; 0 releases it.
            ttl_ms: u64,
        } = 3,
    }

    /// What the controller keeps. Invariant: `at` never falls, and no hold is below it.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct SafePoint {
        /// Snapshots from this timestamp on can be read.
        pub at: u64,
        /// Until this time of the controller, it is left to clients.
        pub manual_until_ms: u64,
        /// By the name of the service.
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
    /// The request, which is for the controller's shard.
    #[must_use]
    pub fn into_body(self) -> ForwardBody {
        ForwardBody::Write(Op::Control(Box::new(ControlCommand::SafePoint(self))))
    }
}
