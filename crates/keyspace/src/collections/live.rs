//! The members of a collection as commands see them: without the expired fields that a hash has not removed yet.

use quorate_storage::engine::EngineError;

use super::members::Member;
use super::{Members, SortedSet};
use crate::keys::Keys;
use crate::txn::Order;

/// After so many picks of expired fields, any field that lives will do.
const PICKS_MAX: usize = 64;

/// [`Members`], of which some may be hidden.
#[derive(Clone, Copy)]
pub(crate) struct Live<'c> {
    all: &'c Members,
    /// The deadlines, and the latest that hides its field.
    backlog: Option<(&'c SortedSet, f64)>,
}

impl Members {
    /// All of them.
    pub(crate) fn live(&self) -> Live<'_> {
        Live {
            all: self,
            backlog: None,
        }
    }
}

impl<'c> Live<'c> {
    /// Hides those whose deadline is `expired_ms` or earlier.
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

    /// How many they are.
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

    /// As [`Members::iter`].
    pub(crate) fn iter(
        self,
        keys: &'c Keys<'_, '_>,
    ) -> Box<dyn Iterator<Item = Result<Member, EngineError>> + 'c> {
        if self.backlog.is_none() {
            return self.all.iter(keys);
        }
        let shown = move |member: Member| Ok((!self.hides(keys, &member.0)?).then_some(member));
        Box::new(
            self.all
                .iter(keys)
                .filter_map(move |found| found.and_then(shown).transpose()),
        )
    }

    /// As [`Members::page`]. Hidden members count for the page's size, so it may be empty.
    pub(crate) fn page(
        self,
        keys: &Keys<'_, '_>,
        cursor: u64,
        count: usize,
    ) -> Result<(u64, Vec<Member>), EngineError> {
        let (next, all) = self.all.page(keys, cursor, count)?;
        let mut shown = Vec::with_capacity(all.len());
        for member in all {
            if !self.hides(keys, &member.0)? {
                shown.push(member);
            }
        }
        Ok((next, shown))
    }

    /// As [`Members::random`].
    pub(crate) fn random(self, keys: &mut Keys<'_, '_>) -> Result<Option<Member>, EngineError> {
        for _ in 0..PICKS_MAX {
            match self.all.random(keys)? {
                Some((member, _)) if self.hides(keys, &member)? => {}
                picked => return Ok(picked),
            }
        }
        self.iter(keys).next().transpose()
    }
}
