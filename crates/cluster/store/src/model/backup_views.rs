//! The snapshots (*views*) of shards that backups and archivers read, one page per request (B1).
//!
//! A view is opened like any other read, so it is linearizable. After that it needs no replica: it stays readable if
//! the shard splits, changes its leader or leaves this store.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_common::{Exported, Space, Spaces};
use quorate_model_redis::backup::{self, Cursor};
use quorate_model_redis::{KeyCounts, ReadTime};
use quorate_proto::{
    Answer, BackupStep, CommandError, Moment, ReplyWriter, UnsplittableSet, encode_moment, encode_pair,
};
use quorate_request::Span;
use quorate_storage::StoreId;
use quorate_storage::engine::{Engine, EngineError, Snapshot, View};

use super::data_model::{DataModel, Models, ShardData};
use super::reading::{Found, Reading};
use super::verdicts::Served;
use crate::pending::jobs::JobKind;
use crate::shared::Shared;

/// The most open views of one shard. Each pins memtables and files of the engine.
const VIEWS_MAX: usize = 16;
/// A view that is not used for this long is closed.
const IDLE_US_MAX: u64 = 60_000_000;

/// The size of a page of a base, unless a single row is larger.
const ROWS_BYTES: usize = 1 << 20;

/// The views that are open.
pub(crate) struct BackupViews {
    store: StoreId,
    next: i64,
    open: BTreeMap<i64, Opened>,
}

struct Opened {
    snapshot: Snapshot,
    moment: Moment,
    /// Only background jobs take this lock.
    pages: Shared<Pages>,
    asked_us: u64,
    /// Whether a cross-shard batch opened the view and no client has used it yet. The batch may have been aborted.
    is_unclaimed: bool,
}

struct Pages {
    read: u64,
    /// Where the last page that was read begins, and where the next one does.
    last: Option<Place>,
    next: Option<Place>,
}

/// Who opens a view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opener {
    Client,
    Batch,
}

/// Where a page begins.
pub(crate) enum Place {
    Slots((Spaces, ReadTime), Cursor),
    /// The cursor of an ordered shard's model.
    Model(&'static dyn DataModel, Space, Bytes),
    /// An archive's base: the rows after this one, as a Raft snapshot carries them.
    Rows((Export, Models), Spaces, Option<Bytes>),
}

/// Reads about so many bytes of a shard's rows after a given one. It is passed in, since it knows all models and they know
/// this module.
type Export = fn(Models, &dyn View, Spaces, &Span, Option<&[u8]>, usize) -> Result<Exported, EngineError>;

impl BackupViews {
    /// `first` seeds the view numbers. It must differ between processes, so that none mistakes another's view for its
    /// own.
    pub(crate) fn new(store: StoreId, first: u64) -> Self {
        Self {
            store,
            next: first.wrapping_add(store.0 << 40) as i64,
            open: BTreeMap::new(),
        }
    }

    /// Opens a view of a shard whose applied state `moment` describes. Returns its number.
    pub(crate) fn add(
        &mut self,
        engine: &dyn Engine,
        first: Place,
        moment: Moment,
        by: Opener,
        now_us: u64,
    ) -> Result<i64, CommandError> {
        let mut of_shard = self
            .open
            .iter()
            .filter(|(_, opened)| opened.moment.shard == moment.shard);
        if of_shard.clone().count() >= VIEWS_MAX {
            let Some((&oldest, _)) = of_shard.find(|(_, opened)| opened.is_unclaimed) else {
                return Err(CommandError::TooManyViews);
            };
            self.open.remove(&oldest);
        }
        let number = self.next;
        self.next = number.wrapping_add(1);
        let opened = Opened {
            snapshot: engine.snapshot(),
            moment,
            pages: Shared::new(Pages {
                read: 0,
                last: None,
                next: Some(first),
            }),
            asked_us: now_us,
            is_unclaimed: by == Opener::Batch,
        };
        self.open.insert(number, opened);
        Ok(number)
    }

    /// Opens a view, and answers as a backup tool expects.
    pub(crate) fn open(
        &mut self,
        engine: &dyn Engine,
        first: Place,
        (moment, given_away): (Moment, UnsplittableSet),
        by: Opener,
        now_us: u64,
    ) -> Answer {
        let (mut reply, mut bytes) = (ReplyWriter::default(), Vec::new());
        encode_moment(&mut bytes, &moment);
        let number = match self.add(engine, first, moment, by, now_us) {
            Ok(number) => number,
            Err(error) => return Answer::Error(error),
        };
        // An older backup tool refuses the long reply, as it should: it would omit the databases that were split off.
        let is_long = by == Opener::Batch || given_away != UnsplittableSet::NONE;
        reply.array(if is_long { 4 } else { 2 });
        reply.int(number);
        reply.bulk(&bytes);
        if is_long {
            reply.int(given_away.0.into());
            reply.int(self.store.0 as i64);
        }
        Answer::Reply(reply.finish())
    }

    /// Serves a query about a view; `None` unless the view is here.
    pub(crate) fn serve(&mut self, step: BackupStep, now_us: u64) -> Option<Served> {
        let (BackupStep::Page { view, .. } | BackupStep::Keep { view } | BackupStep::Close { view }) = step
        else {
            return None;
        };
        let opened = self.open.get_mut(&view)?;
        (opened.asked_us, opened.is_unclaimed) = (now_us, false);
        match step {
            BackupStep::Page { page, .. } => {
                let (pages, span) = (opened.pages.clone(), opened.moment.span.clone());
                let reading = Reading::of(Arc::clone(&opened.snapshot), move |view| {
                    let answer = pages.lock().page(view, &span, page)?;
                    Ok(Found::Answer(answer, KeyCounts::default()))
                });
                return Some(Served::Job(reading, JobKind::Background));
            }
            BackupStep::Close { .. } => drop(self.open.remove(&view)),
            BackupStep::Open | BackupStep::Keep { .. } => {}
        }
        Some(Served::answer(Answer::Ok))
    }

    /// Closes the views that have been idle for too long.
    pub(crate) fn tick(&mut self, now_us: u64) {
        self.open
            .retain(|_, opened| now_us.saturating_sub(opened.asked_us) < IDLE_US_MAX);
    }
}

impl Pages {
    /// The next page, or the last one again, whose answer may have been lost.
    fn page(&mut self, view: &dyn View, span: &Span, number: u64) -> Result<Answer, EngineError> {
        if number == self.read {
            self.last = self.next.take();
            self.read += 1;
        } else if Some(number) != self.read.checked_sub(1) {
            return Ok(Answer::Nil);
        }
        match &self.last {
            None => Ok(Answer::Ok),
            Some(Place::Slots(state, from)) => {
                let page = backup::page(view, *state, &span.slots(), from)?;
                self.next = page.next.map(|next| Place::Slots(*state, next));
                Ok(Answer::Bulk(page.records))
            }
            Some(Place::Rows(reader @ (export, models), spaces, after)) => {
                let Exported { pairs, more } =
                    export(*models, view, *spaces, span, after.as_deref(), ROWS_BYTES)?;
                self.next = more.map(|last| Place::Rows(*reader, *spaces, Some(last)));
                let mut bytes = Vec::new();
                for (key, value) in &pairs {
                    encode_pair(&mut bytes, key, value);
                }
                Ok(Answer::Bulk(bytes.into()))
            }
            Some(Place::Model(model, space, cursor)) => {
                let (page, next) = model.backup_page(view, ShardData { space: *space, span }, cursor)?;
                self.next = next.map(|next| Place::Model(*model, *space, next));
                Ok(Answer::Bulk(page))
            }
        }
    }
}
