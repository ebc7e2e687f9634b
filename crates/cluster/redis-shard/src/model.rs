//! [`HashSlots`] plugs Redis's data model into the generic store, which replicates shards without knowing what their keys
//! mean.
//!
//! It implements the store's calls that need no replica's in-memory state: opening a shard, snapshots, splits and merges,
//! routing and cost estimates. Most only delegate. The calls on one replica are in `shard`.

use quorate_model_common::{Exported, Space, Spaces, Txn};
use quorate_model_redis::{self as kv, dedicated};
use quorate_proto::{
    Attempt, CommandError, CoordinatorReason, CrossShard, Destination, ForwardBody, Op, Query, Run,
    Unsplittable, UnsplittableSet,
};
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View};
use quorate_store::plugin::KeyRanges;
use quorate_store::redis_hooks::{Demand, Found, Garbage, Model, Obstacle, RedisModel, RowKinds, ShardModel};
use quorate_store::{Applied, ClientRequest, Descriptor, redis_hooks};

use crate::coordinator::shard::DecisionLog;
use crate::databases::copying::database_of;
use crate::demand;
use crate::participant::prepared;
use crate::reads::follower;
use crate::reads::unapplied_writes::UnappliedWrites;
use crate::replica::Redis;
use crate::routing;
use crate::rows;
use crate::scripts::missing_code;

/// Redis's keys, in 16384 hash slots.
#[derive(Clone, Copy, Debug)]
pub struct HashSlots;

impl Model for HashSlots {
    fn open(&'static self, descriptor: &Descriptor, applied: Applied) -> Box<dyn ShardModel> {
        match descriptor.span.is_coordinator() {
            true => Box::new(DecisionLog::new(descriptor, applied)),
            false => Box::new(Redis::new(descriptor, applied)),
        }
    }

    fn read(
        &self,
        view: &dyn View,
        shard: (&Descriptor, Applied),
        wall_ms: u64,
        query: &Query,
    ) -> Result<Found, EngineError> {
        follower::serve_as_follower(view, shard, wall_ms, query)
    }

    fn data(&self, spaces: Spaces, _: &Span) -> Vec<Garbage> {
        rows::data(spaces)
    }

    fn sized_ranges(&self, descriptor: &Descriptor) -> KeyRanges {
        rows::sized_ranges(descriptor)
    }

    fn address_of_row(&self, descriptor: &Descriptor, row: &[u8]) -> Option<Address> {
        rows::address_of_row(descriptor, row)
    }

    fn export(
        &self,
        view: &dyn View,
        (spaces, _): (Spaces, &Span),
        after: Option<&[u8]>,
        bytes_max: usize,
    ) -> Result<Exported, EngineError> {
        kv::export(view, spaces, after, bytes_max)
    }

    fn import_key(&self, space: Space, exported: &[u8]) -> Option<Vec<u8>> {
        kv::import_key(space, exported)
    }

    fn digest(&self, view: &dyn View, descriptor: &Descriptor) -> Result<u64, EngineError> {
        kv::digest(view, descriptor.spaces())
    }

    fn has_prepared(&self, view: &dyn View, descriptor: &Descriptor) -> Result<bool, EngineError> {
        prepared::is_any(view, descriptor)
    }

    fn is_migrated(&self, view: &dyn View, descriptor: &Descriptor) -> Result<bool, EngineError> {
        rows::is_migrated(view, descriptor)
    }

    fn split(&self, txn: &mut Txn<'_>, parent: &Descriptor, child: &Descriptor) -> Result<(), EngineError> {
        rows::split(txn, parent, child)
    }

    fn merge(
        &self,
        txn: &mut Txn<'_>,
        parts: (&Descriptor, &Descriptor),
        merged: &Descriptor,
    ) -> Result<(), EngineError> {
        rows::merge(txn, parts, merged)
    }
}

impl RedisModel for HashSlots {
    fn frees_space(&self, run: &Run) -> bool {
        kv::commands::frees_space(&run.commands)
    }

    fn fingerprint(&self, op: &Op) -> u64 {
        kv::sessions::fingerprint(op)
    }

    fn logs_effects(&self, op: &Op) -> bool {
        kv::scripts::scripted(op).is_some()
    }

    fn question_about(&self, op: &Op) -> Option<Op> {
        routing::question_about(op)
    }

    fn suits_follower(&self, query: &Query) -> bool {
        follower::suits_follower(query)
    }

    fn demand_of_commands(&self, view: &dyn View, shard: &Descriptor, op: &Op) -> Demand {
        demand::of_write(view, shard, op)
    }

    fn demand_of_transaction(&self, request: &CrossShard) -> Demand {
        demand::of_transaction(request)
    }

    fn unapplied_writes(&self) -> Box<dyn redis_hooks::UnappliedWrites> {
        Box::<UnappliedWrites>::default()
    }

    fn route(&self, body: &ForwardBody, attempt: &Attempt<'_>) -> Option<Destination> {
        routing::route(body, attempt)
    }

    fn route_again(&self, request: &ClientRequest, reason: CoordinatorReason) -> Option<Destination> {
        routing::after_refusal(request, reason)
    }

    fn readdress(&self, request: &mut ClientRequest, destination: Destination) {
        routing::readdress(request, destination);
    }

    fn database_of_op(&self, op: &Op) -> Option<Unsplittable> {
        dedicated::database_of_op(op)
    }

    fn database_of_query(&self, query: &Query) -> Option<Unsplittable> {
        dedicated::database_of_query(query)
    }

    fn expects_one_shard(&self, body: &ForwardBody) -> bool {
        routing::expects_one_shard(body)
    }

    fn obstacle(&self, body: &ForwardBody) -> Option<Obstacle> {
        missing_code::obstacle(body)
    }

    fn row_kinds(&self) -> RowKinds {
        rows::KINDS
    }

    fn given_away(&self, view: &dyn View, sessions: Space) -> Result<UnsplittableSet, EngineError> {
        dedicated::given_away(view, sessions)
    }

    fn row_of_given_away(&self, sessions: Space) -> Vec<u8> {
        dedicated::row_of_given_away(sessions)
    }

    fn give_away(&self, txn: &mut Txn<'_>, sessions: Space, moved: Unsplittable) -> Result<(), EngineError> {
        dedicated::give_away(txn, sessions, database_of(moved))
    }

    fn begin_dedicated(&self, txn: &mut Txn<'_>, sessions: Space, moved: Unsplittable) {
        dedicated::begin(txn, sessions, database_of(moved));
    }

    fn check_move(
        &self,
        view: &dyn View,
        spaces: Spaces,
        moved: Unsplittable,
    ) -> Result<Result<bool, CommandError>, EngineError> {
        rows::check_move(view, spaces, database_of(moved))
    }
}
