//! Sorted set commands, except for those on ranges and on several sets.

mod bounds;
pub(super) mod combine;
pub(super) mod range;

use std::cell::Cell;

use bytes::Bytes;
use quorate_proto::{ReplyWriter, double};
use quorate_storage::engine::EngineError;

use super::limits::{ReplyLimit, reply_popped};
use super::{Args, Done, Failure, Function, Stop, commands, scan};
use crate::collections::{Bulk, Scored, SortedSet, score_of};
use crate::keys::{Class, Keys, Sink};
use crate::layout::slot_of;
use crate::text::decimal;
use crate::txn::Order;

commands! {
    for Function { group: "sorted-set", acl: "sortedset" }

    /// Add one or more members to a sorted set, or update its score if it already exists
    "zadd" "key [condition(NX | XX)@3.0.2] [comparison(GT | LT)@6.2.0] [change:CH@3.0.2] [increment:INCR@3.0.2] \
            score_member(score:float member)..." => add {
        arity: -4, flags: "write denyoom fast", keys: &[key(1, "RW update")], order: Announces,
        added: DataTypes, since: "1.2.0",
        complexity: "O(log(N)) for each item added, where N is the number of elements in the sorted set",
    }

    /// Increment the score of a member in a sorted set
    "zincrby" "key increment:int member" => increment {
        arity: 4, flags: "write denyoom fast", keys: &[key(1, "RW access update")], order: Announces,
        added: DataTypes, since: "1.2.0",
        complexity: "O(log(N)) where N is the number of elements in the sorted set",
    }

    /// Remove one or more members from a sorted set
    "zrem" "key member..." => remove {
        arity: -3, flags: "write fast", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
        added: DataTypes, since: "1.2.0",
        complexity: "O(M*log(N)) with N being the number of elements in the sorted set and M the number of elements \
                     to be removed",
    }

    /// Remove and return members with the lowest scores in a sorted set
    "zpopmin" "key [count:int]" => pop_lowest {
        arity: -2, flags: "write fast", keys: &[key(1, "RW access delete")], frees: Always, returns_data: Always,
        corrections: &[Corrections, LongElements], order: Plain,
        added: DataTypes, since: "5.0.0",
        complexity: "O(log(N)*M) with N being the number of elements in the sorted set, and M being the number of \
                     elements popped",
    }

    /// Remove and return members with the highest scores in a sorted set
    "zpopmax" "key [count:int]" => pop_highest {
        arity: -2, flags: "write fast", keys: &[key(1, "RW access delete")], frees: Always, returns_data: Always,
        corrections: &[Corrections, LongElements], order: Plain,
        added: DataTypes, since: "5.0.0",
        complexity: "O(log(N)*M) with N being the number of elements in the sorted set, and M being the number of \
                     elements popped",
    }

    /// Remove and return members with scores in a sorted set
    "zmpop" "numkeys:int key... where(MIN | MAX) [COUNT count:int]" => pop_first {
        arity: -4, flags: "write movablekeys", keys: &[counted(1, "RW access delete")], frees: Always,
        returns_data: Always, corrections: &[Corrections, LongElements], order: Plain,
        added: DataTypes, since: "7.0.0",
        complexity: "O(K) + O(M*log(N)) where K is the number of provided keys, N being the number of elements in \
                     the sorted set, and M being the number of elements popped",
    }

    /// Get the score associated with the given member in a sorted set
    "zscore" "key member" => score {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: DataTypes, since: "1.2.0", complexity: "O(1)",
    }

    /// Get the score associated with the given members in a sorted set
    "zmscore" "key member..." => scores {
        arity: -3, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: DataTypes, since: "6.2.0", complexity: "O(N) where N is the number of members being requested",
    }

    /// Get the number of members in a sorted set
    "zcard" "key" => count {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "1.2.0", complexity: "O(1)",
    }

    /// Determine the index of a member in a sorted set
    "zrank" "key member [WITHSCORE]" => rank {
        arity: -3, flags: "readonly fast", keys: &[key(1, "RO access")], corrections: &[Corrections],
        later_options: &[(NewerCommands, |args| args.count() > 3)],
        added: DataTypes, since: "2.0.0", complexity: "O(log(N))",
    }

    /// Determine the index of a member in a sorted set, with scores ordered from high to low
    "zrevrank" "key member [WITHSCORE]" => reverse_rank {
        arity: -3, flags: "readonly fast", keys: &[key(1, "RO access")], corrections: &[Corrections],
        later_options: &[(NewerCommands, |args| args.count() > 3)],
        added: DataTypes, since: "2.0.0", complexity: "O(log(N))",
    }

    /// Get one or multiple random elements from a sorted set
    "zrandmember" "key [options(count:int [WITHSCORES])]" => random {
        arity: -2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        corrections: &[Redis88Results],
        added: DataTypes, since: "6.2.0", complexity: "O(N) where N is the number of elements returned",
    }

    /// Incrementally iterate sorted sets elements and associated scores
    "zscan" "key cursor:int [MATCH pattern] [COUNT count:int]" => scan_members {
        later_options: &[(ValkeyOptions, |args| (3..args.count()).step_by(2).any(|at| args.is(at, "noscores")))],
        arity: -3, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "2.8.0",
        complexity: "O(1) for every call. O(N) for a complete iteration, including enough command calls for the \
                     cursor to return back to 0. N is the number of elements inside the collection",
    }
}

/// Parses a score.
fn number(text: &[u8]) -> Result<f64, Failure> {
    decimal::argument(text).ok_or(Failure::NOT_A_FLOAT)
}

const NAN: Failure = Failure::new("ERR resulting score is not a number (NaN)");

/// The options of ZADD.
#[derive(Default)]
struct Condition {
    if_absent: bool,
    if_present: bool,
    if_greater: bool,
    if_less: bool,
    count_changed: bool,
    increment: bool,
}

impl Condition {
    /// Parses the options. Also returns the index of the first score.
    fn parse(args: &Args<'_>) -> (Self, usize) {
        let mut condition = Self::default();
        let mut at = 2;
        while at < args.len() {
            let option = if args.is(at, "nx") {
                &mut condition.if_absent
            } else if args.is(at, "xx") {
                &mut condition.if_present
            } else if args.is(at, "gt") {
                &mut condition.if_greater
            } else if args.is(at, "lt") {
                &mut condition.if_less
            } else if args.is(at, "ch") {
                &mut condition.count_changed
            } else if args.is(at, "incr") {
                &mut condition.increment
            } else {
                break;
            };
            *option = true;
            at += 1;
        }
        (condition, at)
    }

    /// The score that a member gets, unless the options leave it alone.
    fn score_after(&self, before: Option<f64>, given: f64) -> Option<f64> {
        let score = if self.increment {
            before.unwrap_or(0.0) + given
        } else {
            given
        };
        self.allows(before, score).then_some(score)
    }

    fn allows(&self, before: Option<f64>, score: f64) -> bool {
        match before {
            None => !self.if_present,
            Some(before) => {
                let is_worse = self.if_greater && score <= before || self.if_less && score >= before;
                !(self.if_absent || is_worse)
            }
        }
    }
}

pub(super) fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (condition, at) = Condition::parse(args);
    let (pairs, rest) = args.from(at).as_chunks::<2>();
    if pairs.is_empty() || !rest.is_empty() {
        return Err(Failure::SYNTAX.into());
    }
    let refused = if condition.if_absent && condition.if_present {
        "ERR XX and NX options at the same time are not compatible"
    } else if condition.if_greater && (condition.if_less || condition.if_absent)
        || condition.if_less && condition.if_absent
    {
        "ERR GT, LT, and/or NX options at the same time are not compatible"
    } else if condition.increment && pairs.len() > 1 {
        "ERR INCR option supports a single increment-element pair"
    } else {
        ""
    };
    if !refused.is_empty() {
        return Err(Failure::new(refused).into());
    }
    let scored: Vec<(f64, &Bytes)> = pairs
        .iter()
        .map(|[score, member]| number(score).map(|score| (score, member)))
        .collect::<Result<_, _>>()?;
    let key = args.get(1)?;
    let mut set = keys.open::<SortedSet>(key)?;
    let (mut added, mut changed, mut result) = (0, 0, None);
    keys.look_ahead(&scored, |(score, member)| {
        set.value
            .read_for_insert(keys, member, |before| condition.score_after(before, *score))
    })?;
    let mut bulk = Bulk::new(&mut set.value, slot_of(key), pairs.len());
    for group in scored.chunks(Bulk::GROUP_MAX) {
        let known = bulk.scores(keys, group.iter().map(|(_, member)| &member[..]))?;
        for (nth, (score, member)) in group.iter().enumerate() {
            let before = known
                .get(nth)
                .map_or_else(|| bulk.score(keys, member), |known| Ok(*known))?;
            let Some(score) = condition.score_after(before, *score) else {
                continue;
            };
            if score.is_nan() {
                return Err(NAN.into());
            }
            result = Some(score);
            added += i64::from(before.is_none());
            if before != Some(score) {
                changed += 1;
                bulk.replace(keys, member, before, score)?;
            }
        }
    }
    bulk.finish(keys)?;
    if changed > 0 {
        let event = if condition.increment { "zincr" } else { "zadd" };
        keys.close_with(key, set, Class::SortedSet, event);
    }
    match (condition.increment, result) {
        (true, Some(score)) => reply.double(score),
        (true, None) => reply.nil(),
        (false, _) if condition.count_changed => reply.int(changed),
        (false, _) => reply.int(added),
    }
    Ok(())
}

fn increment(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, delta, member) = (args.get(1)?, number(args.get(2)?)?, args.get(3)?);
    let mut set = keys.open::<SortedSet>(key)?;
    keys.look_ahead([member], |member| {
        set.value
            .read_for_insert(keys, member, |before| Some(before.unwrap_or(0.0) + delta))
    })?;
    let before = set.value.score(keys, member)?;
    let score = before.unwrap_or(0.0) + delta;
    if score.is_nan() {
        return Err(NAN.into());
    }
    if before != Some(score) {
        set.value.insert(keys, slot_of(key), member, score)?;
        keys.close_with(key, set, Class::SortedSet, "zincr");
    }
    reply.double(score);
    Ok(())
}

fn remove(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut set = keys.open::<SortedSet>(key)?;
    let removed = set.value.remove(keys, args.from(2))?;
    if removed > 0 {
        keys.close_with(key, set, Class::SortedSet, "zrem");
    }
    reply.length(removed);
    Ok(())
}

fn pop_lowest(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    pop(keys, args, reply, Order::Ascending)
}

fn pop_highest(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    pop(keys, args, reply, Order::Descending)
}

fn pop(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, order: Order) -> Done {
    let key = args.get(1)?;
    let wanted = match args.len() {
        2 => None,
        3 => Some(args.positive(2)?),
        _ => return Err(Failure::SYNTAX.into()),
    };
    let begin = |reply: &mut ReplyWriter, count| match wanted {
        Some(_) => reply.pairs(count),
        None => reply.array(2 * count),
    };
    if !pop_from(keys, (key, order, wanted.unwrap_or(1)), (reply, false), begin)? {
        begin(reply, 0);
    }
    Ok(())
}

/// Pops up to `count` members from one end, and adds each to the reply with its score, as an array of its own if `are_nested`.
/// Before that, `begin` gets their number, unless it is 0. Returns whether there were any.
pub(super) fn pop_from(
    keys: &mut Keys<'_, '_>,
    (key, order, count): (&[u8], Order, u64),
    (reply, are_nested): (&mut ReplyWriter, bool),
    begin: impl FnOnce(&mut ReplyWriter, usize),
) -> Result<bool, Stop> {
    let mut set = keys.open::<SortedSet>(key)?;
    let (count, limit) = (count.min(set.value.len()) as usize, ReplyLimit::of(reply));
    if count == 0 {
        return Ok(false);
    }
    begin(reply, count);
    let fits = Cell::new(Ok(()));
    let scan = |set: &SortedSet, keys: &Keys<'_, '_>, sink: &mut Sink<'_, _>| {
        // The longest member may get room of its own.
        let (mut bytes, mut longest) = (0, 0);
        for found in set.ordered(keys, order)?.take(count) {
            let found = found?;
            let length = found.0.len();
            (bytes, longest) = (bytes + length + 2, length.max(longest));
            if let Err(failure) = limit.check(bytes - longest) {
                fits.set(Err(failure));
                return Ok(false);
            }
            if !sink.add(keys, found, length)? {
                return Ok(false);
            }
        }
        Ok(true)
    };
    set.value.remove_found(keys, scan, |keys, popped| {
        for (member, score) in popped {
            if are_nested {
                reply.array(2);
            }
            reply_popped(keys, reply, member);
            reply.double(*score);
        }
    })?;
    fits.into_inner()?;
    let event = match order {
        Order::Ascending => "zpopmin",
        Order::Descending => "zpopmax",
    };
    keys.close_with(key, set, Class::SortedSet, event);
    Ok(true)
}

/// Parses the keys, the order and the count of ZMPOP.
pub(super) fn parse_multi_pop<'a>(args: &Args<'a>) -> Result<(&'a [Bytes], Order, u64), Failure> {
    let (sets, at) = args.counted_keys(1)?;
    let order = if args.is(at, "min") {
        Order::Ascending
    } else if args.is(at, "max") {
        Order::Descending
    } else {
        return Err(Failure::SYNTAX);
    };
    Ok((sets, order, args.count_option(at + 1)?))
}

/// ZMPOP: from the first of the sets that is not empty.
pub(super) fn pop_first(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (sets, order, count) = parse_multi_pop(args)?;
    for key in sets {
        let begin = |reply: &mut ReplyWriter, count| {
            reply.array(2);
            reply.bulk(key);
            reply.array(count);
        };
        if pop_from(keys, (key, order, count), (reply, true), begin)? {
            return Ok(());
        }
    }
    reply.nil_array();
    Ok(())
}

fn score(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    put_score(reply, set.score(keys, args.get(2)?)?);
    Ok(())
}

fn scores(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let members = args.from(2);
    keys.look_ahead(members, |member| set.score(keys, member))?;
    reply.array(members.len());
    for member in members {
        put_score(reply, set.score(keys, member)?);
    }
    Ok(())
}

fn put_score(reply: &mut ReplyWriter, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.nil(),
    }
}

fn count(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.length(keys.read::<SortedSet>(args.get(1)?)?.len());
    Ok(())
}

fn rank(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    rank_in(keys, args, reply, Order::Ascending)
}

fn reverse_rank(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    rank_in(keys, args, reply, Order::Descending)
}

fn rank_in(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, order: Order) -> Done {
    let with_score = match args.len() {
        3 => false,
        4 if keys.is_corrected() && args.is(3, "withscore") => true,
        4 if keys.is_corrected() => return Err(Failure::SYNTAX.into()),
        _ => return Err(args.wrong_number().into()),
    };
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let wanted = args.get(2)?;
    if let Some(score) = set.score(keys, wanted)? {
        let rank = set.rank(keys, wanted, score)?;
        let rank = match order {
            Order::Ascending => rank,
            Order::Descending => set.len().saturating_sub(rank + 1),
        };
        if with_score {
            reply.array(2);
            reply.length(rank);
            reply.double(score);
        } else {
            reply.length(rank);
        }
    } else if with_score {
        reply.nil_array();
    } else {
        reply.nil();
    }
    Ok(())
}

/// ZRANDMEMBER: with a count an array of members, otherwise one.
fn random(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let wanted = (args.len() > 2).then(|| args.symmetric(2)).transpose()?;
    let with_scores = scan::with_values(args, "withscores", wanted)?;
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let Some(wanted) = wanted else {
        let member = set.members().random(keys)?.map(|(member, _)| member);
        reply.bulk_or_nil(member.as_deref());
        return Ok(());
    };
    let mut picked = Vec::new();
    for (member, score) in scan::pick(keys, set.members().live(), wanted)? {
        picked.push((member, score_of(&score)?));
    }
    range::put(reply, picked, with_scores);
    Ok(())
}

fn scan_members(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    /// Redis returns a set of up to this many members in one page, by score.
    const ORDERED_MAX: u64 = 128;
    /// It writes the scores of larger sets, and of those with a longer member, with 17 digits.
    const SHORT_MEMBER_MAX: usize = 64;
    let is_compact = Cell::new(false);
    let page = |keys: &Keys<'_, '_>, set: SortedSet, cursor, count| {
        if !keys.follows_redis_8() || cursor != 0 || set.len() > ORDERED_MAX {
            return set.members().page(keys, cursor, count);
        }
        let all = set.members().iter(keys).map(|found| {
            let (member, stored) = found?;
            Ok((score_of(&stored)?, member, stored))
        });
        let mut all: Vec<_> = all.collect::<Result<_, EngineError>>()?;
        all.sort_unstable_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1)));
        is_compact.set(all.iter().all(|(_, member, _)| member.len() <= SHORT_MEMBER_MAX));
        Ok((
            0,
            all.into_iter()
                .map(|(_, member, stored)| (member, stored))
                .collect(),
        ))
    };
    scan::page(keys, args, reply, page, |score, reply| {
        let text_of = if is_compact.get() {
            double
        } else {
            decimal::with_17_digits
        };
        reply.bulk(text_of(score_of(score).unwrap_or_default()).as_bytes());
        1
    })
}
