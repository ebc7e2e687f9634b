//! Entries that were delivered and are not acknowledged: XACK, XPENDING, XCLAIM and XAUTOCLAIM.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions. Tests such as `follows_redis_8` select the command's *revision*, so that
//! old log entries replay as before.

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::{close_group, consumer_or_new, counted_up, ids, open_group, put_all, put_entry, put_id};
use crate::collections::stream::{Consumer, Group, Id, Stream};
use crate::commands::limits::check_reply;
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// Marks a pending message as correctly processed, effectively removing it from the pending entries list of the
    /// consumer group. Return value of the command is the number of messages successfully acknowledged, that is, the
    /// IDs we were actually able to resolve in the PEL.
    "xack" "key group id..." => acknowledge {
        arity: -4, flags: "write fast", keys: &[key(1, "RW update")], frees: Always, order: Plain,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Return information and entries from a stream consumer group pending entries list, that are messages fetched but
    /// never acknowledged.
    "xpending" "key group [filters([IDLE min-idle-time:int@6.2.0] start end count:int [consumer])]" => list {
        arity: -3, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Changes (or acquires) ownership of a message in a consumer group, as if the message was delivered to the
    /// specified consumer.
    "xclaim" "key group consumer min-idle-time id... [IDLE ms:int] [TIME unix-time-milliseconds:time] \
              [RETRYCOUNT count:int] [FORCE] [JUSTID] [LASTID id]" => claim {
        arity: -6, flags: "write fast", keys: &[key(1, "RW update")], tips: "nondeterministic_output",
        returns_data: Always, order: Announces,
        corrections: &[Redis8Behavior],
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Changes (or acquires) ownership of messages in a consumer group, as if the messages were delivered to the
    /// specified consumer.
    "xautoclaim" "key group consumer min-idle-time start [COUNT count:int] [JUSTID]" => claim_idle {
        arity: -6, flags: "write fast", keys: &[key(1, "RW delete")], tips: "nondeterministic_output",
        returns_data: Always, order: Announces,
        corrections: &[Redis8Behavior],
        added: Queues, since: "6.2.0", complexity: "O(N), N being the number of entries that are read or changed",
    }
}

/// XAUTOCLAIM's default COUNT, and how many entries it examines for each that it may claim.
const CLAIMED: u64 = 100;
const LOOKS_PER_CLAIM: u64 = 10;
/// The greatest COUNT that Redis takes.
const CLAIMED_MAX: u64 = i64::MAX as u64 / 16;

fn acknowledge(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, mut count) = (args.get(1)?, 0);
    let mut opened = keys.open::<Stream>(key)?;
    if let Some(mut group) = opened.value.group(keys, args.get(2)?)? {
        count = opened
            .value
            .acknowledge_all(keys, &mut group, &ids::sorted(args.from(3))?)?;
        if count > 0 {
            close_group(keys, key, opened, group, None)?;
        }
    }
    reply.length(count);
    Ok(())
}

fn not_negative(number: i64) -> u64 {
    number.max(0).unsigned_abs()
}

/// `XPENDING key group [[IDLE ms] start end count [consumer]]`
fn list(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, name) = (args.get(1)?, args.get(2)?);
    if args.len() == 3 {
        let (opened, group) = open_group(keys, key, name, "")?;
        return summary(keys, &opened.value, &group, reply);
    }
    if !(6..=9).contains(&args.len()) {
        return Err(Failure::SYNTAX.into());
    }
    let (least_ms, at) = match args.is(3, "idle") {
        true => (not_negative(args.int(4)?), 5),
        false => (0, 3),
    };
    if args.len() < at + 3 {
        return Err(Failure::SYNTAX.into());
    }
    let count = not_negative(args.int(at + 2)?) as usize;
    let ids = ids::range(args.get(at)?, args.get(at + 1)?)?;
    let (opened, group) = open_group(keys, key, name, "")?;
    let (stream, now_ms) = (&opened.value, keys.now_ms());
    let name = args.from(at + 3).first();
    let consumer = name.map_or(Ok(None), |name| stream.consumer(keys, &group, name))?;
    if name.is_some() && consumer.is_none() {
        reply.array(0);
        return Ok(());
    }
    let pending = stream.deliveries(keys, &group, consumer.as_ref(), ids);
    let pending = pending.filter(|one| !matches!(one, Ok((_, delivery)) if delivery.consumer.is_some() && delivery.idle_ms(now_ms) < least_ms));
    put_all(reply, pending.take(count), |reply, (id, delivery)| {
        reply.array(4);
        put_id(reply, id);
        reply.bulk(delivery.consumer.as_deref().unwrap_or_default());
        match delivery.consumer {
            Some(_) => reply.length(delivery.idle_ms(now_ms)),
            None => reply.int(-1),
        }
        reply.int(delivery.count.cast_signed());
        Ok(())
    })
}

fn summary(keys: &Keys<'_, '_>, stream: &Stream, group: &Group, reply: &mut ReplyWriter) -> Done {
    reply.array(4);
    reply.length(group.pending.len());
    let Some((first, last)) = group.pending.first().zip(group.pending.last()) else {
        reply.nil();
        reply.nil();
        reply.nil_array();
        return Ok(());
    };
    put_id(reply, first);
    put_id(reply, last);
    let consumers = stream.consumers(keys, group);
    let busy = consumers.filter(|one| !matches!(one, Ok(consumer) if consumer.pending.len() == 0));
    put_all(reply, busy, |reply, consumer| {
        reply.array(2);
        reply.bulk(&consumer.name);
        reply.bulk(consumer.pending.len().to_string().as_bytes());
        Ok(())
    })
}

/// `[IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
#[derive(Default)]
struct Claim {
    at_ms: u64,
    count: Option<u64>,
    is_forced: bool,
    ids_only: bool,
    last_id: Id,
}

impl Claim {
    fn parse(args: &Args<'_>, mut at: usize, now_ms: u64) -> Result<Self, Failure> {
        let (mut claim, mut at_ms) = (Self::default(), -1);
        while at < args.len() {
            let has = |word| args.is(at, word) && at + 1 < args.len();
            let number = |option| {
                let invalid = |_| Failure::from(format!("ERR Invalid {option} option argument for XCLAIM"));
                args.int(at + 1).map_err(invalid)
            };
            let mut taken = 2;
            if args.is(at, "force") {
                (claim.is_forced, taken) = (true, 1);
            } else if args.is(at, "justid") {
                (claim.ids_only, taken) = (true, 1);
            } else if has("idle") {
                at_ms = now_ms.cast_signed().saturating_sub(number("IDLE")?);
            } else if has("time") {
                at_ms = number("TIME")?;
            } else if has("retrycount") {
                claim.count = u64::try_from(number("RETRYCOUNT")?).ok();
            } else if has("lastid") {
                claim.last_id = ids::exact(args.get(at + 1)?)?;
            } else {
                return Err(
                    format!("ERR Unrecognized XCLAIM option {}", super::quoted(args.get(at)?)).into(),
                );
            }
            at += taken;
        }
        claim.at_ms = u64::try_from(at_ms).map_or(now_ms, |at_ms| at_ms.min(now_ms));
        Ok(claim)
    }

    /// The time and delivery count to store for an entry that was delivered `before` times.
    fn delivery(&self, keys: &Keys<'_, '_>, before: u64) -> (u64, u64) {
        let counted = if self.ids_only {
            before
        } else {
            counted_up(keys, before)
        };
        (self.at_ms, self.count.unwrap_or(counted))
    }

    fn put(&self, reply: &mut ReplyWriter, id: Id, fields: Bytes) -> Done {
        if !self.ids_only {
            return put_entry(reply, id, fields);
        }
        put_id(reply, id);
        Ok(check_reply(reply)?)
    }
}

fn least_idle_ms(args: &Args<'_>) -> Result<u64, Failure> {
    let invalid = |_| {
        format!(
            "ERR Invalid min-idle-time argument for {}",
            args.name().to_uppercase()
        )
    };
    Ok(not_negative(args.int(4).map_err(invalid)?))
}

/// `XCLAIM key group consumer min-idle-time id [id ...] [options]`
fn claim(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, now_ms) = (args.get(1)?, keys.now_ms());
    let (mut opened, mut group) = open_group(keys, key, args.get(2)?, "")?;
    let least_ms = least_idle_ms(args)?;
    let ids: Vec<Id> = args
        .from(5)
        .iter()
        .map_while(|text| ids::exact(text).ok())
        .collect();
    let claim = Claim::parse(args, 5 + ids.len(), now_ms)?;
    let stream = &mut opened.value;
    let consumer = consumer_or_new(keys, stream, &group, args.get(3)?);
    keys.look_ahead(&ids, |id| {
        stream.entry(keys, *id).and(stream.delivery(keys, &group, *id))
    })?;
    let mut consumer = consumer?;
    let mut is_changed = claim.last_id > group.last_id;
    group.last_id = group.last_id.max(claim.last_id);
    let (array, mut claimed) = (reply.open_array(), 0);
    for id in ids {
        let Some(fields) = stream.entry(keys, id)? else {
            is_changed |= stream.acknowledge(keys, &mut group, Some(&mut consumer), id)?;
            continue;
        };
        let before = match stream.delivery(keys, &group, id)? {
            Some(delivery) if delivery.consumer.is_none() || delivery.idle_ms(now_ms) >= least_ms => {
                delivery.count
            }
            None if claim.is_forced => 1,
            _ => continue,
        };
        stream.deliver(
            keys,
            (&mut group, &mut consumer),
            id,
            claim.delivery(keys, before),
        )?;
        claim.put(reply, id, fields)?;
        claimed += 1;
    }
    reply.close(array, claimed);
    if claimed > 0 || is_changed || keys.follows_redis_8() {
        close_group(keys, key, opened, group, to_save(keys, consumer, claimed))?;
    }
    Ok(())
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`
fn claim_idle(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, now_ms) = (args.get(1)?, keys.now_ms());
    let (least_ms, start) = (least_idle_ms(args)?, ids::start(args.get(5)?)?);
    let (count, ids_only) = idle_options(args)?;
    let claim = Claim {
        at_ms: now_ms,
        ids_only,
        ..Claim::default()
    };
    let (mut opened, mut group) = open_group(keys, key, args.get(2)?, "")?;
    let stream = &mut opened.value;
    let mut consumer = consumer_or_new(keys, stream, &group, args.get(3)?)?;
    let (mut claimed, mut gone, mut next) = (Vec::new(), Vec::new(), Id::ZERO);
    let mut entries = ReplyWriter::default();
    if keys.spans_shards {
        let pending = stream.deliveries(keys, &group, None, start..=Id::MAX);
        keys.look_ahead(pending.take(count as usize), |pending| {
            stream.entry(keys, pending?.0)
        })?;
    }
    for (looked, pending) in (0..).zip(stream.deliveries(keys, &group, None, start..=Id::MAX)) {
        let (id, delivery) = pending?;
        if looked == count * LOOKS_PER_CLAIM || (claimed.len() + gone.len()) as u64 == count {
            next = id;
            break;
        }
        match stream.entry(keys, id)? {
            None => gone.push(id),
            Some(_) if delivery.consumer.is_some() && delivery.idle_ms(now_ms) < least_ms => {}
            Some(fields) => {
                claim.put(&mut entries, id, fields)?;
                claimed.push((id, claim.delivery(keys, delivery.count)));
            }
        }
    }
    reply.array(3);
    put_id(reply, next);
    reply.array(claimed.len());
    reply.reply(&entries.finish());
    reply.array(gone.len());
    for id in &gone {
        put_id(reply, *id);
        stream.acknowledge(keys, &mut group, Some(&mut consumer), *id)?;
    }
    for (id, delivery) in &claimed {
        stream.deliver(keys, (&mut group, &mut consumer), *id, *delivery)?;
    }
    if !claimed.is_empty() || !gone.is_empty() || keys.follows_redis_8() {
        let consumer = to_save(keys, consumer, claimed.len());
        close_group(keys, key, opened, group, consumer)?;
    }
    Ok(())
}

/// COUNT and JUSTID.
fn idle_options(args: &Args<'_>) -> Result<(u64, bool), Failure> {
    const NO_COUNT: &str = "ERR COUNT must be > 0";
    let (mut count, mut ids_only) = (CLAIMED, false);
    let mut at = 6;
    while at < args.len() {
        if args.is(at, "count") && at + 1 < args.len() {
            at += 1;
            count = args.at_least(at, 1, NO_COUNT)?;
            if count > CLAIMED_MAX {
                return Err(Failure::new(NO_COUNT));
            }
        } else if args.is(at, "justid") {
            ids_only = true;
        } else {
            return Err(Failure::SYNTAX);
        }
        at += 1;
    }
    Ok((count, ids_only))
}

/// The consumer, if it must be saved. In Redis 7.0 only claiming something updates its seen time or creates it. An
/// existing one may still have lost pending entries that were deleted.
fn to_save(keys: &Keys<'_, '_>, mut consumer: Consumer, claimed: usize) -> Option<Consumer> {
    let is_seen = claimed > 0 || keys.follows_redis_8();
    if is_seen {
        consumer.note_request(keys, claimed > 0);
    }
    (is_seen || !consumer.is_new).then_some(consumer)
}
