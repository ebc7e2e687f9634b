//! A simulated operator who splits, merges and moves the shards of a healthy cluster while the clients run. This is
//! part of a differential test, in which such changes must not alter any reply. A *round* of that test has at most
//! one change.

use quorate_proto::Manage;
use quorate_random::Rng;
use quorate_request::Unsplittable;
use quorate_sim::World;
use quorate_sim::script::MILLISECOND;
use quorate_storage::{ShardId, StoreId};
use quorate_store::ShardRoute;

use super::program::{Round, TAG_SLOTS};

/// A request may be refused, for example by a new leader, so it is repeated at this interval.
const REPEAT_US: u64 = 100 * MILLISECOND;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Change {
    Split,
    Merge,
    MoveDatabase,
    MoveLeader,
    MoveReplica,
}

/// A change that the operator asks for until all nodes know that it is done.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) change: Change,
    shard: ShardId,
    request: Manage,
    due_us: u64,
}

/// All shards but the controller's, as a node knows them. Those with slots come first, in their order.
pub(super) fn shards(world: &World, node: usize) -> Vec<ShardRoute> {
    let store = world.first_worker(node).unwrap();
    [store.routes(), store.unsplittable_routes()].concat()
}

impl Operation {
    /// Draws one of the changes that are possible now, to begin at `due_us`.
    pub(super) fn draw(
        world: &World,
        changes: &[Change],
        round: &Round,
        due_us: u64,
        rng: &mut Rng,
    ) -> Option<Self> {
        let possible = changes.iter().filter_map(|&change| {
            let (shard, request) = request_for(change, world, round, rng)?;
            Some(Self {
                change,
                shard,
                request,
                due_us,
            })
        });
        let mut possible = Vec::from_iter(possible.filter(|operation| !operation.is_done(world)));
        (!possible.is_empty()).then(|| possible.swap_remove(rng.below(possible.len() as u64) as usize))
    }

    /// Sends the request if it is due. Returns whether the change is done.
    pub(super) fn advance(&mut self, world: &mut World) -> bool {
        let is_done = self.is_done(world);
        if !is_done && world.now_us() >= self.due_us {
            world.wish(0, self.shard.0, self.request.clone());
            self.due_us = world.now_us() + REPEAT_US;
        }
        is_done
    }

    fn is_done(&self, world: &World) -> bool {
        (0..world.node_count()).all(|node| {
            let shards = shards(world, node);
            let own = shards.iter().find(|route| route.shard == self.shard);
            let has_happened = match &self.request {
                Manage::Split { slot, .. } => own.is_some_and(|own| Some(own.span.slots().end) == *slot),
                Manage::Merge { .. } => own.is_none(),
                Manage::SplitAt(address) => shards.iter().any(|route| route.span.start() == address),
                Manage::Transfer { to } => own.is_some_and(|own| own.leader == Some(*to)),
                Manage::Change { remove, .. } => own.is_some_and(|own| !own.stores.contains(&remove[0])),
                other => unreachable!("the operator does not ask for {other:?}"),
            };
            has_happened && shards.iter().all(|route| route.leader.is_some())
        })
    }
}

fn request_for(change: Change, world: &World, round: &Round, rng: &mut Rng) -> Option<(ShardId, Manage)> {
    let all = shards(world, 0);
    let with_slots = &all[..all.partition_point(|route| route.span.has_hash_slots())];
    let any = rng.pick(&all);
    Some(match change {
        Change::Split => {
            let slot = if rng.one_in(4) {
                rng.range(1, 16_383) as u16
            } else {
                *rng.pick(&TAG_SLOTS)
            };
            let has_inside =
                |route: &&ShardRoute| route.span.first_slot() < slot && slot <= route.span.last_slot();
            (
                with_slots.iter().find(has_inside)?.shard,
                Manage::Split {
                    slot: Some(slot),
                    ids: None,
                },
            )
        }
        Change::Merge => {
            let pair = with_slots
                .windows(2)
                .nth(rng.below(with_slots.len() as u64) as usize)?;
            (
                pair[0].shard,
                Manage::Merge {
                    right: pair[1].shard,
                    is_automatic: false,
                },
            )
        }
        Change::MoveDatabase if round.database == 0 => return None,
        Change::MoveDatabase => (
            all[0].shard,
            Manage::SplitAt(Unsplittable::Database(round.database as u8).address()),
        ),
        Change::MoveLeader => (
            any.shard,
            Manage::Transfer {
                to: *rng.pick(&any.stores),
            },
        ),
        Change::MoveReplica => {
            let to = (1..=world.node_count() as u64)
                .map(StoreId)
                .find(|store| !any.stores.contains(store))?;
            (
                any.shard,
                Manage::Change {
                    add: vec![to],
                    remove: vec![*rng.pick(&any.stores)],
                },
            )
        }
    })
}
