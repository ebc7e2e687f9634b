//! The optional limit on a key space's size. A full key space takes no puts and no new leases, until deletes and a
//! compaction have made room.

use crate::error::Error;
use crate::messages::etcd::PutRequest;
use crate::messages::inner::State;

/// What a lease counts: about its row, and its timer at the leader.
const LEASE_BYTES: u64 = 128;

/// Kubernetes writes a revision to this key before each compaction, and does not compact if that fails.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const REVISION_DIGITS_MAX: usize = 20;
/// The room for that key beyond twice the quota, which the tombstones of deletes can reach. It exceeds the largest request.
const COMPACTION_RESERVE_BYTES: u64 = 32 << 20;

impl State {
    /// The size that the quota limits.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.replaced_bytes) + self.leases * LEASE_BYTES
    }

    /// Whether the key space has reached its quota.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.quota_bytes > 0 && self.used_bytes() >= self.quota_bytes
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
