//! Commands on keys of any type: DEL, EXPIRE, RENAME, COPY and the like.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `set_holds_reads(false)`
//! stops counting what is read against the request's memory limit.

use std::ops::Range;

use quorate_proto::{ExpireCondition, Op, Query, ReplyWriter};

use super::database::copy_target;
use super::time::Unit;
use super::{Args, Compact, Done, Failure, Function, Parsed, Stop, Words, commands};
use crate::collections::stream::Stream;
use crate::collections::{Collection, Hash, List, Members, Set, SortedSet};
use crate::encodings::is_old;
use crate::keys::{Class, Keys, Steps};
use crate::layout::{EncodingLevel, Kind, Stored, generations_of, slot_of};
use crate::txn::Order;

commands! {
    for Function { group: "generic", acl: "keyspace" }

    /// Delete a key
    "del" "key..." => delete {
        arity: -2, flags: "write", keys: &[keys_from(1, "RM delete")],
        tips: "request_policy:multi_shard response_policy:agg_sum", route: DeleteEach, frees: Always, order: Plain,
        ignores_strings: true,
        added: DataTypes, since: "1.0.0", complexity: "O(N), N being the number of keys",
    }

    /// Delete a key asynchronously in another thread. Otherwise it is just as DEL, but non blocking.
    "unlink" "key..." => delete {
        arity: -2, flags: "write fast", keys: &[keys_from(1, "RM delete")],
        tips: "request_policy:multi_shard response_policy:agg_sum", route: DeleteEach, frees: Always, order: Plain,
        ignores_strings: true,
        added: DataTypes, since: "4.0.0", complexity: "O(N), N being the number of keys",
    }

    /// Set a key's time to live in seconds
    "expire" "key seconds:int [condition(NX | XX | GT | LT)@7.0.0]" {
        arity: -3, flags: "write fast", keys: &[key(1, "RW update")],
        route: Short(|args, now_ms| expire(args, Unit::EX, now_ms)),
        frees: Always, order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Set a key's time to live in milliseconds
    "pexpire" "key milliseconds:int [condition(NX | XX | GT | LT)@7.0.0]" {
        arity: -3, flags: "write fast", keys: &[key(1, "RW update")],
        route: Short(|args, now_ms| expire(args, Unit::PX, now_ms)),
        frees: Always, order: Plain,
        added: DataTypes, since: "2.6.0", complexity: "O(1)",
    }

    /// Set the expiration for a key as a UNIX timestamp
    "expireat" "key unix-time-seconds:time [condition(NX | XX | GT | LT)@7.0.0]" {
        arity: -3, flags: "write fast", keys: &[key(1, "RW update")],
        route: Short(|args, now_ms| expire(args, Unit::EXAT, now_ms)),
        frees: Always, order: Plain,
        added: DataTypes, since: "1.2.0", complexity: "O(1)",
    }

    /// Set the expiration for a key as a UNIX timestamp specified in milliseconds
    "pexpireat" "key unix-time-milliseconds:time [condition(NX | XX | GT | LT)@7.0.0]" {
        arity: -3, flags: "write fast", keys: &[key(1, "RW update")],
        route: Short(|args, now_ms| expire(args, Unit::PXAT, now_ms)),
        frees: Always, order: Plain,
        added: DataTypes, since: "2.6.0", complexity: "O(1)",
    }

    /// Remove the expiration from a key
    "persist" "key" {
        arity: 2, flags: "write fast", keys: &[key(1, "RW update")], route: Short(persist), frees: Always, order: Plain,
        added: DataTypes, since: "2.2.0", complexity: "O(1)",
    }

    /// Rename a key
    "rename" "key newkey:key#1" => rename {
        arity: 3, flags: "write", keys: &[key(1, "RW access delete"), key(2, "OW update")], order: Announces,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Rename a key, only if the new key does not exist
    "renamenx" "key newkey:key#1" => rename_if_free {
        arity: 3, flags: "write fast", keys: &[key(1, "RW access delete"), key(2, "OW insert")], order: Announces,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Copy a key
    "copy" "source:key destination:key#1 [DB destination-db:int] [REPLACE]" => copy {
        arity: -3, flags: "write denyoom", keys: &[key(1, "RO access"), key(2, "OW update")],
        databases: Some(database_of_copy), order: Announces,
        reach: Some(|words| Reach::into_database(words, database_of_copy(&Args(words)).start)),
        added: DataTypes, since: "6.2.0",
        complexity: "O(N) worst case for collections, where N is the number of nested items. O(1) for string values",
    }

    /// Determine if a key exists
    "exists" "key..." => exists {
        arity: -2, flags: "readonly fast", keys: &[keys_from(1, "RO")],
        tips: "request_policy:multi_shard response_policy:agg_sum", route: CountEach, ignores_strings: true,
        added: DataTypes, since: "1.0.0", complexity: "O(N), N being the number of keys",
    }

    /// Alters the last access time of a key(s). Returns the number of existing keys specified.
    "touch" "key..." => exists {
        arity: -2, flags: "readonly fast", keys: &[keys_from(1, "RO")],
        tips: "request_policy:multi_shard response_policy:agg_sum", route: CountEach, ignores_strings: true,
        added: DataTypes, since: "3.2.1", complexity: "O(N), N being the number of keys",
    }

    /// Determine the type stored at key
    "type" "key" => type_of {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Get the time to live for a key in seconds
    "ttl" "key" => seconds_left {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Get the time to live for a key in milliseconds
    "pttl" "key" => milliseconds_left {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        added: DataTypes, since: "2.6.0", complexity: "O(1)",
    }

    /// Get the expiration Unix timestamp for a key
    "expiretime" "key" => deadline_seconds {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO access")], route: Short(ask_deadline),
        form: Form::DeadlineS,
        added: DataTypes, since: "7.0.0", complexity: "O(1)",
    }

    /// Get the expiration Unix timestamp for a key in milliseconds
    "pexpiretime" "key" => deadline_milliseconds {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO access")], route: Short(ask_deadline),
        added: DataTypes, since: "7.0.0", complexity: "O(1)",
    }

    /// Get a number that stands for what a key holds
    Fingerprint => fingerprint {
        arity: 2, added: DataTypes,
    }
}

fn delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    keys.txn.set_holds_reads(false);
    let mut removed = 0;
    for key in args.from(1) {
        if keys.delete(key)? {
            keys.notify(Class::Generic, "del", key);
            removed += 1;
        }
    }
    reply.int(removed);
    Ok(())
}

fn exists(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    keys.txn.set_holds_reads(false);
    let mut found = 0;
    for key in args.from(1) {
        found += i64::from(keys.find(key)?.is_some());
    }
    reply.int(found);
    Ok(())
}

fn fingerprint(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let fingerprint = keys.fingerprint(args.get(1)?)?;
    reply.bulk(&fingerprint.to_le_bytes());
    Ok(())
}

fn type_of(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let found = keys.find(args.get(1)?)?;
    reply.status(found.map_or("none", |stored| stored.kind.name()));
    Ok(())
}

// ---- deadlines ----

fn expire(args: &dyn Words, unit: Unit, now_ms: u64) -> Parsed {
    let condition = condition(args)?;
    Ok(Compact::Write(Op::Expire {
        key: args.shared(1),
        expiry: unit.expiry(args, 2, now_ms)?,
        condition,
    }))
}

fn condition(args: &dyn Words) -> Result<ExpireCondition, Failure> {
    let (mut none, mut some, mut later, mut earlier) = (false, false, false, false);
    for at in 3..args.count() {
        let option = if args.is(at, "nx") {
            &mut none
        } else if args.is(at, "xx") {
            &mut some
        } else if args.is(at, "gt") {
            &mut later
        } else if args.is(at, "lt") {
            &mut earlier
        } else {
            return Err([b"ERR Unsupported option ", &args.quoted(at)[..]].concat().into());
        };
        *option = true;
    }
    if none && (some || later || earlier) {
        return Err(Failure::new(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    Ok(match (later, earlier, some, none) {
        (true, true, ..) => {
            return Err(Failure::new(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }
        // XX adds nothing to GT, which never holds for a key without a deadline.
        (true, ..) => ExpireCondition::IfLater,
        (_, true, true, _) => ExpireCondition::IfSomeEarlier,
        (_, true, ..) => ExpireCondition::IfEarlier,
        (_, _, true, _) => ExpireCondition::IfSome,
        (.., true) => ExpireCondition::IfNone,
        _ => ExpireCondition::Always,
    })
}

fn persist(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Write(Op::Persist { key: args.shared(1) }))
}

fn ask_deadline(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Read(Query::Deadline { key: args.shared(1) }))
}

/// Replies with `of(deadline, now)`; -1 without a deadline, -2 without the key.
fn deadline(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    of: impl Fn(u64, u64) -> u64,
) -> Done {
    match keys.find(args.get(1)?)?.map(|stored| stored.deadline_ms) {
        None => reply.int(-2),
        Some(None) => reply.int(-1),
        Some(Some(deadline_ms)) => reply.length(of(deadline_ms, keys.now_ms())),
    }
    Ok(())
}

fn rounded_s(ms: u64) -> u64 {
    ms.saturating_add(500) / 1000
}

fn seconds_left(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    deadline(keys, args, reply, |deadline, now| {
        rounded_s(deadline.saturating_sub(now))
    })
}

fn milliseconds_left(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    deadline(keys, args, reply, u64::saturating_sub)
}

fn deadline_seconds(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    deadline(keys, args, reply, |deadline, _| rounded_s(deadline))
}

fn deadline_milliseconds(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    deadline(keys, args, reply, |deadline, _| deadline)
}

// ---- RENAME and COPY ----

fn rename(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (from, to) = (args.get(1)?, args.get(2)?);
    let stored = keys.find(from)?.ok_or(Failure::NO_SUCH_KEY)?;
    if from != to {
        give_name(keys, from, to, &stored)?;
    }
    reply.ok();
    Ok(())
}

fn rename_if_free(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (from, to) = (args.get(1)?, args.get(2)?);
    let stored = keys.find(from)?.ok_or(Failure::NO_SUCH_KEY)?;
    let is_free = keys.find(to)?.is_none();
    if is_free {
        give_name(keys, from, to, &stored)?;
    }
    reply.int(is_free.into());
    Ok(())
}

fn give_name(keys: &mut Keys<'_, '_>, from: &[u8], to: &[u8], stored: &Stored) -> Done {
    keys.rename(from, to, stored)?;
    keys.notify(Class::Generic, "rename_from", from);
    keys.notify(Class::Generic, "rename_to", to);
    Ok(())
}

fn database_of_copy(args: &dyn Words) -> Range<usize> {
    let option = (3..args.count()).find(|at| args.is(*at, "db"));
    option.map_or(0..0, |at| at + 1..at + 2)
}

/// `COPY source destination [DB destination-db] [REPLACE]`
fn copy(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (from, to, database) = (args.get(1)?, args.get(2)?, keys.database);
    let (mut replace, mut target) = (false, database);
    let mut at = 3;
    while at < args.len() {
        if args.is(at, "replace") {
            replace = true;
        } else if args.is(at, "db") && at + 1 < args.len() {
            at += 1;
            target = copy_target(keys, args, at)?;
        } else {
            return Err(Failure::SYNTAX.into());
        }
        at += 1;
    }
    if from == to && target == database {
        return Err(Failure::SAME_OBJECT.into());
    }
    let Some(stored) = keys.find(from)? else {
        reply.int(0);
        return Ok(());
    };
    let location = keys.location;
    if target != database {
        keys.enter(target)?;
    }
    let is_free = replace || keys.find(to)?.is_none();
    if is_free {
        if !keys.spans_shards && is_copied_in_bulk(keys, &stored)? {
            // The databases of one shard other than 0 share the rows of their elements.
            let copy = keys.copy_in_database(from, to, &stored)?;
            keys.put_stored(to, &copy)?;
        } else if keys.spans_shards || stored.is_chunked || matches!(stored.kind, Kind::Json | Kind::Bloom) {
            let copy = keys.copy_elements((location, from), to, &stored)?;
            keys.put_stored(to, &copy)?;
        } else {
            put_copy(keys, to, slot_of(from), &stored)?;
        }
        keys.notify(Class::Generic, "copy_to", to);
    }
    if target != database {
        keys.enter(database)?;
    }
    reply.int(is_free.into());
    Ok(())
}

/// Whether COPY duplicates a large collection's rows as they are, instead of adding each element anew. That is faster,
/// unless the scan meets many tombstones of removed elements. Small collections and old encodings are never copied so.
fn is_copied_in_bulk(keys: &mut Keys<'_, '_>, stored: &Stored) -> Result<bool, Stop> {
    let payload = &stored.payload;
    if generations_of(stored).next().is_none()
        || !keys.creates(EncodingLevel::Packed)?
        || is_old(stored, EncodingLevel::Packed)
    {
        return Ok(false);
    }
    Ok(match stored.kind {
        Kind::String | Kind::Json | Kind::Bloom => false,
        Kind::List => List::decode(payload, 0)?.has_few_tombstones(),
        Kind::Stream => Stream::decode(payload, 0)?.has_few_tombstones(),
        Kind::SortedSet => SortedSet::decode(payload, 0)?.members().has_few_tombstones(),
        // Without a tree, only the present members are read.
        Kind::Set | Kind::Hash => {
            stored.field_times().is_none() || Hash::decode(payload, 0)?.has_few_tombstones()
        }
    })
}

/// Copies a value to the key `to` by adding each element anew. `slot` is the source key's slot.
fn put_copy(keys: &mut Keys<'_, '_>, to: &[u8], slot: u16, stored: &Stored) -> Done {
    // Only a large value has a *generation*, under which its elements have rows of their own.
    if generations_of(stored).next().is_none() {
        return keys.put_stored(to, stored);
    }
    let to_slot = slot_of(to);
    match stored.kind {
        Kind::String | Kind::Json | Kind::Bloom => unreachable!("their rows are copied as they are"),
        Kind::List => {
            let list = List::decode(&stored.payload, slot)?;
            let copy = list.copy(keys, 0..list.len(), to_slot)?;
            put_collection(keys, to, copy, stored)
        }
        Kind::Set => {
            let (members, mut copy) = (Set::decode(&stored.payload, slot)?.0, Members::default());
            keys.in_steps(
                Steps::Copy,
                &mut (),
                |(), keys, sink| sink.extend(keys, members.iter(keys), |(member, _)| member.len()),
                |(), keys, all| {
                    (all.into_iter())
                        .try_for_each(|(member, value)| copy.insert_new(keys, to_slot, &member, value))
                },
            )?;
            put_collection(keys, to, Set(copy), stored)
        }
        Kind::Hash => {
            let (hash, mut copy) = (Hash::decode(&stored.payload, slot)?, Hash::default());
            keys.in_steps(
                Steps::Copy,
                &mut (),
                |(), keys, sink| {
                    sink.extend(keys, hash.iter(keys), |field| {
                        field.name.len() + field.value.len()
                    })
                },
                |(), keys, fields| {
                    (fields.into_iter()).try_for_each(|field| copy.restore(keys, to_slot, field).map(drop))
                },
            )?;
            put_collection(keys, to, copy, stored)
        }
        Kind::SortedSet => {
            let set = SortedSet::decode(&stored.payload, slot)?;
            let copy = SortedSet::collect(
                keys,
                to_slot,
                |_| {},
                |keys, sink| {
                    sink.extend(keys, set.ordered(keys, Order::Ascending)?, |(member, _)| {
                        member.len()
                    })
                },
            )?;
            put_collection(keys, to, copy, stored)
        }
        Kind::Stream => {
            let (stream, mut copy) = (Stream::decode(&stored.payload, slot)?, Stream::default());
            keys.in_steps(
                Steps::CopyToTree,
                &mut (),
                |(), keys, sink| {
                    sink.extend(keys, stream.pieces(keys, b""), |(name, piece)| {
                        name.len() + piece.bytes()
                    })
                },
                |(), keys, pieces| {
                    for (_, piece) in pieces {
                        copy.add(keys, piece)?;
                    }
                    copy.promote_if_large(keys, to)
                },
            )?;
            put_collection(keys, to, copy, stored)
        }
    }
}

fn put_collection<T: Collection>(keys: &mut Keys<'_, '_>, to: &[u8], copy: T, of: &Stored) -> Done {
    keys.put(to, copy)?;
    if of.deadline_ms.is_some() {
        let at = keys.at(to);
        if let Some(copy) = keys.load(to, &at)? {
            keys.put_deadline(to, at, &copy, of.deadline_ms);
        }
    }
    Ok(())
}
