//! Oracle: a shard's time, the highest timestamp among its applied entries, never decreases (T1). This must hold even
//! though a new leader may stamp entries before it knows the highest timestamp.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_storage::ShardId;

use crate::violation::Violation;

/// The newest stamp that was applied in each shard.
#[derive(Debug, Default)]
pub(crate) struct ShardTime(BTreeMap<ShardId, u64>);

impl ShardTime {
    /// Checks an entry when it is first applied. `time_ms` reads the replica's time afterwards, if possible. That is
    /// expensive, so it is only called for an entry whose stamp is older than an earlier one.
    pub(crate) fn applied(
        &mut self,
        shard: ShardId,
        stamp_ms: u64,
        time_ms: impl FnOnce() -> Option<u64>,
    ) -> Result<(), Violation> {
        let newest_ms = self.0.entry(shard).or_default();
        if stamp_ms >= *newest_ms {
            *newest_ms = stamp_ms;
        } else if let Some(time_ms) = time_ms().filter(|time_ms| time_ms < newest_ms) {
            let detail = format!("shard {shard}: it was {newest_ms} ms and is {time_ms} ms");
            return Violation::err("a shard's time never goes back", detail);
        }
        Ok(())
    }

    /// Forgets a shard's time after an unsafe recovery dropped applied entries.
    pub(crate) fn give_up(&mut self, shard: ShardId) {
        self.0.remove(&shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_that_follows_an_older_stamp_is_seen() {
        let mut oracle = ShardTime::default();
        assert_eq!(oracle.applied(ShardId(1), 9, || Some(9)), Ok(()));
        assert_eq!(oracle.applied(ShardId(1), 7, || Some(9)), Ok(()));
        assert!(oracle.applied(ShardId(1), 8, || Some(8)).is_err());
    }
}
