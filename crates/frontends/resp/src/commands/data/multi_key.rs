//! MGET, EXISTS, MSET and DEL in database 0, which can be split into one request per key.
//!
//! The reads see one consistent state (`validated_read`). The writes are atomic if the cluster is set to atomic.
//! Otherwise, and in clusters too old to have a coordinator, each key is linearizable by itself, but the command as a
//! whole is not atomic.
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::{slot_of, slot_of_op};
use quorate_proto::{Answer, Feature, ForwardBody, Op, Query, SetCondition, SetExpiry, Work};
use quorate_store::{ReadFrom, RouteMode};

use super::validated_read::{self, ValidatedRead};
use crate::commands::data;
use crate::commands::table::CommandSpec;
use crate::connection::part::MakePart;
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

/// The slot of the first key. In cluster mode all keys must be in it, as in Redis Cluster, unless the client has chosen
/// direct mode, in which the node serves commands on several slots. Each key has `step` arguments.
pub(crate) fn slot(session: &ClientSession, args: &Args, step: usize) -> Result<u16, Failure> {
    match session.routing.mode {
        RouteMode::Redirect if !session.routing.is_direct => one_slot(session, args, step),
        _ => Ok(slot_of(args.get(1))),
    }
}

/// The common slot of all keys, or CROSSSLOT.
pub(crate) fn one_slot(session: &ClientSession, args: &Args, step: usize) -> Result<u16, Failure> {
    let slot = slot_of(args.get(1));
    let same = (1..args.len())
        .step_by(step)
        .all(|at| slot_of(args.get(at)) == slot);
    same.then_some(slot)
        .ok_or(Failure::cross_slot(session.routing.mode))
}

fn read_part(args: &Args, part: usize, query: fn(Bytes) -> Query) -> Part {
    let body = ForwardBody::Read(query(args.bytes(part + 1)));
    Part::to_slot(slot_of(args.get(part + 1)), body)
}

fn write_part(op: Op) -> Part {
    Part::to_slot(slot_of_op(&op).unwrap_or_default(), ForwardBody::Write(op))
}

/// `MGET key [key ...]`
pub(crate) fn mget(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    let get: MakePart = |args, part| read_part(args, part, |key| Query::Get { key });
    let gather = Gather::Array(vec![Answer::Nil; args.len() - 1]);
    read_each(session, spec, args, ctx, (gather, get))
}

/// `EXISTS key [key ...]`, and TOUCH
pub(crate) fn exists(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    if args.len() == 2 {
        let query = Query::Exists { key: args.bytes(1) };
        return session.read(ctx, args.get(1), query, Shape::Plain);
    }
    let exists: MakePart = |args, part| read_part(args, part, |key| Query::Exists { key });
    read_each(session, spec, args, ctx, (Gather::Sum(0), exists))
}

/// Sends a read with one request for each key or shard, validated if it has several keys.
fn read_each(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
    (gather, make): (Gather, MakePart),
) -> Handled {
    let (slot, keys, read_from) = (slot(session, args, 1)?, args.len() - 1, session.routing.read_from);
    let is_write = false;
    // No validation: one key needs none, an old cluster does not support it, and a stale read promises no consistency.
    if keys == 1 || !ctx.node.knows(Feature::CrossShard) || read_from == ReadFrom::Stale {
        session.send_group(ctx, args, (slot, is_write, gather), (keys, make));
        return Ok(());
    }
    // If all keys are in one slot, the command can be sent as one request. That is cheaper, and a follower can serve
    // it. But its reply has a size limit that older releases did not have, so an upgraded cluster does not use it
    // by default.
    if (ctx.node.is_atomic || read_from == ReadFrom::Follower) && one_slot(session, args, 1).is_ok() {
        return data::send_whole(session, spec, args, ctx);
    }
    let entry_id = session.replies.next();
    let mut validated_read = ValidatedRead::new(args, session.stream(), ctx.node.is_atomic);
    let by_shard = (session.slots_to_validate.are_all_in_flight(&session.replies))
        .then(|| validated_read.read_by_shard(ctx.node, session.limits().pipeline_depth_max));
    match by_shard.flatten() {
        Some(parts) => session.send_parts(ctx, (slot, is_write, gather), parts),
        None => session.send_group(
            ctx,
            args,
            (slot, is_write, gather),
            (keys, validated_read::read_key),
        ),
    }
    (session.slots_to_validate).add(entry_id..session.replies.next(), &validated_read);
    if let Some(Entry::Group(group)) = session.replies.get_mut(entry_id) {
        group.validated_read = Some(Box::new(validated_read));
    }
    Ok(())
}

/// `MSET key value [key value ...]`
pub(crate) fn mset(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    if args.len().is_multiple_of(2) {
        return Err(Failure::Arity("mset"));
    }
    let set: MakePart = |args, part| {
        write_part(Op::Set {
            key: args.bytes(2 * part + 1),
            value: args.bytes(2 * part + 2),
            expiry: SetExpiry::Clear,
            condition: SetCondition::Always,
            get: false,
        })
    };
    write_each(session, spec, args, ctx, (2, Gather::AllOk, set))
}

/// `DEL key [key ...]`, and UNLINK
pub(crate) fn delete(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    if args.len() == 2 {
        return session.write(ctx, args.get(1), Op::Delete { key: args.bytes(1) }, Shape::Plain);
    }
    let delete: MakePart = |args, part| {
        write_part(Op::Delete {
            key: args.bytes(part + 1),
        })
    };
    write_each(session, spec, args, ctx, (1, Gather::Sum(0), delete))
}

/// Sends a write that has `step` arguments for each key.
fn write_each(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
    (step, gather, make): (usize, Gather, MakePart),
) -> Handled {
    let (slot, keys) = (slot(session, args, step)?, (args.len() - 1) / step);
    let is_write = true;
    if keys == 1 || !ctx.node.is_atomic {
        session.send_group(ctx, args, (slot, is_write, gather), (keys, make));
        return Ok(());
    }
    if session.executing.once.is_none() {
        return data::send_whole(session, spec, args, ctx);
    }
    // Under ONCE (exactly-once writes), each key's write is recorded separately in the client's write session, as when
    // the keys are sent one by one (S5). So a retry is recognized even if the atomic setting has changed in between.
    let writes = (1..args.len())
        .step_by(step)
        .map(|at| (args.bytes(at), (step == 2).then(|| args.bytes(at + 1))));
    session.send_cross_shard(ctx, Work::Each(writes.collect()), is_write)
}
