//! Where the rows of a stream lie: in its key's value while they are few, and in the engine from then on.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_proto::{decode_pairs, encode_pair};
use quorate_storage::engine::{EngineError, Pairs};

use super::unread::{Unread, damaged};
use crate::collections::{Rows, SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX, begin_small, form_of};
use crate::keys::Keys;
use crate::txn::Order;

/// Rows by their names.
#[derive(Debug)]
pub(super) enum Table {
    Small(BTreeMap<Bytes, Bytes>),
    Spread { rows: Rows, count: u64 },
}

impl Default for Table {
    fn default() -> Self {
        Self::Small(BTreeMap::new())
    }
}

impl Table {
    /// Reads what [`Table::encode`] writes, and returns the head too.
    pub(super) fn decode(payload: &Bytes, slot: u16) -> Result<(Self, Bytes), EngineError> {
        let (is_spread, rest) = form_of(payload)?;
        if is_spread {
            let (rows, rest) = Rows::decode(&rest, slot)?;
            let mut rest = Unread(rest);
            let count = rest.number()?;
            return Ok((Self::Spread { rows, count }, rest.0));
        }
        let rows: Result<BTreeMap<_, _>, _> = decode_pairs(rest).collect();
        let mut rows = rows.map_err(|_| damaged())?;
        let head = rows.remove(&b""[..]).ok_or_else(damaged)?;
        Ok((Self::Small(rows), head))
    }

    /// Appends the value of the key. `head` is what the stream must know at once.
    pub(super) fn encode(&self, head: &[u8], out: &mut Vec<u8>) {
        match self {
            Self::Small(rows) => {
                begin_small(out);
                encode_pair(out, b"", head);
                for (name, value) in rows {
                    encode_pair(out, name, value);
                }
            }
            Self::Spread { rows, count } => {
                rows.encode(out);
                out.extend_from_slice(&count.to_le_bytes());
                out.extend_from_slice(head);
            }
        }
    }

    pub(super) fn get(&self, keys: &Keys<'_, '_>, name: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self {
            Self::Small(rows) => Ok(rows.get(name).cloned()),
            Self::Spread { rows, .. } => rows.get(keys, name),
        }
    }

    /// Writes a row, of which the caller knows whether it is new.
    pub(super) fn put(&mut self, keys: &mut Keys<'_, '_>, name: &[u8], value: Vec<u8>, is_new: bool) {
        match self {
            Self::Small(rows) => drop(rows.insert(Bytes::copy_from_slice(name), value.into())),
            Self::Spread { rows, count } => {
                *count += u64::from(is_new);
                rows.put(keys, name, value.into());
            }
        }
    }

    /// Removes a row that is there.
    pub(super) fn delete(&mut self, keys: &mut Keys<'_, '_>, name: &[u8]) {
        match self {
            Self::Small(rows) => drop(rows.remove(name)),
            Self::Spread { rows, count } => {
                *count -= 1;
                rows.delete(keys, name);
            }
        }
    }

    /// The rows from `start` to below `end`, which is not less.
    pub(super) fn range<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        start: &[u8],
        end: &[u8],
        order: Order,
    ) -> Pairs<'k> {
        let rows = match self {
            Self::Small(rows) => rows.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end))),
            Self::Spread { rows, .. } => return rows.range(keys, start, end, order),
        };
        let rows = rows.map(|(name, value)| Ok((name.clone(), value.clone())));
        match order {
            Order::Ascending => Box::new(rows),
            Order::Descending => Box::new(rows.rev()),
        }
    }

    pub(super) fn spread_if_large(&mut self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<(), EngineError> {
        let Self::Small(small) = self else {
            return Ok(());
        };
        let bytes = small.iter().map(|(name, value)| name.len() + value.len());
        if small.len() <= SMALL_ELEMENTS_MAX && bytes.sum::<usize>() <= SMALL_BYTES_MAX {
            return Ok(());
        }
        let (mut rows, count) = (Rows::new(keys, slot)?, small.len() as u64);
        for (name, value) in std::mem::take(small) {
            rows.put(keys, &name, value);
        }
        *self = Self::Spread { rows, count };
        Ok(())
    }
}
