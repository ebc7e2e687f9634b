//! Keeps KEYS, DBSIZE, SCAN and the flushes complete in cluster mode while leaderships move.
//!
//! A cluster client sends such a command to one node after another, and each answers for the shards that it leads. If a
//! shard moves from a node that has not been asked to one that has, both answer correctly, but its keys are missed.
//!
//! So each node watches the leaders of all shards, and refuses the command if any has changed during it or shortly
//! before. The node that is asked at the time of a move, or the next one, notices it. In case the client pauses for
//! longer, a node that has lost or gained a shard also tells each older connection once.
//!
//! Some clients, such as redis-py, retry by themselves after `CLUSTERDOWN` or a broken connection. They keep the answers
//! that they have, and ask only the other nodes of the new slot map. In a Redis Cluster a promoted replica is one of those,
//! but here the shards go to nodes that have answered. So the refusal has a code that no client retries, and a node
//! answers only when the other leaders have just shown that they are alive. One case remains that no node can see, because
//! no further command comes: the last node fails after the others have answered.

use std::collections::BTreeMap;

use quorate_proto::{ForwardBody, Query};
use quorate_random::mix;
use quorate_storage::StoreId;
use quorate_store::{RouteMode, SLOTS, ShardRoute};

use crate::commands::multi_step::outcomes::Outcomes;
use crate::connection::routing::Routing;
use crate::connection::{CommandContext, NodeView, Part};
use crate::failure::Failure;

/// The time that a client may take between one node's answer and its request to the next.
const BETWEEN_NODES_MS: u64 = 2_000;
/// The time that a SCAN client may take between two nodes, in which it processes keys. It can be longer, because a SCAN
/// gets no error but restarts over all shards.
pub(crate) const BETWEEN_SCANS_MS: u64 = 10_000;

/// The time that a client may wait for a node that hangs, before it reads the slot map and goes on without that node.
const HANGING_NODE_MS: u64 = 10_000;

/// For a client that may have answers from before the change. Only its caller can ask all nodes again.
pub(crate) const LEADERS_CHANGED: Failure = Failure::Fixed(
    "ERR the leaders of shards have changed, so keys may be missed; wait a moment, and ask all nodes again",
);
/// For a client that has not heard of an older change. `CLUSTERDOWN` makes cluster clients reload the slot map.
const MAP_IS_STALE: Failure = Failure::Fixed(
    "CLUSTERDOWN the leaders of shards have changed, so keys may be missed; read CLUSTER SLOTS and ask all nodes again",
);

/// When the leaders of shards have last changed, as seen by this node.
#[derive(Clone, Debug, Default)]
pub struct Leaders {
    /// A hash of which store leads which slots.
    pub(crate) digest: u64,
    /// The wall clock when `digest` last changed.
    pub(crate) changed_ms: u64,
    by_store: BTreeMap<StoreId, LedShards>,
    /// The wall clock when a store that led nothing last became a leader.
    joined_ms: u64,
}

/// The shards that one store leads.
#[derive(Clone, Debug, Default)]
struct LedShards {
    /// A hash of those shards; 0 if there are none.
    digest: u64,
    changed_ms: u64,
}

impl Leaders {
    /// Records changes of leaders. The driver (the server's event loop) calls this whenever the routes have changed.
    pub fn follow(&mut self, routes: &[ShardRoute], wall_ms: u64) {
        let digest = routes.iter().fold(0, |digest, route| {
            mix(
                mix(digest, route.span.slots().end.into()),
                route.leader.map_or(0, |store| store.0),
            )
        });
        if digest != self.digest {
            (self.digest, self.changed_ms) = (digest, wall_ms);
        }
        let mut by_store: BTreeMap<StoreId, u64> = self.by_store.keys().map(|store| (*store, 0)).collect();
        for route in routes {
            if let Some(store) = route.leader {
                let led = by_store.entry(store).or_default();
                *led = mix(mix(*led, route.shard.0), route.span.slots().end.into());
            }
        }
        for (store, digest) in by_store {
            let led = self.by_store.entry(store).or_default();
            if led.digest == 0 && digest != 0 {
                self.joined_ms = wall_ms;
            }
            if led.digest != digest {
                *led = LedShards {
                    digest,
                    changed_ms: wall_ms,
                };
            }
        }
    }
}

impl NodeView {
    /// Whether the routes leave out no slot.
    pub(crate) fn has_all_slots(&self) -> bool {
        self.routes
            .iter()
            .map(|route| route.span.slot_count())
            .sum::<u16>()
            == SLOTS
    }

    /// Whether every slot has a reachable leader, and no leader has changed for `for_ms`.
    pub(crate) fn leaders_are_stable(&self, wall_ms: u64, for_ms: u64) -> bool {
        let is_led = |route: &ShardRoute| {
            route
                .leader
                .and_then(|store| self.store_info(store))
                .is_some_and(|store| store.up)
        };
        self.has_all_slots()
            && self.routes.iter().all(is_led)
            && (self.stores.len() == 1 || wall_ms.abs_diff(self.leaders.changed_ms) >= for_ms)
    }

    /// Whether a store has lately ceased to lead anything, and so is no longer asked.
    fn has_lost_a_leader(&self, wall_ms: u64) -> bool {
        let has_left =
            |led: &LedShards| led.digest == 0 && wall_ms.abs_diff(led.changed_ms) < HANGING_NODE_MS;
        self.leaders.by_store.values().any(has_left)
    }

    /// A request to each other store that leads slots. All must succeed before a command answers for this node's slots.
    pub(crate) fn probes_of_other_leaders(&self) -> Vec<Part> {
        let led = self
            .routes
            .iter()
            .filter_map(|route| Some((route.leader?, route.span.first_slot())));
        let slots = BTreeMap::from_iter(led.filter(|(store, _)| *store != self.store));
        let probe = |slot| {
            Part::to_slot(slot, ForwardBody::Read(Query::Barrier))
                .forwarded()
                .at_leader()
        };
        slots.into_values().map(probe).collect()
    }
}

impl Routing {
    /// Fails once if a store has become a leader since the client read the slot map, because the client would not ask
    /// that store.
    pub(crate) fn check_known_leaders(&mut self, node: &NodeView) -> Result<(), Failure> {
        let joined_ms = node.leaders.joined_ms;
        if self.mode == RouteMode::Redirect && !self.knows_leaders_of(joined_ms) {
            self.knows_leaders_ms = joined_ms.max(node.leaders.changed_ms);
            return Err(MAP_IS_STALE);
        }
        Ok(())
    }

    /// Whether the slots that this node leads have changed since the client last learned of them. True once for each
    /// change.
    pub(crate) fn take_leadership_change(&mut self, node: &NodeView) -> bool {
        let leaders = &node.leaders;
        let changed_ms = leaders.by_store.get(&node.store).map_or(0, |led| led.changed_ms);
        let is_unreported = node.stores.len() > 1 && !self.knows_leaders_of(changed_ms);
        // If there is a new leader as well, the change stays unreported: only an error makes the client reload the map.
        if is_unreported && self.knows_leaders_of(leaders.joined_ms) {
            self.knows_leaders_ms = changed_ms;
        }
        is_unreported
    }
}

/// Notices a change of leaders during a command that must cover each key exactly once. The default notices none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeaderGuard {
    /// In cluster mode, the time of the last change before the command began.
    changed_ms: Option<u64>,
}

impl LeaderGuard {
    /// The guard of a command that begins now. In cluster mode this fails if the leaders have changed lately.
    pub(crate) fn begin(ctx: &mut CommandContext<'_>) -> Result<Self, Failure> {
        let (node, wall_ms) = (ctx.node, ctx.wall_ms);
        let routing = &mut ctx.client_mut().routing;
        if routing.mode == RouteMode::Proxy {
            return Ok(Self::default());
        }
        let knew_leaders = routing.check_known_leaders(node);
        let has_other_slots = routing.take_leadership_change(node);
        if !node.leaders_are_stable(wall_ms, BETWEEN_NODES_MS) || node.has_lost_a_leader(wall_ms) {
            return Err(LEADERS_CHANGED);
        }
        knew_leaders?;
        if has_other_slots {
            return Err(MAP_IS_STALE);
        }
        Ok(Self {
            changed_ms: Some(node.leaders.changed_ms),
        })
    }

    /// Records a failure of the command if a leader has changed since it began.
    pub(crate) fn check(self, node: &NodeView, outcomes: &mut Outcomes) {
        if self.changed_ms.is_some_and(|ms| ms != node.leaders.changed_ms) {
            outcomes.refuse(
                "the leaders of shards have changed",
                LEADERS_CHANGED.to_string().into_bytes(),
            );
        }
    }
}
