//! WAIT and WAITAOF, which block until enough replicas of every shard have the earlier writes.
//!
//! The node asks each shard's leader how many replicas have its writes, and replies with the least count. It
//! asks a shard again until that has enough replicas or the client's timeout has passed.

use std::collections::BTreeMap;

use quorate_model_redis::DATABASES_SLOT;
use quorate_proto::{Answer, ForwardBody, Query, Reply};
use quorate_redis_shard::{hold_timeout_ms, is_worth_repeating};
use quorate_store::{ClientOutcome, RouteMode, Target};

use super::{Blocking, Progress, unblocked};
use crate::commands::integer;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part, WaitContext};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, parse_i64};

/// A WAIT or WAITAOF, which asks the shards concurrently.
#[derive(Debug)]
struct Replicas {
    wanted: u32,
    until_us: u64,
    /// The shards that are still to be asked. One that may split or merge is addressed by its first slot: a replica of
    /// whichever shard has that slot now has all earlier writes of the former one.
    shards: Vec<Target>,
    /// The shards of the requests in flight, by request id.
    asked: BTreeMap<u32, Target>,
    /// The lowest replica count that a shard has reported so far.
    least: i64,
    /// Builds the reply from that count.
    answer: fn(i64) -> Answer,
}

impl Blocking for Replicas {
    /// Asks the shards that have yet to report their replicas, or ends if all have.
    fn proceed(&mut self, ctx: &mut WaitContext<'_>) -> Progress {
        while self.asked.len() < ctx.window()
            && let Some(shard) = self.shards.pop()
        {
            let (id, timeout_ms) = (ctx.detached_id(), hold_timeout_ms(self.until_us, ctx.now_us));
            self.asked.insert(id, shard);
            let body = ForwardBody::Read(Query::Replicas { wanted: self.wanted });
            ctx.send(id, Part::new(shard, body).forwarded().waiting(timeout_ms), None);
        }
        if self.asked.is_empty() {
            Progress::ended(ClientOutcome::Done((self.answer)(self.least)))
        } else {
            Progress::Waits
        }
    }

    fn take(&mut self, id: u32, outcome: ClientOutcome, ctx: &mut WaitContext<'_>) -> Progress {
        let Some(shard) = self.asked.remove(&id) else {
            return Progress::Waits;
        };
        let is_over = ctx.now_us >= self.until_us;
        match outcome {
            ClientOutcome::Done(Answer::Int(have)) if is_over || have >= self.wanted.into() => {
                self.least = self.least.min(have);
            }
            ClientOutcome::Done(_) => self.shards.push(shard),
            outcome if is_worth_repeating(&outcome) && !is_over => self.shards.push(shard),
            outcome => return Progress::ended(outcome),
        }
        self.proceed(ctx)
    }

    fn unblock(&mut self, with_error: bool, ctx: &mut WaitContext<'_>) -> Progress {
        Progress::ended(ClientOutcome::Done(if with_error {
            unblocked()
        } else {
            (self.answer)(ctx.node.replicas_of_acknowledged() as i64)
        }))
    }

    fn hang_up(&mut self, _: &mut WaitContext<'_>) -> Progress {
        Progress::Abandoned
    }
}

/// `WAIT numreplicas timeout`
pub(super) fn wait(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    wait_for_replicas(ctx, args, Answer::Int)
}

/// `WAITAOF numlocal numreplicas timeout`. A replica acknowledges only what is on its disk, so the count is that of
/// WAIT.
pub(super) fn wait_for_disks(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if !(0..=1).contains(&integer(args.get(1))?) {
        return Err(Failure::Fixed(
            "ERR value is out of range, value must between 0 and 1",
        ));
    }
    if parse_i64(args.get(2)).is_none_or(|wanted| wanted < 0) {
        return Err(Failure::Fixed("ERR value is out of range, must be positive"));
    }
    let answer = |replicas| {
        Answer::Reply(Reply::of(|reply| {
            reply.array(2);
            reply.int(1);
            reply.int(replicas);
        }))
    };
    wait_for_replicas(ctx, args, answer)
}

/// An acknowledged write is already on a majority, so the leaders are asked only if the client wants more replicas, and
/// may wait for them.
fn wait_for_replicas(ctx: &mut CommandContext<'_>, args: &Args, answer: fn(i64) -> Answer) -> Handled {
    let wanted = u32::try_from(integer(args.get(args.len() - 2))?.max(0)).unwrap_or(u32::MAX);
    let until_us = match parse_i64(args.get(args.len() - 1)).map(u64::try_from) {
        None => return Err(Failure::Fixed("ERR timeout is not an integer or out of range")),
        Some(Err(_)) => return Err(Failure::Fixed("ERR timeout is negative")),
        Some(Ok(0)) => u64::MAX,
        Some(Ok(ms)) => ctx.now_us().saturating_add(ms.saturating_mul(1000)),
    };
    let known = ctx.node.replicas_of_acknowledged();
    // All shards are asked even in cluster mode, because this node may have led any of them when the client wrote.
    let covered = ctx.node.covered_slots(RouteMode::Proxy).into_iter();
    let covered = covered.filter(|slots| ctx.routing().database == 0 || slots.start == DATABASES_SLOT);
    let shards: Vec<Target> = match ctx.routing().dedicated_shard(ctx.node) {
        Some(own) => vec![Target::Shard(own.shard)],
        None => covered.map(|slots| Target::Slot(slots.start)).collect(),
    };
    if wanted as usize <= known || ctx.is_nested() || shards.is_empty() {
        ctx.reply(|writer| Shape::Plain.write(&answer(known as i64), writer));
    } else {
        let replicas = Replicas {
            wanted,
            until_us,
            shards,
            asked: BTreeMap::new(),
            least: i64::MAX,
            answer,
        };
        ctx.block(replicas);
    }
    Ok(())
}
