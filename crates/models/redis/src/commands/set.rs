//! Set commands.

use bytes::Bytes;
use quorate_model_common::txn::ROW_BYTES;
use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::limits::{check_reply, reply_popped};
use super::read_all::whole;
use super::{Args, Done, Failure, Function, Stop, commands, scan};
use crate::collections::{Distinct, Excluded, Lookups, Members, Set};
use crate::keys::misses::{is_in_all, try_each};
use crate::keys::{Class, Keys, Sink, Steps, absent_if_missed};
use crate::layout::{malformed, slot_of};

commands! {
    for Function { group: "set", acl: "set" }

    /// Add one or more members to a set
    "sadd" "key member..." => add {
        arity: -3, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Announces,
        added: DataTypes, since: "1.0.0",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple \
                     arguments",
    }

    /// Remove one or more members from a set
    "srem" "key member..." => remove {
        arity: -3, flags: "write fast", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(N) where N is the number of members to be removed",
    }

    /// Move a member from one set to another
    "smove" "source:key destination:key#1 member" => move_member {
        arity: 4, flags: "write fast", keys: &[key(1, "RW access delete"), key(2, "RW insert")], order: Announces,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Remove and return one or multiple random members from a set
    "spop" "key [count:int@3.2.0]" => pop {
        arity: -2, flags: "write fast", keys: &[key(1, "RW access delete")], tips: "nondeterministic_output",
        frees: Always, returns_data: Always, order: Plain,
        corrections: &[LongElements, Redis88Results],
        added: DataTypes, since: "1.0.0",
        complexity: "Without the count argument O(1), otherwise O(N) where N is the value of the passed count",
    }

    /// Intersect multiple sets and store the resulting set in a key
    "sinterstore" "destination:key key#1..." => store_intersection {
        arity: -3, flags: "write denyoom", keys: &[key(1, "OW update"), keys_from(2, "RO access")], order: Announces,
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets",
    }

    /// Add multiple sets and store the resulting set in a key
    "sunionstore" "destination:key key#1..." => store_union {
        arity: -3, flags: "write denyoom", keys: &[key(1, "OW update"), keys_from(2, "RO access")], order: Announces,
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets",
    }

    /// Subtract multiple sets and store the resulting set in a key
    "sdiffstore" "destination:key key#1..." => store_difference {
        arity: -3, flags: "write denyoom", keys: &[key(1, "OW update"), keys_from(2, "RO access")], order: Announces,
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets",
    }

    /// Determine if a given value is a member of a set
    "sismember" "key member" => has {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Returns the membership associated with the given elements for a set
    "smismember" "key member..." => has_each {
        arity: -3, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: DataTypes, since: "6.2.0",
        complexity: "O(N) where N is the number of elements being checked for membership",
    }

    /// Get the number of members in a set
    "scard" "key" => count {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Get all the members in a set
    "smembers" "key" => whole {
        arity: 2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output_order",
        has_parts: true,
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0", complexity: "O(N) where N is the set cardinality",
    }

    /// Get one or multiple random members from a set
    "srandmember" "key [count:int@2.6.0]" => random {
        arity: -2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        corrections: &[Redis8Behavior, Redis88Results],
        added: DataTypes, since: "1.0.0",
        complexity: "Without the count argument O(1), otherwise O(N) where N is the absolute value of the passed \
                     count",
    }

    /// Intersect multiple sets
    "sinter" "key..." => intersection {
        arity: -2, flags: "readonly", keys: &[keys_from(1, "RO access")], tips: "nondeterministic_output_order",
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets",
    }

    /// Intersect multiple sets and return the cardinality of the result
    "sintercard" "numkeys:int key... [LIMIT limit:int]" => count_intersection {
        arity: -3, flags: "readonly movablekeys", keys: &[counted(1, "RO access")],
        added: DataTypes, since: "7.0.0",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets",
    }

    /// Add multiple sets
    "sunion" "key..." => union {
        arity: -2, flags: "readonly", keys: &[keys_from(1, "RO access")], tips: "nondeterministic_output_order",
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets",
    }

    /// Subtract multiple sets
    "sdiff" "key..." => difference {
        arity: -2, flags: "readonly", keys: &[keys_from(1, "RO access")], tips: "nondeterministic_output_order",
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets",
    }

    /// Incrementally iterate Set elements
    "sscan" "key cursor:int [MATCH pattern] [COUNT count:int]" => scan_members {
        arity: -3, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        corrections: &[Redis8Behavior],
        added: DataTypes, since: "2.8.0",
        complexity: "O(1) for every call. O(N) for a complete iteration, including enough command calls for the \
                     cursor to return back to 0. N is the number of elements inside the collection",
    }
}

fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut set = keys.open::<Set>(key)?;
    keys.look_ahead(args.from(2), |member| set.value.0.get(keys, member))?;
    let mut added = 0;
    let slot = slot_of(key);
    for member in args.from(2) {
        if set.value.0.get(keys, member)?.is_none() {
            set.value.0.insert_new(keys, slot, member, Bytes::new())?;
            added += 1;
        }
    }
    if added > 0 {
        keys.close_with(key, set, Class::Set, "sadd");
    }
    reply.int(added);
    Ok(())
}

fn remove(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut set = keys.open::<Set>(key)?;
    keys.look_ahead(args.from(2), |member| set.value.0.get(keys, member))?;
    let mut removed = 0;
    for member in args.from(2) {
        removed += i64::from(set.value.0.remove(keys, member)?.is_some());
    }
    if removed > 0 {
        keys.close_with(key, set, Class::Set, "srem");
    }
    reply.int(removed);
    Ok(())
}

fn move_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (from, to, member) = (args.get(1)?, args.get(2)?, args.get(3)?);
    let mut source = keys.open::<Set>(from)?;
    if !source.was_there() {
        reply.int(0);
        return Ok(());
    }
    let mut target = keys.open::<Set>(to)?;
    keys.look_ahead([&source, &target], |set| set.value.0.get(keys, member))?;
    let is_there = source.value.0.get(keys, member)?.is_some();
    reply.int(is_there.into());
    if is_there && from != to {
        source.value.0.remove(keys, member)?;
        keys.close_with(from, source, Class::Set, "srem");
        // Write only if the member is new, or WATCH would see a change.
        if target.value.0.get(keys, member)?.is_none() {
            target
                .value
                .0
                .insert_new(keys, slot_of(to), member, Bytes::new())?;
            keys.close_with(to, target, Class::Set, "sadd");
        }
    }
    Ok(())
}

/// SPOP: with a count a set of members, otherwise one.
fn pop(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let wanted = match args.len() {
        2 => None,
        3 => Some(args.positive(2)?),
        _ => return Err(Failure::SYNTAX.into()),
    };
    let mut set = keys.open::<Set>(key)?;
    let Some(wanted) = wanted else {
        match set.value.0.random(keys)? {
            Some((member, _)) => {
                reply_popped(keys, reply, &member);
                set.value.0.remove(keys, &member)?;
                keys.close_with(key, set, Class::Set, "spop");
            }
            None => reply.nil(),
        }
        return Ok(());
    };
    let count = wanted.min(set.value.0.len());
    reply.set(count as usize);
    // Old entries pick all members at once.
    let step = keys
        .txn
        .budget()
        .map_or(u64::MAX, |_| keys.one_step_bytes() / (2 * ROW_BYTES as u64));
    let (start, mut left) = (keys.txn.mark(), count);
    while left > 0 {
        let picked = scan::pick(keys, set.value.0.live(), left.min(step).cast_signed())?;
        if picked.is_empty() {
            return Err(malformed("count of members").into());
        }
        keys.txn.waive(start);
        for (member, _) in &picked {
            reply_popped(keys, reply, member);
            check_reply(reply)?;
            set.value.0.remove(keys, member)?;
        }
        left -= picked.len() as u64;
    }
    if count > 0 {
        keys.close_with(key, set, Class::Set, "spop");
    }
    Ok(())
}

fn has(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<Set>(args.get(1)?)?;
    reply.int(set.0.get(keys, args.get(2)?)?.is_some().into());
    Ok(())
}

fn has_each(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<Set>(args.get(1)?)?;
    let members = args.from(2);
    keys.look_ahead(members, |member| set.0.get(keys, member))?;
    reply.array(members.len());
    for member in members {
        reply.int(set.0.get(keys, member)?.is_some().into());
    }
    Ok(())
}

fn count(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.length(keys.read::<Set>(args.get(1)?)?.0.len());
    Ok(())
}

/// SRANDMEMBER: with a count an array of members, otherwise one.
fn random(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let wanted = match args.len() {
        2 => None,
        3 => Some(args.symmetric(2)?),
        _ => return Err(Failure::SYNTAX.into()),
    };
    let set = keys.read::<Set>(args.get(1)?)?;
    let Some(wanted) = wanted else {
        let member = set.0.random(keys)?.map(|(member, _)| member);
        reply.bulk_or_nil(member.as_deref());
        return Ok(());
    };
    // Redis lists the whole set in its order.
    let is_all = u64::try_from(wanted).is_ok_and(|wanted| wanted >= set.0.len());
    let set = if is_all { set.for_listing(keys)? } else { set };
    let picked = scan::pick(keys, set.0.live(), wanted)?;
    reply.array(picked.len());
    for (member, _) in picked {
        reply.bulk(&member);
    }
    Ok(())
}

fn scan_members(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let page = |keys: &Keys<'_, '_>, set: Set, cursor, count| {
        let set = if cursor == 0 { set.for_listing(keys)? } else { set };
        set.0.page(keys, cursor, count)
    };
    scan::page(keys, args, reply, page, |_, _| 0)
}

// ---- several sets ----

/// Finds the members of a result, and keeps none of its reads. Only those of a union may repeat.
type Combine = fn(&Keys<'_, '_>, &[Set], Found<'_>) -> Result<(), EngineError>;

/// Takes a member, and returns whether it wants more.
type Found<'f> = &'f mut dyn FnMut(Bytes) -> Result<bool, EngineError>;

fn intersect(keys: &Keys<'_, '_>, sets: &[Set], found: Found<'_>) -> Result<(), EngineError> {
    intersect_up_to(keys, sets, u64::MAX, found)
}

fn intersect_up_to(
    keys: &Keys<'_, '_>,
    sets: &[Set],
    limit: u64,
    found: Found<'_>,
) -> Result<(), EngineError> {
    // Smaller sets are asked first, since they are more likely to lack a member.
    let mut sets = Vec::from_iter(sets);
    sets.sort_by_key(|set| set.0.len());
    let Some((smallest, others)) = sets.split_first() else {
        return Ok(());
    };
    let mut others = Lookups::in_each(
        keys,
        &smallest.0,
        others.iter().map(|set| &set.0),
        limit >= smallest.0.len(),
    );
    smallest.0.visit(keys, 0, |position, member, _| {
        let is_common = is_in_all(&mut others, |set| set.contains(position, member))?;
        Ok(!is_common || found(Bytes::copy_from_slice(member))?)
    })
}

fn unite(keys: &Keys<'_, '_>, sets: &[Set], found: Found<'_>) -> Result<(), EngineError> {
    let mut wants_more = true;
    try_each(sets, |set| {
        set.0.prefetch(keys);
        let mut members = set.0.iter(keys);
        while wants_more && let Some(member) = members.next() {
            wants_more = found(member?.0)?;
        }
        Ok(())
    })
}

fn subtract(keys: &Keys<'_, '_>, sets: &[Set], found: Found<'_>) -> Result<(), EngineError> {
    let Some((first, others)) = sets.split_first() else {
        return Ok(());
    };
    // Each of the others costs its own size or that of the first, whichever is less, as long as its members fit into memory.
    let (mut excluded, mut probed) = (Excluded::new(keys), Vec::new());
    try_each(others, |set| {
        if set.0.len() < first.0.len() {
            set.0.prefetch(keys);
            if excluded.add(keys, set.0.iter(keys))? {
                return Ok(());
            }
        }
        probed.push(&set.0);
        Ok(())
    })?;
    let mut probed = Lookups::in_each(keys, &first.0, probed, true);
    first.0.visit(keys, 0, |position, member, _| {
        if excluded.contains(member) {
            return Ok(true);
        }
        for set in &mut probed {
            if absent_if_missed(set.contains(position, member).map(Some))? == Some(true) {
                return Ok(true);
            }
        }
        found(Bytes::copy_from_slice(member))
    })
}

/// The result in memory, in the order of a reply.
fn collect(keys: &Keys<'_, '_>, sets: &[Set], how: Combine, is_union: bool) -> Result<Vec<Bytes>, Stop> {
    let mut all = Distinct::default();
    keys.txn.set_holds_reads(false);
    how(keys, sets, &mut |member| {
        let (bytes, count) = (member.len(), all.members.len());
        if is_union {
            all.add(member);
        } else {
            all.members.push(member);
        }
        keys.txn
            .hold((all.members.len() - count) * (bytes + ROW_BYTES / 2))?;
        Ok(true)
    })?;
    if is_union && !keys.follows_redis_8() {
        all.members.sort_unstable();
    }
    Ok(all.members)
}

fn read_all(keys: &mut Keys<'_, '_>, names: &[Bytes]) -> Result<Vec<Set>, Stop> {
    super::limits::check_repeats(names)?;
    names.iter().map(|key| keys.read::<Set>(key)).collect()
}

fn combine(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, how: Combine) -> Done {
    let sets = read_all(keys, args.from(1))?;
    let mut found = collect(keys, &sets, how, args.is(0, "sunion"))?;
    if keys.follows_redis_8() {
        Set::sort_if_integers(&mut found);
    }
    reply.set(found.len());
    found.iter().for_each(|member| reply.bulk(member));
    Ok(())
}

fn store(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    how: Combine,
    event: &'static str,
) -> Done {
    let target = args.get(1)?;
    let sets = read_all(keys, args.from(2))?;
    let (mut set, slot) = (Set::default(), slot_of(target));
    let is_union = args.is(0, "sunionstore");
    let mut add = |(): &mut (), keys: &mut Keys<'_, '_>, members: Vec<Bytes>| {
        if set.0.len() == 0
            && let Some(first) = Members::set_in_buckets(keys, slot, &members)?
        {
            set = Set(first);
            return Ok(());
        }
        for member in members {
            if !is_union || set.0.get(keys, &member)?.is_none() {
                set.0.insert_new(keys, slot, &member, Bytes::new())?;
            }
        }
        Ok(())
    };
    if is_union && !keys.follows_redis_8() {
        let sorted = collect(keys, &sets, how, true)?;
        add(&mut (), keys, sorted)?;
    } else {
        let scan = |(): &(), keys: &Keys<'_, '_>, sink: &mut Sink<'_, _>| {
            let mut found = |member: Bytes| sink.add(keys, member.clone(), member.len());
            how(keys, &sets, &mut found).map(|()| true)
        };
        keys.in_steps(Steps::Copy, &mut (), scan, add)?;
    }
    reply.length(set.0.len());
    keys.store(target, set, Class::Set, event)
}

fn intersection(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    combine(keys, args, reply, intersect)
}

fn union(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    combine(keys, args, reply, unite)
}

fn difference(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    combine(keys, args, reply, subtract)
}

fn store_intersection(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    store(keys, args, reply, intersect, "sinterstore")
}

fn store_union(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    store(keys, args, reply, unite, "sunionstore")
}

fn store_difference(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    store(keys, args, reply, subtract, "sdiffstore")
}

fn count_intersection(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let count = args.at_least(1, 1, "ERR numkeys should be greater than 0")?;
    let end = usize::try_from(count).ok().and_then(|count| count.checked_add(2));
    let end = end.filter(|end| *end <= args.len()).ok_or(Failure::new(
        "ERR Number of keys can't be greater than number of args",
    ))?;
    let mut limit = 0;
    let mut at = end;
    while at < args.len() {
        if !args.is(at, "limit") || at + 1 == args.len() {
            return Err(Failure::SYNTAX.into());
        }
        limit = args.at_least(at + 1, 0, "ERR LIMIT can't be negative")?;
        at += 2;
    }
    let sets = read_all(keys, &args.from(2)[..end - 2])?;
    let limit = if limit == 0 { u64::MAX } else { limit };
    let mut count = 0;
    keys.txn.set_holds_reads(false);
    intersect_up_to(keys, &sets, limit, &mut |_| {
        count += 1;
        Ok(count < limit)
    })?;
    reply.length(count);
    Ok(())
}
