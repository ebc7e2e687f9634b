//! XGROUP, which creates, changes and removes a stream's consumer groups and consumers. In this file, `read` is a
//! group's count of entries read (ENTRIESREAD).
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `follows_redis_8` select the command's *revision*, so that old log entries replay as before.

use quorate_proto::ReplyWriter;

use super::{bad_options, check_name, close_group, consumer_or_new, ids, named_group, put_help, subcommand};
use crate::collections::Opened;
use crate::collections::stream::{Group, Stream};
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::{Class, Keys};

commands! {
    for Function { group: "stream", acl: "stream" }

    /// A container for consumer groups commands
    "xgroup" => run {
        arity: -2, acl: "", writes: true, frees: If(|args| args.is(1, "destroy") || args.is(1, "delconsumer")),
        order: Announces,
        corrections: &[Redis8Behavior],
        added: Queues, since: "5.0.0", complexity: "Depends on subcommand.",
    }

    /// Create a consumer group.
    "xgroup|create" "key groupname id(id | new_id:$) [MKSTREAM] [ENTRIESREAD entries_read:int]" {
        arity: -5, flags: "write denyoom", keys: &[key(2, "RW insert")], order: Announces,
        added: Queues, since: "5.0.0", complexity: "O(1)",
    }

    /// Create a consumer in a consumer group.
    "xgroup|createconsumer" "key groupname consumername" {
        arity: 5, flags: "write denyoom", keys: &[key(2, "RW insert")], order: Announces,
        added: Queues, since: "6.2.0", complexity: "O(1)",
    }

    /// Delete a consumer from a consumer group.
    "xgroup|delconsumer" "key groupname consumername" {
        arity: 5, flags: "write", keys: &[key(2, "RW delete")], order: Announces,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Destroy a consumer group.
    "xgroup|destroy" "key groupname" {
        arity: 4, flags: "write", keys: &[key(2, "RW delete")], order: Announces,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Show helpful text about the different subcommands
    "xgroup|help" {
        arity: 2, flags: "loading stale", added: Queues, since: "5.0.0", complexity: "O(1)",
    }

    /// Set a consumer group to an arbitrary last delivered ID value.
    "xgroup|setid" "key groupname id(id | new_id:$) [ENTRIESREAD entries_read:int]" {
        arity: -5, flags: "write", keys: &[key(2, "RW update")], added: Queues, since: "5.0.0", complexity: "O(1)",
        order: Announces,
    }
}

const HELP: &[&str] = &[
    "XGROUP CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "    Adds a group that reads the entries behind the id. MKSTREAM adds the stream too, if it is missing.",
    "XGROUP SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "    Lets a group go on behind another id.",
    "XGROUP DESTROY <key> <group>",
    "    Removes a group with its consumers.",
    "XGROUP CREATECONSUMER <key> <group> <consumer>",
    "    Adds a consumer to a group.",
    "XGROUP DELCONSUMER <key> <group> <consumer>",
    "    Removes a consumer. Its entries are no longer pending.",
];

fn run(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let name = subcommand(args, COMMANDS)?;
    if name == "help" {
        return put_help(reply, HELP);
    }
    let (mut creates_stream, mut read) = (false, None);
    let mut at = 5;
    while at < args.len() {
        if name == "create" && args.is(at, "mkstream") {
            creates_stream = true;
        } else if args.is(at, "entriesread") && at + 1 < args.len() {
            at += 1;
            read = Group::known(args.int(at)?);
            if read.is_some_and(i64::is_negative) {
                return Err(Failure::new("ERR value for ENTRIESREAD must be positive or -1").into());
            }
        } else {
            return Err(bad_options(args)?.into());
        }
        at += 1;
    }
    let opened = keys.open::<Stream>(args.get(2)?)?;
    if !opened.was_there() && !creates_stream {
        return Err(Failure::new(
            "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
             MKSTREAM option to create an empty stream automatically.",
        )
        .into());
    }
    if keys.follows_redis_8() {
        read = read.map(|read| read.min(opened.value.history.added));
    }
    match name {
        "create" => create(keys, args, reply, opened, read),
        "setid" => set_id(keys, args, reply, opened, read),
        "destroy" => destroy(keys, args, reply, opened),
        "createconsumer" => create_consumer(keys, args, reply, opened),
        _ => delete_consumer(keys, args, reply, opened),
    }
}

fn create(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    opened: Opened<Stream>,
    read: Option<i64>,
) -> Done {
    if args.len() > 8 {
        return Err(bad_options(args)?.into());
    }
    let (key, name) = (args.get(2)?, args.get(3)?);
    let last_id = match &args.get(4)?[..] {
        b"$" => opened.value.history.last_id,
        text => ids::exact(text)?,
    };
    check_name(name)?;
    if opened.value.group(keys, name)?.is_some() {
        return Err(Failure::new("BUSYGROUP Consumer Group name already exists").into());
    }
    let group = Group::new(name.clone(), last_id, read);
    close_group(keys, key, opened, group, None)?;
    keys.notify(Class::Stream, "xgroup-create", key);
    reply.ok();
    Ok(())
}

fn set_id(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    opened: Opened<Stream>,
    read: Option<i64>,
) -> Done {
    let (key, mut group) = (args.get(2)?, named_group(keys, &opened.value, args)?);
    if args.len() > 7 {
        return Err(bad_options(args)?.into());
    }
    group.last_id = match &args.get(4)?[..] {
        b"$" => opened.value.history.last_id,
        text => ids::bound(text, 0)?,
    };
    group.read = read;
    keys.notify(Class::Stream, "xgroup-setid", key);
    reply.ok();
    close_group(keys, key, opened, group, None)
}

fn destroy(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    mut opened: Opened<Stream>,
) -> Done {
    let (key, group) = (args.get(2)?, opened.value.group(keys, args.get(3)?)?);
    reply.int(group.is_some().into());
    if let Some(group) = group {
        opened.value.remove_group(keys, group)?;
        keys.notify(Class::Stream, "xgroup-destroy", key);
        keys.close_stream(key, opened)?;
    }
    Ok(())
}

fn create_consumer(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    opened: Opened<Stream>,
) -> Done {
    let group = named_group(keys, &opened.value, args)?;
    let consumer = consumer_or_new(keys, &opened.value, &group, args.get(4)?)?;
    reply.int(consumer.is_new.into());
    if consumer.is_new {
        close_group(keys, args.get(2)?, opened, group, Some(consumer))?;
    }
    Ok(())
}

fn delete_consumer(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    mut opened: Opened<Stream>,
) -> Done {
    let (key, mut group) = (args.get(2)?, named_group(keys, &opened.value, args)?);
    let Some(consumer) = opened.value.consumer(keys, &group, args.get(4)?)? else {
        reply.int(0);
        return Ok(());
    };
    reply.length(consumer.pending.len());
    opened.value.remove_consumer(keys, &mut group, consumer)?;
    keys.notify(Class::Stream, "xgroup-delconsumer", key);
    close_group(keys, key, opened, group, None)
}
