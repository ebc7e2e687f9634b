//! A model of a cluster under load, in steps of one second, around the real memory and schedulers of the controller's
//! leader. Its shards report with noise and delay, and carry out orders as real leaders do.
//!
//! Keys are the positions below [`KEYS`], either as slots or as raw keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_controller::{Cluster, Overview, Reason, StoreInfo};
use quorate_proto::{
    Config, Epoch, GroupId, Heartbeat, Manage, MemberRole, OperationRow, OperationState, Order, Place,
    ShardHeartbeat, ShardMember, ShardUsage, ShardWork, StoreHeartbeat, StoreUsage,
};
use quorate_raft::{ReplicaId, Term};
use quorate_random::SplitMix64;
use quorate_request::{KeySpace, SLOTS, Span};
use quorate_storage::{Incarnation, ShardId, StoreId};
use quorate_store::rsm::{Leadership, Policy};
use quorate_store::{Counters, StoreOptions};

use super::clients::Clients;

pub(crate) const KEYS: u16 = SLOTS;
pub(crate) const MIB: u64 = 1 << 20;
const SECOND: u64 = 1_000_000;
/// The work that a request causes its leader, and that a write causes each replica besides.
const REQUEST_US: u64 = 10;
/// Seconds for which a new leader does not know its load, and a border that divides it.
const UNKNOWN_LOAD_S: u64 = 3;
const UNKNOWN_BORDER_S: u64 = 5;
const COPIED_BYTES_PER_SECOND: u64 = 200 * MIB;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Space {
    Slots,
    Raw,
}

/// An amount that is spread evenly over some keys: bytes, or requests per second.
#[derive(Clone, Debug)]
pub(crate) struct Spread(pub(crate) Space, pub(crate) Range<u16>, pub(crate) u64);

/// The part of these amounts that falls on `keys`.
fn part(amounts: &[Spread], space: Space, keys: &Range<u16>) -> u64 {
    let of = |Spread(_, range, amount): &Spread| {
        let shared = range.start.max(keys.start)..range.end.min(keys.end);
        amount * shared.len() as u64 / range.len().max(1) as u64
    };
    amounts.iter().filter(|spread| spread.0 == space).map(of).sum()
}

#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) group: u64,
    pub(crate) workers: u32,
    pub(crate) capacity_bytes: u64,
    /// What this store adds to the round trip to any other.
    pub(crate) distance_us: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Shard {
    pub(crate) space: Space,
    pub(crate) keys: Range<u16>,
    pub(crate) group: u64,
    pub(crate) leader: u64,
    pub(crate) is_start_automatic: bool,
    /// The replica on each store.
    pub(crate) members: BTreeMap<u64, u64>,
    epoch: Epoch,
    term: u64,
    /// When its leader began to count.
    since_s: u64,
    /// The change in progress, and when it ends.
    change: Option<(Manage, u64)>,
}

impl Shard {
    pub(crate) fn span(&self) -> Span {
        let key = |at: u16| {
            if at.is_multiple_of(KEYS) {
                Vec::new()
            } else {
                at.to_be_bytes().to_vec()
            }
        };
        match self.space {
            Space::Slots => Span::from_slots(self.keys.clone()),
            Space::Raw => Span::from_keys(KeySpace::Raw, &key(self.keys.start), &key(self.keys.end)),
        }
    }
}

pub(crate) struct Model {
    pub(crate) stores: BTreeMap<u64, Store>,
    /// Shard 0 is the controller's, and has no keys.
    pub(crate) shards: BTreeMap<u64, Shard>,
    pub(crate) reads: Vec<Spread>,
    pub(crate) writes: Vec<Spread>,
    pub(crate) data: Vec<Spread>,
    /// The bytes of one write.
    pub(crate) value_bytes: u64,
    /// Writes per second to the databases in the shard of slot 0.
    pub(crate) databases: BTreeMap<u8, u64>,
    pub(crate) clients: Clients,
    pub(crate) removed_borders: BTreeSet<u16>,
    pub(crate) options: StoreOptions,
    pub(crate) overview: Overview,
    pub(crate) counters: Counters,
    /// Every order that was carried out, with its time in seconds.
    pub(crate) orders: Vec<(u64, Order)>,
    pub(crate) now_s: u64,
    pub(crate) rng: SplitMix64,
    config: Config,
    next_id: u64,
}

impl Model {
    /// Stores with one worker each, and eight shards of slots and one of raw keys spread over them.
    pub(crate) fn new(seed: u64, stores: u64) -> Self {
        let store = Store {
            group: 1,
            workers: 1,
            capacity_bytes: 1 << 40,
            distance_us: 100,
        };
        let shard = |id: u64| {
            let (space, keys) = match id as u16 {
                0 => (Space::Slots, 0..0),
                9 => (Space::Raw, 0..KEYS),
                nth => (Space::Slots, (nth - 1) * 2048..nth * 2048),
            };
            let shard = Shard {
                space,
                keys,
                group: 1,
                leader: 1 + id % stores,
                is_start_automatic: false,
                members: (0..3)
                    .map(|nth| (1 + (id + nth) % stores, 10 * id + nth + 1))
                    .collect(),
                epoch: Epoch::default(),
                term: 1,
                since_s: 0,
                change: None,
            };
            (id, shard)
        };
        Self {
            stores: (1..=stores).map(|id| (id, store.clone())).collect(),
            shards: (0..=9).map(shard).collect(),
            reads: Vec::new(),
            writes: Vec::new(),
            data: Vec::new(),
            value_bytes: 100,
            databases: BTreeMap::new(),
            clients: Clients::default(),
            removed_borders: BTreeSet::new(),
            options: StoreOptions::default(),
            overview: Overview::new(leadership(0)),
            counters: Counters::default(),
            orders: Vec::new(),
            now_s: 0,
            rng: SplitMix64::new(seed),
            config: Config::default(),
            next_id: 100,
        }
    }

    pub(crate) fn policy(&mut self) -> &mut Policy {
        self.options.schedule.as_mut().expect("the schedulers are on")
    }

    pub(crate) fn store(&mut self, store: u64) -> &mut Store {
        self.stores.get_mut(&store).expect("the store exists")
    }

    pub(crate) fn count(&self, space: Space) -> usize {
        self.shards
            .iter()
            .filter(|(id, shard)| **id != 0 && shard.space == space)
            .count()
    }

    pub(crate) fn held_by(&self, store: u64) -> impl Iterator<Item = &Shard> {
        self.shards
            .values()
            .filter(move |shard| shard.members.contains_key(&store))
    }

    fn bytes(&self, shard: &Shard) -> u64 {
        part(&self.data, shard.space, &shard.keys)
    }

    pub(crate) fn bytes_on(&self, store: u64) -> u64 {
        self.held_by(store).map(|shard| self.bytes(shard)).sum()
    }

    /// The reads and the writes per second, without noise.
    fn requests(&self, space: Space, keys: &Range<u16>) -> (u64, u64) {
        (part(&self.reads, space, keys), part(&self.writes, space, keys))
    }

    fn work_us(&self, store: u64) -> u64 {
        let work = |shard: &Shard| {
            let (reads, writes) = self.requests(shard.space, &shard.keys);
            writes + if shard.leader == store { reads + writes } else { 0 }
        };
        REQUEST_US * self.held_by(store).map(work).sum::<u64>()
    }

    /// The busiest store's percentage of all work.
    pub(crate) fn busiest_percent(&self) -> u64 {
        let all = || self.stores.keys().map(|store| self.work_us(*store));
        100 * all().max().unwrap_or(0) / all().sum::<u64>().max(1)
    }

    pub(crate) fn operations(&self, state: OperationState) -> Vec<OperationRow> {
        let mut rows = self.overview.operations(self.now_s * SECOND);
        rows.retain(|row| row.state == state);
        rows
    }

    pub(crate) fn has_done(&self, reason: Reason) -> bool {
        self.operations(OperationState::Done)
            .iter()
            .any(|row| row.reason == reason)
    }

    /// The orders of the last `seconds`.
    pub(crate) fn latest_orders(&self, seconds: u64) -> Vec<&(u64, Order)> {
        self.orders
            .iter()
            .filter(|(at_s, _)| at_s + seconds > self.now_s)
            .collect()
    }

    pub(crate) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.step();
        }
    }

    fn step(&mut self) {
        self.now_s += 1;
        // The config learns of splits and merges one step late.
        self.record();
        for id in Vec::from_iter(self.shards.keys().copied()) {
            self.advance(id);
        }
        for store in Vec::from_iter(self.stores.keys().copied()) {
            let beat = self.heartbeat(store);
            assert_eq!(
                self.overview.hear(leadership(self.now_s), &beat),
                Some(0),
                "{beat:?}"
            );
        }
        let info = StoreInfo {
            is_draining: false,
            zone: Default::default(),
            controls: true,
        };
        let cluster = Cluster {
            config: &self.config,
            replicas: 3,
            stores: self
                .stores
                .keys()
                .map(|store| (StoreId(*store), info.clone()))
                .collect(),
            schedule: self.options.schedule,
            split_bytes: self.options.split_bytes,
            first_shards: 8,
            removed_borders: &self.removed_borders,
        };
        self.overview
            .schedule(self.now_s * SECOND, &cluster, &mut self.counters);
        let orders = self
            .stores
            .keys()
            .flat_map(|store| self.overview.orders(StoreId(*store)));
        for order in Vec::from_iter(orders) {
            self.obey(order);
        }
    }

    /// Replaces the controller's leader by one that knows only what is in the log.
    pub(crate) fn change_controller(&mut self) {
        self.overview = Overview::new(leadership(self.now_s));
    }

    fn record(&mut self) {
        if let Some(borders) = self.overview.removed_borders() {
            self.removed_borders.clone_from(borders);
        }
        let mut config = Config {
            num: self.config.num,
            ..Config::default()
        };
        for (id, store) in &self.stores {
            config
                .groups
                .entry(GroupId(store.group))
                .or_default()
                .insert(StoreId(*id));
        }
        for (id, shard) in self.shards.range(1..) {
            let (span, group) = (shard.span(), Some(GroupId(shard.group)));
            config.shards.insert(ShardId(*id), Place { span, group });
        }
        config.num += u64::from(config != self.config);
        self.config = config;
    }

    /// A count of requests that arrive at random, from clients whose speed varies by a tenth.
    fn noisy(&mut self, mean: u64) -> u64 {
        let reach = (3 * mean).isqrt().min(mean) + mean / 10;
        (mean + self.rng.below(2 * reach + 1)).saturating_sub(reach)
    }

    /// The key with about half of the requests before it, if each side has at least a quarter.
    fn load_border(&self, shard: &Shard) -> Option<u16> {
        let before = |border: u16| {
            let (reads, writes) = self.requests(shard.space, &(shard.keys.start..border));
            reads + writes
        };
        let all = before(shard.keys.end);
        let (mut low, mut high) = (shard.keys.start, shard.keys.end);
        while low + 1 < high {
            let middle = low.midpoint(high);
            (low, high) = if 2 * before(middle) < all {
                (middle, high)
            } else {
                (low, middle)
            };
        }
        let is_known = all >= 10 && self.now_s >= shard.since_s + UNKNOWN_BORDER_S;
        let divides = |border: &u16| is_known && (all..=3 * all).contains(&(4 * before(*border)));
        [high, low].into_iter().find(divides)
    }

    fn heartbeat(&mut self, id: u64) -> Heartbeat {
        let (store, used) = (self.stores[&id].clone(), self.bytes_on(id));
        assert!(
            used <= store.capacity_bytes,
            "no disk fills up: store {id} after {} s",
            self.now_s
        );
        let led = self.shards.iter().filter(|(_, shard)| shard.leader == id);
        let led: Vec<(u64, Shard)> = led.map(|(id, shard)| (*id, shard.clone())).collect();
        let followers = led
            .iter()
            .flat_map(|(_, shard)| shard.members.keys())
            .filter(|other| **other != id);
        let round_trip = |other: &u64| {
            (
                StoreId(*other),
                store.distance_us + self.stores[other].distance_us,
            )
        };
        let usage = StoreUsage {
            reserved_bytes: self.options.low_space_bytes,
            workers: store.workers,
            round_trips_us: followers.map(round_trip).collect(),
            ..StoreUsage::default()
        };
        let (reads, writes) = self.requests(Space::Slots, &(0..KEYS));
        let work_us = (self.work_us(id), REQUEST_US * (reads + 4 * writes));
        Heartbeat {
            traffic: self.clients.report(&mut self.rng, id, reads + writes, work_us),
            seq: self.now_s,
            store: StoreHeartbeat {
                store: StoreId(id),
                incarnation: Incarnation(1),
                process: 1,
                replicas: self.held_by(id).count() as u32,
                leads: led.len() as u32,
                available_bytes: Some(store.capacity_bytes - used),
                is_full: store.capacity_bytes - used < usage.reserved_bytes,
                is_slow: false,
                tells_after_ms: 3_500,
                usage: Some(usage),
            },
            shards: led.iter().map(|(id, shard)| self.report(*id, shard)).collect(),
        }
    }

    fn report(&mut self, id: u64, shard: &Shard) -> ShardHeartbeat {
        let (reads, mut writes) = self.requests(shard.space, &shard.keys);
        let has_databases = shard.space == Space::Slots && shard.keys.contains(&0);
        let databases = self.databases.iter().filter(|_| has_databases);
        let database_us: BTreeMap<u8, u64> = databases
            .map(|(number, rate)| (*number, 2 * REQUEST_US * rate))
            .collect();
        writes += database_us.values().sum::<u64>() / (2 * REQUEST_US);
        let (reads, writes) = (self.noisy(reads), self.noisy(writes));
        let is_known = self.now_s >= shard.since_s + UNKNOWN_LOAD_S;
        let merges_into =
            |other: &Shard| matches!(other.change, Some((Manage::Merge { right, .. }, _)) if right.0 == id);
        let usage = ShardUsage {
            has_load_border: database_us.is_empty() && self.load_border(shard).is_some(),
            is_start_automatic: shard.is_start_automatic,
            is_merging: matches!(shard.change, Some((Manage::Merge { .. }, _)))
                || self.shards.values().any(merges_into),
            work: is_known.then(|| ShardWork {
                leader_us: REQUEST_US * (reads + writes),
                replica_us: REQUEST_US * writes,
                written_bytes: self.value_bytes * writes,
                database_us,
                ..ShardWork::default()
            }),
        };
        let member = |(store, replica): (&u64, &u64)| {
            let store = StoreId(*store);
            let is_new =
                matches!(&shard.change, Some((Manage::Change { add, .. }, _)) if add.contains(&store));
            ShardMember {
                replica: ReplicaId(*replica),
                store,
                role: if is_new {
                    MemberRole::Learner
                } else {
                    MemberRole::Voter
                },
                is_pending: is_new,
            }
        };
        ShardHeartbeat {
            shard: ShardId(id),
            span: shard.span(),
            epoch: shard.epoch,
            term: Term(shard.term),
            leader: ReplicaId(shard.members[&shard.leader]),
            members: shard.members.iter().map(member).collect(),
            bytes: (self.now_s > shard.since_s + 1).then(|| self.bytes(shard)),
            load: is_known.then_some(reads + writes),
            usage: Some(usage),
        }
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Splits the shard that has `border`, and returns the new shard.
    pub(crate) fn split(&mut self, space: Space, border: u16, is_automatic: bool) -> u64 {
        let (child, now_s) = (self.new_id(), self.now_s);
        let mut shards = self.shards.values_mut();
        let parent = shards.find(|shard| shard.space == space && shard.keys.contains(&border));
        let parent = parent.expect("every key has a shard");
        assert!(
            parent.keys.start < border && parent.change.is_none(),
            "{parent:?} at {border}"
        );
        (parent.since_s, parent.epoch.version) = (now_s, parent.epoch.version + 1);
        let right = Shard {
            keys: border..parent.keys.end,
            is_start_automatic: is_automatic,
            ..parent.clone()
        };
        parent.keys.end = border;
        self.shards.insert(child, right);
        child
    }

    fn obey(&mut self, order: Order) {
        let mut shard = self.shards[&order.shard.0].clone();
        if shard.epoch != order.epoch || shard.change.is_some() {
            return;
        }
        self.orders.push((self.now_s, order.clone()));
        match &order.wish {
            Manage::Transfer { to } => {
                (shard.leader, shard.term, shard.since_s) = (to.0, shard.term + 1, self.now_s)
            }
            Manage::Change { add, .. } => {
                shard
                    .members
                    .extend(add.iter().map(|store| (store.0, self.new_id())));
                shard.epoch.conf_ver += 1;
                let takes_s = 2 + self.bytes(&shard) / COPIED_BYTES_PER_SECOND;
                shard.change = Some((order.wish.clone(), self.now_s + takes_s));
            }
            Manage::Merge { right, .. } => {
                let right = &self.shards[&right.0];
                let stores = |shard: &Shard| BTreeSet::from_iter(shard.members.keys().copied());
                assert!(
                    (shard.space, shard.keys.end, stores(&shard))
                        == (right.space, right.keys.start, stores(right)),
                    "only neighbors on the same stores are merged: {shard:?} and {right:?}"
                );
                assert!(shard.group == right.group, "nothing merges across groups");
                shard.change = Some((order.wish.clone(), self.now_s + 2));
            }
            Manage::Split { slot: Some(slot), .. } => {
                self.split(shard.space, *slot, true);
                return;
            }
            Manage::SplitByLoad => {
                if let Some(border) = self.load_border(&shard) {
                    self.split(shard.space, border, true);
                }
                return;
            }
            Manage::SplitAt(address) => self
                .databases
                .retain(|number, _| quorate_proto::Unsplittable::Database(*number).address() != *address),
            wish => panic!("{wish:?} is no order"),
        }
        self.shards.insert(order.shard.0, shard);
    }

    /// Ends the shard's change if its time has come.
    fn advance(&mut self, id: u64) {
        let now_s = self.now_s;
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        match shard.change.take_if(|(_, end_s)| *end_s <= now_s) {
            Some((Manage::Change { remove, .. }, _)) => {
                shard
                    .members
                    .retain(|store, _| !remove.contains(&StoreId(*store)));
                shard.epoch.conf_ver += 3;
                if !shard.members.contains_key(&shard.leader) {
                    let first = shard.members.keys().next().expect("a shard keeps a member");
                    (shard.leader, shard.term, shard.since_s) = (*first, shard.term + 1, now_s);
                }
            }
            Some((Manage::Merge { right, .. }, _)) => {
                let [mut merged, right] =
                    [id, right.0].map(|id| self.shards.remove(&id).expect("both are frozen"));
                (merged.keys.end, merged.since_s) = (right.keys.end, now_s);
                merged.epoch.version = merged.epoch.version.max(right.epoch.version) + 1;
                let id = self.new_id();
                self.shards.insert(id, merged);
            }
            _ => {}
        }
    }

    /// Asks for the merge of a shard with its left neighbor, as an operator would.
    pub(crate) fn request_merge(&mut self, right: u64) {
        self.overview
            .request_merge(self.now_s * SECOND, self.shards[&right].span().start());
    }
}

fn leadership(now_s: u64) -> Leadership {
    Leadership {
        term: Term(1),
        now_us: now_s * SECOND,
    }
}
