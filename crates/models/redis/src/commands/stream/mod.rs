//! Stream commands. This file has the helpers that they share. `follows_redis_8` is false for commands in old log
//! entries, which must replay with Redis 7.0's behavior.
//!
//! `entries` has the commands without consumer groups, and `trim`, `references` and `idempotence` their options.
//! `read` has XREAD and XREADGROUP, `group` XGROUP, `pending` XACK and the claims, `release` XNACK, and `info` XINFO.
//! `ids` parses ids, and `replay` serves the import of append-only files.

pub(super) mod entries;
pub(super) mod group;
pub(super) mod idempotence;
mod ids;
pub(super) mod info;
pub(super) mod pending;
pub(super) mod read;
pub(super) mod references;
pub(super) mod release;
pub(super) mod replay;
mod trim;

use bytes::Bytes;
use quorate_proto::{ReplyWriter, decode_elements};
use quorate_storage::engine::EngineError;

use super::limits::check_reply;
use super::spec::Command;
use super::{Args, Done, Failure, Function, Stop};
use crate::collections::Opened;
use crate::collections::stream::{Consumer, Group, Id, NAME_BYTES_MAX, Stream};
use crate::keys::{Class, Keys};
use crate::layout::malformed;

pub(super) use entries::fields_of;
pub use read::{StreamRead, stream_read};

fn put_id(reply: &mut ReplyWriter, id: Id) {
    reply.bulk(id.to_string().as_bytes());
}

fn put_entry(reply: &mut ReplyWriter, id: Id, fields: Bytes) -> Done {
    reply.array(2);
    put_id_and_fields(reply, id, fields)
}

fn put_id_and_fields(reply: &mut ReplyWriter, id: Id, fields: Bytes) -> Done {
    put_id(reply, id);
    let (array, mut count) = (reply.open_array(), 0);
    for string in decode_elements(fields) {
        reply.bulk(&string.map_err(|_| malformed("fields of an entry"))?);
        count += 1;
    }
    reply.close(array, count);
    Ok(check_reply(reply)?)
}

/// Replies with an array of these items, and fails as soon as the reply is too long.
fn put_all<T>(
    reply: &mut ReplyWriter,
    all: impl Iterator<Item = Result<T, EngineError>>,
    mut put: impl FnMut(&mut ReplyWriter, T) -> Done,
) -> Done {
    let (array, mut count) = (reply.open_array(), 0);
    for one in all {
        put(reply, one?)?;
        check_reply(reply)?;
        count += 1;
    }
    reply.close(array, count);
    Ok(())
}

fn put_entries(reply: &mut ReplyWriter, all: impl Iterator<Item = Result<(Id, Bytes), EngineError>>) -> Done {
    put_all(reply, all, |reply, (id, fields)| put_entry(reply, id, fields))
}

/// Converts a COUNT, for which 0 and negative numbers mean no limit.
fn at_most(count: i64) -> usize {
    let count = usize::try_from(count).ok();
    count.filter(|count| *count > 0).unwrap_or(usize::MAX)
}

/// A name as an error quotes it.
fn quoted(name: &[u8]) -> String {
    format!("'{}'", String::from_utf8_lossy(name))
}

/// A stream and one of its groups. The error for a missing one ends with `context`.
fn open_group(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    name: &Bytes,
    context: &str,
) -> Result<(Opened<Stream>, Group), Stop> {
    let opened = keys.open::<Stream>(key)?;
    let Some(group) = opened.value.group(keys, name)? else {
        let (key, name) = (quoted(key), quoted(name));
        return Err(Failure::from(format!(
            "NOGROUP No such key {key} or consumer group {name}{context}"
        ))
        .into());
    };
    Ok((opened, group))
}

/// The group that the fourth argument names. The third argument is the stream's key.
fn named_group(keys: &Keys<'_, '_>, stream: &Stream, args: &Args<'_>) -> Result<Group, Stop> {
    let (key, name) = (args.get(2)?, args.get(3)?);
    stream.group(keys, name)?.ok_or_else(|| {
        let (key, name) = (quoted(key), quoted(name));
        Failure::from(format!(
            "NOGROUP No such consumer group {name} for key name {key}"
        ))
        .into()
    })
}

fn check_name(name: &[u8]) -> Result<(), Failure> {
    if name.len() > NAME_BYTES_MAX {
        return Err(
            format!("ERR the name of a group or a consumer is longer than {NAME_BYTES_MAX} bytes").into(),
        );
    }
    Ok(())
}

/// The consumer of this name, or a new one that is not saved yet.
fn consumer_or_new(
    keys: &Keys<'_, '_>,
    stream: &Stream,
    group: &Group,
    name: &Bytes,
) -> Result<Consumer, Stop> {
    check_name(name)?;
    let found = stream.consumer(keys, group, name)?;
    let active_ms = (!keys.follows_redis_8()).then(|| keys.now_ms());
    Ok(found.unwrap_or_else(|| Consumer::new(group, name.clone(), keys.now_ms(), active_ms)))
}

/// The delivery count after one more delivery. XNACK with FATAL sets the count to `i64::MAX`, where it stays.
fn counted_up(keys: &Keys<'_, '_>, count: u64) -> u64 {
    count.wrapping_add((!keys.follows_redis_8() || count != i64::MAX.unsigned_abs()).into())
}

/// Writes back a stream with a changed group, and optionally a changed consumer.
fn close_group(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    mut opened: Opened<Stream>,
    mut group: Group,
    consumer: Option<Consumer>,
) -> Done {
    if let Some(consumer) = consumer {
        if consumer.is_new {
            keys.notify(Class::Stream, "xgroup-createconsumer", key);
        }
        opened.value.save_consumer(keys, &mut group, consumer)?;
    }
    opened.value.save_group(keys, group)?;
    Ok(keys.close_stream(key, opened)?)
}

/// Finds the subcommand among these declarations, checks its arity, and returns its name.
fn subcommand(args: &Args<'_>, declared: &[Command<Function>]) -> Result<&'static str, Failure> {
    let mut named = declared
        .iter()
        .filter_map(|spec| Some((spec.name.split_once('|')?.1, spec)));
    match named.find(|(name, _)| args.is(1, name)) {
        Some((name, spec)) if spec.arity_fits(args.len()) => Ok(name),
        Some((_, spec)) => Err(Failure::arity(spec.name)),
        None => Err(args.unknown_subcommand()?),
    }
}

/// The error for invalid options of a subcommand.
fn bad_options(args: &Args<'_>) -> Result<Failure, Failure> {
    let (name, container) = (quoted(args.get(1)?), args.name().to_uppercase());
    Ok(
        format!("ERR unknown subcommand or wrong number of arguments for {name}. Try {container} HELP.")
            .into(),
    )
}

fn put_help(reply: &mut ReplyWriter, lines: &[&'static str]) -> Done {
    reply.array(lines.len());
    lines.iter().for_each(|line| reply.status(line));
    Ok(())
}
