//! *Gaps*: ranges of ids from which all rows of a stream's *queue* (its entries, or a list of pending entries) were removed.
//! The storage engine has only tombstones there, which are slow to scan. So the stream records its gaps, and scans skip
//! them.

use std::iter;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Id;
use super::codec::{Decoder, damaged};
use crate::txn::Order;

/// A narrower gap is cheap to scan, and is not recorded.
const WIDTH_MIN: u64 = 16;

/// A row's id and its ordinal: how many entries were added before it. The difference of two ordinals bounds
/// the number of tombstones between the rows. Pending entries in the old encoding count the rows of their own
/// queue instead.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mark {
    pub(crate) id: Id,
    pub(super) ordinal: u64,
}

impl Mark {
    pub(super) fn decode(from: &mut Decoder) -> Result<Self, EngineError> {
        let (id, ordinal) = (from.id()?, from.number()?);
        Ok(Self { id, ordinal })
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.bytes());
        out.extend_from_slice(&self.ordinal.to_le_bytes());
    }

    /// Decodes the mark of a queue's row. Also returns the rest of the row's value.
    pub(super) fn of_row(name: &[u8], row: Bytes) -> Result<(Self, Bytes), EngineError> {
        let id = Id(u128::from_be_bytes(*name.last_chunk().ok_or_else(damaged)?));
        let mut row = Decoder(row);
        let ordinal = row.number()?;
        Ok((Self { id, ordinal }, row.0))
    }
}

/// Two rows with no live row between them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap(pub(super) Mark, pub(super) Mark);

impl Gap {
    pub(super) fn decode(from: &mut Decoder) -> Result<Self, EngineError> {
        Ok(Self(Mark::decode(from)?, Mark::decode(from)?))
    }

    pub(super) fn bytes(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.0.encode(&mut bytes);
        self.1.encode(&mut bytes);
        bytes
    }

    pub(super) fn width(self) -> u64 {
        self.0.ordinal.abs_diff(self.1.ordinal)
    }

    /// Whether it is worth remembering.
    pub(super) fn is_wide(self) -> bool {
        self.width() >= WIDTH_MIN
    }

    pub(super) fn contains(self, id: Id) -> bool {
        self.0.id < id && id < self.1.id
    }
}

/// The parts of an inclusive range of ids that are outside the gaps. `gaps` must be sorted by `order`, and
/// the parts are too.
pub(super) fn around(
    ids: (Id, Id),
    mut gaps: impl Iterator<Item = Result<Gap, EngineError>>,
    order: Order,
) -> impl Iterator<Item = Result<(Id, Id), EngineError>> {
    let mut rest = Some(ids);
    let parts = iter::from_fn(move || {
        let (start, end) = rest.take().filter(|(start, end)| start <= end)?;
        let Some(gap) = gaps.next() else {
            return Some(Ok((start, end)));
        };
        Some(gap.map(|gap| {
            let mut sides = [(start, end.min(gap.0.id)), (start.max(gap.1.id), end)];
            if order == Order::Descending {
                sides.reverse();
            }
            rest = Some(sides[1]);
            sides[0]
        }))
    });
    parts.filter(|part| !matches!(part, Ok((start, end)) if start > end))
}
