//! The model of the ordered key spaces, `raw` and `txn` (the TiKV API). The crate `ordered` implements the calls; a
//! replica needs no in-memory state for them.

use std::hash::Hasher as _;

use bytes::Bytes;
use quorate_model_common::layout::{HEADER_BYTES, prefix_of};
use quorate_model_common::{Space, Txn};
use quorate_model_ordered::{BackupCursor, KIND, Shard};
use quorate_proto::ordered::{OrderedRead, OrderedWrite};
use quorate_proto::{Answer, BackupStep, Op, Outcome, Query};
use quorate_request::{Address, KeySpace, Span};
use quorate_storage::engine::{EngineError, Pair, View};
use siphasher::sip::SipHasher13;

use super::backup_views::Place;
use super::context::Context;
use super::verdicts::Served;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::Descriptor;

fn shard_in(space: Space, span: &Span) -> Shard<'_> {
    Shard {
        space,
        start: span.start_key(),
        end: span.end_key(),
    }
}

pub(super) fn shard_of(descriptor: &Descriptor) -> Shard<'_> {
    shard_in(descriptor.space, &descriptor.span)
}

fn address(is_raw: bool, key: &[u8]) -> Address {
    Address::from_key(if is_raw { KeySpace::Raw } else { KeySpace::Txn }, key)
}

pub(super) fn address_of_write(write: &OrderedWrite) -> Address {
    address(write.is_raw(), &write.routing_key())
}

pub(super) fn address_of_read(read: &OrderedRead) -> Address {
    address(read.is_raw(), &read.routing_key())
}

pub(super) fn apply(txn: &mut Txn<'_>, of: &Descriptor, op: &Op) -> Result<Answer, EngineError> {
    Ok(match op {
        Op::Ordered(write) => quorate_model_ordered::apply(txn, shard_of(of), write)?.into(),
        Op::SettleAt(_) => Answer::NeverRuns,
        // Writes on Redis's keys have an address that this shard lacks, and do not get here.
        _ => Answer::Ok,
    })
}

pub(super) fn serve(view: &dyn View, of: &Descriptor, read: &PendingRead) -> Result<Served, EngineError> {
    let answer = match &read.query {
        Query::Ordered(call) => {
            quorate_model_common::panics::contain(|| quorate_model_ordered::read(view, shard_of(of), call))?
                .into()
        }
        _ => Answer::Nil,
    };
    if read.bytes_max.is_some_and(|max| answer.bytes() > max as usize) {
        return Ok(Served::Done(Outcome::TooLong(answer.bytes() as u32)));
    }
    Ok(Served::Done(Outcome::Done(answer)))
}

pub(super) fn serve_backup(context: &Context<'_>, start: &Address, step: BackupStep) -> Served {
    let first = Place::Raw(context.shard.descriptor.space, BackupCursor::default());
    context.serve_backup(start, step, first)
}

/// Writes the rows for a split. The span of `parent` already ends at the split key.
pub(super) fn split_off(
    txn: &mut Txn<'_>,
    parent: &Descriptor,
    child: &Descriptor,
) -> Result<(), EngineError> {
    let both = parent.span.ending_at(child.span.end());
    quorate_model_ordered::split(txn, shard_in(parent.space, &both), child.span.start_key())
}

/// The ranges of the engine that hold a span's rows, in ascending order.
pub(super) fn ranges(space: Space, span: &Span) -> Vec<(Vec<u8>, Vec<u8>)> {
    quorate_model_ordered::ranges(shard_in(space, span)).collect()
}

/// Exports the rows after `after`, without their key prefix: about `bytes_max` bytes, and at least one row if any is
/// left.
pub(super) fn export(
    view: &dyn View,
    space: Space,
    span: &Span,
    after: Option<&[u8]>,
    bytes_max: usize,
) -> Result<Vec<Pair>, EngineError> {
    let from = match after.and_then(<[u8]>::split_first) {
        Some((kind, body)) => [&prefix_of(*kind, space), body, &[0]].concat(),
        None => Vec::new(),
    };
    let (mut pairs, mut bytes) = (Vec::new(), 0);
    for (start, end) in ranges(space, span).iter().filter(|(_, end)| from < *end) {
        for pair in view.scan(start.max(&from), end) {
            let (key, value) = pair?;
            bytes += key.len() + value.len();
            if bytes > bytes_max && !pairs.is_empty() {
                return Ok(pairs);
            }
            pairs.push((Bytes::from([&[KIND], &key[HEADER_BYTES..]].concat()), value));
        }
    }
    Ok(pairs)
}

pub(super) fn import_key(space: Space, exported: &[u8]) -> Option<Vec<u8>> {
    let body = exported.strip_prefix(&[KIND])?;
    quorate_model_ordered::is_row_body(body).then(|| [&prefix_of(KIND, space), body].concat())
}

pub(super) fn digest(view: &dyn View, of: &Descriptor) -> Result<u64, EngineError> {
    let mut hasher = SipHasher13::new_with_key(b"quorate/ordered1");
    for (start, end) in ranges(of.space, &of.span) {
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            for part in [&key[HEADER_BYTES..], &value[..]] {
                hasher.write(&(part.len() as u64).to_le_bytes());
                hasher.write(part);
            }
        }
    }
    Ok(hasher.finish())
}
