//! Views of shards that backups read, a page each time they ask (B1).
//!
//! A view is taken like any other read, so it is linearizable. From then on it needs no replica: it is served after the shard
//! was split, has got another leader or has left this store.

use std::collections::BTreeMap;

use quorate_keyspace::ReadTime;
use quorate_keyspace::backup::{self, Cursor};
use quorate_ordered::{BackupCursor, Shard};
use quorate_proto::{Answer, BackupStep, CommandError, Moment, ReplyWriter, encode_moment};
use quorate_shard::{Space, Spaces};
use quorate_storage::engine::{Engine, EngineError};

/// The most that are kept at a time. Each holds on to memtables and files of the engine.
const VIEWS_MAX: usize = 16;
/// Microseconds after which one is let go that nobody has asked for.
const IDLE_US_MAX: u64 = 60_000_000;

/// The views that are open.
pub(crate) struct BackupViews<E: Engine> {
    next: i64,
    open: BTreeMap<i64, Opened<E>>,
}

struct Opened<E: Engine> {
    snapshot: E::Snapshot,
    moment: Moment,
    /// The number of pages that were read.
    pages: u64,
    /// Where the last of them begins, and where the next one does.
    last: Option<Place>,
    next: Option<Place>,
    asked_us: u64,
}

/// Where a page begins.
pub(crate) enum Place {
    Slots((Spaces, ReadTime), Cursor),
    Raw(Space, BackupCursor),
}

impl<E: Engine> BackupViews<E> {
    /// `first` must differ between stores and between processes, so that none takes another's number for its own.
    pub(crate) fn new(first: u64) -> Self {
        Self {
            next: first as i64,
            open: BTreeMap::new(),
        }
    }

    /// Takes a view of a shard that is at this moment.
    pub(crate) fn open(&mut self, engine: &E, first: Place, moment: Moment, now_us: u64) -> Answer {
        if self.open.len() >= VIEWS_MAX {
            return Answer::Error(CommandError::TooManyViews);
        }
        let number = self.next;
        self.next = number.wrapping_add(1);
        let opened = Opened {
            snapshot: engine.snapshot(),
            moment: moment.clone(),
            pages: 0,
            last: None,
            next: Some(first),
            asked_us: now_us,
        };
        self.open.insert(number, opened);
        let (mut reply, mut bytes) = (ReplyWriter::default(), Vec::new());
        encode_moment(&mut bytes, &moment);
        reply.array(2);
        reply.int(number);
        reply.bulk(&bytes);
        Answer::Reply(reply.finish())
    }

    /// Answers a query about a view; `None` unless the view is here.
    pub(crate) fn answer(&mut self, step: BackupStep, now_us: u64) -> Result<Option<Answer>, EngineError> {
        let (BackupStep::Page { view, .. } | BackupStep::Keep { view } | BackupStep::Close { view }) = step
        else {
            return Ok(None);
        };
        let Some(opened) = self.open.get_mut(&view) else {
            return Ok(None);
        };
        opened.asked_us = now_us;
        match step {
            BackupStep::Page { page, .. } => return opened.page(page).map(Some),
            BackupStep::Close { .. } => drop(self.open.remove(&view)),
            BackupStep::Open | BackupStep::Keep { .. } => {}
        }
        Ok(Some(Answer::Ok))
    }

    /// Lets those go whose client has gone.
    pub(crate) fn tick(&mut self, now_us: u64) {
        self.open
            .retain(|_, opened| now_us.saturating_sub(opened.asked_us) < IDLE_US_MAX);
    }
}

impl<E: Engine> Opened<E> {
    /// The next page, or the last one again, whose answer may have been lost.
    fn page(&mut self, number: u64) -> Result<Answer, EngineError> {
        if number == self.pages {
            self.last = self.next.take();
            self.pages += 1;
        } else if Some(number) != self.pages.checked_sub(1) {
            return Ok(Answer::Nil);
        }
        let span = &self.moment.span;
        match &self.last {
            None => Ok(Answer::Ok),
            Some(Place::Slots(state, from)) => {
                let page = backup::page(&self.snapshot, *state, &span.slots(), from)?;
                self.next = page.next.map(|next| Place::Slots(*state, next));
                Ok(Answer::Bulk(page.records))
            }
            Some(Place::Raw(space, from)) => {
                let shard = Shard {
                    space: *space,
                    start: span.start_key(),
                    end: span.end_key(),
                };
                let (piece, next) = from.read(&self.snapshot, shard)?;
                self.next = next.map(|next| Place::Raw(*space, next));
                let mut bytes = Vec::new();
                piece.encode(&mut bytes);
                Ok(Answer::Bulk(bytes.into()))
            }
        }
    }
}
