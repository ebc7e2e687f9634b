//! Lists the *regions* (TiKV's word for shards) of the ordered key spaces, such as `raw` and `txn`, as this worker knows
//! them, so that clients can route. Just after a start or a split some may be missing.

use quorate_proto::{KeySpace, OnDemand, Region};
use quorate_request::Span;

use super::Store;
use crate::shards::router::ShardLocation;

impl Store {
    /// Requests the creation of a key space, as soon as the cluster's version allows it. The first request for it does
    /// the same.
    pub fn want_key_space(&mut self, space: impl Into<OnDemand>) {
        self.control.key_spaces.want(space.into());
    }

    /// The regions of a key space, in order.
    #[must_use]
    pub fn regions(&self, space: KeySpace) -> Vec<Region> {
        // Omit a region whose split is known only from its child. A shorter span under the old version would end
        // clients' scans early, and they would resume at the old border.
        let region =
            |(span, place): (Span, ShardLocation)| self.region_of(place).filter(|found| found.span == span);
        self.shards.runs_in(space).filter_map(region).collect()
    }

    /// Describes a region from the local replica, unless other stores have reported a split that it has not applied.
    fn region_of(&self, place: ShardLocation) -> Option<Region> {
        let (shard, epoch) = self.shards.epoch_of(place)?;
        let (span, membership) = match self.descriptor(shard).filter(|own| own.epoch == epoch) {
            Some(own) => (&own.span, &own.membership),
            None => self
                .shards
                .reported(shard)
                .map(|info| (&info.span, &info.membership))?,
        };
        Some(Region {
            shard,
            span: span.clone(),
            epoch,
            members: membership.members.clone(),
            leader: self.shards.leader_of(shard),
        })
    }
}
