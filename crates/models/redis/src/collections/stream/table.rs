//! The storage of a stream's rows: inline in the key's value while they are few, and as engine rows from then
//! on.
//!
//! A *row* is a name with a value, such as an entry, a group or a consumer; `mod.rs` lists the kinds. A large
//! stream also has an `Index`, which keeps scans away from the tombstones of removed rows. It records *gaps*
//! (ranges of ids that have only tombstones), and *lists* the names of rows such as groups. Entries may
//! instead be *packed*, many to a row.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_proto::{decode_pairs, encode_pair};
use quorate_storage::engine::{EngineError, Pairs};

use super::Id;
use super::codec::{CONSUMER, Decoder, GROUP, damaged};
use super::gap::Gap;
use super::index::{Index, is_listed};
use crate::collections::common::{SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX, begin_small, flattened};
use crate::collections::{Rows, split_encoding};
use crate::keys::Keys;
use crate::layout::EncodingLevel;
use crate::txn::Order;

/// The bit in the stored count of rows that holds `packs_entries`.
const PACKS_ENTRIES: u64 = 1 << 63;

/// Rows by their names.
#[derive(Clone, Debug)]
pub(super) enum Table {
    Small(BTreeMap<Bytes, Bytes>),
    /// `count` excludes the pages of the index and of packed entries. A stream in the old encoding has no index.
    Large {
        rows: Rows,
        count: u64,
        index: Option<Index>,
        packs_entries: bool,
    },
}

impl Default for Table {
    fn default() -> Self {
        Self::Small(BTreeMap::new())
    }
}

impl Table {
    /// Reads what [`Table::encode`] writes, and returns the head too.
    pub(super) fn decode(payload: &Bytes, slot: u16) -> Result<(Self, Bytes), EngineError> {
        let (is_large, rest) = split_encoding(payload)?;
        if is_large {
            let (rows, rest) = Rows::decode(&rest, slot)?;
            let mut rest = Decoder(rest);
            let count = rest.number()?;
            let (count, packs_entries) = (count & !PACKS_ENTRIES, count & PACKS_ENTRIES != 0);
            let index = rows.is_extended.then(|| Index::decode(&mut rest)).transpose()?;
            return Ok((
                Self::Large {
                    rows,
                    count,
                    index,
                    packs_entries,
                },
                rest.0,
            ));
        }
        let rows: Result<BTreeMap<_, _>, _> = decode_pairs(rest).collect();
        let mut rows = rows.map_err(|_| damaged())?;
        let head = rows.remove(&b""[..]).ok_or_else(damaged)?;
        Ok((Self::Small(rows), head))
    }

    /// Appends the payload of the key's value. `head` is the stream's own header.
    pub(super) fn encode(&self, head: &[u8], out: &mut Vec<u8>) {
        match self {
            Self::Small(rows) => {
                begin_small(out);
                encode_pair(out, b"", head);
                for (name, value) in rows {
                    encode_pair(out, name, value);
                }
            }
            Self::Large {
                rows,
                count,
                index,
                packs_entries,
            } => {
                rows.encode(out);
                let flag = if *packs_entries { PACKS_ENTRIES } else { 0 };
                out.extend_from_slice(&(count | flag).to_le_bytes());
                if let Some(index) = index {
                    index.encode(out);
                }
                out.extend_from_slice(head);
            }
        }
    }

    /// Whether the stream's entries have a packed part.
    pub(super) fn packs_entries(&self) -> bool {
        matches!(
            self,
            Self::Large {
                packs_entries: true,
                ..
            }
        )
    }

    /// Gives the entries of a large stream a packed part.
    pub(super) fn begin_packing(&mut self) {
        if let Self::Large { packs_entries, .. } = self {
            *packs_entries = true;
        }
    }

    /// The rows of a large stream.
    pub(super) fn rows(&self) -> Option<&Rows> {
        match self {
            Self::Small(_) => None,
            Self::Large { rows, .. } => Some(rows),
        }
    }

    /// The same for a stream that must be large.
    pub(super) fn rows_mut(&mut self) -> Result<&mut Rows, EngineError> {
        match self {
            Self::Small(_) => Err(damaged()),
            Self::Large { rows, .. } => Ok(rows),
        }
    }

    pub(super) fn get(&self, keys: &Keys<'_, '_>, name: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self {
            Self::Small(rows) => Ok(rows.get(name).cloned()),
            Self::Large { rows, .. } => rows.get(keys, name),
        }
    }

    /// Writes a row. The caller says whether it is new.
    pub(super) fn put(
        &mut self,
        keys: &mut Keys<'_, '_>,
        name: &[u8],
        value: impl Into<Bytes>,
        is_new: bool,
    ) -> Result<(), EngineError> {
        match self {
            Self::Small(rows) => drop(rows.insert(Bytes::copy_from_slice(name), value.into())),
            Self::Large { rows, count, .. } => {
                *count += u64::from(is_new);
                rows.put(keys, name, value.into());
            }
        }
        if is_new && is_listed(name) {
            self.change_index(keys, |index, rows, keys| {
                index.names.insert(rows, keys, name, b"")
            })?;
        }
        Ok(())
    }

    /// Removes a row that is there.
    pub(super) fn delete(&mut self, keys: &mut Keys<'_, '_>, name: &[u8]) -> Result<(), EngineError> {
        match self {
            Self::Small(rows) => drop(rows.remove(name)),
            Self::Large { rows, count, .. } => {
                *count -= 1;
                rows.delete(keys, name);
            }
        }
        if is_listed(name) {
            self.change_index(keys, |index, rows, keys| index.names.remove(rows, keys, name))?;
        }
        Ok(())
    }

    /// Changes the index, if there is one. This is not charged to the transaction's write limit, so the index
    /// does not reduce what a transaction may write.
    pub(super) fn change_index<T>(
        &mut self,
        keys: &mut Keys<'_, '_>,
        change: impl FnOnce(&mut Index, &mut Rows, &mut Keys<'_, '_>) -> Result<T, EngineError>,
    ) -> Result<(), EngineError> {
        let Self::Large {
            rows,
            index: Some(index),
            ..
        } = self
        else {
            return Ok(());
        };
        let meter = keys.txn.meter.take();
        let done = change(index, rows, keys);
        keys.txn.meter = meter;
        done.map(drop)
    }

    fn index(&self) -> Option<(&Rows, &Index)> {
        match self {
            Self::Small(_) => None,
            Self::Large { rows, index, .. } => Some((rows, index.as_ref()?)),
        }
    }

    /// Whether the stream is large and has no complete index.
    pub(super) fn is_old(&self) -> bool {
        matches!(self, Self::Large { index, .. } if index.as_ref().is_none_or(|index| !index.unread.is_empty()))
    }

    /// Does one bounded step of building the index. There must be no row before `first`.
    pub(super) fn convert(&mut self, keys: &mut Keys<'_, '_>, first: Bytes) -> Result<(), EngineError> {
        if let Self::Large {
            rows,
            index: index @ None,
            ..
        } = self
        {
            rows.is_extended = true;
            index.insert(Index::default()).unread = first;
        }
        self.change_index(keys, Index::convert)
    }

    /// The indexed gaps of the queue with this prefix that overlap a range of ids, and perhaps one more on
    /// each side.
    pub(super) fn gaps<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        prefix: &[u8],
        ids: (Id, Id),
        order: Order,
    ) -> Box<dyn Iterator<Item = Result<Gap, EngineError>> + 'k> {
        let Some((rows, index)) = self.index().filter(|(_, index)| index.gaps.len() > 0) else {
            return Box::new(std::iter::empty());
        };
        let rank = |id: Id| index.gaps.rank(rows, keys, &[prefix, &id.bytes()].concat());
        let ranks = rank(ids.0).and_then(|start| Ok(start..rank(ids.1)? + 1));
        let (found, prefix) = (
            ranks.map(|ranks| index.gaps.range(rows, keys, ranks, order)),
            prefix.to_vec(),
        );
        let own =
            flattened(found).filter(move |pair| !matches!(pair, Ok((name, _)) if !name.starts_with(&prefix)));
        Box::new(own.map(|pair| Gap::decode(&mut Decoder(pair?.1))))
    }

    /// The index, if it is complete.
    fn whole_index(&self) -> Option<(&Rows, &Index)> {
        self.index().filter(|_| !self.is_old())
    }

    /// As [`Table::range`] in ascending order, for [listed](is_listed) rows.
    pub(super) fn list<'k>(&'k self, keys: &'k Keys<'_, '_>, start: &[u8], end: &[u8]) -> Pairs<'k> {
        let Some((rows, index)) = self.whole_index() else {
            return self.range(keys, start, end, Order::Ascending);
        };
        let rank = |name: &[u8]| index.names.rank(rows, keys, name);
        let ranks = rank(start).and_then(|start| Ok(start..rank(end)?));
        let names = ranks.map(|ranks| index.names.range(rows, keys, ranks, Order::Ascending));
        Box::new(flattened(names).map(move |pair| {
            let (name, _) = pair?;
            // Only groups and consumers have values.
            if !matches!(name[0], GROUP | CONSUMER) {
                return Ok((name, Bytes::new()));
            }
            let row = rows.get(keys, &name)?.ok_or_else(damaged)?;
            Ok((name, row))
        }))
    }

    /// How many rows [`Table::list`] would return.
    pub(super) fn count(&self, keys: &Keys<'_, '_>, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        match self.whole_index() {
            Some((rows, index)) => {
                Ok(index.names.rank(rows, keys, end)? - index.names.rank(rows, keys, start)?)
            }
            None => self
                .list(keys, start, end)
                .try_fold(0, |count, row| row.map(|_| count + 1)),
        }
    }

    /// The rows in `[start, end)`. `end` must not be less than `start`.
    pub(super) fn range<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        start: &[u8],
        end: &[u8],
        order: Order,
    ) -> Pairs<'k> {
        let rows = match self {
            Self::Small(rows) => rows.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end))),
            Self::Large { rows, .. } => return Box::new(rows.range(keys, start, end, order)),
        };
        let rows = rows.map(|(name, value)| Ok((name.clone(), value.clone())));
        match order {
            Order::Ascending => Box::new(rows),
            Order::Descending => Box::new(rows.rev()),
        }
    }

    /// Whether it is small, and has too much for that.
    pub(super) fn has_outgrown_key(&self) -> bool {
        let Self::Small(small) = self else { return false };
        let bytes = small.iter().map(|(name, value)| name.len() + value.len());
        small.len() > SMALL_ELEMENTS_MAX || bytes.sum::<usize>() > SMALL_BYTES_MAX
    }

    /// Moves the rows out of the key's value.
    pub(super) fn promote(&mut self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<(), EngineError> {
        let Self::Small(small) = self else {
            return Ok(());
        };
        let (mut rows, small) = (Rows::new(keys, slot)?, std::mem::take(small));
        rows.is_extended = keys.creates(EncodingLevel::Indexed)?;
        let index = rows.is_extended.then(Index::default);
        *self = Self::Large {
            rows,
            count: 0,
            index,
            packs_entries: false,
        };
        small
            .into_iter()
            .try_for_each(|(name, value)| self.put(keys, &name, value, true))
    }
}
