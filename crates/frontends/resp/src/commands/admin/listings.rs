//! QUORATE MAP and REGISTRY: list the shards and stores as the controller's leader knows them. Any node forwards these
//! queries.

use quorate_api::{Listing, arguments};
use quorate_model_redis::slot_of;
use quorate_proto::{ControlQuery, ForwardBody, Query, ShardLookup};
use quorate_store::rsm::CONTROLLER;

use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

/// `QUORATE MAP …`: lists where each shard is and its state, as its leader has reported them, including the
/// controller's own shard. With arguments, lists only the shards that match.
pub(crate) fn map(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() == 2 {
        query(ctx, ControlQuery::Shards);
        return Ok(());
    }
    let slot = |at| arguments::slot(args.get(at));
    let what = args.get(2).to_ascii_lowercase();
    let lookup = match (what.as_slice(), args.len()) {
        (b"shard", 4) => ShardLookup::Id(arguments::shard(args.get(3))?),
        (b"key", 4) => ShardLookup::At {
            slot: slot_of(args.get(3)),
        },
        (b"slot", 4) => ShardLookup::At { slot: slot(3)? },
        (b"before", 4) => ShardLookup::Before { slot: slot(3)? },
        (b"from", 5) => arguments::shards_from(args.get(3), args.get(4))?,
        _ => return Err(arguments::MAP_USAGE.into()),
    };
    query(ctx, ControlQuery::FindShards(lookup));
    Ok(())
}

/// `QUORATE REGISTRY [store]`: lists the stores that have registered, or one of them, with their addresses and whether
/// they are up.
pub(crate) fn registry(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let stores = match args.len() {
        2 => ControlQuery::Stores,
        3 => ControlQuery::FindStore(arguments::store(args.get(2))?),
        _ => return Err(Failure::Arity("quorate|registry")),
    };
    query(ctx, stores);
    Ok(())
}

pub(crate) fn query(ctx: &mut CommandContext<'_>, query: ControlQuery) {
    let shape = Shape::Controller(Listing::of(&query, ctx.node.stats.replicas_wanted));
    send(ctx, shape, ForwardBody::Read(Query::Control(query)));
}

/// Sends a request to the controller. `shape` says how its answer is written.
pub(crate) fn send(ctx: &mut CommandContext<'_>, shape: Shape, body: ForwardBody) {
    ctx.send(Part::to_shard(CONTROLLER, body), shape);
}
