//! What a transaction that waits for locks tells the deadlock detector, and what it gets back. The detector is
//! `WaitGraph` in the crate `quorate-controller`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_raft::Term;

use crate::codec::{Fixed, wire};

wire! {
    /// A transaction's report that an attempt to lock keys has met the locks of others. It is repeated after each attempt.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct LockWait {
        /// The start timestamp of the waiting transaction.
        pub waiter: u64 as Fixed,
        /// The start timestamp of each transaction that it waits for, with one of the keys in question.
        pub holders: BTreeMap<u64, Bytes>,
        /// The last ticket that the waiter got before it began the attempt.
        pub ticket: Option<Ticket>,
    }

    /// A moment in the detector's sequence of reports.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Ticket {
        /// The term of the leader of shard 0. Each leader has its own sequence.
        pub term: Term,
        /// How many reports that leader has taken.
        pub count: u64,
    }

    /// One transaction's wait for another.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct WaitEdge {
        /// The start timestamp of the waiting transaction.
        pub waiter: u64 as Fixed,
        /// The start timestamp of the transaction that has locked the key.
        pub holder: u64 as Fixed,
        /// The key.
        pub key: Bytes,
    }
}

impl LockWait {
    /// The most holders in a report. A wait for further ones is reported once these have released their locks.
    pub const HOLDERS_MAX: usize = 64;

    /// The report on an attempt that has met these locks, each given as its start timestamp and its key.
    pub fn new(waiter: u64, locks: impl IntoIterator<Item = (u64, Bytes)>, ticket: Option<Ticket>) -> Self {
        let mut holders = BTreeMap::new();
        for (holder, key) in locks {
            if holders.len() < Self::HOLDERS_MAX {
                holders.entry(holder).or_insert(key);
            }
        }
        Self {
            waiter,
            holders,
            ticket,
        }
    }
}
