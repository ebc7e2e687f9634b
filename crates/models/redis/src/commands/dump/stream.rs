//! Writes streams in the RDB format. The entries are stored in nodes: listpacks, each preceded by the base id that
//! its entries' ids are relative to.
//!
//! ```text
//! node:   entries deleted names name... 0 entry...
//! entry:  flags ms number (value... | fields (name value)...) elements
//! ```
//!
//! The stream's counters follow the nodes, and then its groups.

use bytes::Bytes;
use quorate_proto::decode_elements;

use super::packed::Listpack;
use super::payload::{Drain, put_length, put_string};
use crate::collections::stream::{Consumer, Group, Id, Stream};
use crate::commands::limits::ReplyLimit;
use crate::commands::{Done, Stop};
use crate::keys::Keys;
use crate::layout::malformed;
use crate::txn::Order;

/// The encoding of Redis 7.0, and that of Redis 5 and 6, which has fewer counters.
pub(super) const ENCODING: u8 = 19;
pub(super) const OLD_ENCODING: u8 = 15;

/// A flag of an entry: it has the same field names as its node, and stores only values.
pub(super) const HAS_SAME_NAMES: i64 = 2;

/// A node ends at this many entries or bytes.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

/// Appends a stream.
pub(super) fn write(keys: &Keys<'_, '_>, stream: &Stream, out: &mut Vec<u8>) -> Done {
    let (mut nodes, mut count) = (Vec::new(), 0);
    let (mut node, mut bytes) = (Vec::new(), 0);
    for entry in stream.range(keys, Id::ZERO..=Id::MAX, Order::Ascending) {
        let (id, fields) = entry?;
        bytes += fields.len();
        node.push((id.0, strings_of(fields)?));
        if node.len() == NODE_ENTRIES || bytes >= NODE_BYTES || Some(id) == stream.entries.last() {
            put_stream_node(&mut nodes, &std::mem::take(&mut node));
            (count, bytes) = (count + 1, 0);
            ReplyLimit::of_client().check(nodes.len())?;
        }
    }
    put_length(out, count);
    out.append(&mut nodes);
    put_rest(keys, stream, out, &mut |out| {
        Ok(ReplyLimit::of_client().check(out.len())?)
    })
}

/// Appends a stream of any size. Each entry is a node, so that their number is known beforehand.
pub(super) fn write_long(
    keys: &Keys<'_, '_>,
    stream: &Stream,
    out: &mut Vec<u8>,
    drain: &mut Drain<'_>,
) -> Done {
    put_length(out, stream.entries.len());
    for entry in stream.range(keys, Id::ZERO..=Id::MAX, Order::Ascending) {
        let (id, fields) = entry?;
        put_stream_node(out, &[(id.0, strings_of(fields)?)]);
        drain(out)?;
    }
    put_rest(keys, stream, out, drain)
}

fn strings_of(fields: Bytes) -> Result<Vec<Bytes>, Stop> {
    let strings: Result<Vec<_>, _> = decode_elements(fields).collect();
    Ok(strings.map_err(|_| malformed("fields of an entry"))?)
}

/// Appends what follows the nodes.
fn put_rest(keys: &Keys<'_, '_>, stream: &Stream, out: &mut Vec<u8>, drain: &mut Drain<'_>) -> Done {
    put_length(out, stream.entries.len());
    put_id(out, stream.history.last_id);
    put_id(out, stream.entries.first().unwrap_or(Id::ZERO));
    put_id(out, stream.history.deleted_id);
    put_length(out, stream.history.added.cast_unsigned());
    put_length(out, stream.group_count());
    stream
        .groups(keys)
        .try_for_each(|group| put_group(keys, stream, &group?, out, drain))
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_length(out, id.ms());
    put_length(out, id.number());
}

/// Appends what [`Reader::stream_node`](super::Reader::stream_node) reads.
///
/// # Panics
///
/// If there is no entry.
pub fn put_stream_node(out: &mut Vec<u8>, entries: &[(u128, Vec<Bytes>)]) {
    let (base, first) = (Id(entries[0].0), &entries[0].1);
    let names = first.iter().step_by(2);
    let mut node = Listpack::default();
    node.integers(&[entries.len() as i64, 0, names.len() as i64]);
    names.clone().for_each(|name| node.string(name));
    node.integers(&[0]);
    for (id, strings) in entries {
        let id = Id(*id);
        let ms = id.ms().wrapping_sub(base.ms()).cast_signed();
        let number = id.number().wrapping_sub(base.number()).cast_signed();
        let fields = strings.len() as i64 / 2;
        if strings.iter().step_by(2).eq(names.clone()) {
            node.integers(&[HAS_SAME_NAMES, ms, number]);
            strings
                .iter()
                .skip(1)
                .step_by(2)
                .for_each(|value| node.string(value));
            node.integers(&[3 + fields]);
        } else {
            node.integers(&[0, ms, number, fields]);
            strings.iter().for_each(|string| node.string(string));
            node.integers(&[4 + 2 * fields]);
        }
    }
    put_string(out, &base.bytes());
    put_string(out, &node.finish());
}

fn put_group(
    keys: &Keys<'_, '_>,
    stream: &Stream,
    group: &Group,
    out: &mut Vec<u8>,
    drain: &mut Drain<'_>,
) -> Done {
    put_string(out, &group.name);
    put_id(out, group.last_id);
    put_length(out, group.read.unwrap_or(-1).cast_unsigned());
    put_length(out, group.pending.len());
    // This encoding has no pending entries without a consumer, so they go to the one whose name is empty.
    let mut released = Vec::new();
    for pending in stream.deliveries(keys, group, None, Id::ZERO..=Id::MAX) {
        let (id, delivery) = pending?;
        out.extend_from_slice(&id.bytes());
        if delivery.consumer.is_none() {
            released.push(id);
        }
        out.extend_from_slice(&delivery.shown_ms().to_le_bytes());
        put_length(out, delivery.count);
        drain(out)?;
    }
    let is_missing = !released.is_empty() && stream.consumer(keys, group, &Bytes::new())?.is_none();
    let nameless = is_missing.then(|| Ok(Consumer::new(group, Bytes::new(), 0, None)));
    put_length(out, group.consumer_count + u64::from(is_missing));
    // The empty name comes first.
    for consumer in nameless.into_iter().chain(stream.consumers(keys, group)) {
        let consumer = consumer?;
        put_string(out, &consumer.name);
        out.extend_from_slice(&consumer.seen_ms.to_le_bytes());
        put_length(out, consumer.pending.len() + released.len() as u64);
        out.extend(released.drain(..).flat_map(Id::bytes));
        for pending in stream.deliveries(keys, group, Some(&consumer), Id::ZERO..=Id::MAX) {
            out.extend_from_slice(&pending?.0.bytes());
        }
        drain(out)?;
    }
    Ok(())
}
