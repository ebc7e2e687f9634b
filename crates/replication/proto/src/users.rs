//! The cluster's users, and how they reach every store (rules U).

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::StoreId;

use crate::codec::{Fixed, wire};

wire! {
    /// Says which of two states of the users is the newer one.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub struct Edition {
        /// How often users were changed. With 0 the cluster has none, and is open.
        pub change: u64,
        /// How often a store has joined or was removed since the last change.
        pub roster: u64,
    }

    /// The users, as the controller and every store keep them.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct Users {
        /// Their edition.
        pub edition: Edition,
        /// The stores that are to have them.
        pub stores: BTreeSet<StoreId>,
        /// A table of `quorate-acl`.
        pub table: Bytes,
    }

    /// When a process asked.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Asked {
        /// The process.
        pub process: u64 as Fixed,
        /// Its monotonic time.
        pub at_us: u64,
    }

    /// What stores tell each other of the users. They say nothing while there are none.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum UsersMessage {
        /// Asks for [`UsersMessage::Tell`].
        Ask {
            /// What the sender has.
            has: Edition,
            /// When.
            asked: Asked,
        } = 1,
        /// An answer, or the news that users are durable.
        Tell {
            /// What the sender has.
            has: Edition,
            /// What it has durably.
            durable: Edition,
            /// The question, if there was one.
            asked: Option<Asked>,
        } = 2,
        /// For a store that has told of older users.
        Give {
            /// The users.
            users: Users,
            /// They are the cluster's first, and the client that made them has no answer yet.
            is_timely: bool,
        } = 3,
    }
}
