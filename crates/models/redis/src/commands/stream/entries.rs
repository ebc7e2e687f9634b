//! Stream commands that do not involve consumer groups.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions. Tests such as `follows_redis_8` select the command's *revision*, so that
//! old log entries replay as before.

use bytes::Bytes;
use quorate_proto::{ReplyWriter, encode_element};

use super::idempotence::Producer;
use super::ids::{self, Wanted};
use super::trim::{Trim, has_producer, has_references};
use super::{at_most, put_entries, put_id};
use crate::collections::stream::{Id, Stream};
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::{Class, Keys};
use crate::layout::fits_value;
use crate::txn::Order;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// Appends a new entry to a stream
    "xadd" "key [NOMKSTREAM@6.2.0] [condition(KEEPREF | DELREF | ACKED)@8.2.0] \
            [idmp(IDMPAUTO pid | IDMP idmp(pid iid))@8.6.0] [trim(strategy(MAXLEN | MINID@6.2.0) [operator(equal:= | approximately:~)] \
            threshold [LIMIT count:int@6.2.0])] id_or_auto(auto_id:* | id) field_value(field value)..." => add {
        arity: -5, flags: "write denyoom fast",
        keys: &[key(1, "RW update").notes("UPDATE instead of INSERT because of the optional trimming feature")],
        tips: "nondeterministic_output",
        later_options: &[(NewerCommands, has_references), (Redis8Behavior, has_producer)], order: Announces,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Removes the specified entries from the stream. Returns the number of items actually deleted, that may be
    /// different from the number of IDs passed in case certain IDs do not exist.
    "xdel" "key id..." => delete {
        arity: -3, flags: "write fast", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Trims the stream to (approximately if '~' is passed) a certain size
    "xtrim" "key trim(strategy(MAXLEN | MINID@6.2.0) [operator(equal:= | approximately:~)] threshold \
             [LIMIT count:int@6.2.0]) [condition(KEEPREF | DELREF | ACKED)@8.2.0]" => trim {
        arity: -4, flags: "write", keys: &[key(1, "RW delete")], tips: "nondeterministic_output", frees: Always,
        later_options: &[(NewerCommands, has_references)], order: Plain,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// An internal command for replicating stream values
    "xsetid" "key last-id [ENTRIESADDED entries_added:int@7.0.0] [MAXDELETEDID max_deleted_entry_id@7.0.0]" => set_id {
        arity: -3, flags: "write denyoom fast", keys: &[key(1, "RW update")], order: Plain,
        corrections: &[Redis8Behavior],
        added: Queues, since: "5.0.0", complexity: "O(1)",
    }

    /// Return the number of entries in a stream
    "xlen" "key" => length {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")], added: Queues, since: "5.0.0", complexity: "O(1)",
    }

    /// Return a range of elements in a stream, with IDs matching the specified IDs interval
    "xrange" "key start end [COUNT count:int]" => range {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")],
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Return a range of elements in a stream, with IDs matching the specified IDs interval, in reverse order (from
    /// greater to smaller IDs) compared to XRANGE
    "xrevrange" "key end start [COUNT count:int]" => range {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")],
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }
}

/// An estimate of the reply's overhead per string.
const AROUND_BYTES: usize = 5;

/// `XADD key [NOMKSTREAM] [producer] [trim] id field value [field value ...]`
fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let (mut trim, mut creates, mut wanted) = (Trim::default(), true, None);
    let (mut producer, mut at) = (None, 2);
    while wanted.is_none() && at < args.len() {
        let taken = match trim.take_option(keys, args, at)? {
            0 if keys.follows_redis_8() => Producer::take_option(&mut producer, args, at)?,
            taken => taken,
        };
        if args.is(at, "nomkstream") {
            creates = false;
        } else if taken == 0 {
            wanted = Some(Wanted::parse(args.get(at)?)?);
        }
        at += taken.max(1);
    }
    if producer.is_some() && wanted.is_some_and(|wanted| wanted != Wanted::Any) {
        return Err(
            Failure::new("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs").into(),
        );
    }
    trim.check(false)?;
    let pairs = args.pairs_from(at)?;
    let wanted = wanted.ok_or_else(|| args.wrong_number())?;
    if wanted == Wanted::Exactly(Id::ZERO) {
        return Err(Failure::new("ERR The ID specified in XADD must be greater than 0-0").into());
    }
    let mut opened = keys.open::<Stream>(key)?;
    if !creates && !opened.was_there() {
        reply.nil();
        return Ok(());
    }
    let stream = &mut opened.value;
    let message = producer.map(|producer| producer.message(pairs));
    if let Some(id) = message.map_or(Ok(None), |message| stream.id_of(keys, message))? {
        stream.idempotence.duplicates = stream.idempotence.duplicates.wrapping_add(1);
        put_id(reply, id);
        return Ok(keys.close_stream(key, opened)?);
    }
    let id = wanted.after(stream.history.last_id, keys.now_ms())?;
    stream.append(keys, id, &fields_of(pairs.as_flattened())?)?;
    if let Some(message) = message {
        stream.forget_expired(keys)?;
        stream.remember(keys, message, id)?;
        stream.idempotence.added = stream.idempotence.added.wrapping_add(1);
    }
    let removed = trim.apply(keys, stream)?;
    keys.close_stream(key, opened)?;
    keys.notify(Class::Stream, "xadd", key);
    if removed > 0 {
        keys.notify(Class::Stream, "xtrim", key);
    }
    put_id(reply, id);
    Ok(())
}

/// Encodes an entry's fields. An entry too large for any reply would block its readers forever, so it is
/// refused.
pub(in crate::commands) fn fields_of(strings: &[Bytes]) -> Result<Vec<u8>, Failure> {
    let bytes: usize = strings.iter().map(|string| string.len() + AROUND_BYTES).sum();
    if !fits_value(bytes as u64) {
        return Err(Failure::new("ERR Elements are too large to be stored"));
    }
    let mut fields = Vec::with_capacity(bytes);
    for string in strings {
        encode_element(&mut fields, string);
    }
    Ok(fields)
}

fn trim(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, mut trim) = (args.get(1)?, Trim::default());
    let mut at = 2;
    while at < args.len() {
        match trim.take_option(keys, args, at)? {
            0 => return Err(Failure::SYNTAX.into()),
            taken => at += taken,
        }
    }
    trim.check(true)?;
    let mut opened = keys.open::<Stream>(key)?;
    let removed = trim.apply(keys, &mut opened.value)?;
    if removed > 0 {
        keys.notify(Class::Stream, "xtrim", key);
        keys.close_stream(key, opened)?;
    }
    reply.length(removed);
    Ok(())
}

fn delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, mut removed) = (args.get(1)?, 0);
    if let Some(mut opened) = keys.stream(key)? {
        let ids = ids::sorted(args.from(2))?;
        keys.look_ahead(&ids, |id| opened.value.entry(keys, *id))?;
        for id in ids {
            removed += u64::from(opened.value.delete(keys, id)?);
        }
        if removed > 0 {
            keys.notify(Class::Stream, "xdel", key);
            keys.close_stream(key, opened)?;
        }
    }
    reply.length(removed);
    Ok(())
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`
fn set_id(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let refuse = |text| Err(Failure::new(text).into());
    let (key, id) = (args.get(1)?, ids::exact(args.get(2)?)?);
    let (mut added, mut deleted_id) = (None, Id::ZERO);
    for at in (3..args.len()).step_by(2) {
        let has = |word| args.is(at, word) && at + 1 < args.len();
        if has("entriesadded") {
            added = Some(args.int(at + 1)?);
            if added < Some(0) {
                return refuse("ERR entries_added must be positive");
            }
        } else if has("maxdeletedid") {
            deleted_id = ids::exact(args.get(at + 1)?)?;
            if id < deleted_id {
                return refuse(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                );
            }
        } else {
            return Err(Failure::SYNTAX.into());
        }
    }
    let mut opened = keys.stream(key)?.ok_or(Failure::NO_SUCH_KEY)?;
    let Stream { history, entries, .. } = &mut opened.value;
    if keys.follows_redis_8() && id < history.deleted_id {
        return refuse("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    }
    if Some(id) < entries.last() {
        return refuse("ERR The ID specified in XSETID is smaller than the target stream top item");
    }
    if added.is_some_and(|added| added.unsigned_abs() < entries.len()) {
        return refuse("ERR The entries_added specified in XSETID is smaller than the target stream length");
    }
    history.last_id = id;
    history.added = added.unwrap_or(history.added);
    if deleted_id != Id::ZERO {
        history.deleted_id = deleted_id;
    }
    keys.notify(Class::Stream, "xsetid", key);
    reply.ok();
    Ok(keys.close_stream(key, opened)?)
}

fn length(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.length(keys.read::<Stream>(args.get(1)?)?.entries.len());
    Ok(())
}

/// `XRANGE key start end [COUNT count]`, and XREVRANGE with the end first.
fn range(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (ids, order) = if args.is(0, "xrange") {
        (ids::range(args.get(2)?, args.get(3)?)?, Order::Ascending)
    } else {
        (ids::range(args.get(3)?, args.get(2)?)?, Order::Descending)
    };
    let mut count = i64::MAX;
    for at in (4..args.len()).step_by(2) {
        if !args.is(at, "count") || at + 1 == args.len() {
            return Err(Failure::SYNTAX.into());
        }
        count = args.int(at + 1)?;
    }
    match keys.stream(args.get(1)?)? {
        None => reply.array(0),
        Some(_) if count <= 0 => reply.nil_array(),
        Some(opened) => put_entries(reply, opened.value.range(keys, ids, order).take(at_most(count)))?,
    }
    Ok(())
}
