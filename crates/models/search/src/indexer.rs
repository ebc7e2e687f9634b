//! Keeps a shard's indexes in step with its documents. Whatever a write has done to a key, the indexer reads the document as it
//! is now, compares that with its entry, and writes the difference in the same batch (IX1).
//!
//! A document's *entry* is the index row that lists its *items*: its words, tags, numbers and so on. Most items also
//! have a *posting*, an empty row by which queries find the document. The *catalog* is the shard's list of indexes.
//!
//! Codes such as IX1 name rules in `docs/internals/rules.md`.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_request::slot_of;
use quorate_storage::engine::{EngineError, View};

use crate::catalog::{Catalog, CatalogRows, Listed, stored_schema};
use crate::entry::{Entry, Item};
use crate::error::Error;
use crate::extract::{DOCUMENT_BYTES_MAX, Extract, Vectors, extract, failure};
use crate::keyspace::Shard;
use crate::rounds::decode;
use crate::rows::{CODE, ENTRY, Id, REJECTED, Rows, SORT_KEY, VECTOR, id_of, item_name};
use crate::schema::Schema;
use crate::totals::Totals;

/// Extracting so many bytes takes about as long as reading a row.
const BYTES_PER_ROW: usize = 64;

/// A replica's cache of its shard's catalog.
#[derive(Debug, Default)]
pub struct Indexer {
    is_current: bool,
    /// The row that `indexes` was decoded from.
    row: Option<Bytes>,
    /// Each with its schema, once that was needed.
    indexes: Vec<(Listed, Option<Schema>)>,
}

impl Indexer {
    /// Marks the cached catalog as stale. Call it whenever the stored catalog may have changed.
    pub fn forget(&mut self) {
        self.is_current = false;
    }

    /// Whether the shard is known to have no index, so that a write need not tell which keys it has changed.
    #[must_use]
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.is_current && self.indexes.is_empty()
    }

    /// Reads the catalog, unless it is cached.
    ///
    /// # Errors
    ///
    /// If the storage engine fails, holds corrupt data, or postpones a read.
    pub fn refresh(&mut self, view: &dyn View, shard: &Shard<'_>) -> Result<(), EngineError> {
        if self.is_current {
            return Ok(());
        }
        let row = view.get(&CatalogRows::new(shard.space, &shard.slots).list())?;
        if row != self.row {
            let catalog: Catalog = row.as_ref().map_or(Ok(Catalog::default()), |row| decode(row))?;
            self.indexes = catalog.0.into_iter().map(|index| (index, None)).collect();
            self.row = row.map(|row| Bytes::copy_from_slice(&row));
        }
        self.is_current = true;
        Ok(())
    }

    /// Brings all indexes up to date with a key that may have changed.
    ///
    /// # Errors
    ///
    /// If the storage engine fails, holds corrupt data, or postpones a read.
    pub fn update(&mut self, txn: &mut Txn<'_>, shard: &Shard<'_>, key: &[u8]) -> Result<(), EngineError> {
        self.refresh(txn, shard)?;
        for (index, cached) in &mut self.indexes {
            if !index.prefixes.iter().any(|prefix| key.starts_with(prefix)) {
                continue;
            }
            let schema = match cached {
                Some(schema) => schema,
                None => {
                    let arguments = CatalogRows::new(shard.space, &shard.slots).arguments(txn, index.id)?;
                    cached.insert(stored_schema(&arguments)?)
                }
            };
            reindex(txn, shard, (Rows::new(shard.space, index.id), schema), key, 0)?;
        }
        Ok(())
    }
}

/// Makes one index agree with a key, without the fields that have expired by `now_ms`. A write passes 0, because its
/// document is what the rows hold. Returns the work, in rows, which is the same on all replicas.
pub(crate) fn reindex(
    txn: &mut Txn<'_>,
    shard: &Shard<'_>,
    (rows, schema): (Rows, &Schema),
    key: &[u8],
    now_ms: u64,
) -> Result<usize, EngineError> {
    let load = |identifiers| {
        (shard.keyspace).document(txn, (key, schema.source), identifiers, now_ms, DOCUMENT_BYTES_MAX)
    };
    let mut work = 1;
    let new = match load(&schema.identifiers) {
        Ok(None) => None,
        Ok(Some(document)) => {
            work += document.values.iter().flatten().map(Bytes::len).sum::<usize>() / BYTES_PER_ROW;
            txn.charge(work as u64)?;
            extract(schema, key, &document)
        }
        Err(Error::Refused(refusal)) => {
            work += DOCUMENT_BYTES_MAX / BYTES_PER_ROW;
            match load(&[]) {
                Err(Error::Engine(error)) => return Err(error),
                deadlines => deadlines
                    .ok()
                    .flatten()
                    .map(|document| failure(schema, key, &document, (None, refusal))),
            }
        }
        Err(Error::Engine(error)) => return Err(error),
    };
    let id = id_of(key);
    let row = rows.key_of(&[ENTRY], id);
    let old = txn.get(&row)?;
    let (entry, vectors) = new
        .map(|Extract { entry, vectors }| (Bytes::from(entry), vectors))
        .unzip();
    if old == entry {
        return Ok(work);
    }

    let (before, after) = (
        old.as_deref().map(Entry::decode).transpose()?,
        entry.as_deref().map(Entry::decode).transpose()?,
    );
    let totals = |entry: Option<Entry<'_>>, row: &Option<Bytes>| {
        entry
            .zip(row.as_ref())
            .map_or(Totals::default(), |(entry, row)| Totals::of(&entry, row))
    };
    totals(after, &entry)
        .minus(totals(before, &old))
        .add_to(txn, rows, &shard.slots, slot_of(key))?;
    let mut writer = Writer {
        txn,
        rows,
        id,
        vectors: vectors.unwrap_or_default(),
    };
    work += writer.replace(
        before.iter().flat_map(Entry::items),
        after.iter().flat_map(Entry::items),
    );
    txn.change(row.into(), entry);
    Ok(work)
}

/// Removes all rows of a document, but leaves the totals as they are.
pub(crate) fn unindex(txn: &mut Txn<'_>, rows: Rows, id: Id, entry: &Entry<'_>) {
    txn.delete(rows.key_of(&[ENTRY], id));
    let vectors = Vec::new();
    Writer {
        txn,
        rows,
        id,
        vectors,
    }
    .replace(entry.items(), std::iter::empty());
}

/// Writes the rows that follow from the items of one document.
struct Writer<'t, 'v> {
    txn: &'t mut Txn<'v>,
    rows: Rows,
    id: Id,
    vectors: Vec<Vectors>,
}

impl Writer<'_, '_> {
    /// Walks both sorted lists of items together, and writes the rows of those that differ. Returns how many items it
    /// has compared.
    fn replace<'a>(
        &mut self,
        old: impl Iterator<Item = Item<'a>>,
        new: impl Iterator<Item = Item<'a>>,
    ) -> usize {
        let (mut old, mut new, mut count) = (old.peekable(), new.peekable(), 0);
        loop {
            let order = match (old.peek(), new.peek()) {
                (Some(old), Some(new)) => old.name.cmp(new.name),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            match (old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())) {
                (None, None) => return count,
                (Some(old), None) => self.write(old.name, false),
                (None, Some(new)) => self.write(new.name, true),
                (Some(old), Some(new)) if new.name[0] == VECTOR && old != new => self.write(new.name, true),
                (Some(_), Some(_)) => {}
            }
            count += 1;
        }
    }

    /// Writes or deletes the posting of an item. For a vector field, does so with the rows of the vectors and of
    /// their codes.
    fn write(&mut self, item: &[u8], exists: bool) {
        let value = match *item {
            [SORT_KEY | REJECTED, ..] => return,
            [VECTOR, high, low] => {
                let field = u16::from_be_bytes([high, low]);
                let own = self
                    .vectors
                    .extract_if(.., |vectors| vectors.field == field)
                    .next();
                let (stored, codes) = own.map(|own| (own.stored, own.codes.into())).unzip();
                self.txn.change(
                    self.rows.key_of(&item_name(CODE, field, &[]), self.id).into(),
                    codes,
                );
                stored
            }
            _ => exists.then(Bytes::new),
        };
        self.txn.change(self.rows.key_of(item, self.id).into(), value);
    }
}
