//! XREAD and XREADGROUP. They never block here: the server runs them again when one of their keys has
//! changed. So a read that finds nothing must not take anything; at most it records that its consumer was seen.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions. Tests such as `is_corrected` select the command's *revision*, so that
//! old log entries replay as before.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::{
    at_most, close_group, consumer_or_new, counted_up, ids, open_group, put_all, put_entries, put_entry,
    put_id, put_id_and_fields,
};
use crate::collections::stream::{Consumer, Group, Id, Stream};
use crate::commands::corrected::{self, Revision};
use crate::commands::limits::check_reply;
use crate::commands::{Args, Done, Failure, Function, Stop, Words, commands};
use crate::keys::misses::try_each;
use crate::keys::{Keys, absent_if_missed};
use crate::text::integer;
use crate::txn::Order;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// Return never seen elements in multiple streams, with IDs greater than the ones reported by the caller for each
    /// stream. Can block.
    "xread" "[COUNT count:int] [BLOCK milliseconds:int] STREAMS streams(key... id...)" => read {
        arity: -4, flags: "readonly blocking movablekeys", keys: &[streams(1, "RO access")],
        later_options: &[(NewerCommands, asks_for_last)], corrections: &[Redis8Behavior, LongElements],
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Return new entries from a stream using a consumer group, or access the history of the pending entries for a
    /// given consumer. Can block.
    "xreadgroup" "GROUP group_consumer(group consumer) [COUNT count:int] [BLOCK milliseconds:int] \
                  [CLAIM min-idle-time:int@8.4.0] [NOACK] STREAMS streams(key... id...)" => read {
        arity: -7, flags: "write blocking movablekeys", keys: &[streams(4, "RO access")], returns_data: Always,
        later_options: &[(Redis8Behavior, has_claim)], corrections: &[Corrections, Redis8Behavior, LongElements], order: Plain,
        added: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Get the last ids of streams
    LastIds => last_ids {
        arity: -2, added: Queues,
    }
}

const IN_GROUP: &str = " in XREADGROUP with GROUP option";

/// What the server must know about an XREAD or XREADGROUP to block on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamRead {
    /// The BLOCK timeout; 0 means forever.
    pub block_ms: Option<u64>,
    /// The position of the first key among the arguments.
    pub first_key: usize,
    /// The number of keys. As many ids follow them.
    pub keys: usize,
    /// The idle time after which pending entries are claimed. They can wake a client although no key changes.
    pub claim_ms: Option<u64>,
    /// Whether the command records its consumer even if it finds nothing, and so must run before it blocks.
    pub notes_consumer: bool,
}

/// Parses the options of an XREAD or XREADGROUP; `None` for any other command, or if they are invalid. The
/// ids are not checked.
#[must_use]
pub fn stream_read(args: &[Bytes]) -> Option<StreamRead> {
    let (name, revision) = corrected::split(args.first()?);
    let is_in_group = name.eq_ignore_ascii_case(b"xreadgroup");
    if !is_in_group && !name.eq_ignore_ascii_case(b"xread") {
        return None;
    }
    Some(StreamRead {
        notes_consumer: is_in_group && revision >= Revision::Redis8,
        ..Params::parse(&Args(args), is_in_group, true).ok()?.read
    })
}

/// Whether an XREADGROUP has the option CLAIM.
fn has_claim(args: &dyn Words) -> bool {
    let (options, mut at) = ([("group", 3), ("count", 2), ("block", 2), ("noack", 1)], 1);
    while let Some((_, words)) = options.iter().find(|(option, _)| args.is(at, option)) {
        at += words;
    }
    args.is(at, "claim")
}

/// Whether an XREAD has the id `+`.
fn asks_for_last(args: &dyn Words) -> bool {
    let streams = (1..args.count()).step_by(2).find(|at| args.is(*at, "streams"));
    streams.is_some_and(|at| ((at + 1).midpoint(args.count())..args.count()).any(|id| args.is(id, "+")))
}

/// `[GROUP group consumer] [COUNT count] [BLOCK ms] [CLAIM ms] [NOACK] STREAMS key [key ...] id [id ...]`
struct Params<'a> {
    read: StreamRead,
    count: usize,
    /// The names of a group and a consumer.
    reader: Option<(&'a Bytes, &'a Bytes)>,
    awaits_ack: bool,
}

impl<'a> Params<'a> {
    fn parse(args: &Args<'a>, is_in_group: bool, is_redis_8: bool) -> Result<Self, Failure> {
        let mut claim_ms = None;
        let (mut block_ms, mut count, mut reader, mut awaits_ack) = (None, 0, None, true);
        let only_in_group = |option| match is_in_group {
            true => Ok(()),
            false => Err(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )),
        };
        let has = |at, word, values| args.is(at, word) && at + values < args.len();
        let mut at = 1;
        while !has(at, "streams", 1) {
            if has(at, "block", 1) {
                let ms = integer::parse(args.get(at + 1)?);
                let ms = ms.ok_or(Failure::new("ERR timeout is not an integer or out of range"))?;
                block_ms = Some(u64::try_from(ms).map_err(|_| Failure::new("ERR timeout is negative"))?);
                at += 2;
            } else if has(at, "claim", 1) && is_redis_8 {
                only_in_group("CLAIM")?;
                let ms = integer::parse(args.get(at + 1)?);
                let ms = ms.ok_or(Failure::new(
                    "ERR min-idle-time is not an integer or out of range",
                ))?;
                claim_ms = Some(
                    u64::try_from(ms)
                        .map_err(|_| Failure::new("ERR min-idle-time must be a positive integer"))?,
                );
                at += 2;
            } else if has(at, "count", 1) {
                count = args.int(at + 1)?;
                at += 2;
            } else if has(at, "group", 2) {
                only_in_group("GROUP")?;
                reader = Some((args.get(at + 1)?, args.get(at + 2)?));
                at += 3;
            } else if has(at, "noack", 0) {
                only_in_group("NOACK")?;
                awaits_ack = false;
                at += 1;
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        let (first_key, rest) = (at + 1, args.len() - at - 1);
        if rest % 2 == 1 {
            let (name, ids) = match (is_redis_8, is_in_group) {
                (false, _) => ("XREAD", " or '$'"),
                (true, false) => ("'xread'", ", '+', or '$'"),
                (true, true) => ("'xreadgroup'", " or '>'"),
            };
            return Err(format!(
                "ERR Unbalanced {name} list of streams: for each stream key an ID{ids} must be specified."
            )
            .into());
        }
        if is_in_group && reader.is_none() {
            return Err(Failure::new("ERR Missing GROUP option for XREADGROUP"));
        }
        let keys = rest / 2;
        Ok(Self {
            read: StreamRead {
                block_ms,
                first_key,
                keys,
                claim_ms,
                notes_consumer: is_in_group && is_redis_8,
            },
            count: at_most(count),
            reader,
            awaits_ack,
        })
    }

    /// The id after which a stream is read. In a group, [`Id::MAX`] stands for `>`.
    fn position(&self, keys: &mut Keys<'_, '_>, key: &[u8], text: &[u8]) -> Result<Id, Stop> {
        let stream = match self.reader {
            Some((group, _)) => open_group(keys, key, group, IN_GROUP)?.0.value,
            None => keys.read::<Stream>(key)?,
        };
        Ok(match (text, self.reader) {
            (b"$", None) => Ok(stream.history.last_id),
            (b"+", None) if keys.is_corrected() => {
                Ok(stream.entries.last().and_then(Id::previous).unwrap_or(Id::ZERO))
            }
            (b">", Some(_)) => Ok(Id::MAX),
            (b"$", Some(_)) => Err(meaningless_in_group('$')),
            (b"+", Some(_)) if keys.follows_redis_8() => Err(meaningless_in_group('+')),
            (b">", None) => Err(Failure::new(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            _ => ids::exact(text),
        }?)
    }

    /// Replies with the key and its entries, unless there are no new ones. Returns whether it has replied.
    fn serve(
        &self,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        after: Id,
        reply: &mut ReplyWriter,
    ) -> Result<bool, Stop> {
        let Some((group, consumer)) = self.reader else {
            let stream = keys.read::<Stream>(key)?;
            let Some(start) = start_of_news(&stream, after) else {
                return Ok(false);
            };
            reply.bulk(key);
            put_entries(
                reply,
                stream
                    .range(keys, start..=Id::MAX, Order::Ascending)
                    .take(self.count),
            )?;
            return Ok(true);
        };
        let (mut opened, mut group) = open_group(keys, key, group, IN_GROUP)?;
        let stream = &mut opened.value;
        let news = start_of_news(stream, group.last_id);
        if after == Id::MAX && news.is_none() && !self.read.notes_consumer {
            return Ok(false);
        }
        let mut consumer = consumer_or_new(keys, stream, &group, consumer)?;
        let written = reply.len();
        reply.bulk(key);
        let (has_replied, has_got_any) = if let Some(start) = after.next() {
            self.deliver_again(keys, stream, (&mut group, &mut consumer), start, reply)?;
            (true, false)
        } else {
            let array = reply.open_array();
            let claimed = self.claim(keys, stream, (&mut group, &mut consumer), reply)?;
            let new = news.map_or(Ok(0), |start| {
                let wanted = (start, self.count - claimed);
                self.deliver_new(keys, stream, (&mut group, &mut consumer), wanted, reply)
            })?;
            reply.close(array, claimed + new);
            (claimed + new > 0, claimed > 0 || new > 0 && self.awaits_ack)
        };
        if !has_replied {
            reply.truncate(written);
        }
        consumer.note_request(keys, has_got_any);
        close_group(keys, key, opened, group, Some(consumer))?;
        Ok(has_replied)
    }

    /// Writes an entry. With CLAIM, its idle time and its deliveries so far follow.
    fn put(&self, reply: &mut ReplyWriter, id: Id, fields: Bytes, (idle_ms, count): (u64, u64)) -> Done {
        if self.read.claim_ms.is_none() {
            return put_entry(reply, id, fields);
        }
        reply.array(4);
        put_id_and_fields(reply, id, fields)?;
        reply.length(idle_ms);
        reply.int(count.cast_signed());
        Ok(())
    }

    /// Delivers the group's pending entries that are idle for long enough, and returns how many. As in Redis, those
    /// that were deleted from the stream stay pending.
    fn claim(
        &self,
        keys: &mut Keys<'_, '_>,
        stream: &mut Stream,
        (group, consumer): (&mut Group, &mut Consumer),
        reply: &mut ReplyWriter,
    ) -> Result<usize, Stop> {
        let now_ms = keys.now_ms();
        let Some(until_ms) = self.read.claim_ms.and_then(|idle_ms| now_ms.checked_sub(idle_ms)) else {
            return Ok(0);
        };
        stream.index_by_time(keys, group)?;
        if keys.spans_shards {
            keys.look_ahead(
                stream.delivered_by(keys, group, until_ms).take(self.count),
                |id| {
                    let id = id?;
                    stream.entry(keys, id).and(stream.delivery(keys, group, id))
                },
            )?;
        }
        let mut claimed = Vec::new();
        for id in stream.delivered_by(keys, group, until_ms) {
            let id = id?;
            if let Some((fields, delivery)) = stream.entry(keys, id)?.zip(stream.delivery(keys, group, id)?) {
                self.put(reply, id, fields, (delivery.idle_ms(now_ms), delivery.count))?;
                claimed.push((id, counted_up(keys, delivery.count)));
            }
            if claimed.len() == self.count {
                break;
            }
        }
        for (id, count) in &claimed {
            stream.deliver(keys, (group, consumer), *id, (now_ms, *count))?;
        }
        Ok(claimed.len())
    }

    /// Delivers up to `count` entries from `start` on, and returns how many.
    fn deliver_new(
        &self,
        keys: &mut Keys<'_, '_>,
        stream: &mut Stream,
        (group, consumer): (&mut Group, &mut Consumer),
        (start, count): (Id, usize),
        reply: &mut ReplyWriter,
    ) -> Result<usize, Stop> {
        let mut marks = Vec::new();
        for found in stream.marked_from(keys, start).take(count) {
            let (mark, fields) = found?;
            marks.push(mark);
            self.put(reply, mark.id, fields, (0, 0))?;
        }
        for mark in &marks {
            let id = mark.id;
            let is_next = match keys.revision {
                Revision::First => !stream.has_holes_from(id),
                Revision::Corrected => stream.is_whole_after(group.last_id),
                Revision::Redis8 | Revision::Extended | Revision::LongElements | Revision::Redis88 => {
                    stream.is_unbroken_from(group.last_id)
                }
            };
            group.last_id = id;
            group.read = match group.read {
                Some(read) if is_next => Some(read.wrapping_add(1)),
                _ => stream.added_through(id),
            };
            if self.awaits_ack {
                stream.deliver_marked(keys, (group, consumer), *mark, (keys.now_ms(), 1))?;
            }
        }
        Ok(marks.len())
    }

    /// Delivers the consumer's pending entries again. A deleted entry is replied without fields, and does not
    /// count as delivered.
    fn deliver_again(
        &self,
        keys: &mut Keys<'_, '_>,
        stream: &mut Stream,
        (group, consumer): (&mut Group, &mut Consumer),
        start: Id,
        reply: &mut ReplyWriter,
    ) -> Done {
        let mut delivered = Vec::new();
        let pending = stream.deliveries(keys, group, Some(consumer), start..=Id::MAX);
        put_all(reply, pending.take(self.count), |reply, (id, delivery)| {
            if let Some(fields) = absent_if_missed(stream.entry(keys, id))? {
                delivered.push((id, counted_up(keys, delivery.count)));
                return put_entry(reply, id, fields);
            }
            reply.array(2);
            put_id(reply, id);
            reply.nil_array();
            Ok(())
        })?;
        for (id, count) in delivered {
            stream.deliver(keys, (group, consumer), id, (keys.now_ms(), count))?;
        }
        Ok(())
    }
}

fn meaningless_in_group(id: char) -> Failure {
    format!(
        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty result set."
    )
    .into()
}

/// The id that follows this one, if the stream has entries from there on.
fn start_of_news(stream: &Stream, after: Id) -> Option<Id> {
    after.next().filter(|_| stream.entries.last() > Some(after))
}

fn read(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let params = Params::parse(args, args.is(0, "xreadgroup"), keys.follows_redis_8())?;
    let (names, ids) = args.from(params.read.first_key).split_at(params.read.keys);
    let mut positions = Vec::new();
    try_each(names.iter().zip(ids), |(key, id)| {
        params.position(keys, key, id).map(|after| positions.push(after))
    })?;
    let written = reply.len();
    let (streams, mut count) = (reply.open_keyed(), 0);
    // In a cross-shard transaction, serving fails at an element that is not fetched yet, and `try_each` goes on to
    // find more of those. The failure leaves the stream half changed, so a key that is named twice is not served
    // again.
    let mut failed = BTreeSet::new();
    try_each(names.iter().zip(positions), |(key, after)| {
        if !failed.contains(key) {
            let served = params.serve(keys, key, after, reply);
            count += usize::from(served.inspect_err(|_| _ = failed.insert(key))?);
        }
        check_reply(reply).map_err(Stop::from)
    })?;
    reply.close(streams, count);
    if count == 0 {
        reply.truncate(written);
        reply.nil_array();
    }
    Ok(())
}

fn last_ids(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.array(args.len() - 1);
    for key in args.from(1) {
        put_id(reply, keys.read::<Stream>(key)?.history.last_id);
    }
    Ok(())
}
