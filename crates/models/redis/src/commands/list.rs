//! List commands.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `hold` and
//! `set_holds_reads` count memory against the request's limit. Tests such as `follows_redis_8_8` select the command's
//! *revision*, so that old log entries replay as before.

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::args::span;
use super::limits::{check_reply, reply_popped};
use super::read_all::whole;
use super::{Args, Done, Failure, Function, Stop, commands};
use crate::collections::{End, List};
use crate::keys::{Class, Keys};
use crate::layout::slot_of;
use crate::txn::Order;

commands! {
    for Function { group: "list", acl: "list" }

    /// Prepend one or multiple elements to a list
    "lpush" "key element..." => push {
        arity: -3, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Announces,
        added: DataTypes, since: "1.0.0",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple \
                     arguments",
    }

    /// Append one or multiple elements to a list
    "rpush" "key element..." => push {
        arity: -3, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Announces,
        added: DataTypes, since: "1.0.0",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple \
                     arguments",
    }

    /// Prepend an element to a list, only if the list exists
    "lpushx" "key element..." => push_if_there {
        arity: -3, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Announces,
        added: DataTypes, since: "2.2.0",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple \
                     arguments",
    }

    /// Append an element to a list, only if the list exists
    "rpushx" "key element..." => push_if_there {
        arity: -3, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Announces,
        added: DataTypes, since: "2.2.0",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple \
                     arguments",
    }

    /// Remove and get the first elements in a list
    "lpop" "key [count:int@6.2.0]" => pop {
        arity: -2, flags: "write fast", keys: &[key(1, "RW access delete")], frees: Always, returns_data: Always,
        order: Plain,
        corrections: &[LongElements],
        added: DataTypes, since: "1.0.0", complexity: "O(N) where N is the number of elements returned",
    }

    /// Remove and get the last elements in a list
    "rpop" "key [count:int@6.2.0]" => pop {
        arity: -2, flags: "write fast", keys: &[key(1, "RW access delete")], frees: Always, returns_data: Always,
        order: Plain,
        corrections: &[LongElements],
        added: DataTypes, since: "1.0.0", complexity: "O(N) where N is the number of elements returned",
    }

    /// Pop elements from a list
    "lmpop" "numkeys:int key... where(LEFT | RIGHT) [COUNT count:int]" => pop_first {
        arity: -4, flags: "write movablekeys", keys: &[counted(1, "RW access delete")], frees: Always,
        returns_data: Always, order: Plain,
        corrections: &[LongElements],
        added: DataTypes, since: "7.0.0",
        complexity: "O(N+M) where N is the number of provided keys and M is the number of elements returned",
    }

    /// Pop an element from a list, push it to another list and return it
    "lmove" "source:key destination:key#1 wherefrom(LEFT | RIGHT) whereto(LEFT | RIGHT)" => move_between {
        arity: 5, flags: "write denyoom", keys: &[key(1, "RW access delete"), key(2, "RW insert")],
        returns_data: Always, order: Announces,
        corrections: &[LongElements],
        added: DataTypes, since: "6.2.0", complexity: "O(1)",
    }

    /// Remove the last element in a list, prepend it to another list and return it
    "rpoplpush" "source:key destination:key#1" => move_right_to_left {
        arity: 3, flags: "write denyoom", keys: &[key(1, "RW access delete"), key(2, "RW insert")],
        returns_data: Always, order: Announces,
        corrections: &[LongElements],
        added: DataTypes, since: "1.2.0", complexity: "O(1)",
    }

    /// Set the value of an element in a list by its index
    "lset" "key index:int element" => set {
        arity: 4, flags: "write denyoom", keys: &[key(1, "RW update")], order: Announces,
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the length of the list. Setting either the first or the last element of the \
                     list is O(1)",
    }

    /// Insert an element before or after another element in a list
    "linsert" "key where(BEFORE | AFTER) pivot element" => insert {
        arity: 5, flags: "write denyoom", keys: &[key(1, "RW insert")], order: Announces,
        added: DataTypes, since: "2.2.0",
        complexity: "O(N) where N is the number of elements to traverse before seeing the value pivot. This means \
                     that inserting somewhere on the left end on the list (head) can be considered O(1) and \
                     inserting somewhere on the right end (tail) is O(N)",
    }

    /// Remove elements from a list
    "lrem" "key count:int element" => remove {
        arity: 4, flags: "write", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
        added: DataTypes, since: "1.0.0",
        complexity: "O(N+M) where N is the length of the list and M is the number of elements removed",
    }

    /// Trim a list to the specified range
    "ltrim" "key start:int stop:int" => trim {
        arity: 4, flags: "write", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the number of elements to be removed by the operation",
    }

    /// Get the length of a list
    "llen" "key" => length {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Get a range of elements from a list
    "lrange" "key start:int stop:int" => whole {
        arity: 4, flags: "readonly", keys: &[key(1, "RO access")], has_parts: true,
        added: DataTypes, since: "1.0.0",
        complexity: "O(S+N) where S is the distance of start offset from HEAD for small lists, from nearest end \
                     (HEAD or TAIL) for large lists; and N is the number of elements in the specified range",
    }

    /// Get an element from a list by its index
    "lindex" "key index:int" => index {
        arity: 3, flags: "readonly", keys: &[key(1, "RO access")],
        added: DataTypes, since: "1.0.0",
        complexity: "O(N) where N is the number of elements to traverse to get to the element at index. This makes \
                     asking for the first or the last element of the list O(1)",
    }

    /// Return the index of matching elements on a list
    "lpos" "key element [RANK rank:int] [COUNT num-matches:int] [MAXLEN len:int]" => position {
        arity: -3, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis88Results],
        added: DataTypes, since: "6.0.6",
        complexity: "O(N) where N is the number of elements in the list, for the average case. When searching for \
                     elements near the head or the tail of the list, or when the MAXLEN option is provided, the \
                     command may run in constant time",
    }
}

/// The end that a command is named after.
fn end_of(args: &Args<'_>) -> End {
    match args.get(0) {
        Ok(name)
            if name
                .first()
                .is_some_and(|first| first.eq_ignore_ascii_case(&b'r')) =>
        {
            End::Right
        }
        _ => End::Left,
    }
}

pub(super) fn end_at(args: &Args<'_>, at: usize) -> Result<End, Failure> {
    if args.is(at, "left") {
        Ok(End::Left)
    } else if args.is(at, "right") {
        Ok(End::Right)
    } else {
        Err(Failure::SYNTAX)
    }
}

fn push_event(end: End) -> &'static str {
    match end {
        End::Left => "lpush",
        End::Right => "rpush",
    }
}

pub(super) fn pop_event(end: End) -> &'static str {
    match end {
        End::Left => "lpop",
        End::Right => "rpop",
    }
}

fn push(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut list = keys.open::<List>(key)?;
    list.value
        .push(keys, slot_of(key), end_of(args), args.from(2).iter().cloned())?;
    reply.length(list.value.len());
    keys.close_with(key, list, Class::List, push_event(end_of(args)));
    Ok(())
}

fn push_if_there(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if keys.read::<List>(args.get(1)?)?.len() == 0 {
        reply.int(0);
        return Ok(());
    }
    push(keys, args, reply)
}

fn pop(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let count = match args.len() {
        2 => None,
        3 => Some(args.positive(2)?),
        _ => return Err(args.wrong_number().into()),
    };
    let mut list = keys.open::<List>(key)?;
    if !list.was_there() {
        match count {
            None => reply.nil(),
            Some(_) => reply.nil_array(),
        }
        return Ok(());
    }
    match count {
        None => pop_one(keys, &mut list.value, end_of(args), reply)?,
        Some(count) => pop_many(keys, &mut list.value, end_of(args), count, reply)?,
    }
    if count != Some(0) {
        keys.close_with(key, list, Class::List, pop_event(end_of(args)));
    }
    Ok(())
}

/// Pops an element and replies with it.
pub(super) fn pop_one(keys: &mut Keys<'_, '_>, list: &mut List, end: End, reply: &mut ReplyWriter) -> Done {
    let element = list.pop(keys, end)?;
    reply_popped(keys, reply, &element);
    Ok(())
}

/// Pops up to `count` elements and replies with them.
fn pop_many(
    keys: &mut Keys<'_, '_>,
    list: &mut List,
    end: End,
    count: u64,
    reply: &mut ReplyWriter,
) -> Result<(), Stop> {
    let count = count.min(list.len());
    reply.array(count as usize);
    list.pop_many(keys, (end, count), |keys, element| {
        reply_popped(keys, reply, element);
        Ok(check_reply(reply)?)
    })
}

/// Parses the keys, the end and the count of LMPOP.
pub(super) fn parse_multi_pop<'a>(args: &Args<'a>) -> Result<(&'a [Bytes], End, u64), Failure> {
    let (lists, at) = args.counted_keys(1)?;
    Ok((lists, end_at(args, at)?, args.count_option(at + 1)?))
}

/// LMPOP: from the first of the lists that is not empty.
pub(super) fn pop_first(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (lists, end, count) = parse_multi_pop(args)?;
    for key in lists {
        let mut list = keys.open::<List>(key)?;
        if list.was_there() {
            reply.array(2);
            reply.bulk(key);
            pop_many(keys, &mut list.value, end, count, reply)?;
            keys.close_with(key, list, Class::List, pop_event(end));
            return Ok(());
        }
    }
    reply.nil_array();
    Ok(())
}

pub(super) fn move_between(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let ends = (end_at(args, 3)?, end_at(args, 4)?);
    move_element(keys, args, ends, reply)
}

pub(super) fn move_right_to_left(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    move_element(keys, args, (End::Right, End::Left), reply)
}

fn move_element(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    (from_end, to_end): (End, End),
    reply: &mut ReplyWriter,
) -> Done {
    let (from, to) = (args.get(1)?, args.get(2)?);
    let mut source = keys.open::<List>(from)?;
    if !source.was_there() {
        reply.nil();
        return Ok(());
    }
    let element = source.value.pop(keys, from_end)?;
    reply_popped(keys, reply, &element);
    if from == to {
        source.value.push(keys, slot_of(to), to_end, [element])?;
        keys.notify(Class::List, push_event(to_end), to);
        keys.close_with(from, source, Class::List, pop_event(from_end));
        return Ok(());
    }
    let mut target = keys.open::<List>(to)?;
    target.value.push(keys, slot_of(to), to_end, [element])?;
    keys.close_with(to, target, Class::List, push_event(to_end));
    keys.close_with(from, source, Class::List, pop_event(from_end));
    Ok(())
}

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut list = keys.open::<List>(key)?;
    if !list.was_there() {
        return Err(Failure::NO_SUCH_KEY.into());
    }
    let index = place(args.int(2)?, list.value.len()).ok_or(Failure::OUT_OF_RANGE)?;
    list.value.set(keys, slot_of(key), index, args.get(3)?.clone())?;
    keys.close_with(key, list, Class::List, "lset");
    reply.ok();
    Ok(())
}

fn insert(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let after = if args.is(2, "after") {
        1
    } else if args.is(2, "before") {
        0
    } else {
        return Err(Failure::SYNTAX.into());
    };
    let mut list = keys.open::<List>(key)?;
    if !list.was_there() {
        reply.int(0);
        return Ok(());
    }
    let length = list.value.len();
    keys.txn.set_holds_reads(false);
    let Some(pivot) = find(keys, &list.value, args.get(3)?)? else {
        reply.int(-1);
        return Ok(());
    };
    let element = args.get(4)?.clone();
    list.value.insert(keys, slot_of(key), pivot + after, element)?;
    reply.length(length + 1);
    keys.close_with(key, list, Class::List, "linsert");
    Ok(())
}

/// The first index whose element equals `wanted`.
fn find(keys: &Keys<'_, '_>, list: &List, wanted: &[u8]) -> Result<Option<u64>, Stop> {
    let mut passed = 0;
    let is_absent = list.visit(keys, (0..list.len(), Order::Ascending), |element| {
        passed += 1;
        element != wanted
    })?;
    Ok((!is_absent).then(|| passed - 1))
}

/// LREM: from the left, from the right if the count is negative, or all if it is 0.
fn remove(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, count) = (args.get(1)?, args.int(2)?);
    let wanted = args.get(3)?;
    let mut list = keys.open::<List>(key)?;
    let order = if count < 0 {
        Order::Descending
    } else {
        Order::Ascending
    };
    let most = if count == 0 {
        u64::MAX
    } else {
        count.unsigned_abs()
    };
    let removed = list.value.remove_equal(keys, wanted, (order, most))?;
    reply.length(removed);
    if removed > 0 {
        keys.close_with(key, list, Class::List, "lrem");
    }
    Ok(())
}

fn trim(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, start, end) = (args.get(1)?, args.int(2)?, args.int(3)?);
    let mut list = keys.open::<List>(key)?;
    if list.was_there() {
        let range = span(start, end, list.value.len());
        list.value.keep(keys, range)?;
        keys.close_with(key, list, Class::List, "ltrim");
    }
    reply.ok();
    Ok(())
}

fn length(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.length(keys.read::<List>(args.get(1)?)?.len());
    Ok(())
}

fn index(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let list = keys.read::<List>(args.get(1)?)?;
    if list.len() == 0 {
        reply.nil();
        return Ok(());
    }
    match place(args.int(2)?, list.len()) {
        Some(index) => reply.bulk(&list.get(keys, index)?),
        None => reply.nil(),
    }
    Ok(())
}

/// LPOS: with COUNT the indices of several matches, otherwise one.
fn position(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (mut rank, mut count, mut longest) = (1, None, 0);
    let mut at = 3;
    while at < args.len() {
        let has_value = at + 1 < args.len();
        if args.is(at, "rank") && has_value {
            rank = if keys.follows_redis_8_8() {
                args.symmetric(at + 1)?
            } else {
                args.int(at + 1)?
            };
            if rank == 0 {
                return Err(Failure::new(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                     or use negative to start from the end of the list",
                )
                .into());
            }
        } else if args.is(at, "count") && has_value {
            count = Some(args.at_least(at + 1, 0, "ERR COUNT can't be negative")?);
        } else if args.is(at, "maxlen") && has_value {
            longest = args.at_least(at + 1, 0, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(Failure::SYNTAX.into());
        }
        at += 2;
    }
    let list = keys.read::<List>(args.get(1)?)?;
    let length = list.len();
    let order = if rank < 0 {
        Order::Descending
    } else {
        Order::Ascending
    };
    let looked_at = if longest == 0 { length } else { longest.min(length) };
    let most = match count {
        None => 1,
        Some(0) => u64::MAX,
        Some(count) => count,
    };
    let (wanted, range) = (
        &args.get(2)?[..],
        if rank < 0 {
            length - looked_at..length
        } else {
            0..looked_at
        },
    );
    let (mut passed, mut matches, mut found, mut held) = (0, 0, Vec::new(), Ok(()));
    keys.txn.set_holds_reads(false);
    list.visit(keys, (range, order), |element| {
        passed += 1;
        matches += u64::from(element == wanted);
        if element == wanted && matches >= rank.unsigned_abs() {
            held = keys.txn.hold(2 * size_of::<u64>());
            found.push(if rank < 0 { length - passed } else { passed - 1 });
        }
        held.is_ok() && (found.len() as u64) < most
    })?;
    held?;
    match (count, found.first()) {
        (None, None) => reply.nil(),
        (None, Some(first)) => reply.length(*first),
        (Some(_), _) => {
            reply.array(found.len());
            found.into_iter().for_each(|index| reply.length(index));
        }
    }
    Ok(())
}

/// Resolves an index argument; a negative one counts from the end. `None` if it is out of range.
fn place(index: i64, length: u64) -> Option<u64> {
    let index = if index < 0 {
        length.checked_sub(index.unsigned_abs())?
    } else {
        index.unsigned_abs()
    };
    (index < length).then_some(index)
}
