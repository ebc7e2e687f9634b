//! MGET, EXISTS, MSET and DEL in database 0, whose keys may lie in any shards.
//!
//! The reads are split by shard, and see one consistent state (`validated_read`). A write is one atomic
//! request. A `Part` is one request for a shard. The *fast path* answers reads without any request, if this
//! worker (event-loop thread) leads their shards.
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::request::Work;
use quorate_model_redis::{slot_of, slot_of_op};
use quorate_proto::{Answer, ForwardBody, Op, Query, SetCondition, SetExpiry};
use quorate_store::{ClientOutcome, ReadFrom, RouteMode, Target};

use super::validated_read::{self, ValidatedRead};
use crate::commands::data;
use crate::commands::multi_step::fan_out::{Sum, Values};
use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{MultiStep, Next};
use crate::commands::table::CommandSpec;
use crate::connection::part::MakePart;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

/// A read of more keys is not offered to the fast path, whose budget it would probably exceed.
const FAST_KEYS_MAX: usize = 32;

/// The slot of the first key. In cluster mode all keys must be in it, as in Redis Cluster, unless the client has chosen
/// direct mode, in which the node serves commands on several slots. Each key has `step` arguments.
pub(crate) fn slot(ctx: &CommandContext<'_>, args: &Args, step: usize) -> Result<u16, Failure> {
    match ctx.routing().mode {
        RouteMode::Redirect if !ctx.routing().is_direct => one_slot(ctx, args, step),
        _ => Ok(slot_of(args.get(1))),
    }
}

/// The common slot of all keys, or CROSSSLOT.
pub(crate) fn one_slot(ctx: &CommandContext<'_>, args: &Args, step: usize) -> Result<u16, Failure> {
    let slot = slot_of(args.get(1));
    let same = (1..args.len())
        .step_by(step)
        .all(|at| slot_of(args.get(at)) == slot);
    same.then_some(slot)
        .ok_or(Failure::cross_slot(ctx.routing().mode))
}

/// Whether one shard is known to have all keys of a read.
fn is_in_one_shard(ctx: &CommandContext<'_>, args: &Args) -> bool {
    let slots = ctx
        .node
        .route_of(slot_of(args.get(1)))
        .map(|route| route.span.slots());
    slots.is_some_and(|slots| args.iter().skip(2).all(|key| slots.contains(&slot_of(key))))
}

fn read_part(args: &Args, part: usize, query: fn(Bytes) -> Query) -> Part {
    let body = ForwardBody::Read(query(args.bytes(part + 1)));
    Part::to_slot(slot_of(args.get(part + 1)), body)
}

pub(super) fn write_part(op: Op) -> Part {
    Part::to_slot(slot_of_op(&op).unwrap_or_default(), ForwardBody::Write(op))
}

/// `MGET key [key ...]`
pub(crate) fn mget(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    let get: MakePart = |args, part| read_part(args, part, |key| Query::Get { key });
    let values = Values::new(Outcomes::of_reads(slot(ctx, args, 1)?), args.len() - 1);
    read_each(ctx, spec, args, values, get)
}

/// `EXISTS key [key ...]`, and TOUCH
pub(crate) fn exists(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    if args.len() == 2 {
        let query = Query::Exists { key: args.bytes(1) };
        return ctx.read(spec, args, query);
    }
    let exists: MakePart = |args, part| read_part(args, part, |key| Query::Exists { key });
    let sum = Sum::new(Outcomes::of_reads(slot(ctx, args, 1)?));
    read_each(ctx, spec, args, sum, exists)
}

/// The answer for each key, if this worker leads all their shards and has nothing to wait for.
fn read_fast(ctx: &mut CommandContext<'_>, args: &Args, make: MakePart) -> Option<Vec<Answer>> {
    let keys = Some(args.len() - 1).filter(|keys| *keys <= FAST_KEYS_MAX)?;
    let read = |index| {
        let part = make(args, index);
        match (part.target, part.body) {
            (Target::Slot(slot), ForwardBody::Read(query)) => (slot, query),
            other => unreachable!("{other:?} is not the read of a key"),
        }
    };
    ctx.try_fast_reads(&Vec::from_iter((0..keys).map(read)))
}

/// Sends a read with one request for each key or shard, validated if it has several keys.
fn read_each(
    ctx: &mut CommandContext<'_>,
    spec: &CommandSpec,
    args: &Args,
    mut command: impl MultiStep,
    make: MakePart,
) -> Handled {
    let (keys, read_from) = (args.len() - 1, ctx.routing().read_from);
    if let Some(answers) = read_fast(ctx, args, make) {
        for (index, answer) in answers.into_iter().enumerate() {
            command.take(index, ClientOutcome::Done(answer), ctx.node);
        }
        let Next::Reply(reply) = command.advance(ctx.node, ctx.wall_ms) else {
            unreachable!("{command:?} has one round")
        };
        ctx.reply(|writer| reply.write(writer));
        return Ok(());
    }
    // If the pipeline is fully ordered, a command with several requests stalls its connection. As one request
    // it can be sent together with its neighbors in the pipeline. But for keys in several shards, that
    // request would need the coordinator of cross-shard transactions.
    let is_pipelined = read_from != ReadFrom::Stale && ctx.keeps_full_order() && ctx.follows_others();
    if is_pipelined && is_in_one_shard(ctx, args) {
        return data::send_whole(ctx, spec, args);
    }
    // No validation: one key needs none, and a stale read promises no consistency.
    if keys == 1 || read_from == ReadFrom::Stale {
        ctx.start_per_key(command, args, keys, make);
        return Ok(());
    }
    // If all keys are in one slot, the command can be sent as one request. That is cheaper, and a follower can serve
    // it.
    if one_slot(ctx, args, 1).is_ok() {
        return data::send_whole(ctx, spec, args);
    }
    let mut read = ValidatedRead::new(command, args, ctx.stream());
    let by_shard = ctx
        .follows_only_validated_reads()
        .then(|| read.read_by_shard(ctx.node, ctx.window()));
    match by_shard.flatten() {
        Some(parts) => ctx.start(read, parts),
        None => ctx.start_per_key(read, args, keys, validated_read::read_key),
    }
    Ok(())
}

/// `MSET key value [key value ...]`
pub(crate) fn mset(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    if args.len().is_multiple_of(2) {
        return Err(Failure::Arity("mset"));
    }
    if args.len() == 3 {
        let set = Op::Set {
            key: args.bytes(1),
            value: args.bytes(2),
            expiry: SetExpiry::Clear,
            condition: SetCondition::Always,
            get: false,
        };
        return ctx.write(spec, args, set);
    }
    write_each(ctx, spec, args, 2)
}

/// `DEL key [key ...]`, and UNLINK
pub(crate) fn delete(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    if args.len() == 2 {
        return ctx.write(spec, args, Op::Delete { key: args.bytes(1) });
    }
    write_each(ctx, spec, args, 1)
}

/// Sends a write that has `step` arguments for each key.
fn write_each(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args, step: usize) -> Handled {
    slot(ctx, args, step)?;
    if ctx.once().is_none() {
        return data::send_whole(ctx, spec, args);
    }
    // Under ONCE (exactly-once writes), each key's write is recorded separately in the client's write session (S5),
    // since ONCE STATUS reports on each key.
    let writes = (1..args.len())
        .step_by(step)
        .map(|at| (args.bytes(at), (step == 2).then(|| args.bytes(at + 1))));
    ctx.submit(Work::Each(writes.collect()), Shape::Plain)
}
