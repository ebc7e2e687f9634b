//! Reads the members of a set, sorted set or hash in scan order: all of them, or a page for SSCAN and its like.
//!
//! That order is by *position*, a hash of the member. A row holds one member, the long members of one position, or a *bucket*
//! with those of a range of positions. The parent module has the layout.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::EngineError;

use super::{IN_KEY, Member, Members, Positions, members_of, one_by_one, position};
use crate::collections::buckets::BUCKET;
use crate::collections::packed::Packed;
use crate::collections::rehash::{POSITIONS, width_of};
use crate::keys::Keys;

/// A scan page ends, even if it is empty, after a range of positions that should hold this many times the
/// requested count. Redis does the same.
const PAGE_REACH: u64 = 10;

impl Members {
    /// All members, in scan order.
    pub(crate) fn iter<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
    ) -> Box<dyn Iterator<Item = Result<Member, EngineError>> + 'k> {
        match self {
            Self::Small(members) => Box::new(members.iter().map(Ok)),
            _ if self.has_buckets() => Box::new(one_by_one(self.positions(keys, 0))),
            Self::Large { rows, rehash, .. } => {
                let (mut scan, mut long) = (rehash.scan(rows, keys, 0..POSITIONS), Vec::new().into_iter());
                Box::new(std::iter::from_fn(move || {
                    while long.len() == 0 {
                        let (mut rest, row) = match scan.next()? {
                            Ok((_, pair)) => pair,
                            Err(error) => return Some(Err(error)),
                        };
                        if rest.get_u8() == IN_KEY {
                            return Some(Ok((rest, row)));
                        }
                        match members_of(row) {
                            Ok(members) => long = members.into_iter(),
                            Err(error) => return Some(Err(error)),
                        }
                    }
                    long.next().map(Ok)
                }))
            }
        }
    }

    /// Announces that all members will be read. See [`Rows::prefetch`].
    pub(crate) fn prefetch(&self, keys: &Keys<'_, '_>) {
        if let (
            Self::Large {
                rows, count, rehash, ..
            },
            true,
        ) = (self, keys.spans_shards)
        {
            for [start, end] in rehash.name_ranges(0..POSITIONS) {
                rows.prefetch(keys, &start, &end, *count);
            }
        }
    }

    /// Positions with their members, from a cursor on. All members of a small collection share one position.
    pub(crate) fn positions<'k>(&self, keys: &'k Keys<'_, '_>, cursor: u64) -> Positions<'k> {
        self.scan(keys, cursor..POSITIONS)
    }

    /// Lends each member from a cursor on to `visitor`, with its position and its value, for as long as that returns true.
    /// This is faster than [`Self::positions`].
    pub(crate) fn visit(
        &self,
        keys: &Keys<'_, '_>,
        cursor: u64,
        mut visitor: impl FnMut(u64, &[u8], &[u8]) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        match self {
            Self::Small(members) => members
                .visit(|member, value| visitor(cursor, member, value))
                .map(drop),
            Self::Large {
                rows,
                rehash,
                buckets,
                ..
            } => {
                let positions = buckets.scan_start(cursor)..POSITIONS;
                rehash.visit(rows, keys, positions, |at, rest, row| match rest {
                    [BUCKET] => {
                        let members = Packed::decode(Bytes::copy_from_slice(row))?.by_position(position);
                        for (at, [member, value]) in members.into_iter().filter(|(at, _)| *at >= cursor) {
                            if !visitor(at, &row[member], &row[value])? {
                                return Ok(false);
                            }
                        }
                        Ok(true)
                    }
                    _ if at < cursor => Ok(true),
                    [IN_KEY, member @ ..] => visitor(at, member, row),
                    _ => Packed::decode(Bytes::copy_from_slice(row))?
                        .visit(|member, value| visitor(at, member, value)),
                })
            }
        }
    }

    pub(super) fn scan<'k>(&self, keys: &'k Keys<'_, '_>, positions: Range<u64>) -> Positions<'k> {
        match self {
            Self::Small(members) => {
                Box::new(std::iter::once(Ok((positions.start, members.iter().collect()))))
            }
            Self::Large {
                rows,
                rehash,
                buckets,
                ..
            } => {
                let mut rows = rehash.scan(rows, keys, buckets.scan_start(positions.start)..positions.end);
                let (mut bucket, mut in_bucket) = (Bytes::new(), Vec::new().into_iter());
                Box::new(std::iter::from_fn(move || {
                    loop {
                        if let Some((at, places)) = in_bucket.find(|(at, _)| positions.contains(at)) {
                            let [member, value] =
                                <[Range<usize>; 2]>::map(places, |place| bucket.slice(place));
                            return Some(Ok((at, [(member, value)].into())));
                        }
                        let (at, (mut rest, row)) = match rows.next()? {
                            Ok(found) => found,
                            Err(error) => return Some(Err(error)),
                        };
                        match rest.get_u8() {
                            BUCKET => match Packed::decode(row.clone()) {
                                Ok(members) => {
                                    (bucket, in_bucket) = (row, members.by_position(position).into_iter())
                                }
                                Err(error) => return Some(Err(error)),
                            },
                            _ if at < positions.start => {}
                            IN_KEY => return Some(Ok((at, [(rest, row)].into()))),
                            _ => return Some(members_of(row).map(|members| (at, members.into()))),
                        }
                    }
                }))
            }
        }
    }

    /// One page of a scan from `cursor`: the next cursor, which is 0 at the end, and about `count` members. A
    /// member that exists throughout the scan is in one of the pages.
    pub(crate) fn page(
        &self,
        keys: &Keys<'_, '_>,
        cursor: u64,
        count: usize,
    ) -> Result<(u64, Vec<Member>), EngineError> {
        let reach = PAGE_REACH.saturating_mul(count.max(1) as u64);
        let end = self
            .rehash()
            .map_or(POSITIONS, |_| cursor.saturating_add(width_of(reach, self.len())));
        let mut page = Vec::new();
        let mut last = 0;
        for found in self.scan(keys, cursor..end) {
            let (position, members) = found?;
            // Members with the same position stay together, because a cursor cannot point between them.
            if page.len() >= count.max(1) && position != last {
                return Ok((position, page));
            }
            last = position;
            page.extend(members);
        }
        Ok((if end < POSITIONS { end } else { 0 }, page))
    }
}
