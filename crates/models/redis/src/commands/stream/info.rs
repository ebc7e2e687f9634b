//! XINFO, which describes a stream, its consumer groups and their consumers.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `follows_redis_8` select the command's *revision*, so that old log entries replay as before.

use quorate_proto::ReplyWriter;

use super::{
    at_most, bad_options, named_group, put_all, put_entries, put_entry, put_help, put_id, subcommand,
};
use crate::collections::stream::{Consumer, Group, Id, Stream};
use crate::commands::limits::allow_two_entries;
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;
use crate::txn::Order;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// A container for stream introspection commands
    "xinfo" => run {
        arity: -2, acl: "", corrections: &[Corrections, Redis8Behavior, LongElements],
        added: Queues, since: "5.0.0", complexity: "Depends on subcommand.",
    }

    /// List the consumers in a consumer group
    "xinfo|consumers" "key groupname" {
        arity: 4, flags: "readonly", keys: &[key(2, "RO access")], tips: "nondeterministic_output",
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// List the consumer groups of a stream
    "xinfo|groups" "key" {
        arity: 3, flags: "readonly", keys: &[key(2, "RO access")],
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Show helpful text about the different subcommands
    "xinfo|help" {
        arity: 2, flags: "loading stale", added: Queues, since: "5.0.0", complexity: "O(1)",
    }

    /// Get information about a stream
    "xinfo|stream" "key [FULL full([COUNT count:int])]" {
        arity: -3, flags: "readonly", keys: &[key(2, "RO access")],
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }
}

const HELP: &[&str] = &[
    "XINFO STREAM <key> [FULL [COUNT <count>]]",
    "    Describes a stream. FULL adds entries, groups and what is pending: 10 of each, or the count; 0 is all.",
    "XINFO GROUPS <key>",
    "    Lists the groups of a stream.",
    "XINFO CONSUMERS <key> <group>",
    "    Lists the consumers of a group.",
];

/// The default COUNT of FULL.
const SHOWN: i64 = 10;
/// Streams have no radix tree here. XINFO reports its size as if each of its keys held this many entries.
const ENTRIES_PER_KEY: u64 = 100;

fn run(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let name = subcommand(args, COMMANDS)?;
    if name == "help" {
        return put_help(reply, HELP);
    }
    let stream = keys.stream(args.get(2)?)?.ok_or(Failure::NO_SUCH_KEY)?.value;
    match (name, args.len()) {
        ("groups", _) => groups(keys, &stream, reply),
        ("consumers", _) => consumers(keys, &stream, &named_group(keys, &stream, args)?, reply),
        (_, 3) => brief(keys, &stream, reply),
        (_, 4) if args.is(3, "full") => full(keys, &stream, at_most(SHOWN), reply),
        (_, 6) if args.is(3, "full") && args.is(4, "count") => {
            let count = args.int(5)?;
            full(
                keys,
                &stream,
                at_most(if count < 0 { SHOWN } else { count }),
                reply,
            )
        }
        _ => Err(bad_options(args)?.into()),
    }
}

/// Writes the name of a field, whose value is to follow.
fn field<'r>(reply: &'r mut ReplyWriter, name: &str) -> &'r mut ReplyWriter {
    reply.bulk(name.as_bytes());
    reply
}

/// Begins a reply of XINFO STREAM with the fields that both its forms have. `more` fields are to follow.
fn put_counts(keys: &Keys<'_, '_>, stream: &Stream, more: usize, reply: &mut ReplyWriter) -> Done {
    reply.map(more + if keys.follows_redis_8() { 13 } else { 7 });
    let length = stream.entries.len();
    let tree_keys = length.div_ceil(ENTRIES_PER_KEY);
    field(reply, "length").length(length);
    field(reply, "radix-tree-keys").length(tree_keys);
    field(reply, "radix-tree-nodes").length(tree_keys + 1);
    put_id(field(reply, "last-generated-id"), stream.history.last_id);
    put_id(field(reply, "max-deleted-entry-id"), stream.history.deleted_id);
    field(reply, "entries-added").int(stream.history.added);
    let first = stream.entries.first().unwrap_or(Id::ZERO);
    put_id(field(reply, "recorded-first-entry-id"), first);
    if keys.follows_redis_8() {
        let (idempotence, (producers, messages)) = (stream.idempotence, stream.remembered(keys)?);
        field(reply, "idmp-duration").int(idempotence.duration_s.into());
        field(reply, "idmp-maxsize").int(idempotence.messages_max.into());
        field(reply, "pids-tracked").length(producers);
        field(reply, "iids-tracked").length(messages);
        field(reply, "iids-added").length(idempotence.added);
        field(reply, "iids-duplicates").length(idempotence.duplicates);
    }
    Ok(())
}

/// Writes a group's last delivered id, entries read and lag.
fn put_progress(keys: &Keys<'_, '_>, stream: &Stream, group: &Group, reply: &mut ReplyWriter) {
    let added = stream.history.added;
    let known = stream.added_through(group.last_id);
    let read = if keys.is_corrected() {
        // The group's own count may have been written by the first revision of XREADGROUP, which got it wrong after
        // trimming.
        known.or(group.read.filter(|_| stream.is_whole_after(group.last_id)))
    } else {
        group
            .read
            .filter(|_| added != 0 && !stream.has_holes_from(group.last_id))
            .or(known)
    };
    let lag = if keys.follows_redis_8() {
        stream.lag_of(group)
    } else {
        read.map(|read| added.wrapping_sub(read))
    };
    put_id(field(reply, "last-delivered-id"), group.last_id);
    for (name, count) in [("entries-read", group.read), ("lag", lag)] {
        match count {
            Some(count) => field(reply, name).int(count),
            None => field(reply, name).nil(),
        }
    }
}

fn brief(keys: &Keys<'_, '_>, stream: &Stream, reply: &mut ReplyWriter) -> Done {
    allow_two_entries(keys, reply);
    put_counts(keys, stream, 3, reply)?;
    field(reply, "groups").length(stream.group_count());
    for (name, order) in [
        ("first-entry", Order::Ascending),
        ("last-entry", Order::Descending),
    ] {
        match stream.range(keys, Id::ZERO..=Id::MAX, order).next().transpose()? {
            Some((id, fields)) => put_entry(field(reply, name), id, fields)?,
            None => field(reply, name).nil(),
        }
    }
    Ok(())
}

fn full(keys: &Keys<'_, '_>, stream: &Stream, count: usize, reply: &mut ReplyWriter) -> Done {
    let is_redis_8 = keys.follows_redis_8();
    let put_pending = |reply: &mut ReplyWriter, group: &Group, consumer: Option<&Consumer>| {
        let queue = consumer.map_or(&group.pending, |consumer| &consumer.pending);
        field(reply, "pel-count").length(queue.len());
        if is_redis_8 && consumer.is_none() {
            field(reply, "nacked-count").length(group.claims.released);
        }
        let pending = stream.deliveries(keys, group, consumer, Id::ZERO..=Id::MAX);
        put_all(
            field(reply, "pending"),
            pending.take(count),
            |reply, (id, delivery)| {
                reply.array(if consumer.is_some() { 3 } else { 4 });
                put_id(reply, id);
                if consumer.is_none() {
                    reply.bulk(delivery.consumer.as_deref().unwrap_or_default());
                }
                reply.length(delivery.shown_ms());
                reply.int(delivery.count.cast_signed());
                Ok(())
            },
        )
    };
    put_counts(keys, stream, 2, reply)?;
    let entries = stream.range(keys, Id::ZERO..=Id::MAX, Order::Ascending);
    put_entries(field(reply, "entries"), entries.take(count))?;
    put_all(field(reply, "groups"), stream.groups(keys), |reply, group| {
        reply.map(7 + usize::from(is_redis_8));
        field(reply, "name").bulk(&group.name);
        put_progress(keys, stream, &group, reply);
        put_pending(reply, &group, None)?;
        put_all(
            field(reply, "consumers"),
            stream.consumers(keys, &group),
            |reply, consumer| {
                reply.map(4 + usize::from(is_redis_8));
                field(reply, "name").bulk(&consumer.name);
                field(reply, "seen-time").length(consumer.seen_ms);
                if is_redis_8 {
                    field(reply, "active-time").int(consumer.active_ms.map_or(-1, u64::cast_signed));
                }
                put_pending(reply, &group, Some(&consumer))
            },
        )
    })
}

fn groups(keys: &Keys<'_, '_>, stream: &Stream, reply: &mut ReplyWriter) -> Done {
    put_all(reply, stream.groups(keys), |reply, group| {
        reply.map(6);
        field(reply, "name").bulk(&group.name);
        field(reply, "consumers").length(group.consumer_count);
        field(reply, "pending").length(group.pending.len());
        put_progress(keys, stream, &group, reply);
        Ok(())
    })
}

fn consumers(keys: &Keys<'_, '_>, stream: &Stream, group: &Group, reply: &mut ReplyWriter) -> Done {
    put_all(reply, stream.consumers(keys, group), |reply, consumer| {
        reply.map(3 + usize::from(keys.follows_redis_8()));
        field(reply, "name").bulk(&consumer.name);
        field(reply, "pending").length(consumer.pending.len());
        field(reply, "idle").length(keys.now_ms().saturating_sub(consumer.seen_ms));
        if keys.follows_redis_8() {
            let inactive_ms = consumer
                .active_ms
                .map(|at_ms| keys.now_ms().saturating_sub(at_ms));
            field(reply, "inactive").int(inactive_ms.map_or(-1, u64::cast_signed));
        }
        Ok(())
    })
}
