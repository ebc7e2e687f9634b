//! Serves an *archiver*, a client that copies the cluster's logs for restores to a point in time. It reads the applied
//! entries of a shard, and its whole state as a *base* on which they can be replayed (Y5).
//!
//! Both are read like any linearizable read. So an answer has every entry that any replica had applied when the request
//! arrived. Only a read that names a store is not: its entries are committed too, but later ones may be missing.
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_member::Log;
use quorate_model_common::Exported;
use quorate_proto::{
    Answer, ArchiveAnswer, ArchiveQuery, BackupStep, Base, CommandError, LogPage, encode_pair,
};
use quorate_raft::{Index, SnapshotMeta, Storage as _, Term};

use super::backup_views::{Opener, PageStart};
use super::context::Context;
use super::registry::Models;
use super::rsm::CONTROLLER;
use super::verdicts::Served;
use crate::records::descriptor::Descriptor;

/// The size of a page of entries or of rows, unless a single one is larger. Entries are encoded on the reactor.
const PAGE_BYTES: u64 = 1 << 20;
const PAGE_ENTRIES: u64 = 4096;

pub(super) fn serve(models: Models, context: &Context<'_>, query: ArchiveQuery) -> Served {
    // The controller's log and rows have the users' password hashes, which the right to read all keys does not cover.
    if context.shard.descriptor.shard == CONTROLLER {
        return Served::answer(Answer::Nil);
    }
    match query {
        ArchiveQuery::Log { index, term } => {
            let shard = &context.shard;
            let (log, applied) = (shard.raft.log(), shard.applied.index);
            let page = page_after(log, empty_page(shard.descriptor, applied), (index, term));
            Served::answer(match page.filter(|_| !shard.is_being_rebuilt) {
                Some(page) => ArchiveAnswer::Log(Box::new(page)).into(),
                None => Answer::Nil,
            })
        }
        // These need no replica, so the store answers them before they reach one.
        ArchiveQuery::KeptLog { .. } | ArchiveQuery::EndedLog { .. } => Served::answer(Answer::Nil),
        // A base does not record that its shard is frozen for a merge, and a replay would execute the entries that follow.
        ArchiveQuery::Base(BackupStep::Open) if context.shard.descriptor.frozen().is_some() => {
            Served::answer(Answer::Error(CommandError::MergeUnderWay))
        }
        ArchiveQuery::Base(BackupStep::Open) => Served::answer(open_base(models, context)),
        ArchiveQuery::Base(step) => context.serve_view(step),
    }
}

/// Describes a shard to an archiver, without any entries.
pub(crate) fn empty_page(descriptor: &Descriptor, applied: Index) -> LogPage {
    LogPage {
        entries: Vec::new(),
        epoch: descriptor.epoch,
        span: descriptor.span.clone(),
        given_away: descriptor.given_away.0,
        applied,
    }
}

/// Fills an empty page with the applied entries after the given one, if the log has it. With the same term at that
/// index, it also had the same entries before (Raft's Log Matching Property).
pub(crate) fn page_after(log: &Log, mut page: LogPage, (index, term): (Index, Term)) -> Option<LogPage> {
    if index > page.applied || log.term(index).ok()? != term {
        return None;
    }
    let last = page.applied.min(Index(index.0 + PAGE_ENTRIES));
    log.entries(index.next(), last.next(), PAGE_BYTES, &mut page.entries)
        .ok()?;
    Some(page)
}

fn open_base(models: Models, context: &Context<'_>) -> Answer {
    let (descriptor, applied) = (context.shard.descriptor, context.shard.applied);
    let (model, spaces) = (models.of(&descriptor.span), descriptor.spaces());
    // A base has the rows as a Raft snapshot carries them.
    let first = PageStart::new(
        context.times.wall_ms,
        None,
        move |view, span, after: &Option<Bytes>| {
            let Exported { pairs, more } =
                model.export(view, (spaces, span), after.as_deref(), PAGE_BYTES as usize)?;
            let mut bytes = Vec::new();
            for (key, value) in &pairs {
                encode_pair(&mut bytes, key, value);
            }
            Ok((bytes.into(), more.map(Some)))
        },
    );
    let moment = context.moment(descriptor.span.start(), &first);
    let base = Box::new(Base {
        shard: descriptor.shard,
        meta: SnapshotMeta {
            index: applied.index,
            term: applied.term,
            conf_state: descriptor.conf_state.clone(),
        },
        epoch: descriptor.epoch,
        span: descriptor.span.clone(),
        membership: descriptor.membership.clone(),
        stamp_ms: applied.stamp_ms,
        wall_ms: moment.wall_ms,
    });
    let mut views = context.services.backup_views.lock();
    match views.add(
        context.rows(),
        first,
        moment,
        Opener::Client,
        context.times.mono_us,
    ) {
        Ok(view) => ArchiveAnswer::Opened { view, base }.into(),
        Err(error) => Answer::Error(error),
    }
}
