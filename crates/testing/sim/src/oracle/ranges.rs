//! Oracle: every slot is in exactly one shard. The newest ranges that replicas report must have no gap and no overlap
//! at any moment, since a split or merge changes its shards at once. All replicas must report the same range for a version of a
//! shard.

use std::collections::BTreeMap;

use super::coverage::are_whole;
use crate::violation::Violation;
use quorate_proto::replaces;
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_store::ReplicaStatus;

const PROPERTY: &str = "every slot is in exactly one shard";

/// The newest range of every shard.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    by_version: BTreeMap<(ShardId, u64), Span>,
    newest: BTreeMap<ShardId, (u64, Span)>,
    /// The shards that merges have ended, each with its last version.
    ended: BTreeMap<ShardId, u64>,
    is_news: bool,
}

impl Ranges {
    /// Records a shard's initial range, before any replica has reported it.
    pub(crate) fn begins(&mut self, shard: ShardId, version: u64, span: &Span) {
        self.by_version.insert((shard, version), span.clone());
        self.newest.insert(shard, (version, span.clone()));
    }

    /// Checks and records the range that a replica reports.
    pub(crate) fn seen(&mut self, node: usize, status: &ReplicaStatus) -> Result<(), Violation> {
        let (shard, version, span) = (status.shard, status.version, &status.span);
        // An uninitialized replica and the controller's shard have no range.
        if span.start() == span.end() {
            return Ok(());
        }
        let known = self
            .by_version
            .entry((shard, version))
            .or_insert_with(|| span.clone());
        if *known != *span {
            let detail = format!(
                "shard {shard} in version {version} has {span} on node {} and had {known:?}",
                node + 1
            );
            return Violation::err(PROPERTY, detail);
        }
        if let Some(last) = self.ended.get(&shard) {
            if version > *last {
                let detail = format!(
                    "shard {shard} was merged in version {last}, and has version {version} on node {}",
                    node + 1
                );
                return Violation::err(PROPERTY, detail);
            }
            return Ok(());
        }
        if !self.newest.contains_key(&shard) {
            self.newest.retain(|old, (last, of)| {
                let is_replaced = *last < version && replaces((shard, span), (*old, of));
                self.ended.extend(is_replaced.then_some((*old, *last)));
                !is_replaced
            });
        }
        let newest = self.newest.entry(shard).or_insert((0, Span::NONE));
        if version > newest.0 {
            *newest = (version, span.clone());
            self.is_news = true;
        }
        Ok(())
    }

    /// The shards that merges have ended, each with its last version.
    pub(crate) fn ended(&self) -> &BTreeMap<ShardId, u64> {
        &self.ended
    }

    /// The shards in the order of their spans.
    pub(crate) fn all(&self) -> Vec<(ShardId, Span)> {
        let mut all: Vec<_> = self
            .newest
            .iter()
            .map(|(shard, (_, span))| (*shard, span.clone()))
            .collect();
        all.sort_unstable_by(|(_, one), (_, other)| one.cmp(other));
        all
    }

    /// The span of a shard. Empty for an unknown shard and for the controller's.
    pub(crate) fn of(&self, shard: u64) -> Span {
        let newest = self.newest.get(&ShardId(shard));
        newest.map_or(Span::NONE, |(_, span)| span.clone())
    }

    /// Checks for gaps and overlaps at the end of an event-loop turn, if any range changed.
    pub(crate) fn check(&mut self) -> Result<(), Violation> {
        if !std::mem::take(&mut self.is_news) {
            return Ok(());
        }
        if !are_whole(self.newest.values().map(|(_, span)| span)) {
            let detail = format!("the shards are {:?}", self.all());
            return Violation::err(PROPERTY, detail);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_request::SLOTS;

    use super::*;
    use crate::oracle::log_bounds;

    fn status(shard: u64, version: u64, (start, end): (u16, u16)) -> ReplicaStatus {
        ReplicaStatus {
            shard: ShardId(shard),
            version,
            span: Span::from_slots(start..end),
            ..log_bounds::tests::status(1, 1, 0)
        }
    }

    #[test]
    fn a_split_that_leaves_a_gap_or_an_overlap_is_seen() {
        for (left, right, fits) in [
            ((0, 5), (5, SLOTS), true),
            ((0, 5), (6, SLOTS), false),
            ((0, 6), (5, SLOTS), false),
            ((0, 5), (5, 9), false),
        ] {
            let mut oracle = Ranges::default();
            assert_eq!(oracle.seen(0, &status(1, 1, (0, SLOTS))), Ok(()));
            assert_eq!(oracle.check(), Ok(()));
            assert_eq!(oracle.seen(0, &status(1, 2, left)), Ok(()));
            assert_eq!(oracle.seen(0, &status(2, 2, right)), Ok(()));
            assert_eq!(oracle.check().is_ok(), fits, "{left:?} {right:?}");
            assert_eq!(oracle.seen(1, &status(1, 1, (0, SLOTS))), Ok(()), "one that lags");
            assert!(oracle.seen(1, &status(1, 2, (0, 7))).is_err());
        }
    }
}
