//! Hash commands.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions.

pub(super) mod deadlines;
mod options;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::limits::check_reply;
use super::read_all::whole;
use super::{Args, Done, Failure, Function, commands, scan};
use crate::collections::Hash;
use crate::keys::Keys;
use crate::layout::slot_of;
use crate::text::{decimal, integer};

commands! {
    for Function { group: "hash", acl: "hash" }

    /// Set the string value of a hash field
    "hset" "key field_value(field value)..." => set {
        arity: -4, flags: "write denyoom fast", keys: &[key(1, "RW update")], order: Plain,
        added: DataTypes, since: "2.0.0",
        complexity: "O(1) for each field/value pair added, so O(N) to add N field/value pairs when the command is \
                     called with multiple field/value pairs",
    }

    /// Set multiple hash fields to multiple values
    "hmset" "key field_value(field value)..." => set {
        arity: -4, flags: "write denyoom fast", keys: &[key(1, "RW update")], order: Plain,
        added: DataTypes, since: "2.0.0", complexity: "O(N) where N is the number of fields being set",
    }

    /// Set the value of a hash field, only if the field does not exist
    "hsetnx" "key field value" => set_if_absent {
        arity: 4, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Plain,
        added: DataTypes, since: "2.0.0", complexity: "O(1)",
    }

    /// Delete one or more hash fields
    "hdel" "key field..." => delete {
        arity: -3, flags: "write fast", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
        added: DataTypes, since: "2.0.0", complexity: "O(N) where N is the number of fields to be removed",
    }

    /// Get the values of hash fields and delete the fields
    "hgetdel" "key FIELDS fields(numfields:int field...)" => get_delete {
        arity: -5, flags: "write fast", keys: &[key(1, "RW access delete")], frees: Always, returns_data: Always,
        order: Plain,
        added: NewerCommands, since: "8.0.0", complexity: "O(N), N being the number of fields",
    }

    /// Increment the integer value of a hash field by the given number
    "hincrby" "key field increment:int" => increment {
        arity: 4, flags: "write denyoom fast", keys: &[key(1, "RW access update")], order: Plain,
        added: DataTypes, since: "2.0.0", complexity: "O(1)",
    }

    /// Increment the float value of a hash field by the given amount
    "hincrbyfloat" "key field increment:float" => increment_float {
        arity: 4, flags: "write denyoom fast", keys: &[key(1, "RW access update")], order: Plain,
        added: DataTypes, since: "2.6.0", complexity: "O(1)",
    }

    /// Get the value of a hash field
    "hget" "key field" => get {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: DataTypes, since: "2.0.0", complexity: "O(1)",
    }

    /// Get the values of all the given hash fields
    "hmget" "key field..." => get_many {
        arity: -3, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: DataTypes, since: "2.0.0", complexity: "O(N) where N is the number of fields being requested",
    }

    /// Get all the fields and values in a hash
    "hgetall" "key" => whole {
        arity: 2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output_order",
        has_parts: true,
        added: DataTypes, since: "2.0.0", complexity: "O(N) where N is the size of the hash",
    }

    /// Get all the fields in a hash
    "hkeys" "key" => whole {
        arity: 2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output_order",
        has_parts: true,
        added: DataTypes, since: "2.0.0", complexity: "O(N) where N is the size of the hash",
    }

    /// Get all the values in a hash
    "hvals" "key" => whole {
        arity: 2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output_order",
        has_parts: true,
        added: DataTypes, since: "2.0.0", complexity: "O(N) where N is the size of the hash",
    }

    /// Get the number of fields in a hash
    "hlen" "key" => length {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "2.0.0", complexity: "O(1)",
    }

    /// Determine if a hash field exists
    "hexists" "key field" => exists {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "2.0.0", complexity: "O(1)",
    }

    /// Get the length of the value of a hash field
    "hstrlen" "key field" => value_length {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO")],
        added: DataTypes, since: "3.2.0", complexity: "O(1)",
    }

    /// Get one or multiple random fields from a hash
    "hrandfield" "key [options(count:int [WITHVALUES])]" => random {
        arity: -2, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        corrections: &[Redis88Results],
        added: DataTypes, since: "6.2.0", complexity: "O(N) where N is the number of fields returned",
    }

    /// Incrementally iterate hash fields and associated values
    "hscan" "key cursor:int [MATCH pattern] [COUNT count:int] [NOVALUES@7.4.0]" => scan_fields {
        later_options: &[(NewerCommands, |args| (3..args.count()).step_by(2).any(|at| args.is(at, "novalues")))],
        arity: -3, flags: "readonly", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
        corrections: &[Redis8Behavior, LongElements],
        added: DataTypes, since: "2.8.0",
        complexity: "O(1) for every call. O(N) for a complete iteration, including enough command calls for the \
                     cursor to return back to 0. N is the number of elements inside the collection",
    }
}

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let fields = args.pairs_from(2)?;
    let mut hash = keys.open::<Hash>(key)?;
    let names = Vec::from_iter(fields.iter().map(|[field, _]| field));
    hash.value.look_ahead(keys, names.iter().copied())?;
    let mut added = 0;
    let slot = slot_of(key);
    for [field, value] in fields {
        added += i64::from(hash.value.insert(keys, slot, field, value.clone())?);
    }
    keys.close_hash(key, hash, &[("hset", &names)])?;
    if args.is(0, "hmset") {
        reply.ok();
    } else {
        reply.int(added);
    }
    Ok(())
}

fn set_if_absent(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, field) = (args.get(1)?, args.get(2)?);
    let mut hash = keys.open::<Hash>(key)?;
    let is_new = hash.value.get(keys, field)?.is_none();
    if is_new {
        let value = args.get(3)?.clone();
        hash.value.update(keys, slot_of(key), field, value)?;
        keys.close_hash(key, hash, &[("hset", &[field])])?;
    }
    reply.int(is_new.into());
    Ok(())
}

fn delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut hash = keys.open::<Hash>(key)?;
    hash.value.look_ahead(keys, args.from(2))?;
    let mut removed = Vec::new();
    for field in args.from(2) {
        removed.extend(hash.value.remove(keys, field)?.map(|_| field));
    }
    if !removed.is_empty() {
        keys.close_hash(key, hash, &[("hdel", &removed)])?;
    }
    reply.length(removed.len() as u64);
    Ok(())
}

fn get_delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    // As in Redis, WRONGTYPE comes before errors in the arguments.
    let mut hash = keys.open::<Hash>(key)?;
    let (fields, mut removed) = (options::only_fields(args)?, Vec::new());
    hash.value.look_ahead(keys, fields)?;
    reply.array(fields.len());
    for field in fields {
        let value = hash.value.remove(keys, field)?;
        removed.extend(value.is_some().then_some(field));
        reply.bulk_or_nil(value.as_deref());
        check_reply(reply)?;
    }
    if !removed.is_empty() {
        keys.close_hash(key, hash, &[("hdel", &removed)])?;
    }
    Ok(())
}

fn increment(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, field, delta) = (args.get(1)?, args.get(2)?, args.int(3)?);
    let mut hash = keys.open::<Hash>(key)?;
    let before = match hash.value.get(keys, field)? {
        None => 0,
        Some(text) => integer::parse(&text).ok_or(Failure::new("ERR hash value is not an integer"))?,
    };
    let sum = before.checked_add(delta).ok_or(Failure::OVERFLOW)?;
    let text = Bytes::from(sum.to_string());
    hash.value.update(keys, slot_of(key), field, text)?;
    keys.close_hash(key, hash, &[("hincrby", &[field])])?;
    reply.int(sum);
    Ok(())
}

fn increment_float(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, field) = (args.get(1)?, args.get(2)?);
    let delta = decimal::argument(args.get(3)?).ok_or(Failure::NOT_A_FLOAT)?;
    if !delta.is_finite() {
        return Err(Failure::new("ERR value is NaN or Infinity").into());
    }
    let mut hash = keys.open::<Hash>(key)?;
    let before = hash.value.get(keys, field)?;
    let sum = decimal::add(before.as_deref().unwrap_or(b"0"), delta).map_err(|error| match error {
        quorate_proto::CommandError::NotAFloat => Failure::new("ERR hash value is not a float"),
        error => Failure::from(error.to_string()),
    })?;
    reply.bulk(sum.as_bytes());
    hash.value.update(keys, slot_of(key), field, sum.into())?;
    keys.close_hash(key, hash, &[("hincrbyfloat", &[field])])?;
    Ok(())
}

fn get(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let hash = keys.read_fields(args.get(1)?, args.from(2))?;
    reply.bulk_or_nil(hash.get(keys, args.get(2)?)?.as_deref());
    Ok(())
}

fn get_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let hash = keys.read_fields(args.get(1)?, args.from(2))?;
    let fields = args.from(2);
    hash.look_ahead(keys, fields)?;
    reply.array(fields.len());
    for field in fields {
        reply.bulk_or_nil(hash.get(keys, field)?.as_deref());
        check_reply(reply)?;
    }
    Ok(())
}

fn length(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.length(keys.read::<Hash>(args.get(1)?)?.live().count(keys)?);
    Ok(())
}

fn exists(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let hash = keys.read_fields(args.get(1)?, args.from(2))?;
    reply.int(hash.get(keys, args.get(2)?)?.is_some().into());
    Ok(())
}

fn value_length(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let hash = keys.read_fields(args.get(1)?, args.from(2))?;
    let value = hash.get(keys, args.get(2)?)?;
    reply.length(value.map_or(0, |value| value.len() as u64));
    Ok(())
}

/// HRANDFIELD. A positive count returns distinct fields; a negative one allows repeats.
fn random(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let count = (args.len() > 2).then(|| args.symmetric(2)).transpose()?;
    let with_values = scan::with_values(args, "withvalues", count)?;
    let hash = keys.read::<Hash>(args.get(1)?)?;
    let Some(count) = count else {
        let field = hash.live().random(keys)?.map(|(field, _)| field);
        reply.bulk_or_nil(field.as_deref());
        return Ok(());
    };
    let picked = scan::pick(keys, hash.live(), count)?;
    if with_values {
        reply.pairs(picked.len());
    } else {
        reply.array(picked.len());
    }
    for (field, value) in picked {
        reply.bulk(&field);
        if with_values {
            reply.bulk(&value);
        }
    }
    Ok(())
}

fn scan_fields(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let page = |keys: &Keys<'_, '_>, hash: Hash, cursor, count| hash.live().page(keys, cursor, count);
    scan::page(keys, args, reply, page, |value, reply| {
        reply.bulk(value);
        1
    })
}
