//! The replicas of this worker, and its view of where all other shards are.
//!
//! | file | purpose |
//! | --- | --- |
//! | `router` | maps an address to its shard |
//! | `shard_map` | tells stores about the shards that they do not hold |
//! | `awake` | lists the replicas that are not hibernating |
//! | `no_leader` | detects shards without a reachable leader |
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

pub(crate) mod awake;
mod no_leader;
pub(crate) mod router;
pub(crate) mod shard_map;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut, Range};

use quorate_proto::{Epoch, ForwardBody, Outcome, Query, ShardInfo, addressing};
use quorate_request::{Address, COORDINATOR_SLOT, OnDemand, Span, Unsplittable};
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientRequest, Refusal, Target};
use crate::host::Host;
use crate::model::Models;
use crate::outage::Outage;
use crate::records::descriptor::Descriptor;
use crate::records::tombstone::Tombstone;
use crate::replica::Replica;
use crate::shards::router::{Router, ShardLocation};
use crate::workers::neighbors::{Change, Neighbor};

/// This worker's replicas and routing table.
///
/// A replica is addressed by its index, called `at` throughout the store. Indexes stay valid until a replica is removed
/// ([`Shards::remove`]), which happens only between turns of the event loop.
pub(crate) struct Shards {
    models: Models,
    replicas: Vec<Replica>,
    /// The indexes of the replicas that are not hibernating, ascending.
    awake: Vec<usize>,
    /// Bytes that replicas applied before they began to hibernate, and that the engine has not been asked to make
    /// durable.
    hibernating_bytes: u64,
    unreported: BTreeSet<ShardId>,
    router: Router,
    /// Tombstones of removed replicas (M4).
    tombstones: BTreeMap<ShardId, Tombstone>,
    /// The replicas of the other workers.
    neighbors: BTreeMap<ShardId, Neighbor>,
    /// The shards of other stores that have had no reachable majority since a request first waited for them.
    outages_elsewhere: BTreeMap<ShardId, Outage>,
}

impl Index<usize> for Shards {
    type Output = Replica;

    #[inline]
    fn index(&self, replica_index: usize) -> &Replica {
        &self.replicas[replica_index]
    }
}

impl IndexMut<usize> for Shards {
    #[inline]
    fn index_mut(&mut self, replica_index: usize) -> &mut Replica {
        &mut self.replicas[replica_index]
    }
}

impl Shards {
    pub(crate) fn new(models: Models) -> Self {
        Self {
            models,
            replicas: Default::default(),
            awake: Default::default(),
            hibernating_bytes: Default::default(),
            unreported: Default::default(),
            router: Default::default(),
            tombstones: Default::default(),
            neighbors: Default::default(),
            outages_elsewhere: Default::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.replicas.len()
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Replica> {
        self.replicas.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Replica> {
        self.replicas.iter_mut()
    }

    /// The index of a shard's replica, if this worker has one.
    pub(crate) fn find(&self, shard: ShardId) -> Option<usize> {
        self.router.replica_of(shard)
    }

    /// A shard's replica, if this worker has one.
    pub(crate) fn get(&self, shard: ShardId) -> Option<&Replica> {
        self.find(shard)
            .map(|replica_index| &self.replicas[replica_index])
    }

    /// Has a shard's replica apply its deferred entries in this turn, because something waits for them (A16).
    pub(crate) fn end_deferral(&mut self, host: &mut Host, shard: ShardId) {
        if let Some(replica_index) = self.find(shard) {
            let replica = &mut self.replicas[replica_index];
            if replica.backlog.has_deferred() {
                replica.mark_dirty(host);
            }
            replica.end_deferral();
        }
    }

    /// The tombstone of a replica that was removed from this store.
    pub(crate) fn tombstone(&self, shard: ShardId) -> Option<&Tombstone> {
        self.tombstones.get(&shard)
    }

    pub(crate) fn add_tombstone(&mut self, tombstone: Tombstone) {
        self.tombstones.insert(tombstone.info.shard, tombstone);
    }

    /// A shard's replica, if another worker has one.
    pub(crate) fn neighbor(&self, shard: ShardId) -> Option<&Neighbor> {
        self.neighbors.get(&shard)
    }

    pub(crate) fn neighbors(&self) -> impl Iterator<Item = &Neighbor> {
        self.neighbors.values()
    }

    /// Whether this worker or another has a replica of the shard.
    pub(crate) fn is_in_store(&self, shard: ShardId) -> bool {
        self.find(shard).is_some() || self.neighbor(shard).is_some()
    }

    /// The descriptor of this store's replica of a shard. That of another worker may be outdated.
    pub(crate) fn descriptor_of(&self, shard: ShardId) -> Option<&Descriptor> {
        let neighbor = || self.neighbor(shard).map(|neighbor| &neighbor.descriptor);
        self.get(shard).map(Replica::descriptor).or_else(neighbor)
    }

    /// The highest version that a shard is known to have had.
    pub(crate) fn version_of(&self, shard: ShardId) -> u64 {
        let here = self.descriptor_of(shard).map(|of| of.epoch.version);
        let reported = self.reported(shard).map(|info| info.epoch.version);
        here.max(reported).max(self.router.ended(shard)).unwrap_or(0)
    }

    /// Whether a merge has ended a shard, and this worker has no replica of it any more.
    pub(crate) fn has_ended(&self, shard: ShardId) -> bool {
        self.router.ended(shard).is_some() && self.find(shard).is_none()
    }

    /// The replicas whose shards were merged, each with the report that proves it.
    pub(crate) fn replaced(&self) -> impl Iterator<Item = (&Descriptor, &ShardInfo)> {
        self.router
            .replaced()
            .map(|(replica_index, successor)| (self[replica_index].descriptor(), successor))
    }

    /// The shard that has an address, if that is known.
    pub(crate) fn shard_with(&self, address: &Address) -> Option<ShardId> {
        Some(match self.router.place_at(address)? {
            ShardLocation::Here(replica_index) => self[replica_index].descriptor().shard,
            ShardLocation::Elsewhere(shard) => shard,
        })
    }

    /// The outage of a shard, if a replica of this store knows of one.
    pub(crate) fn outage_of(&self, shard: ShardId) -> Option<Outage> {
        match self.get(shard) {
            Some(replica) => replica.outage(),
            None => self.neighbor(shard)?.outage,
        }
    }

    /// Records changes to another worker's replicas. Returns the shards whose leader or epoch has changed.
    pub(crate) fn take_changes(&mut self, changes: &[Change]) -> Vec<ShardId> {
        let route = |of: Option<&Neighbor>| of.map(|of| (of.leader, of.descriptor.epoch));
        let mut rerouted = Vec::new();
        for Change { shard, now, .. } in changes {
            let before = match now {
                Some(now) => self.neighbors.insert(*shard, now.clone()),
                None => self.neighbors.remove(shard),
            };
            if route(before.as_ref()) != route(now.as_ref()) {
                rerouted.push(*shard);
            }
        }
        self.router
            .take_reports(changes.iter().filter_map(|change| change.info.clone()));
        rerouted
    }

    /// Adds a replica. The caller then calls [`Shards::refresh`].
    pub(crate) fn push(&mut self, mut replica: Replica) {
        replica.place_at(self.replicas.len());
        self.awake.push(replica.index());
        self.replicas.push(replica);
    }

    /// Replaces a replica by another one of the same shard.
    pub(crate) fn replace(&mut self, replica_index: usize, mut replica: Replica) {
        replica.place_at(replica_index);
        assert!(
            !self.replicas[replica_index].is_asleep(),
            "a replica that sleeps is replaced"
        );
        replica.set_dirty(self.replicas[replica_index].is_dirty());
        self.replicas[replica_index] = replica;
    }

    pub(crate) fn remove(&mut self, replica_index: usize) -> Replica {
        let removed = self.replicas.remove(replica_index);
        for (replica_index, replica) in self.replicas.iter_mut().enumerate().skip(replica_index) {
            replica.place_at(replica_index);
        }
        self.awake = self
            .iter()
            .filter(|replica| !replica.is_asleep())
            .map(Replica::index)
            .collect();
        self.note_unreported(removed.descriptor().shard);
        self.refresh();
        removed
    }

    /// Rebuilds the routing table after replicas were added or their spans changed.
    pub(crate) fn refresh(&mut self) {
        self.router.rebuild(&self.replicas);
    }

    /// Where a request is served; `None` if that is not known.
    #[inline]
    pub(crate) fn place_for(&self, request: &ClientRequest) -> Option<ShardLocation> {
        match request.target {
            Target::Key { .. } => self.place_by_key(request),
            // The controller has answered; see `requests::merge_answers`.
            Target::Shard(_) if matches!(request.body, ForwardBody::Read(Query::ConfirmMerge(_))) => {
                self.place_by_key(request)
            }
            // The request was readdressed because its key space has moved.
            Target::Slot(Unsplittable::HOME_SLOT) if addressing::cross_shard(&request.body).is_some() => {
                self.place_of_slot(COORDINATOR_SLOT)
            }
            Target::Slots { start, .. } => self.whole_shard_at(start).map(|(place, _)| place),
            Target::Slot(Unsplittable::HOME_SLOT) => self
                .dedicated_place(&request.body)
                .or_else(|| self.router.place_of(request.target)),
            // The request may be tried at the shard of its keys; see `requests::ordering_queues`.
            Target::Slot(COORDINATOR_SLOT) => self.place_of_slot(addressing::addressed_slot(&request.body)),
            target => self.router.place_of(target),
        }
    }

    /// Where a request is served if its key space has a dedicated shard. A `MOVED` reply cannot name such a shard.
    pub(crate) fn dedicated_place(&self, body: &ForwardBody) -> Option<ShardLocation> {
        if !self.router.has_dedicated_shards() {
            return None;
        }
        self.router
            .place_at(&self.models.redis.database_of(body)?.address())
    }

    /// The database of a request, if that has a dedicated shard.
    pub(crate) fn moved_key_space(&self, body: &ForwardBody) -> Option<Unsplittable> {
        let address = self.models.redis.database_of(body)?.address();
        self.router
            .place_at(&address)
            .and(Unsplittable::database_space_at(address.slot()))
    }

    #[inline]
    pub(crate) fn has_dedicated_shards(&self) -> bool {
        self.router.has_dedicated_shards()
    }

    /// The shard that has a slot, and all its slots as of [`Shards::epoch_of`]. `None` while that range is known to be
    /// outdated, because a newer shard has a part of it.
    #[cold]
    fn whole_shard_at(&self, slot: u16) -> Option<(ShardLocation, Range<u16>)> {
        let place = self.place_of_slot(slot)?;
        let (shard, epoch) = self.epoch_of(place)?;
        let slots = match self.get(shard).map(Replica::descriptor) {
            Some(own) if own.epoch == epoch => own.span.slots(),
            _ => self.reported(shard)?.span.slots(),
        };
        let is_current = slots.clone().all(|slot| self.place_of_slot(slot) == Some(place));
        is_current.then_some((place, slots))
    }

    /// The refusal of a request for [`Target::Slots`] that are not those of one shard.
    #[inline]
    pub(crate) fn refusal_of_range(&self, target: Target) -> Option<Refusal> {
        let Target::Slots { start, end } = target else {
            return None;
        };
        match self.whole_shard_at(start) {
            Some((_, slots)) if slots == (start..end) => None,
            Some((_, slots)) if slots.start == start => Some(Refusal::ShardEndsAt(slots.end)),
            _ => Some(Refusal::ShardSplit),
        }
    }

    fn place_by_key(&self, request: &ClientRequest) -> Option<ShardLocation> {
        self.router.place_at(&addressing::address_of_body(&request.body)?)
    }

    /// See [`Router::runs_in`].
    pub(crate) fn runs_in(&self, space: impl Into<OnDemand>) -> impl Iterator<Item = (Span, ShardLocation)> {
        self.router.runs_in(space.into())
    }

    /// The unsplittable key spaces whose dedicated shard is known, in order.
    pub(crate) fn unsplittables(&self) -> impl Iterator<Item = (Unsplittable, ShardLocation)> + '_ {
        Unsplittable::all()
            .filter_map(|unsplittable| Some((unsplittable, self.runs_in(unsplittable).next()?.1)))
    }

    /// The spans of slots whose place is known, in order.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Span, ShardLocation)> + '_ {
        self.router.runs()
    }

    /// The newest report of other stores about a shard.
    pub(crate) fn reported(&self, shard: ShardId) -> Option<&ShardInfo> {
        self.router.reported(shard)
    }

    /// Records another store's report about a shard, unless a newer one is known. Returns whether anything changed.
    pub(crate) fn take_report(&mut self, info: ShardInfo) -> bool {
        self.router.take_reports([info])
    }

    pub(crate) fn shard_of(&self, request: &ClientRequest) -> Option<ShardId> {
        Some(match self.place_for(request)? {
            ShardLocation::Here(replica_index) => self[replica_index].descriptor().shard,
            ShardLocation::Elsewhere(shard) => shard,
        })
    }

    pub(crate) fn place_of_slot(&self, slot: u16) -> Option<ShardLocation> {
        self.router.place_of(Target::Slot(slot))
    }

    pub(crate) fn shard_at(&self, slot: u16) -> Option<ShardId> {
        Some(match self.place_of_slot(slot)? {
            ShardLocation::Here(replica_index) => self[replica_index].descriptor().shard,
            ShardLocation::Elsewhere(shard) => shard,
        })
    }

    /// The coordinators whose shards are known, with their numbers.
    pub(crate) fn coordinators(&self) -> impl Iterator<Item = (u8, ShardId)> {
        Unsplittable::all()
            .filter_map(|space| Some((space.coordinator_number()?, self.shard_at(space.slot())?)))
    }

    /// A shard and the epoch that requests for it carry.
    pub(crate) fn epoch_of(&self, place: ShardLocation) -> Option<(ShardId, Epoch)> {
        match place {
            ShardLocation::Here(replica_index) => {
                let descriptor = self[replica_index].descriptor();
                // The replica may not have applied a split that other stores report.
                let told = self.reported(descriptor.shard).map(|info| info.epoch);
                let epoch = told
                    .filter(|told| told.version > descriptor.epoch.version)
                    .unwrap_or(descriptor.epoch);
                Some((descriptor.shard, epoch))
            }
            ShardLocation::Elsewhere(shard) => self.reported(shard).map(|info| (shard, info.epoch)),
        }
    }

    /// Like [`Self::epoch_of`], for a request with this target.
    ///
    /// After a split, the slots of the new shard are routed to the old one until the new one is known. Their requests keep the
    /// old epoch, so that the leader returns them on arrival. Otherwise later requests of their connection would overtake them.
    #[inline]
    pub(crate) fn epoch_for(&self, place: ShardLocation, target: Target) -> Option<(ShardId, Epoch)> {
        let (shard, epoch) = self.epoch_of(place)?;
        if let (ShardLocation::Here(replica_index), Target::Slot(slot)) = (place, target)
            && let own = self[replica_index].descriptor()
            && own.epoch.version < epoch.version
            && own.has_slot(slot)
            && self
                .reported(shard)
                .is_some_and(|told| !told.span.slots().contains(&slot))
        {
            return Some((shard, own.epoch));
        }
        Some((shard, epoch))
    }

    /// See [`Router::store_for`].
    pub(crate) fn store_for(
        &self,
        shard: ShardId,
        is_reachable: impl Fn(StoreId) -> bool,
    ) -> Option<StoreId> {
        self.router.store_for(shard, is_reachable)
    }

    /// The refusal for a request that was routed with an outdated epoch of the shard at `replica_index`. It describes this shard,
    /// the one that now has `address`, and those of the databases that have left, so that the sender can update its routing
    /// table.
    pub(crate) fn stale_epoch(&self, replica_index: usize, address: Option<Address>) -> Outcome {
        let replica = &self[replica_index];
        let report_on = |address: Address| match self.router.place_at(&address)? {
            ShardLocation::Here(other) if other != replica_index => self[other].info(),
            ShardLocation::Here(_) => None,
            ShardLocation::Elsewhere(shard) => self.reported(shard).cloned(),
        };
        let given_away = replica.descriptor().given_away.database_spaces();
        let dedicated = given_away.map(Unsplittable::address);
        let others = address.into_iter().chain(dedicated).filter_map(report_on);
        Outcome::StaleEpoch {
            epoch: replica.descriptor().epoch,
            shards: replica.info().into_iter().chain(others).collect(),
        }
    }

    /// The store that leads a shard, if known.
    pub(crate) fn leader_of(&self, shard: ShardId) -> Option<StoreId> {
        match self.get(shard) {
            Some(replica) => replica.leader_for_requests(),
            None => match self.neighbor(shard) {
                Some(neighbor) => neighbor.leader,
                None => self.reported(shard)?.leader,
            },
        }
    }
}
