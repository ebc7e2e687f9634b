//! The commands that set and read the *deadlines* (expiry times) of hash fields.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions.

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::options::{Change, Options, condition_and_fields, has_key_condition, only_fields};
use crate::collections::Hash;
use crate::commands::limits::check_reply;
use crate::commands::time::Unit;
use crate::commands::{Args, Done, Function, Words, commands};
use crate::keys::Keys;
use crate::layout::slot_of;
use crate::ops::allows;

commands! {
    for Function {
        group: "hash", acl: "hash", added: FieldDeadlines, since: "7.4.0",
        complexity: "O(N), N being the number of fields that are named"
    }

    /// Set the time to live of hash fields in seconds
    "hexpire" "key seconds:int [condition(NX | XX | GT | LT)] \
               FIELDS fields(numfields:int field...)" => expire {
        arity: -6, flags: "write fast", keys: &[key(1, "RW update")],
        frees: Always, order: Plain,
    }

    /// Set the time to live of hash fields in milliseconds
    "hpexpire" "key milliseconds:int [condition(NX | XX | GT | LT)] \
                FIELDS fields(numfields:int field...)" => expire {
        arity: -6, flags: "write fast", keys: &[key(1, "RW update")],
        frees: Always, order: Plain,
    }

    /// Set the deadline of hash fields as a Unix time in seconds
    "hexpireat" "key unix-time-seconds:time [condition(NX | XX | GT | LT)] \
                 FIELDS fields(numfields:int field...)" => expire {
        arity: -6, flags: "write fast", keys: &[key(1, "RW update")],
        frees: Always, order: Plain,
    }

    /// Set the deadline of hash fields as a Unix time in milliseconds
    "hpexpireat" "key unix-time-milliseconds:time [condition(NX | XX | GT | LT)] \
                  FIELDS fields(numfields:int field...)" => expire {
        arity: -6, flags: "write fast", keys: &[key(1, "RW update")],
        frees: Always, order: Plain,
    }

    /// Get the time to live of hash fields in seconds
    "httl" "key FIELDS fields(numfields:int field...)" => get_deadlines {
        arity: -5, flags: "readonly fast", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
    }

    /// Get the time to live of hash fields in milliseconds
    "hpttl" "key FIELDS fields(numfields:int field...)" => get_deadlines {
        arity: -5, flags: "readonly fast", keys: &[key(1, "RO access")], tips: "nondeterministic_output",
    }

    /// Get the deadline of hash fields as a Unix time in seconds
    "hexpiretime" "key FIELDS fields(numfields:int field...)" => get_deadlines {
        arity: -5, flags: "readonly fast", keys: &[key(1, "RO access")],
    }

    /// Get the deadline of hash fields as a Unix time in milliseconds
    "hpexpiretime" "key FIELDS fields(numfields:int field...)" => get_deadlines {
        arity: -5, flags: "readonly fast", keys: &[key(1, "RO access")],
    }

    /// Remove the deadline from hash fields
    "hpersist" "key FIELDS fields(numfields:int field...)" => persist {
        arity: -5, flags: "write fast", keys: &[key(1, "RW update")], frees: Always, order: Plain,
    }

    /// Get the values of hash fields, and set or remove their deadline
    "hgetex" "key [expiration(EX seconds:int | PX milliseconds:int | EXAT unix-time-seconds:time | \
              PXAT unix-time-milliseconds:time | PERSIST)] FIELDS fields(numfields:int field...)" => get {
        arity: -5, flags: "write fast", frees: Always, returns_data: Always, since: "8.0.0",
        keys: &[key(1, "RW access update").notes("RW and UPDATE because it changes the TTL")], order: Plain,
        only_reads: If(has_only_fields),
    }

    /// Set the values of hash fields, and their deadline
    "hsetex" "key [condition(FNX | FXX)] [expiration(EX seconds:int | PX milliseconds:int | \
              EXAT unix-time-seconds:time | PXAT unix-time-milliseconds:time | KEEPTTL)] \
              FIELDS fields(numfields:int data(field value)...)" => set {
        later_options: &[(ValkeyOptions, has_key_condition)],
        arity: -6, flags: "write denyoom fast", keys: &[key(1, "RW update")], since: "8.0.0", order: Plain,
    }
}

/// Whether an HGETEX has no option, neither before its fields nor after them.
fn has_only_fields(args: &dyn Words) -> bool {
    args.is(2, "fields")
        && args
            .int(3)
            .is_ok_and(|fields| fields.checked_add(4) == Some(args.count() as i64))
}

/// The status codes that are replied for each field.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;
const CONDITION_FAILED: i64 = 0;
const CHANGED: i64 = 1;
const REMOVED: i64 = 2;

impl Change {
    /// Applies the change to an existing field. Returns the keyspace event, if there is one.
    fn apply(
        self,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        hash: &mut Hash,
        field: &Bytes,
    ) -> Result<Option<&'static str>, EngineError> {
        match self {
            Self::Keep => Ok(None),
            Self::Clear => Ok(hash.persist(keys, field)?.then_some("hpersist")),
            Self::Set(at_ms) if at_ms <= keys.now_ms() => hash.remove(keys, field).map(|_| Some("hdel")),
            Self::Set(at_ms) => hash
                .set_deadline(keys, slot_of(key), field, at_ms)
                .map(|()| Some("hexpire")),
        }
    }
}

/// The unit that the command's name stands for.
fn unit(args: &Args<'_>) -> Unit {
    match args.name().as_str() {
        "hexpire" | "httl" => Unit::EX,
        "hpexpire" | "hpttl" => Unit::PX,
        "hexpireat" | "hexpiretime" => Unit::EXAT,
        _ => Unit::PXAT,
    }
}

fn expire(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, at_ms) = (args.get(1)?, unit(args).of_field(args, 2, keys.now_ms()));
    // As in Redis, WRONGTYPE comes before errors in the arguments, except for HSETEX.
    let mut hash = keys.open_for_deadline(key, at_ms.as_ref().ok().copied())?;
    let (at_ms, (condition, fields)) = (at_ms?, condition_and_fields(args)?);
    let (mut event, mut changed) = (None, Vec::new());
    hash.value.look_ahead(keys, fields)?;
    reply.array(fields.len());
    for field in fields {
        if hash.value.get(keys, field)?.is_none() {
            reply.int(NO_FIELD);
        } else if allows(condition, hash.value.deadline_ms(keys, field)?, at_ms.into()) {
            event = Change::Set(at_ms).apply(keys, key, &mut hash.value, field)?;
            changed.push(field);
            reply.int(if at_ms > keys.now_ms() { CHANGED } else { REMOVED });
        } else {
            reply.int(CONDITION_FAILED);
        }
    }
    event.map_or(Ok(()), |event| keys.close_hash(key, hash, &[(event, &changed)]))
}

fn get_deadlines(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let hash = keys.read_fields(args.get(1)?, args.from(4))?;
    let (fields, unit) = (only_fields(args)?, unit(args));
    hash.look_ahead(keys, fields)?;
    reply.array(fields.len());
    for field in fields {
        match hash.deadline_ms(keys, field)? {
            Some(at_ms) if !hash.hides(at_ms) => reply.length(unit.rounded_up(at_ms, keys.now_ms())),
            None if hash.get(keys, field)?.is_some() => reply.int(NO_DEADLINE),
            _ => reply.int(NO_FIELD),
        }
    }
    Ok(())
}

fn persist(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut hash = keys.open::<Hash>(key)?;
    let (fields, mut event, mut changed) = (only_fields(args)?, None, Vec::new());
    hash.value.look_ahead(keys, fields)?;
    reply.array(fields.len());
    for field in fields {
        if hash.value.get(keys, field)?.is_none() {
            reply.int(NO_FIELD);
        } else if hash.value.persist(keys, field)? {
            event = Some("hpersist");
            changed.push(field);
            reply.int(CHANGED);
        } else {
            reply.int(NO_DEADLINE);
        }
    }
    event.map_or(Ok(()), |event| keys.close_hash(key, hash, &[(event, &changed)]))
}

fn get(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, options) = (args.get(1)?, Options::parse(args, keys));
    let at_ms = options.as_ref().ok().and_then(|options| options.change.at_ms());
    let mut hash = keys.open_for_deadline(key, at_ms)?;
    let (Options { change, fields, .. }, mut event, mut changed) = (options?, None, Vec::new());
    hash.value.look_ahead(keys, fields)?;
    reply.array(fields.len());
    for field in fields {
        let value = hash.value.get(keys, field)?;
        reply.bulk_or_nil(value.as_deref());
        check_reply(reply)?;
        if value.is_some()
            && let Some(happened) = change.apply(keys, key, &mut hash.value, field)?
        {
            event = Some(happened);
            changed.push(field);
        }
    }
    event.map_or(Ok(()), |event| keys.close_hash(key, hash, &[(event, &changed)]))
}

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, options) = (args.get(1)?, Options::parse(args, keys)?);
    let (pairs, _) = options.fields.as_chunks::<2>();
    let mut hash = keys.open_for_deadline(key, options.change.at_ms())?;
    if options.key_must_exist == Some(!hash.was_there()) {
        reply.int(CONDITION_FAILED);
        return Ok(());
    }
    let fields = Vec::from_iter(pairs.iter().map(|[field, _]| field));
    hash.value.look_ahead(keys, fields.iter().copied())?;
    if let Some(must_exist) = options.must_exist {
        for [field, _] in pairs {
            if hash.value.get(keys, field)?.is_some() != must_exist {
                reply.int(CONDITION_FAILED);
                return Ok(());
            }
        }
    }
    let mut event = None;
    let slot = slot_of(key);
    for [field, value] in pairs {
        hash.value.update(keys, slot, field, value.clone())?;
        event = options.change.apply(keys, key, &mut hash.value, field)?;
    }
    reply.int(CHANGED);
    match event.filter(|_| options.change != Change::Clear) {
        Some(event) => keys.close_hash(key, hash, &[("hset", &fields), (event, &fields)]),
        None => keys.close_hash(key, hash, &[("hset", &fields)]),
    }
}
