//! The routing table: maps an address (a slot or an ordered key) to its shard, and says whether this worker has a
//! replica of it.
//!
//! A *worker* is one of a node's threads, with its own shards. A shard's *span* is its range of addresses,
//! and its *place* is here or elsewhere. Besides Redis's slots there are key spaces that are created on
//! demand (`OnDemand`): those of ordered keys, and *unsplittable* ones, which have one shard and a
//! pseudo-slot as their address. Those are the coordinators of cross-shard transactions, and the databases
//! that have a *dedicated* shard.

use std::collections::BTreeMap;

use quorate_proto::{ShardInfo, replaces};
use quorate_request::{Address, OnDemand, SLOTS, Span};
use quorate_storage::{ShardId, StoreId};

use crate::api::Target;
use crate::replica::Replica;

/// Where a shard is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ShardLocation {
    /// A replica of this worker, by its index in `Shards`.
    Here(usize),
    /// Another worker or other stores hold the shard.
    Elsewhere(ShardId),
}

/// A shard's span as of one epoch version.
#[derive(Clone, Debug)]
struct Claim {
    shard: ShardId,
    version: u64,
    span: Span,
    place: ShardLocation,
}

/// A routing table built from this worker's replicas and the reports of other stores.
///
/// Either source may be outdated. Every split and merge gives its shards a higher epoch version, so if two shards claim
/// a slot, the one with the higher version has it.
#[derive(Debug, Default)]
pub(crate) struct Router {
    /// The place of every slot, so that routing a request is one lookup.
    by_slot: Vec<Option<ShardLocation>>,
    /// The slots at which the place changes, ascending.
    edges: Vec<u16>,
    /// The addresses of the other key spaces at which the place changes, and the place from there on.
    by_key: BTreeMap<Address, Option<ShardLocation>>,
    has_dedicated_shards: bool,
    here: Vec<Claim>,
    by_shard: BTreeMap<ShardId, usize>,
    shard_by_index: Vec<ShardId>,
    /// Reports from other stores (see `shard_map`) about shards that have no replica here, or a lagging one.
    reported: BTreeMap<ShardId, ShardInfo>,
    /// The shards that merges have ended, each with its last known version. Only a forced recovery can make a higher one.
    ended: BTreeMap<ShardId, u64>,
    /// The replicas here whose shards have ended, by their indexes, each with the reported shard that replaces it.
    replaced: Vec<(usize, ShardId)>,
}

impl Router {
    /// Brings the table up to date after replicas were added or removed, or got another range.
    pub(crate) fn rebuild(&mut self, replicas: &[Replica]) {
        self.by_shard.clear();
        self.shard_by_index = replicas
            .iter()
            .map(|replica| replica.descriptor().shard)
            .collect();
        self.here.clear();
        for (replica_index, replica) in replicas.iter().enumerate() {
            let descriptor = replica.descriptor();
            self.by_shard.insert(descriptor.shard, replica_index);
            if !descriptor.span.is_empty() {
                self.here.push(Claim {
                    shard: descriptor.shard,
                    version: descriptor.epoch.version,
                    span: descriptor.span.clone(),
                    place: ShardLocation::Here(replica_index),
                });
            }
        }
        self.here.sort_unstable_by(|one, other| one.span.cmp(&other.span));
        for pair in self.here.windows(2) {
            assert!(
                !pair[0].span.overlaps(&pair[1].span),
                "{} lies in two shards of this store: {pair:?}",
                pair[1].span.start()
            );
        }
        self.fill();
    }

    /// Fills the table, and drops the reports of shards that were merged.
    fn fill(&mut self) {
        let claims = self.fill_once();
        let versions: BTreeMap<_, _> = claims.iter().map(|claim| (claim.shard, claim)).collect();
        let successor = |shard: ShardId, span: &Span, version: u64| {
            let new = match self.place_at(span.start())? {
                ShardLocation::Here(replica_index) => self.shard_by_index[replica_index],
                ShardLocation::Elsewhere(shard) => shard,
            };
            let claim = versions.get(&new)?;
            (claim.version > version && replaces((new, &claim.span), (shard, span))).then_some(new)
        };
        let replaced = self.here.iter().filter_map(|own| {
            Some((
                self.by_shard[&own.shard],
                successor(own.shard, &own.span, own.version)?,
            ))
        });
        let replaced = replaced.collect();
        let has_ended = |info: &&ShardInfo| successor(info.shard, &info.span, info.epoch.version).is_some();
        let ended = self.reported.values().filter(has_ended);
        let ended: Vec<_> = ended.map(|info| (info.shard, info.epoch.version)).collect();
        self.replaced = replaced;
        if !ended.is_empty() {
            for (shard, version) in ended {
                self.reported.remove(&shard);
                self.ended.insert(shard, version);
            }
            self.fill();
        }
    }

    /// Fills the table from the replicas and the reports. Returns their claims, oldest first.
    fn fill_once(&mut self) -> Vec<Claim> {
        // A report that is older than the local replica's state would claim slots that the shard has since lost.
        let is_newer = |info: &&ShardInfo| match self.by_shard.get(&info.shard) {
            None => true,
            Some(at) => {
                let own = self
                    .here
                    .iter()
                    .find(|claim| claim.place == ShardLocation::Here(*at));
                own.is_none_or(|own| own.version < info.epoch.version)
            }
        };
        let told = self.reported.values().filter(is_newer).map(|info| Claim {
            shard: info.shard,
            version: info.epoch.version,
            span: info.span.clone(),
            // A replica that has not applied a split still knows the shard's leader.
            place: match self.by_shard.get(&info.shard) {
                Some(at) => ShardLocation::Here(*at),
                None => ShardLocation::Elsewhere(info.shard),
            },
        });
        let mut claims: Vec<Claim> = told.chain(self.here.iter().cloned()).collect();
        // With equal versions the replica here comes last and wins.
        claims.sort_by_key(|claim| claim.version);
        self.by_slot.clear();
        self.by_slot.resize(usize::from(SLOTS), None);
        self.edges.clear();
        self.by_key.clear();
        self.has_dedicated_shards = claims.iter().any(|claim| claim.span.database_space().is_some());
        for claim in &claims {
            if OnDemand::of(&claim.span).is_some() {
                self.assign(&claim.span, claim.place);
            } else if !claim.span.is_empty() {
                let (start, end) = (claim.span.slots().start, claim.span.slots().end.min(SLOTS));
                self.by_slot[usize::from(start)..usize::from(end)].fill(Some(claim.place));
                self.edges.extend([start, end]);
            }
        }
        self.edges.sort_unstable();
        let place = |edge: &mut u16| self.by_slot.get(usize::from(*edge)).copied().flatten();
        self.edges.dedup_by_key(place);
        claims
    }

    /// Assigns a span of keys to a place, overriding earlier assignments.
    fn assign(&mut self, span: &Span, place: ShardLocation) {
        if span.is_empty() {
            return;
        }
        let behind = self.place_beyond_slots(span.end());
        let inside = self.by_key.range(span.start()..span.end());
        for border in Vec::from_iter(inside.map(|(border, _)| border.clone())) {
            self.by_key.remove(&border);
        }
        self.by_key.insert(span.start().clone(), Some(place));
        self.by_key.insert(span.end().clone(), behind);
    }

    /// The spans of a key space whose place is known, in order.
    pub(crate) fn runs_in(&self, space: OnDemand) -> impl Iterator<Item = (Span, ShardLocation)> + '_ {
        let whole = space.span();
        let borders = self.by_key.range(whole.start()..=whole.end());
        borders
            .clone()
            .zip(borders.skip(1))
            .filter_map(|((start, place), (end, _))| Some((Span::between(start, end), (*place)?)))
    }

    pub(crate) fn has_dedicated_shards(&self) -> bool {
        self.has_dedicated_shards
    }

    pub(crate) fn replica_of(&self, shard: ShardId) -> Option<usize> {
        self.by_shard.get(&shard).copied()
    }

    /// Where an address is served; `None` if that is not known.
    #[inline]
    pub(crate) fn place_at(&self, address: &Address) -> Option<ShardLocation> {
        match address.key_space() {
            None => self.place_of(Target::Slot(address.slot())),
            Some(_) => self.place_beyond_slots(address),
        }
    }

    fn place_beyond_slots(&self, address: &Address) -> Option<ShardLocation> {
        *self.by_key.range(..=address).next_back()?.1
    }

    #[cold]
    fn place_of_unsplittable(&self, slot: u16) -> Option<ShardLocation> {
        self.place_beyond_slots(&Address::from_slot(slot))
    }

    /// Where a target is served; `None` if that is not known.
    #[inline]
    pub(crate) fn place_of(&self, target: Target) -> Option<ShardLocation> {
        match target {
            Target::Slot(slot) | Target::Slots { start: slot, .. } => {
                match self.by_slot.get(usize::from(slot)) {
                    Some(place) => *place,
                    None => self.place_of_unsplittable(slot),
                }
            }
            // The key is in the request.
            Target::Key { .. } => None,
            Target::Shard(shard) => match self.by_shard.get(&shard) {
                Some(at) => Some(ShardLocation::Here(*at)),
                None => self
                    .reported
                    .contains_key(&shard)
                    .then_some(ShardLocation::Elsewhere(shard)),
            },
        }
    }

    /// The spans whose place is known, in order.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Span, ShardLocation)> + '_ {
        self.edges.windows(2).filter_map(|run| {
            self.by_slot[usize::from(run[0])].map(|place| (Span::from_slots(run[0]..run[1]), place))
        })
    }

    /// The newest report about a shard.
    pub(crate) fn reported(&self, shard: ShardId) -> Option<&ShardInfo> {
        self.reported.get(&shard)
    }

    /// The last known version of a shard, if a merge has ended it.
    pub(crate) fn ended(&self, shard: ShardId) -> Option<u64> {
        self.ended.get(&shard).copied()
    }

    /// The indexes of the replicas whose shards were merged, each with the report that proves it.
    pub(crate) fn replaced(&self) -> impl Iterator<Item = (usize, &ShardInfo)> {
        self.replaced
            .iter()
            .filter_map(|(at, successor)| Some((*at, self.reported.get(successor)?)))
    }

    /// Records reports about shards, unless newer ones are known. Returns whether anything changed.
    pub(crate) fn take_reports(&mut self, reports: impl IntoIterator<Item = ShardInfo>) -> bool {
        let age = |info: &ShardInfo| (info.epoch.version, info.epoch.conf_ver, info.term);
        let (mut is_news, mut is_moved) = (false, false);
        for info in reports {
            let (shard, version) = (info.shard, info.epoch.version);
            if self.ended.get(&shard).is_some_and(|last| version <= *last) {
                continue;
            }
            if info.has_ended() {
                if self
                    .reported
                    .get(&shard)
                    .is_none_or(|known| known.epoch.version <= version)
                {
                    is_moved |= self.reported.remove(&shard).is_some();
                    self.ended.insert(shard, version);
                }
                continue;
            }
            self.ended.remove(&shard);
            match self.reported.get(&info.shard) {
                Some(known) if age(known) > age(&info) => {}
                Some(known) if age(known) == age(&info) && info.leader.is_none() => {}
                known => {
                    is_news |=
                        known.is_none_or(|known| age(known) != age(&info) || known.leader != info.leader);
                    is_moved |= known.is_none_or(|known| known.epoch.version != info.epoch.version);
                    self.reported.insert(info.shard, info);
                }
            }
        }
        if is_moved {
            self.fill();
        }
        is_news
    }

    /// The store that gets requests for a shard that is not here: its leader if that is known and reachable, and
    /// otherwise a store that holds the shard and may know more.
    pub(crate) fn store_for(
        &self,
        shard: ShardId,
        is_reachable: impl Fn(StoreId) -> bool,
    ) -> Option<StoreId> {
        let info = self.reported.get(&shard)?;
        let members = info.membership.members.iter().map(|(_, store)| *store);
        info.leader
            .into_iter()
            .chain(members)
            .find(|store| is_reachable(*store))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::descriptor::members_only;
    use quorate_proto::Epoch;
    use quorate_raft::{ReplicaId, Term};

    fn told(shard: u64, version: u64, (start, end): (u16, u16)) -> ShardInfo {
        ShardInfo {
            shard: ShardId(shard),
            span: Span::from_slots(start..end),
            epoch: Epoch { conf_ver: 1, version },
            membership: members_only(vec![(ReplicaId(1), StoreId(1))]),
            leader: None,
            term: Term(1),
            session_ms: 0,
        }
    }

    /// A router with a replica of shard 1 here, which has the slots below 50 as of version 2.
    fn router() -> Router {
        Router {
            shard_by_index: vec![ShardId(1)],
            here: vec![Claim {
                shard: ShardId(1),
                version: 2,
                span: Span::from_slots(0..50),
                place: ShardLocation::Here(0),
            }],
            by_shard: BTreeMap::from([(ShardId(1), 0)]),
            ..Router::default()
        }
    }

    /// Regression test: an old report claimed slots that the local replica had lost to a split. Requests for them
    /// bounced between the router and that replica forever, within one turn (event-loop iteration).
    #[test]
    fn a_report_from_before_a_split_claims_no_slots() {
        let mut router = router();
        router.take_reports([told(1, 1, (0, 100))]);
        let places = |router: &Router| [10, 60].map(|slot| router.place_of(Target::Slot(slot)));
        assert_eq!(places(&router), [Some(ShardLocation::Here(0)), None]);
        router.take_reports([told(7, 2, (50, 100))]);
        let elsewhere = Some(ShardLocation::Elsewhere(ShardId(7)));
        assert_eq!(places(&router), [Some(ShardLocation::Here(0)), elsewhere]);
    }

    #[test]
    fn a_replica_that_has_not_applied_a_split_gives_its_slots_away() {
        let mut router = router();
        router.take_reports([told(1, 3, (0, 30))]);
        router.take_reports([told(7, 3, (30, 50))]);
        let places = [10, 40].map(|slot| router.place_of(Target::Slot(slot)));
        let elsewhere = Some(ShardLocation::Elsewhere(ShardId(7)));
        assert_eq!(places, [Some(ShardLocation::Here(0)), elsewhere]);
    }

    /// Shard 9 has the first address of the replica here, and of the reported shard 7.
    #[test]
    fn a_merged_shard_replaces_its_parts_but_an_older_report_replaces_nothing() {
        let mut router = router();
        router.take_reports([told(7, 2, (50, 100)), told(8, 1, (0, 100))]);
        assert_eq!((router.replaced().count(), router.ended(ShardId(7))), (0, None));
        router.take_reports([told(9, 3, (0, 100))]);
        let replaced: Vec<_> = router.replaced().map(|(at, new)| (at, new.shard)).collect();
        assert_eq!(
            (replaced, router.ended(ShardId(7))),
            (vec![(0, ShardId(9))], Some(2))
        );
        router.take_reports([told(7, 2, (50, 100))]);
        assert!(router.reported(ShardId(7)).is_none());
    }
}
