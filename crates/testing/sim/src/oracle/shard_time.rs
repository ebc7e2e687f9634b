//! A simulator's oracle (a check of an invariant): a shard's time never decreases (T1). A leader *stamps* each log
//! entry with its clock, and the shard's time is the highest stamp that was applied. A new leader may stamp entries
//! before it knows that time, so a later entry can have an older stamp, and must not set the time back.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_storage::ShardId;

use crate::violation::Violation;

/// The newest stamp that was applied in each shard.
#[derive(Debug, Default)]
pub(crate) struct ShardTime(BTreeMap<ShardId, u64>);

impl ShardTime {
    /// Checks an entry once, when the first of the shard's replicas applies it. `time_ms` reads that replica's time
    /// afterwards, or gives `None` if it cannot be read. That is expensive, so it is only called for an entry whose
    /// stamp is older than an earlier one.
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

    /// Forgets a shard's time, because it may now go back: an *unsafe recovery* has made the shard continue without
    /// its lost majority, from a replica that lacks applied entries.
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
