//! A view of a collection's members that hides the backlog: the expired fields of a hash whose rows are not
//! removed yet.
//!
//! A hash keeps its fields' expiry times (*deadlines*) as the scores of a sorted set, which tells which
//! fields to hide. A member's *position* is its hash: the order in which a large collection stores its
//! members, and the cursor of HSCAN.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::common::flattened;
use super::members::{Member, Positions, one_by_one, position};
use super::sorted_set::Ranks;
use super::{Members, SortedSet};
use crate::keys::Keys;
use crate::layout::malformed;
use crate::txn::Order;

/// After this many random picks have hit expired fields, the live ones are counted off instead.
const PICKS_MAX: usize = 64;
/// Listing fields through their deadlines sorts their names in memory. These are the limit for that, and the
/// overhead per name.
const NAMES_BYTES_MAX: usize = 8 << 20;
const NAME_BYTES: usize = size_of::<(u64, Bytes)>();

/// [`Members`], of which some may be hidden.
#[derive(Clone, Copy)]
pub(crate) struct Live<'c> {
    all: &'c Members,
    /// The deadlines of the fields, and the latest deadline that counts as expired.
    backlog: Option<(&'c SortedSet, f64)>,
}

impl Members {
    /// A view that hides nothing.
    pub(crate) fn live(&self) -> Live<'_> {
        Live {
            all: self,
            backlog: None,
        }
    }
}

impl<'c> Live<'c> {
    /// A view that hides the members whose deadline is `expired_ms` or earlier.
    pub(super) fn without(all: &'c Members, deadlines: &'c SortedSet, expired_ms: u64) -> Self {
        let backlog = (expired_ms > 0).then_some((deadlines, expired_ms as f64));
        Self { all, backlog }
    }

    pub(crate) fn hides(self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<bool, EngineError> {
        let Some((deadlines, expired)) = self.backlog else {
            return Ok(false);
        };
        Ok(deadlines
            .score(keys, member)?
            .is_some_and(|deadline| deadline <= expired))
    }

    /// The number of live members.
    pub(crate) fn count(self, keys: &Keys<'_, '_>) -> Result<u64, EngineError> {
        let Some((deadlines, expired)) = self.backlog else {
            return Ok(self.all.len());
        };
        if let Some(ranks) = deadlines.ranks(keys)? {
            return Ok(self.all.len() - ranks.up_to(expired)?);
        }
        // Counts the deadlines that have passed or the others, whichever are fewer.
        let mut to_come = deadlines.by_score(keys, Order::Ascending, expired + 1.0, f64::INFINITY)?;
        let mut count = 0;
        for passed in deadlines.by_score(keys, Order::Ascending, 0.0, expired)? {
            passed?;
            if to_come.next().transpose()?.is_none() {
                return Ok(self.all.len() - deadlines.len() + count);
            }
            count += 1;
        }
        Ok(self.all.len() - count)
    }

    /// As [`Members::prefetch`], unless a backlog may make most rows useless.
    pub(crate) fn prefetch(self, keys: &Keys<'_, '_>) {
        if self.backlog.is_none() {
            self.all.prefetch(keys);
        }
    }

    /// As [`Members::iter`].
    pub(crate) fn iter(
        self,
        keys: &'c Keys<'_, '_>,
    ) -> Box<dyn Iterator<Item = Result<Member, EngineError>> + 'c> {
        if self.backlog.is_none() {
            return self.all.iter(keys);
        }
        Box::new(flattened(self.positions(keys, 0).map(one_by_one)))
    }

    /// As [`Members::visit`].
    pub(crate) fn visit(
        self,
        keys: &'c Keys<'_, '_>,
        cursor: u64,
        mut visitor: impl FnMut(u64, &[u8], &[u8]) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        if self.backlog.is_none() {
            return self.all.visit(keys, cursor, visitor);
        }
        for found in self.positions(keys, cursor)? {
            let (position, members) = found?;
            for (member, value) in members {
                if !visitor(position, &member, &value)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Like [`Members::positions`], but without the expired fields. So a position may have no members.
    fn positions(self, keys: &'c Keys<'_, '_>, cursor: u64) -> Result<Positions<'c>, EngineError> {
        if let Some(positions) = self.by_deadlines(keys, cursor)? {
            return Ok(positions);
        }
        Ok(Box::new(self.all.positions(keys, cursor).map(move |found| {
            let (position, members) = found?;
            Ok((position, self.shown(keys, members.into_vec())?.into()))
        })))
    }

    /// Like [`Self::positions`], but without scanning the backlog. Possible if most fields are expired and
    /// all others have deadlines too.
    fn by_deadlines(self, keys: &'c Keys<'_, '_>, cursor: u64) -> Result<Option<Positions<'c>>, EngineError> {
        let Some((order, ranks)) = self
            .to_come(keys)?
            .filter(|(_, ranks)| self.are_few_and_all(ranks))
        else {
            return Ok(None);
        };
        let (mut names, mut bytes) = (Vec::new(), 0);
        for found in order.members(ranks, Order::Ascending) {
            let (name, _) = found?;
            bytes += NAME_BYTES + name.len();
            if bytes > NAMES_BYTES_MAX {
                return Ok(None);
            }
            names.push((position(&name), name));
        }
        names.retain(|(position, _)| *position >= cursor);
        names.sort_unstable();
        Ok(Some(Box::new(names.into_iter().map(move |(position, name)| {
            Ok((position, [self.with_value(keys, name)?].into()))
        }))))
    }

    /// The ranks of the unexpired deadlines, if there is a backlog and the deadlines are in a tree.
    fn to_come<'t, 'v>(
        self,
        keys: &'c Keys<'t, 'v>,
    ) -> Result<Option<(Ranks<'c, 't, 'v>, Range<u64>)>, EngineError> {
        let Some((deadlines, expired)) = self.backlog else {
            return Ok(None);
        };
        let Some(order) = deadlines.ranks(keys)? else {
            return Ok(None);
        };
        Ok(Some((order, order.up_to(expired)?..deadlines.len())))
    }

    /// Whether the fields with these ranks are all the live ones, and a minority. False for a small hash,
    /// which keeps insertion order.
    fn are_few_and_all(self, ranks: &Range<u64>) -> bool {
        self.all.rows().is_some() && ranks.end == self.all.len() && ranks.start > ranks.end / 2
    }

    fn with_value(self, keys: &Keys<'_, '_>, name: Bytes) -> Result<Member, EngineError> {
        let value = self.all.get(keys, &name)?;
        Ok((
            name,
            value.ok_or_else(|| malformed("deadline without its field"))?,
        ))
    }

    fn shown(self, keys: &Keys<'_, '_>, all: Vec<Member>) -> Result<Vec<Member>, EngineError> {
        let mut shown = Vec::with_capacity(all.len());
        for member in all {
            if !self.hides(keys, &member.0)? {
                shown.push(member);
            }
        }
        Ok(shown)
    }

    /// As [`Members::page`]. Hidden members count for the page's size, so it may be empty.
    pub(crate) fn page(
        self,
        keys: &Keys<'_, '_>,
        cursor: u64,
        count: usize,
    ) -> Result<(u64, Vec<Member>), EngineError> {
        let (next, all) = self.all.page(keys, cursor, count)?;
        Ok((next, self.shown(keys, all)?))
    }

    /// As [`Members::random`].
    pub(crate) fn random(self, keys: &mut Keys<'_, '_>) -> Result<Option<Member>, EngineError> {
        let ranks = self.to_come(keys)?.map_or(0..0, |(_, ranks)| ranks);
        let picks = if self.are_few_and_all(&ranks) {
            0
        } else {
            PICKS_MAX
        };
        for _ in 0..picks {
            match self.all.random(keys)? {
                Some((member, _)) if self.hides(keys, &member)? => {}
                picked => return Ok(picked),
            }
        }
        // The deadlines do not have the fields that never expire, so only a scan reaches all. Commands of an
        // older revision skip this, and pick unevenly.
        if picks > 0 && keys.follows_redis_8_8() {
            let count = self.count(keys)?;
            if count > ranks.end - ranks.start {
                let mut skipped = 0..keys.random.below(count);
                return self
                    .iter(keys)
                    .find(|found| found.is_err() || skipped.next().is_none())
                    .transpose();
            }
        }
        if !ranks.is_empty() {
            let rank = ranks.start + keys.random.below(ranks.end - ranks.start);
            if let Some((order, _)) = self.to_come(keys)?
                && let Some(found) = order.members(rank..rank + 1, Order::Ascending).next()
            {
                return self.with_value(keys, found?.0).map(Some);
            }
        }
        self.iter(keys).next().transpose()
    }
}
