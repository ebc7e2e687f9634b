//! Decides when the archiver dumps the cluster's ACL users, and which dumps it records.
//!
//! The users are in no archived log. Every dump appears in the audit log, so each *round* (one reading of all shards' logs)
//! reads only their number of changes, and dumps them if that is new or a checkpoint needs them.

use std::time::Duration;

use bytes::Bytes;

use super::Progress;
use crate::Reading;

/// How long it may take until a change of the users has reached the node that dumps them.
const SETTLE: Duration = Duration::from_secs(5);

pub(super) struct Users {
    /// The number of changes at the last dump, which an earlier archiver may have taken.
    pub(super) changes: Option<u64>,
    /// The last dump that this archiver has recorded for the newest checkpoint.
    recorded: Option<Bytes>,
    /// When the last change was noticed, as long as the node may still lack it.
    unsettled: Option<Reading>,
}

impl Users {
    pub(super) fn resume(changes: Option<u64>) -> Self {
        Self {
            changes,
            recorded: None,
            unsettled: None,
        }
    }

    /// A restore reads nothing before its checkpoint, so each one needs a dump.
    pub(super) fn begin_checkpoint(&mut self) {
        self.recorded = None;
    }

    pub(super) fn needs_dump(&self, changes: u64) -> bool {
        self.changes != Some(changes) || self.recorded.is_none() || self.unsettled.is_some()
    }

    pub(super) fn take_dump(&mut self, progress: &mut Progress, changes: u64, dump: Bytes, now: Reading) {
        // One change may have undone another. The empty dump stands for the users in between, which nobody has read.
        if self.changes.is_some_and(|known| known.abs_diff(changes) > 1) {
            progress.take_users(now.wall_ms, Bytes::new());
            self.recorded = None;
        }
        if self.recorded.as_ref() != Some(&dump) {
            progress.take_users(now.wall_ms, dump.clone());
            self.recorded = Some(dump);
        }
        if self.changes.replace(changes) != Some(changes) {
            self.unsettled = Some(now);
        }
        self.unsettled.take_if(|noticed| now.since(*noticed) >= SETTLE);
    }
}
