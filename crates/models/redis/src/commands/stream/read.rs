//! XREAD and XREADGROUP. They never block here: the server runs them again when one of their keys has
//! changed. So a read that finds nothing must write nothing.

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::{
    at_most, close_group, consumer_or_new, ids, open_group, put_all, put_entries, put_entry, put_id,
};
use crate::collections::stream::{Consumer, Group, Id, Stream};
use crate::commands::limits::check_reply;
use crate::commands::{Args, Done, Failure, Function, Stop, Words, commands, unmarked};
use crate::keys::{Keys, absent_if_missed};
use crate::text::integer;
use crate::txn::Order;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// Return never seen elements in multiple streams, with IDs greater than the ones reported by the caller for each
    /// stream. Can block.
    "xread" "[COUNT count:int] [BLOCK milliseconds:int] STREAMS streams(key... id...)" => read {
        arity: -4, flags: "readonly blocking movablekeys", keys: &[streams(1, "RO access")],
        later_options: Some((NewerCommands, asks_for_last)),
        feature: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Return new entries from a stream using a consumer group, or access the history of the pending entries for a
    /// given consumer. Can block.
    "xreadgroup" "GROUP group_consumer(group consumer) [COUNT count:int] [BLOCK milliseconds:int] [NOACK] \
                  STREAMS streams(key... id...)" => read {
        arity: -7, flags: "write blocking movablekeys", keys: &[streams(4, "RO access")], returns_data: Always,
        has_correction: true, order: Plain,
        feature: Queues, since: "5.0.0", complexity: "O(N), N being the number of entries that are read or changed",
    }

    /// Get the last ids of streams
    LAST_IDS_NAME => last_ids {
        arity: -2, feature: Queues,
    }
}

pub(super) const LAST_IDS_NAME: &str = "last ids of";
/// The internal command by which a node resolves `$` for some keys. Clients cannot send it.
pub const LAST_IDS: &[u8] = LAST_IDS_NAME.as_bytes();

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
}

/// Parses the options of an XREAD or XREADGROUP; `None` for any other command, or if they are invalid. The
/// ids are not checked.
#[must_use]
pub fn stream_read(args: &[Bytes]) -> Option<StreamRead> {
    let args = Args(args);
    let is_read = unmarked(args.0.first()?).eq_ignore_ascii_case(b"xread") || args.is(0, "xreadgroup");
    is_read
        .then(|| Params::parse(&args).ok())?
        .map(|params| params.read)
}

/// Whether an XREAD has the id `+`.
fn asks_for_last(args: &dyn Words) -> bool {
    let streams = (1..args.count()).step_by(2).find(|at| args.is(*at, "streams"));
    streams.is_some_and(|at| ((at + 1).midpoint(args.count())..args.count()).any(|id| args.is(id, "+")))
}

/// `[GROUP group consumer] [COUNT count] [BLOCK ms] [NOACK] STREAMS key [key ...] id [id ...]`
struct Params<'a> {
    read: StreamRead,
    count: usize,
    /// The names of a group and a consumer.
    reader: Option<(&'a Bytes, &'a Bytes)>,
    awaits_ack: bool,
}

impl<'a> Params<'a> {
    fn parse(args: &Args<'a>) -> Result<Self, Failure> {
        let is_in_group = args.is(0, "xreadgroup");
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
            return Err(Failure::new(
                "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            ));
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
            (b"+", None) if keys.is_corrected => {
                Ok(stream.entries.last().and_then(Id::previous).unwrap_or(Id::ZERO))
            }
            (b">", Some(_)) => Ok(Id::MAX),
            (b"$", Some(_)) => Err(Failure::new(
                "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                 consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return \
                 an empty result set.",
            )),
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
        let Some(start) = after.next().or_else(|| start_of_news(stream, group.last_id)) else {
            return Ok(false);
        };
        let mut consumer = consumer_or_new(keys, stream, &group, consumer)?;
        consumer.seen_ms = keys.now_ms();
        reply.bulk(key);
        if after == Id::MAX {
            self.deliver_new(keys, stream, (&mut group, &mut consumer), start, reply)?;
        } else {
            self.deliver_again(keys, stream, (&mut group, &mut consumer), start, reply)?;
        }
        close_group(keys, key, opened, group, Some(consumer))?;
        Ok(true)
    }

    fn deliver_new(
        &self,
        keys: &mut Keys<'_, '_>,
        stream: &mut Stream,
        (group, consumer): (&mut Group, &mut Consumer),
        start: Id,
        reply: &mut ReplyWriter,
    ) -> Done {
        let mut marks = Vec::new();
        put_all(
            reply,
            stream.marked_from(keys, start).take(self.count),
            |reply, (mark, fields)| {
                marks.push(mark);
                put_entry(reply, mark.id, fields)
            },
        )?;
        for mark in marks {
            let id = mark.id;
            let is_next = if keys.is_corrected {
                stream.is_whole_after(group.last_id)
            } else {
                !stream.has_holes_from(id)
            };
            group.last_id = id;
            group.read = match group.read {
                Some(read) if is_next => Some(read.wrapping_add(1)),
                _ => stream.added_through(id),
            };
            if self.awaits_ack {
                stream.deliver_marked(keys, (group, consumer), mark, (keys.now_ms(), 1))?;
            }
        }
        Ok(())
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
                delivered.push((id, delivery.count.wrapping_add(1)));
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

/// The id that follows this one, if the stream has entries from there on.
fn start_of_news(stream: &Stream, after: Id) -> Option<Id> {
    after.next().filter(|_| stream.entries.last() > Some(after))
}

fn read(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let params = Params::parse(args)?;
    let (names, ids) = args.from(params.read.first_key).split_at(params.read.keys);
    let positions = names
        .iter()
        .zip(ids)
        .map(|(key, id)| params.position(keys, key, id));
    let positions: Vec<Id> = positions.collect::<Result<_, _>>()?;
    let written = reply.len();
    let (streams, mut count) = (reply.open_keyed(), 0);
    for (key, after) in names.iter().zip(positions) {
        count += usize::from(params.serve(keys, key, after, reply)?);
        check_reply(reply.len())?;
    }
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
