//! A shard of an ordered key space: calls its [`DataModel`], and exports and digests its rows by the model's ranges.

use std::hash::Hasher as _;

use bytes::Bytes;
use quorate_model_common::layout::{HEADER_BYTES, ORDERED, prefix_of};
use quorate_model_common::{Space, Txn, panics};
use quorate_model_redis::KeyCounts;
use quorate_proto::{Answer, Op, Query};
use quorate_raft::Term;
use quorate_storage::engine::{Engine, EngineError, Pair, View};
use siphasher::sip::SipHasher13;

use super::data_model::{DataModel, ReadAnswer, ShardData};
use super::leading::Leading;
use super::reading::{Found, Reading};
use crate::records::descriptor::{Applied, Descriptor};

/// What a replica of an ordered shard keeps in memory for its model.
pub(crate) struct KeySpaceShard {
    pub(super) model: &'static dyn DataModel,
    /// The model's state in the last term in which the replica has led, if the model has such state.
    pub(crate) leading: Option<Leading>,
    /// The last term for which the model was asked for that state.
    pub(super) led_in: Term,
}

impl KeySpaceShard {
    pub(super) fn new(model: &'static dyn DataModel) -> Self {
        Self {
            model,
            leading: None,
            led_in: Term(0),
        }
    }

    /// The model's state for the term in which the replica leads now. That of an earlier term must keep no request.
    pub(crate) fn leading_in(&mut self, term: Term) -> Option<&mut Leading> {
        if std::mem::replace(&mut self.led_in, term) != term {
            self.leading = self.model.lead().map(|leader| Leading::new(term, leader));
        }
        self.leading.as_mut()
    }

    /// When the leader of `term` next has work; `None` while it has some, or has not been asked yet.
    pub(super) fn next_work_ms(&self, term: Term) -> Option<u64> {
        let leading = (self.led_in == term).then_some(self.leading.as_ref())?;
        leading.map_or(Some(u64::MAX), Leading::next_work_ms)
    }

    pub(super) fn apply(
        &self,
        txn: &mut Txn<'_>,
        of: &Descriptor,
        stamp_ms: u64,
        op: &Op,
    ) -> Result<Answer, EngineError> {
        match (op.call(), op) {
            (Some(call), _) => self.model.apply(txn, data_of(of), stamp_ms, call),
            (None, Op::SettleAt(_)) => Ok(Answer::NeverRuns),
            // Writes on Redis's keys have an address that this shard lacks, and do not get here.
            (None, _) => Ok(Answer::Ok),
        }
    }
}

pub(super) fn data_of(of: &Descriptor) -> ShardData<'_> {
    ShardData {
        space: of.space,
        span: &of.span,
    }
}

/// Serves a read from a view that shows the replica after `applied`. Leaders and followers do that alike.
pub(super) fn read(
    model: &dyn DataModel,
    view: &dyn View,
    (of, applied): (&Descriptor, Applied),
    query: &Query,
) -> Result<Found, EngineError> {
    let Some(call) = query.call() else {
        return Ok(Found::Answer(Answer::Nil, KeyCounts::default()));
    };
    Ok(match panics::contain(|| model.read(view, data_of(of), call))? {
        ReadAnswer::Now(answer) => Found::Answer(answer, KeyCounts::default()),
        ReadAnswer::AtNextChange(answer) => Found::Unchanged(answer, applied.index),
    })
}

/// Prepares [`read`] for a background job.
pub(super) fn reading(
    model: &'static dyn DataModel,
    engine: &dyn Engine,
    (of, applied): (&Descriptor, Applied),
    query: &Query,
) -> Box<Reading> {
    let (of, query) = (of.clone(), query.clone());
    Reading::now(engine, move |view| read(model, view, (&of, applied), &query))
}

/// Exports the rows after `after`, without their key prefix: about `bytes_max` bytes, and at least one row if any is
/// left.
pub(super) fn export(
    model: &dyn DataModel,
    view: &dyn View,
    shard: ShardData<'_>,
    after: Option<&[u8]>,
    bytes_max: usize,
) -> Result<Vec<Pair>, EngineError> {
    let from = match after.and_then(<[u8]>::split_first) {
        Some((kind, body)) => [&prefix_of(*kind, shard.space), body, &[0]].concat(),
        None => Vec::new(),
    };
    let (mut pairs, mut bytes) = (Vec::new(), 0);
    for (start, end) in model.ranges(shard).iter().filter(|(_, end)| from < *end) {
        for pair in view.scan(start.max(&from), end) {
            let (key, value) = pair?;
            bytes += key.len() + value.len();
            if bytes > bytes_max && !pairs.is_empty() {
                return Ok(pairs);
            }
            pairs.push((Bytes::from([&[ORDERED], &key[HEADER_BYTES..]].concat()), value));
        }
    }
    Ok(pairs)
}

/// The engine's key of an exported row; `None` if the model has no such row.
pub(super) fn import_key(model: &dyn DataModel, space: Space, exported: &[u8]) -> Option<Vec<u8>> {
    let row = [&prefix_of(ORDERED, space), exported.strip_prefix(&[ORDERED])?].concat();
    model.key_of_row(&row).map(|_| row)
}

pub(super) fn digest(model: &dyn DataModel, view: &dyn View, of: &Descriptor) -> Result<u64, EngineError> {
    let mut hasher = SipHasher13::new_with_key(b"quorate/ordered1");
    for (start, end) in model.ranges(data_of(of)) {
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
