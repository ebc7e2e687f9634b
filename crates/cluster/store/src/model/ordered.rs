//! Adapts a [`DataModel`], the small trait that the model of an ordered key space implements, to the store's full [`Model`]
//! and `ShardModel`. The model names the ranges of the engine that have a shard's rows. From those, this derives the
//! shard's snapshots, its digest (a hash by which replicas are compared) and its deletion.

use std::hash::Hasher as _;

use bytes::Bytes;
use quorate_model_common::counts::KeyCounts;
use quorate_model_common::layout::{
    ANSWER, HEADER_BYTES, ORDERED, SESSION, answer_range, is_session_body, prefix_of, session_range,
};
use quorate_model_common::{Budgeted, Exported, Space, Spaces, Txn, panics};
use quorate_proto::{Answer, Call, Command, Op, OpaqueCall, Outcome, Query};
use quorate_raft::Term;
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View};
use siphasher::sip::SipHasher13;

use super::backup_views::PageStart;
use super::context::{Context, ShardState};
use super::data_model::{DataModel, KeyRanges, ReadAnswer, ShardData};
use super::execution::Execution;
use super::garbage::Garbage;
use super::io::Io;
use super::key_space_model::Model;
use super::leader::LeaderEvent;
use super::leading::Leading;
use super::reading::{Found, Reading};
use super::shard_events::{Condition, Interception, Occasion, Pending, ShardEvent, ShardOutput, Tick};
use super::shard_model::ShardModel;
use super::verdicts::{Released, Served};
use super::working_shard::WorkingShard;
use crate::pending::held::Held;
use crate::pending::jobs::JobKind;
use crate::pending::waiters::PendingRead;
use crate::pending::waiting::Timeouts;
use crate::records::descriptor::{Applied, Descriptor};
use crate::time::Times;

impl<T: DataModel> Model for T {
    fn open(&'static self, _: &Descriptor, _: Applied) -> Box<dyn ShardModel> {
        Box::new(OrderedShard {
            model: self,
            leading: Leading::new(self),
        })
    }

    fn owns_borders(&self) -> bool {
        DataModel::owns_borders(self)
    }

    fn read(
        &self,
        view: &dyn View,
        shard: (&Descriptor, Applied),
        _: u64,
        query: &Query,
    ) -> Result<Found, EngineError> {
        read(self, view, shard, query)
    }

    fn data(&self, spaces: Spaces, span: &Span) -> Vec<Garbage> {
        let space = spaces.data;
        let ranges = self.ranges(ShardData { space, span }).into_iter();
        ranges.map(|range| Garbage::Keys(space, range)).collect()
    }

    fn sized_ranges(&self, descriptor: &Descriptor) -> KeyRanges {
        self.ranges(data_of(descriptor))
    }

    fn address_of_row(&self, descriptor: &Descriptor, row: &[u8]) -> Option<Address> {
        Some(Address::from_key(
            descriptor.span.key_space()?,
            &self.key_of_row(row)?,
        ))
    }

    fn export(
        &self,
        view: &dyn View,
        (spaces, span): (Spaces, &Span),
        after: Option<&[u8]>,
        bytes_max: usize,
    ) -> Result<Exported, EngineError> {
        let space = spaces.data;
        let data = export(
            view,
            (space, &self.ranges(ShardData { space, span })),
            after,
            bytes_max,
        )?;
        // The table of sessions sorts after the data, and is exported by later calls.
        if let Some((last, _)) = data.pairs.last() {
            let more = Some(last.clone());
            return Ok(Exported { more, ..data });
        }
        export(
            view,
            (spaces.sessions, &session_ranges(spaces.sessions)),
            after,
            bytes_max,
        )
    }

    fn import_key(&self, space: Space, exported: &[u8]) -> Option<Vec<u8>> {
        let (kind, body) = exported.split_first()?;
        let row = [&prefix_of(*kind, space), body].concat();
        let is_known = match *kind {
            ORDERED => self.key_of_row(&row).is_some(),
            SESSION | ANSWER => is_session_body(*kind, body),
            _ => false,
        };
        is_known.then_some(row)
    }

    fn digest(&self, view: &dyn View, descriptor: &Descriptor) -> Result<u64, EngineError> {
        let mut hasher = SipHasher13::new_with_key(b"quorate/ordered1");
        for range in self.ranges(data_of(descriptor)) {
            hash_rows(&mut hasher, view, &range)?;
        }
        Ok(hasher.finish() ^ digest_of_sessions(view, descriptor.sessions)?)
    }

    fn split(&self, txn: &mut Txn<'_>, parent: &Descriptor, child: &Descriptor) -> Result<(), EngineError> {
        DataModel::split(self, txn, data_of(parent), data_of(child))
    }

    fn merge(
        &self,
        txn: &mut Txn<'_>,
        (left, right): (&Descriptor, &Descriptor),
        merged: &Descriptor,
    ) -> Result<(), EngineError> {
        let [left, right] = [left, right].map(|of| ShardData {
            space: merged.space,
            span: &of.span,
        });
        DataModel::merge(self, txn, left, right)
    }
}

/// A replica of an ordered shard. It keeps something in memory only while it leads.
struct OrderedShard {
    model: &'static dyn DataModel,
    leading: Leading,
}

impl ShardModel for OrderedShard {
    fn data_model(&self) -> Option<&'static dyn DataModel> {
        Some(self.model)
    }

    fn execute(
        &mut self,
        execution: &mut Execution<'_>,
        shard: &mut WorkingShard<'_>,
        command: &Command,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError> {
        let (of, stamp_ms) = (shard.descriptor(), shard.applied.stamp_ms);
        let outcome = execution.once(stamp_ms, command, |execution| {
            match (command.op.call(), &command.op) {
                (Some(call), _) => self.model.apply(&mut execution.txn, data_of(of), stamp_ms, call),
                (None, Op::SettleAt(_)) => Ok(Answer::NeverRuns),
                // Writes on hash slots have an address that this shard lacks, and do not get here.
                (None, _) => Ok(Answer::Ok),
            }
        })?;
        Ok((outcome, Some(Vec::new())))
    }

    fn serve(
        &mut self,
        context: &mut Context<'_>,
        view: &Budgeted<'_>,
        pending: &PendingRead,
    ) -> Result<Served, EngineError> {
        let (model, of, applied) = (self.model, context.shard.descriptor, *context.shard.applied);
        if let Query::RawBackup { start, step } = &pending.query {
            let space = of.space;
            let first = PageStart::new(context.times.wall_ms, Bytes::new(), move |view, span, cursor| {
                model.backup_page(view, ShardData { space, span }, cursor)
            });
            return Ok(context.serve_backup(start, *step, first));
        } else if let Query::InView { view, call } = &pending.query {
            return Ok(read_in_view(model, context, *view, OpaqueCall::clone(call)));
        }
        match read(model, view, (of, applied), &pending.query) {
            Err(error) if error.is_would_block() => {
                let (of, query) = (of.clone(), pending.query.clone());
                let reading = Reading::now(context.engine, move |view| {
                    read(model, view, (&of, applied), &query)
                });
                Ok(Served::Job(reading, JobKind::after(view)))
            }
            found => Ok(context.services.served(found?, pending.bytes_max)),
        }
    }

    // Splits and merges are the store's business.
    fn intercepts_write(&self, _: Term, op: &Op) -> bool {
        !matches!(op, Op::Split(_) | Op::Merge(_))
    }

    fn intercepts_read(&mut self, _: &ShardState<'_>, _: &Query, _: bool) -> Interception {
        Interception::Required
    }

    fn on(&mut self, io: &mut dyn Io, shard: &ShardState<'_>, event: ShardEvent) -> ShardOutput {
        self.leading.on(io, shard, event)
    }

    fn work(
        &mut self,
        io: &mut dyn Io,
        shard: &ShardState<'_>,
        times: Times,
        occasion: Occasion,
    ) -> Result<ShardOutput, EngineError> {
        let Occasion::Tick(Tick { steady_ms, .. }) = occasion else {
            return Ok(ShardOutput::default());
        };
        let mono_us = times.mono_us;
        Ok(self
            .leading
            .tell(io, shard, LeaderEvent::Tick { steady_ms, mono_us }))
    }

    fn release(
        &mut self,
        io: &mut dyn Io,
        shard: &ShardState<'_>,
        _: bool,
        output: &mut ShardOutput,
    ) -> Option<Released> {
        self.leading.release(io, shard, output)
    }

    fn pending(&self, _: Term) -> Pending {
        Pending {
            may_release: self.leading.may_release(),
            ..Pending::default()
        }
    }

    fn condition(&self, _: &ShardState<'_>) -> Condition {
        Condition {
            is_busy: self.leading.is_busy(),
            ..Condition::default()
        }
    }

    fn held(&self, _: &ShardState<'_>, _: Timeouts) -> Held {
        let mut held = Held::default();
        held.add_rows_ahead(self.leading.rows());
        held
    }

    fn next_work_ms(&self, shard: &ShardState<'_>) -> Option<u64> {
        self.leading.next_work_ms(shard.raft.term())
    }
}

fn data_of(descriptor: &Descriptor) -> ShardData<'_> {
    ShardData {
        space: descriptor.space,
        span: &descriptor.span,
    }
}

/// Serves a read from a view that shows the replica after `applied`. Leaders and followers do that alike.
fn read(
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

/// Serves a read from a view that a client keeps open. A long poll gets its answer at once, since a view never changes.
fn read_in_view(model: &'static dyn DataModel, context: &Context<'_>, view: i64, call: OpaqueCall) -> Served {
    let rows = context
        .services
        .backup_views
        .lock()
        .rows(view, context.times.mono_us);
    let Some((snapshot, space, span)) = rows else {
        return Served::answer(Answer::Nil);
    };
    let reading = Reading::of(snapshot, move |view| {
        let (ReadAnswer::Now(answer) | ReadAnswer::AtNextChange(answer)) =
            model.read(view, ShardData { space, span: &span }, Call::Opaque(&call))?;
        Ok(Found::Answer(answer, KeyCounts::default()))
    });
    Served::Job(reading, JobKind::Medium)
}

fn session_ranges(space: Space) -> KeyRanges {
    vec![session_range(space), answer_range(space)]
}

/// Exports the rows after `after` of some ranges of a space: about `bytes_max` bytes, and at least one row if any is left.
fn export(
    view: &dyn View,
    (space, ranges): (Space, &KeyRanges),
    after: Option<&[u8]>,
    bytes_max: usize,
) -> Result<Exported, EngineError> {
    let from = match after.and_then(<[u8]>::split_first) {
        Some((kind, body)) => [&prefix_of(*kind, space), body, &[0]].concat(),
        None => Vec::new(),
    };
    let (mut pairs, mut bytes) = (Vec::new(), 0);
    for (start, end) in ranges.iter().filter(|(_, end)| from < *end) {
        for pair in view.scan(start.max(&from), end) {
            let (key, value) = pair?;
            bytes += key.len() + value.len();
            if bytes > bytes_max
                && let Some((last, _)) = pairs.last()
            {
                let more = Some(Bytes::clone(last));
                return Ok(Exported { pairs, more });
            }
            pairs.push((Bytes::from([&key[..1], &key[HEADER_BYTES..]].concat()), value));
        }
    }
    Ok(Exported { pairs, more: None })
}

/// Hashes the rows of a range without their space, and returns their number.
fn hash_rows(
    hasher: &mut SipHasher13,
    view: &dyn View,
    (start, end): &(Vec<u8>, Vec<u8>),
) -> Result<u64, EngineError> {
    let mut rows = 0;
    for pair in view.scan(start, end) {
        let (key, value) = pair?;
        for part in [&key[HEADER_BYTES..], &value[..]] {
            hasher.write(&(part.len() as u64).to_le_bytes());
            hasher.write(part);
        }
        rows += 1;
    }
    Ok(rows)
}

/// Earlier releases hash five numbered kinds of rows here, of which an ordered shard has only the second and the third.
fn digest_of_sessions(view: &dyn View, space: Space) -> Result<u64, EngineError> {
    let mut hasher = SipHasher13::new_with_key(b"quorate/digest/1");
    for (number, range) in (0..).zip([
        None,
        Some(session_range(space)),
        Some(answer_range(space)),
        None,
        None,
    ]) {
        hasher.write(&[number]);
        let rows = range.map_or(Ok(0), |range| hash_rows(&mut hasher, view, &range))?;
        hasher.write(&rows.to_le_bytes());
    }
    Ok(hasher.finish())
}
