//! One shard's part of a search index, as a query sees it: from one snapshot, and without the documents that have
//! expired. The modules that find matches add their methods to [`Index`].
//!
//! An expired document stays in the index until a Raft log entry removes it. So [`Index::open`] scans the index's
//! rows of deadlines for those that have passed. It hides each document whose key has expired. A hash of which only
//! fields have expired is indexed again without them, in an *overlay*: a transaction in memory that is never
//! committed (IX3).
//!
//! A document's *entry* is the row that lists its indexed values (*items*), and a *posting* is a row that leads from
//! an item back to the document.
//!
//! Codes such as IX3 name rules in `docs/internals/rules.md`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_common::layout::malformed;
use quorate_storage::engine::{EngineError, View};

use crate::cache::{Block, IndexCache, Key};
use crate::entry::Entry;
use crate::indexer::reindex;
use crate::keyspace::Shard;
use crate::rows::{DEADLINE, ENTRY, GROUP_TOTALS, Id, Rows, SLOT_TOTALS, ids_of, split};
use crate::schema::Schema;
use crate::totals::{self, Totals};

/// If more has expired and is not removed yet, a query waits for that.
const EXPIRED_MAX: usize = 1 << 20;
const REINDEXED_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Index<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) shard: &'a Shard<'a>,
    pub(crate) id: u64,
    pub(crate) rows: Rows,
    pub(crate) schema: &'a Schema,
    pub(crate) cache: &'a IndexCache,
    pub(crate) now_ms: u64,
    /// Counts and sizes of the documents that have not expired.
    pub(crate) totals: Totals,
    /// The stored totals of each group of up to 128 slots, with the group's first slot. They include expired
    /// documents.
    pub(crate) groups: Vec<(u16, Totals)>,
    /// The sum of the groups' fingerprints, which are hashes of their entries. The cache tells by it whether anything
    /// has changed.
    pub(crate) fingerprint: u128,
    /// The postings that were read whole to count them, by the names of their items.
    pub(crate) counted: RefCell<BTreeMap<Vec<u8>, Vec<Id>>>,
    /// The ids of this shard's slots. An id begins with the slot of its document's key.
    own_ids: Range<Id>,
    /// The documents whose keys have expired, sorted.
    expired: Vec<Id>,
}

impl<'a> Index<'a> {
    /// `None` if too many documents have expired. `overlay` is an empty transaction on the snapshot.
    pub(crate) fn open<'v: 'a>(
        overlay: &'a mut Txn<'v>,
        shard: &'a Shard<'a>,
        (id, schema): (u64, &'a Schema),
        cache: &'a IndexCache,
        now_ms: u64,
    ) -> Result<Option<Self>, EngineError> {
        let (rows, own_ids, mut due) = (Rows::new(shard.space, id), ids_of(&shard.slots), Vec::new());
        let end = rows.at(&[&[DEADLINE][..], &now_ms.saturating_add(1).to_be_bytes()].concat());
        overlay.visit(&rows.at(&[DEADLINE]), &end, &mut |row, _| {
            due.extend(Some(split(row)?.1).filter(|id| own_ids.contains(id)));
            Ok(due.len() <= EXPIRED_MAX)
        })?;
        if due.len() > EXPIRED_MAX {
            return Ok(None);
        }
        due.sort_unstable();
        let (mut expired, mut lost) = (Vec::new(), Totals::default());
        for id in due {
            let row = entry_of(overlay, rows, id)?;
            let entry = Entry::decode(&row)?;
            if entry.head.deadline_ms <= now_ms {
                expired.push(id);
                lost = lost.plus(Totals::of(&entry, &row));
            } else if overlay.memory_bytes() > REINDEXED_BYTES_MAX {
                return Ok(None);
            } else {
                reindex(overlay, shard, (rows, schema), entry.key, now_ms)?;
            }
        }
        let view: &dyn View = if overlay.is_empty() {
            overlay.as_layer().0
        } else {
            overlay
        };
        let groups = totals::read(view, rows, GROUP_TOTALS, &shard.slots)?;
        let stored = Totals::sum(&groups);
        Ok(Some(Self {
            view,
            shard,
            id,
            rows,
            schema,
            cache,
            now_ms,
            totals: stored.minus(lost),
            fingerprint: stored.fingerprint,
            groups,
            counted: RefCell::default(),
            own_ids,
            expired,
        }))
    }

    /// Whether a document is in this shard, and has not expired.
    pub(crate) fn is_visible(&self, id: Id) -> bool {
        self.own_ids.contains(&id) && self.expired.binary_search(&id).is_err()
    }

    /// The cached block of a group of slots, which has this fingerprint. `read` appends what the cache lacks.
    pub(crate) fn block_of_group(
        &self,
        key: Key,
        slots: &Range<u16>,
        fingerprint: u128,
        read: impl FnMut(Range<Id>, &mut Block) -> Result<(), EngineError>,
    ) -> Result<Arc<Block>, EngineError> {
        let old = match self.cache.get(key) {
            Some(block) if block.is_current(fingerprint) => return Ok(block),
            stale => stale.unwrap_or_default(),
        };
        let per_slot = totals::read(self.view, self.rows, SLOT_TOTALS, slots)?;
        let parts = Vec::from_iter(
            per_slot
                .iter()
                .map(|(slot, totals)| (*slot..slot + 1, totals.fingerprint)),
        );
        Ok(self.cache.insert(key, old.refreshed(&parts, read)?, parts))
    }

    /// The entry of a document that a posting or a code names.
    pub(crate) fn entry(&self, id: Id) -> Result<Bytes, EngineError> {
        entry_of(self.view, self.rows, id)
    }

    /// The entries from this id on, also those of documents that could not be indexed.
    pub(crate) fn entries(&self, from: Id) -> impl Iterator<Item = Result<(Id, Bytes), EngineError>> {
        let [start, end] =
            [from.max(self.own_ids.start), self.own_ids.end].map(|id| self.rows.key_of(&[ENTRY], id));
        let entries = self
            .view
            .scan(&start, &end)
            .map(|pair| pair.and_then(|(row, entry)| Ok((split(&row)?.1, entry))));
        entries.filter(|found| found.as_ref().map_or(true, |(id, _)| self.is_visible(*id)))
    }
}

fn entry_of(view: &dyn View, rows: Rows, id: Id) -> Result<Bytes, EngineError> {
    view.get(&rows.key_of(&[ENTRY], id))?
        .ok_or_else(|| malformed("posting without the entry of its document"))
}
