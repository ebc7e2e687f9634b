//! The snapshots (*views*) of shards that backups and archivers read, one page per request (B1). A model's own reads may
//! use a view too, if several of them must see the same state.
//!
//! A view is opened like any other read, so it is linearizable. After that it needs no replica: it stays readable if
//! the shard splits, changes its leader or leaves this store.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_common::Space;
use quorate_model_common::counts::KeyCounts;
use quorate_proto::{Answer, BackupStep, CommandError, Moment, ReplyWriter, UnsplittableSet, encode_moment};
use quorate_request::Span;
use quorate_storage::StoreId;
use quorate_storage::engine::{EngineError, Snapshot, View};

use super::reading::{Found, Reading};
use super::verdicts::Served;
use crate::pending::jobs::JobKind;
use crate::shared::Shared;

/// The most open views of one shard. Each pins memtables and files of the engine.
const VIEWS_MAX: usize = 16;
/// A view that is not used for this long is closed.
const IDLE_US_MAX: u64 = 60_000_000;

/// The views that are open.
pub(crate) struct BackupViews {
    store: StoreId,
    /// The number that the next view gets.
    next: i64,
    open: BTreeMap<i64, Opened>,
}

struct Opened {
    snapshot: Snapshot,
    /// The number in the prefix of the shard's rows in that snapshot. The replica may have another by now.
    space: Space,
    /// What it shows: the shard, its range and its applied index.
    moment: Moment,
    /// Only background jobs take this lock.
    pages: Shared<Pages>,
    /// When it was opened or last used.
    asked_us: u64,
    /// Whether a cross-shard transaction opened the view and no client has used it yet. The transaction may have been
    /// aborted, so such a view may be closed to make room.
    is_unclaimed: bool,
}

struct Pages {
    /// How many pages were read, which is the number of the next.
    read: u64,
    /// Where the last page that was read begins, and where the next one does.
    last: Option<PageStart>,
    next: Option<PageStart>,
}

/// Who opens a view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Opener {
    /// A backup tool or an archiver.
    Client,
    /// A cross-shard batch, which opens one in each shard at the same moment.
    Batch,
}

/// Where a page of a backup begins, as the function that reads it.
pub struct PageStart {
    /// The time by which the pages leave out what has expired.
    pub(super) wall_ms: u64,
    read: Box<ReadPage>,
}

type ReadPage = dyn Fn(&dyn View, &Span) -> Result<(Bytes, Option<PageStart>), EngineError> + Send;

impl PageStart {
    /// The place at a model's `cursor`. `read` returns the page of a span that begins there, and the next cursor if there is one.
    pub fn new<C: Send + 'static>(
        wall_ms: u64,
        cursor: C,
        read: impl Fn(&dyn View, &Span, &C) -> Result<(Bytes, Option<C>), EngineError> + Copy + Send + 'static,
    ) -> Self {
        let read = Box::new(move |view: &dyn View, span: &Span| {
            let (page, next) = read(view, span, &cursor)?;
            Ok((page, next.map(|next| Self::new(wall_ms, next, read))))
        });
        Self { wall_ms, read }
    }
}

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
        (snapshot, space): (Snapshot, Space),
        first: PageStart,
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
            snapshot,
            space,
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

    /// Opens a view, and answers as a backup tool expects. `given_away` lists the databases that have moved from this shard
    /// to shards of their own.
    pub(crate) fn open(
        &mut self,
        rows: (Snapshot, Space),
        first: PageStart,
        (moment, given_away): (Moment, UnsplittableSet),
        by: Opener,
        now_us: u64,
    ) -> Answer {
        let (mut reply, mut bytes) = (ReplyWriter::default(), Vec::new());
        encode_moment(&mut bytes, &moment);
        let number = match self.add(rows, first, moment, by, now_us) {
            Ok(number) => number,
            Err(error) => return Answer::Error(error),
        };
        // An older backup tool refuses the long reply, as it should: it would omit the key spaces that have moved away.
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
        let opened = self.touch(view, now_us)?;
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

    /// A view's snapshot, with the prefix and the span that its shard has in it; `None` unless the view is here.
    pub(crate) fn rows(&mut self, view: i64, now_us: u64) -> Option<(Snapshot, Space, Span)> {
        let opened = self.touch(view, now_us)?;
        Some((
            Arc::clone(&opened.snapshot),
            opened.space,
            opened.moment.span.clone(),
        ))
    }

    /// Finds a view, and keeps it from being closed as idle or unclaimed.
    fn touch(&mut self, view: i64, now_us: u64) -> Option<&Opened> {
        let opened = self.open.get_mut(&view)?;
        (opened.asked_us, opened.is_unclaimed) = (now_us, false);
        Some(opened)
    }

    /// Closes the views that have been idle for too long.
    pub(crate) fn tick(&mut self, now_us: u64) {
        self.open
            .retain(|_, opened| now_us.saturating_sub(opened.asked_us) < IDLE_US_MAX);
    }
}

impl Pages {
    /// The next page, or the last one again, whose answer may have been lost. OK after the end, and nil for any other
    /// number.
    fn page(&mut self, view: &dyn View, span: &Span, number: u64) -> Result<Answer, EngineError> {
        if number == self.read {
            self.last = self.next.take();
            self.read += 1;
        } else if Some(number) != self.read.checked_sub(1) {
            return Ok(Answer::Nil);
        }
        let Some(place) = &self.last else {
            return Ok(Answer::Ok);
        };
        let (page, next) = (place.read)(view, span)?;
        self.next = next;
        Ok(Answer::Bulk(page))
    }
}
