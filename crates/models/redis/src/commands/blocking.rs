//! The non-blocking part of BLPOP and the other blocking commands: each takes an element if there is one, and
//! replies nil otherwise, as inside MULTI.
//!
//! A log entry cannot wait. So the server blocks the client, and sends the command again when a key has
//! changed.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::{Args, Done, Failure, Function, commands, list, sorted_set, unmark, unmarked};
use crate::collections::{End, List};
use crate::keys::{Class, Keys};
use crate::text::decimal;
use crate::txn::Order;

commands! {
    for Function { group: "list", acl: "list" }

    /// Remove and get the first element in a list, or block until one is available
    "blpop" "key... timeout:float" => pop_element {
        arity: -3, flags: "write blocking", keys: &[key_range(1, -2, 1, "RW access delete")], frees: Always,
        order: Plain,
        corrections: &[LongElements],
        added: Queues, since: "2.0.0",
        complexity: "O(N+M), N being the number of keys and M that of the elements returned",
    }

    /// Remove and get the last element in a list, or block until one is available
    "brpop" "key... timeout:float" => pop_element {
        arity: -3, flags: "write blocking", keys: &[key_range(1, -2, 1, "RW access delete")], frees: Always,
        order: Plain,
        corrections: &[LongElements],
        added: Queues, since: "2.0.0",
        complexity: "O(N+M), N being the number of keys and M that of the elements returned",
    }

    /// Pop an element from a list, push it to another list and return it; or block until one is available
    "blmove" "source:key destination:key#1 wherefrom(LEFT | RIGHT) whereto(LEFT | RIGHT) timeout:float" => move_between {
        arity: 6, flags: "write denyoom blocking", keys: &[key(1, "RW access delete"), key(2, "RW insert")],
        order: Announces,
        corrections: &[LongElements],
        added: Queues, since: "6.2.0", complexity: "O(1)",
    }

    /// Pop an element from a list, push it to another list and return it; or block until one is available
    "brpoplpush" "source:key destination:key#1 timeout:float" => move_right_to_left {
        arity: 4, flags: "write denyoom blocking", keys: &[key(1, "RW access delete"), key(2, "RW insert")],
        order: Announces,
        corrections: &[LongElements],
        added: Queues, since: "2.2.0", complexity: "O(1)",
    }

    /// Pop elements from a list, or block until one is available
    "blmpop" "timeout:float numkeys:int key... where(LEFT | RIGHT) [COUNT count:int]" => pop_elements {
        arity: -5, flags: "write blocking movablekeys", keys: &[counted(2, "RW access delete")], frees: Always,
        order: Plain,
        corrections: &[LongElements],
        added: Queues, since: "7.0.0",
        complexity: "O(N+M), N being the number of keys and M that of the elements returned",
    }

    /// Remove and return the member with the lowest score from one or more sorted sets, or block until one is available
    "bzpopmin" "key... timeout:float" => pop_member {
        arity: -3, flags: "write blocking fast", group: "sorted-set", acl: "sortedset",
        keys: &[key_range(1, -2, 1, "RW access delete")], frees: Always, corrections: &[Corrections, LongElements], order: Plain,
        added: Queues, since: "5.0.0",
        complexity: "O(N+M), N being the number of keys and M that of the elements returned",
    }

    /// Remove and return the member with the highest score from one or more sorted sets, or block until one is
    /// available
    "bzpopmax" "key... timeout:float" => pop_member {
        arity: -3, flags: "write blocking fast", group: "sorted-set", acl: "sortedset",
        keys: &[key_range(1, -2, 1, "RW access delete")], frees: Always, corrections: &[Corrections, LongElements], order: Plain,
        added: Queues, since: "5.0.0",
        complexity: "O(N+M), N being the number of keys and M that of the elements returned",
    }

    /// Remove and return members with scores in a sorted set or block until one is available
    "bzmpop" "timeout:float numkeys:int key... where(MIN | MAX) [COUNT count:int]" => pop_members {
        arity: -5, flags: "write blocking movablekeys", group: "sorted-set", acl: "sortedset",
        keys: &[counted(2, "RW access delete")], frees: Always, corrections: &[Corrections, LongElements], order: Plain,
        added: Queues, since: "7.0.0",
        complexity: "O(N+M), N being the number of keys and M that of the elements returned",
    }
}

/// The timeout of a blocking command on lists or sorted sets, rounded up to milliseconds; 0 means forever.
/// `None` for any other command, and if the arguments are invalid.
#[must_use]
pub fn timeout_ms(args: &[Bytes]) -> Option<u64> {
    // A leader sees the command as it will be logged. Its name may then end in a mark that selects a later version of
    // its behavior.
    if args.first().is_some_and(|name| unmarked(name).len() < name.len()) {
        let mut sent = args.to_vec();
        unmark(&mut sent);
        return timeout_ms(&sent);
    }
    let args = Args(args);
    let spec = COMMANDS.iter().find(|spec| args.is(0, spec.name))?;
    if !spec.arity_fits(args.len()) {
        return None;
    }
    check(&args).ok()
}

/// Checks the arguments in Redis's order, which has the timeout last. Returns the timeout.
fn check(args: &Args<'_>) -> Result<u64, Failure> {
    let mut at = args.len() - 1;
    if args.is(0, "blmove") {
        list::end_at(args, 3)?;
        list::end_at(args, 4)?;
    } else if args.is(0, "blmpop") {
        list::parse_multi_pop(&without_timeout(args))?;
        at = 1;
    } else if args.is(0, "bzmpop") {
        sorted_set::parse_multi_pop(&without_timeout(args))?;
        at = 1;
    }
    milliseconds(args.get(at)?)
}

fn milliseconds(seconds: &[u8]) -> Result<u64, Failure> {
    let seconds =
        decimal::argument(seconds).ok_or(Failure::new("ERR timeout is not a float or out of range"))?;
    let nearest = (seconds * 1000.0).round();
    // Redis truncates the milliseconds to a signed integer: a value just below 0 becomes 0, and one that is
    // too large becomes negative.
    if seconds < -0.001 || nearest >= i64::MAX as f64 {
        return Err(Failure::new("ERR timeout is negative"));
    }
    // Not `ceil`: the product for 2.007 is a little more than 2007.
    Ok(nearest as u64 + u64::from(seconds > 0.0 && nearest / 1000.0 < seconds))
}

/// Turns the arguments of BLMPOP or BZMPOP into those of LMPOP or ZMPOP: the timeout takes the place of the
/// name.
fn without_timeout<'a>(args: &Args<'a>) -> Args<'a> {
    Args(args.from(1))
}

/// The keys between the name and the timeout.
fn named_keys<'a>(args: &Args<'a>) -> &'a [Bytes] {
    &args.0[1..args.len() - 1]
}

/// BLPOP and BRPOP: from the first of the lists that is not empty.
fn pop_element(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check(args)?;
    let end = if args.is(0, "blpop") {
        End::Left
    } else {
        End::Right
    };
    for key in named_keys(args) {
        let mut list = keys.open::<List>(key)?;
        if list.was_there() {
            reply.array(2);
            reply.bulk(key);
            list::pop_one(keys, &mut list.value, end, reply)?;
            keys.close_with(key, list, Class::List, list::pop_event(end));
            return Ok(());
        }
    }
    reply.nil_array();
    Ok(())
}

fn move_between(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check(args)?;
    list::move_between(keys, args, reply)
}

fn move_right_to_left(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check(args)?;
    list::move_right_to_left(keys, args, reply)
}

fn pop_elements(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check(args)?;
    list::pop_first(keys, &without_timeout(args), reply)
}

/// BZPOPMIN and BZPOPMAX: from the first of the sets that is not empty.
fn pop_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check(args)?;
    let order = if args.is(0, "bzpopmin") {
        Order::Ascending
    } else {
        Order::Descending
    };
    for key in named_keys(args) {
        let begin = |reply: &mut ReplyWriter, _| {
            reply.array(3);
            reply.bulk(key);
        };
        if sorted_set::pop_from(keys, (key, order, 1), (reply, false), begin)? {
            return Ok(());
        }
    }
    reply.nil_array();
    Ok(())
}

fn pop_members(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check(args)?;
    sorted_set::pop_first(keys, &without_timeout(args), reply)
}
