//! MGET, EXISTS, MSET and DEL in database 0, which divide by key.
//!
//! The reads are of one moment (`looks`). The writes are atomic if the cluster is set so. Otherwise, and in clusters without
//! a coordinator, there is one request per key: each is linearizable, but together they are not atomic.

use bytes::Bytes;
use quorate_proto::{Answer, Feature, ForwardBody, Op, Query, SetCondition, SetExpiry, Work};
use quorate_store::kv::{slot_of, slot_of_op};
use quorate_store::{ReadFrom, RouteMode, Target};

use super::failure::Failure;
use super::gather::{Gather, MakePart, Part};
use super::looks::{self, Looks};
use super::reply::Shape;
use super::ring::Entry;
use super::table::CommandSpec;
use super::{ClientContext, ClientSession, Handled, data};
use crate::wire::Args;

/// The slot of the first key. In cluster mode all keys must have it, as in Redis Cluster.
pub(super) fn slot(session: &ClientSession, args: &Args, step: usize) -> Result<u16, Failure> {
    match session.routing.mode() {
        RouteMode::Redirect if !session.routing.is_direct() => one_slot(session, args, step),
        _ => Ok(slot_of(args.get(1))),
    }
}

/// The slot that all keys must have.
pub(super) fn one_slot(session: &ClientSession, args: &Args, step: usize) -> Result<u16, Failure> {
    let slot = slot_of(args.get(1));
    let same = (1..args.len())
        .step_by(step)
        .all(|at| slot_of(args.get(at)) == slot);
    same.then_some(slot)
        .ok_or(Failure::cross_slot(session.routing.mode()))
}

fn read_part(args: &Args, part: usize, query: fn(Bytes) -> Query) -> Part {
    Part {
        target: Target::Slot(slot_of(args.get(part + 1))),
        body: ForwardBody::Read(query(args.bytes(part + 1))),
    }
}

fn write_part(op: Op) -> Part {
    Part {
        target: Target::Slot(slot_of_op(&op).unwrap_or_default()),
        body: ForwardBody::Write(op),
    }
}

/// `MGET key [key ...]`
pub(super) fn mget(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    let get: MakePart = |args, part| read_part(args, part, |key| Query::Get { key });
    read_each(
        session,
        spec,
        args,
        ctx,
        (Gather::Array(vec![Answer::Nil; args.len() - 1]), get),
    )
}

/// `EXISTS key [key ...]`, and TOUCH
pub(super) fn exists(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    if args.len() == 2 {
        return session.read(
            ctx,
            args.get(1),
            Query::Exists { key: args.bytes(1) },
            Shape::Plain,
        );
    }
    let exists: MakePart = |args, part| read_part(args, part, |key| Query::Exists { key });
    read_each(session, spec, args, ctx, (Gather::Sum(0), exists))
}

fn read_each(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
    (gather, make): (Gather, MakePart),
) -> Handled {
    let (slot, keys, read_from) = (
        slot(session, args, 1)?,
        args.len() - 1,
        session.routing.read_from(),
    );
    if keys == 1 || !ctx.node.knows(Feature::CrossShard) || read_from == ReadFrom::Stale {
        session.send_group(ctx, args, (slot, false, gather), (keys, make));
        return Ok(());
    }
    // One request is cheaper, and a follower can serve it. But its reply has a limit that upgraded clusters did not have.
    if (ctx.node.is_atomic || read_from == ReadFrom::Follower) && one_slot(session, args, 1).is_ok() {
        return data::send_whole(session, spec, args, ctx);
    }
    let (place, looks) = (
        session.ring.next(),
        Looks::new(args, session.stream(), ctx.node.is_atomic),
    );
    session.send_group(ctx, args, (slot, false, gather), (keys, looks::first));
    session.looked_at.add(place, args);
    if let Some(Entry::Group(group)) = session.ring.get_mut(place) {
        group.looks = Some(Box::new(looks));
    }
    Ok(())
}

/// `MSET key value [key value ...]`
pub(super) fn mset(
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
pub(super) fn delete(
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
    if keys == 1 || !ctx.node.is_atomic {
        session.send_group(ctx, args, (slot, true, gather), (keys, make));
        return Ok(());
    }
    if session.executing.once.is_none() {
        return data::send_whole(session, spec, args, ctx);
    }
    // S5: each key keeps its position, so that a repeat is right even if the setting has changed in between.
    let writes = (1..args.len())
        .step_by(step)
        .map(|at| (args.bytes(at), (step == 2).then(|| args.bytes(at + 1))));
    session.send_cross_shard(ctx, Work::Each(writes.collect()), true)
}
