//! QUORATE RECOVER: unsafe recovery of shards that have permanently lost their majority.
//!
//! The operator names the lost *stores* (nodes). Each such shard then continues with one surviving replica,
//! which may lose acknowledged writes. Both subcommands go to the controller, the shard that manages the
//! cluster.

use std::collections::BTreeSet;

use quorate_api::arguments;
use quorate_proto::{ControlCommand, ControlQuery, ForwardBody, Op};
use quorate_storage::StoreId;

use super::listings;
use crate::connection::CommandContext;
use crate::connection::reply::Shape;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE RECOVER PLAN <store>[,<store> ...] or RUN <store>[,<store> ...] [<token> ...]",
);

/// `QUORATE RECOVER PLAN stores`: lists the shards that have no majority without these stores, and how each can be
/// recovered.
///
/// `QUORATE RECOVER RUN stores token…`: removes the stores, and recovers the shards whose tokens from the plan are
/// given.
pub(crate) fn recover(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() < 4 {
        return Err(USAGE);
    }
    let stores = args.get(3).split(|byte| *byte == b',').map(arguments::store);
    let lost: BTreeSet<StoreId> = stores.collect::<Result<_, _>>()?;
    match (args.get(2).to_ascii_lowercase().as_slice(), args.len()) {
        (b"plan", 4) => listings::query(ctx, ControlQuery::Losses { lost }),
        (b"run", _) => {
            let shards = (4..args.len()).map(|at| arguments::recovery(args.get(at)));
            let shards = shards.collect::<Result<_, _>>()?;
            let command = ControlCommand::Recover { lost, shards };
            let body = ForwardBody::Write(Op::Control(Box::new(command)));
            listings::send(ctx, Shape::Plain, body);
        }
        _ => return Err(USAGE),
    }
    Ok(())
}
