//! The optional limit on the size of an etcd key space. A full key space takes no puts and no new leases, until deletes and
//! a compaction have made room.

use crate::error::Error;
use crate::messages::etcd::PutRequest;
use crate::messages::inner::{Quota, State};

/// What a lease counts: about its row, and its timer at the leader.
const LEASE_BYTES: u64 = 128;
/// What a version counts besides its key and value: about the rest of its row, and its event.
const VERSION_BYTES: u64 = 64;

/// Kubernetes writes a revision to this key before each compaction, and does not compact if that fails.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const REVISION_DIGITS_MAX: usize = 20;
/// That key may be written until the key space has twice its quota and this much more. Deletes alone can double the size,
/// by their tombstones, and this reserve exceeds the largest request.
const COMPACTION_RESERVE_BYTES: u64 = 32 << 20;

impl State {
    /// The size that the quota limits.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        Self::restored_bytes(self.bytes.saturating_sub(self.replaced_bytes), self.leases)
    }

    /// Whether the key space has reached its quota, and may not give up history to make room.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.has_reached_quota() && !self.must_make_room()
    }

    pub(crate) fn has_reached_quota(&self) -> bool {
        self.quota_bytes > 0 && self.used_bytes() >= self.quota_bytes
    }

    /// What the quota would count for so many restored leases and keys, whose keys and values have `bytes` together.
    #[must_use]
    pub fn restored_bytes(bytes: u64, leases: u64) -> u64 {
        bytes + leases * LEASE_BYTES
    }

    /// What the put of this revision counts besides its key and value. Only revisions from `overhead_from` on count
    /// anything, and none if that is 0, so that no upgrade and no restore fills a key space.
    pub(crate) fn overhead_at(&self, revision: i64) -> u64 {
        if (1..=revision).contains(&self.overhead_from) {
            VERSION_BYTES
        } else {
            0
        }
    }

    /// The `overhead_from` that leaves out the versions up to this revision.
    pub(crate) fn overhead_after(&self, revision: i64) -> i64 {
        if self.overhead_from > 0 {
            revision.saturating_add(1)
        } else {
            0
        }
    }

    pub(crate) fn set_quota(&mut self, quota: &Quota) {
        self.quota_bytes = quota.bytes;
        if quota.counts_overhead && self.overhead_from == 0 {
            self.overhead_from = self.revision + 1;
        }
    }

    pub(crate) fn check_room_for(&self, put: &PutRequest) -> Result<(), Error> {
        let announces_compaction = || {
            put.key == COMPACTION_KEY
                && put.value.len() <= REVISION_DIGITS_MAX
                && self.used_bytes().saturating_sub(COMPACTION_RESERVE_BYTES) / 2 < self.quota_bytes
        };
        (!self.is_full() || announces_compaction())
            .then_some(())
            .ok_or(Error::NoSpace)
    }
}
