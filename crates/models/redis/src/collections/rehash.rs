//! Incremental rehash: moves a collection's members away from its tombstones, a few with each removal, much
//! as Redis rehashes a dictionary.
//!
//! Members are sorted by hash, so tombstones are scattered among them and slow down every scan. Each round of
//! rehashing moves all members to a new prefix of row names. A border advances through the positions, and
//! members below it already have the next round's prefix. So a member is still found with one read, and the
//! scan order never changes.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::{EngineError, Pair};

use super::Rows;
use super::rows::{NamedRows, TOMBSTONES_MIN};
use crate::keys::Keys;
use crate::layout::{EncodingLevel, malformed};
use crate::txn::Order;

pub(super) const POSITION_BYTES: usize = 6;
/// Positions are below 2^46, so that a cursor is exact as a floating-point number too. They are above 0,
/// because cursor 0 ends a scan.
pub(super) const POSITIONS: u64 = 1 << 46;

/// The first byte of a prefix. Round 0 has none, and positions begin with lower bytes.
const REHASHED: u8 = 0x41;
const PREFIX_BYTES: usize = 1 + size_of::<u32>();

/// A round begins once there are this many removals per remaining member.
const TOMBSTONES_PER_MEMBER: u64 = 3;
/// The average number of members moved by one step: during a removal, and during the conversion.
const MOVED_IN_PASSING: u64 = 32;
const MOVED_BY_CONVERSION: u64 = 256;
/// A step ends early once it has moved this much weight.
const MOVED_WEIGHT_MAX: u64 = 256 << 10;
/// The weight of a row is its size plus this overhead.
const ROW_WEIGHT: u64 = 256;
/// A removal pays for moving this many times its own weight. So a small field that comes and goes does not
/// keep large ones moving.
const PACE: u64 = 8;

/// The state of a collection's rehash, which determines the prefix of each member's row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Rehash {
    round: u32,
    /// Positions below it belong to the next round. It is 0 between rounds.
    border: u64,
    /// The weight that was moved and that removals have not paid for yet.
    debt: u64,
    /// Whether the collection was already full of tombstones when it got this encoding. The background
    /// conversion finishes that round.
    is_overdue: bool,
}

impl Rehash {
    /// Reads what [`Rehash::encode`] writes.
    pub(super) fn decode(from: &mut Bytes) -> Result<Self, EngineError> {
        let damaged = |_| malformed("renewal of members");
        Ok(Self {
            round: from.try_get_u32_le().map_err(damaged)?,
            border: from.try_get_u64_le().map_err(damaged)?,
            debt: from.try_get_u64_le().map_err(damaged)?,
            is_overdue: from.try_get_u8().map_err(damaged)? != 0,
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.round.to_le_bytes());
        out.extend_from_slice(&self.border.to_le_bytes());
        out.extend_from_slice(&self.debt.to_le_bytes());
        out.push(self.is_overdue.into());
    }

    /// The name of the row at a position: prefix, position, and `rest`.
    pub(super) fn name(&self, position: u64, rest: [&[u8]; 2]) -> Vec<u8> {
        name_in(
            self.round.wrapping_add((position < self.border).into()),
            position,
            rest,
        )
    }

    /// The start and end of the row names for a range of positions, on each side of the border that it reaches.
    pub(super) fn name_ranges(&self, positions: Range<u64>) -> impl Iterator<Item = [Vec<u8>; 2]> + use<> {
        let (start, end) = (positions.start, positions.end.min(POSITIONS));
        let parts = [
            (self.round.wrapping_add(1), start..end.min(self.border)),
            (self.round, start.max(self.border)..end),
        ];
        let parts = parts.into_iter().filter(|(_, part)| !part.is_empty());
        parts.map(|(round, part)| [part.start, part.end].map(|position| name_in(round, position, [&[], &[]])))
    }

    /// Scans a range of positions. Yields the position, the rest of the name, and the value.
    pub(super) fn scan<'k, 't, 'v>(
        &self,
        rows: &Rows,
        keys: &'k Keys<'t, 'v>,
        positions: Range<u64>,
    ) -> impl Iterator<Item = Result<(u64, Pair), EngineError>> + use<'k, 't, 'v> {
        let (rows, mut ranges) = (rows.clone(), self.name_ranges(positions));
        let (mut current, mut prefix_bytes) = (None, 0);
        // A plain loop, since `flat_map` would copy each row several times more.
        std::iter::from_fn(move || {
            loop {
                match current.as_mut().and_then(NamedRows::next) {
                    Some(Ok((mut name, value))) if name.len() > prefix_bytes + POSITION_BYTES => {
                        name.advance(prefix_bytes);
                        return Some(Ok((name.get_uint(POSITION_BYTES), (name, value))));
                    }
                    Some(Ok(_)) => return Some(Err(malformed("name of a member"))),
                    Some(Err(error)) => return Some(Err(error)),
                    None => current = None,
                }
                let [start, end] = ranges.next()?;
                prefix_bytes = start.len() - POSITION_BYTES;
                current = Some(rows.range(keys, &start, &end, Order::Ascending));
            }
        })
    }

    /// Like [`Self::scan`], but lends each position, the rest of its name and its value to `visitor`, while that returns true.
    pub(super) fn visit(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        positions: Range<u64>,
        mut visitor: impl FnMut(u64, &[u8], &[u8]) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        for [start, end] in self.name_ranges(positions) {
            let wants_more = rows.visit(keys, [&start, &end], |name, value| {
                let name = name
                    .get(start.len() - POSITION_BYTES..)
                    .filter(|name| name.len() > POSITION_BYTES);
                let mut name = name.ok_or_else(|| malformed("name of a member"))?;
                visitor(name.get_uint(POSITION_BYTES), name, value)
            })?;
            if !wants_more {
                break;
            }
        }
        Ok(())
    }

    /// Whether the conversion to the new encodings has work to do here.
    pub(super) fn is_old(&self, rows: &Rows) -> bool {
        self.is_overdue || !rows.is_extended && rows.removed() >= TOMBSTONES_MIN
    }

    /// One step of the conversion.
    pub(super) fn convert(
        &mut self,
        rows: &mut Rows,
        count: u64,
        keys: &mut Keys<'_, '_>,
    ) -> Result<(), EngineError> {
        self.adopt(rows, count);
        if self.is_overdue {
            self.advance(rows, count, keys, MOVED_BY_CONVERSION)?;
        }
        Ok(())
    }

    /// Does one removal's share of the rehash. `bytes` is the size of the removed member, and `count` members
    /// are left.
    pub(super) fn after_removal(
        &mut self,
        rows: &mut Rows,
        count: u64,
        keys: &mut Keys<'_, '_>,
        bytes: usize,
    ) -> Result<(), EngineError> {
        if count == 0
            || !rows.is_extended
                && (rows.removed() < TOMBSTONES_MIN || !keys.creates(EncodingLevel::Indexed)?)
        {
            return Ok(());
        }
        self.adopt(rows, count);
        self.debt = self.debt.saturating_sub(PACE * (ROW_WEIGHT + bytes as u64));
        if self.debt == 0 && (self.border > 0 || self.is_overdue || has_many_tombstones(rows, count)) {
            self.debt = self.advance(rows, count, keys, MOVED_IN_PASSING)?;
        }
        Ok(())
    }

    /// Whether a single step since `before` did a whole round, and found at most `bytes` bytes in the `count`
    /// members.
    pub(super) fn has_moved_all_since(&self, before: &Self, count: u64, bytes: usize) -> bool {
        before.border == 0 && self.round != before.round && self.debt <= count * ROW_WEIGHT + bytes as u64
    }

    fn adopt(&mut self, rows: &mut Rows, count: u64) {
        if !std::mem::replace(&mut rows.is_extended, true) {
            self.is_overdue = rows.removed() > TOMBSTONES_MIN && has_many_tombstones(rows, count);
        }
    }

    /// Advances the border past about `members` members. Returns their weight.
    fn advance(
        &mut self,
        rows: &mut Rows,
        count: u64,
        keys: &mut Keys<'_, '_>,
        members: u64,
    ) -> Result<u64, EngineError> {
        let mut end = self.border + width_of(members, count);
        let (mut found, mut weight, mut last) = (Vec::new(), 0, 0);
        for row in self.scan(rows, keys, self.border..end) {
            let (position, (rest, value)) = row?;
            if (weight >= MOVED_WEIGHT_MAX || found.len() as u64 >= 2 * members) && position != last {
                end = position;
                break;
            }
            weight += ROW_WEIGHT + (rest.len() + value.len()) as u64;
            last = position;
            found.push((position, rest, value));
        }
        let names: usize = found.iter().map(|(_, rest, _)| rest.len()).sum();
        if !keys.affords_upkeep(weight as usize + names) {
            // The caller records this as debt, which delays the next attempt.
            return Ok(weight);
        }
        if self.border == 0 {
            rows.forget_removals();
        }
        let next = self.round.wrapping_add(1);
        for (position, rest, value) in found {
            let [from, to] = [self.round, next].map(|round| name_in(round, position, [&rest, &[]]));
            rows.change_unmetered(keys, &from, None);
            rows.change_unmetered(keys, &to, Some(value));
        }
        assert!(end > self.border, "the border stays at {end}");
        self.border = end;
        if end >= POSITIONS {
            (self.round, self.border, self.is_overdue) = (next, 0, false);
        }
        Ok(weight)
    }
}

/// The width of a range of positions that holds `members` of `count` members on average.
pub(super) fn width_of(members: u64, count: u64) -> u64 {
    POSITIONS
        .div_ceil(count.max(1))
        .saturating_mul(members)
        .min(POSITIONS)
}

fn has_many_tombstones(rows: &Rows, count: u64) -> bool {
    rows.removed() >= TOMBSTONES_MIN.max(TOMBSTONES_PER_MEMBER * count)
}

/// The part of a member's row name after its prefix and position. `None` for the rows of a sorted set's order.
pub(super) fn after_position(name: &[u8]) -> Option<&[u8]> {
    match *name.first()? {
        ..REHASHED => name.get(POSITION_BYTES..),
        REHASHED => name.get(PREFIX_BYTES + POSITION_BYTES..),
        _ => None,
    }
}

fn name_in(round: u32, position: u64, rest: [&[u8]; 2]) -> Vec<u8> {
    let mut name = Vec::with_capacity(PREFIX_BYTES + POSITION_BYTES + rest[0].len() + rest[1].len());
    if round > 0 {
        name.push(REHASHED);
        name.extend_from_slice(&round.to_be_bytes());
    }
    name.extend_from_slice(&position.to_be_bytes()[8 - POSITION_BYTES..]);
    name.extend_from_slice(rest[0]);
    name.extend_from_slice(rest[1]);
    name
}
