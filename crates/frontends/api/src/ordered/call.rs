//! Typed requests on the ordered key spaces `raw` and `txn`, as TiKV's gRPC clients make them. For each call,
//! this file gives the permission that it needs, its *reach* (the key spaces for which the user needs a grant),
//! and the request to the store.

use quorate_acl::User;
use quorate_proto::ordered::{LockWait, OrderedRead, OrderedWrite};
use quorate_proto::{ControlCommand, ControlQuery, ForwardBody, KeySpace, Op, Query, SafePointCommand};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ReadFrom, Target};

use super::rights::{
    ANY, authorize_read, authorize_write, may, may_change_safe_point, may_look_up, reach_of_read,
    reach_of_safe_point, reach_of_write,
};
use crate::gate::{Forbidden, Reach};
use crate::outcome::{Failed, Fault};

/// A typed request about ordered keys. The store's answer is passed on unchanged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// Checks that the caller may see where regions (shards of ordered keys) are. If a key space is named, it is
    /// created unless it exists.
    Locate(Option<KeySpace>),
    /// Reads keys.
    Read {
        /// The read.
        read: OrderedRead,
        /// Which replica may answer.
        from: ReadFrom,
        /// A longer answer is replaced by [`Done::TooLong`](crate::Done::TooLong).
        bytes_max: Option<u32>,
    },
    /// Writes keys.
    Write(OrderedWrite),
    /// Reports a wait for locks to the deadlock detector.
    LockWait(LockWait),
    /// Allocates this many consecutive transaction timestamps, and returns the first.
    Timestamps(u32),
    /// The controller's list of stores.
    Stores,
    /// Allocates this many consecutive unique ids, and returns the first.
    AllocateIds(u32),
    /// Reads the safe point of MVCC garbage collection.
    SafePoint,
    /// Raises the safe point, or holds it back.
    ChangeSafePoint(SafePointCommand),
}

impl Call {
    pub(crate) fn authorize(&self, user: &User) -> Result<(), Forbidden> {
        match self {
            Self::Read { read, .. } => authorize_read(user, read),
            Self::Write(write) => authorize_write(user, write),
            Self::LockWait(wait) => may(user, "set", wait.holders.values(), None),
            Self::Locate(_) | Self::Timestamps(_) | Self::Stores | Self::SafePoint => may_look_up(user),
            Self::AllocateIds(_) => may(user, "set", [], None),
            Self::ChangeSafePoint(_) => may_change_safe_point(user),
        }
    }

    pub(crate) fn reach(&self) -> Reach {
        match self {
            Self::Read { read, .. } => reach_of_read(read),
            Self::Write(write) => reach_of_write(write),
            Self::ChangeSafePoint(command) => reach_of_safe_point(command),
            Self::Locate(Some(space)) => Reach::of(*space),
            Self::LockWait(_) => Reach::of(KeySpace::Txn),
            Self::Locate(None)
            | Self::Timestamps(_)
            | Self::Stores
            | Self::AllocateIds(_)
            | Self::SafePoint => ANY,
        }
    }

    /// Checks the size limits, before the call can take up space in a Raft log.
    ///
    /// # Errors
    /// The limit that it exceeds.
    pub fn check(&self) -> Result<(), Failed> {
        let checked = match self {
            Self::Read { read, .. } => read.check(),
            Self::Write(write) => write.check(),
            _ => Ok(()),
        };
        checked.map_err(|error| Fault::Refused.because(error.to_string()))
    }

    /// The target shard and the request for the store. `None` if the store is not involved.
    pub(crate) fn into_body(self) -> Option<(Target, ForwardBody)> {
        let by_key = |body: ForwardBody| Some((Target::of_ordered(&body), body));
        let body = match self {
            Self::Locate(_) => return None,
            Self::Read { read, .. } => return by_key(read.into()),
            Self::Write(write) => return by_key(write.into()),
            Self::LockWait(wait) => ForwardBody::Read(Query::LockWait(Box::new(wait))),
            Self::Timestamps(count) => ForwardBody::Read(Query::TxnTimestamps { count }),
            Self::Stores => ForwardBody::Read(Query::Control(ControlQuery::Stores)),
            Self::AllocateIds(count) => {
                ForwardBody::Write(Op::Control(Box::new(ControlCommand::AllocateIds { count })))
            }
            Self::SafePoint => ForwardBody::Read(Query::Control(ControlQuery::SafePoint)),
            Self::ChangeSafePoint(command) => command.into_body(),
        };
        Some((Target::Shard(CONTROLLER), body))
    }
}
