//! The cluster's ACL users, and the gossip that spreads them (rules U).
//!
//! The controller stores the users, and every store keeps a durable copy. Stores regularly compare editions with each
//! other. A store sends its users to any that has older ones, and runs commands only under a lease that such
//! comparisons renew.
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::StoreId;

use crate::codec::{Fixed, wire};

wire! {
    /// The version of the users. The greater of two is the newer.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub struct Edition {
        /// The number of changes to the users. At 0 the cluster has no users, and needs no login.
        pub change: u64,
        /// How many times a store has joined or was removed since the last change.
        pub roster: u64,
    }

    /// The users, as the controller and every store keep them.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct Users {
        /// Their edition.
        pub edition: Edition,
        /// The stores that must get this edition.
        pub stores: BTreeSet<StoreId>,
        /// The users, encoded by `quorate-acl`.
        pub table: Bytes,
    }

    /// Identifies a [`UsersMessage::Ask`]. The asker's lease counts from this time.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Asked {
        /// The asking process.
        pub process: u64 as Fixed,
        /// Its monotonic time.
        pub at_us: u64,
    }

    /// A message between stores about the users. None is sent while the cluster has no users.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum UsersMessage {
        /// Asks for the receiver's edition, to renew the sender's lease (U1). Answered by [`UsersMessage::Tell`].
        Ask {
            /// The sender's edition.
            has: Edition,
            /// Identifies the request.
            asked: Asked,
        } = 1,
        /// The answer to `Ask`, or a notice that the sender has made its users durable.
        Tell {
            /// The sender's edition.
            has: Edition,
            /// The newest edition that the sender has made durable.
            durable: Edition,
            /// The request that this answers, if any.
            asked: Option<Asked>,
        } = 2,
        /// Sends the users to a store that has reported an older edition.
        Give {
            /// The users.
            users: Users,
            /// These are the cluster's first users, and the client that created them has not been answered yet. So the
            /// receiver may keep its open connections (U3).
            is_timely: bool,
        } = 3,
    }
}
