//! Access to a large sorted set by rank. The set's index is a B+tree that counts its entries, keyed by score
//! and then member. Its pages are among the set's `Rows` in the storage engine, which are read through
//! `Keys`, a command's access to its database.

use std::ops::Range;

use quorate_storage::engine::EngineError;

use super::scores::{Ordered, key_of, scored_of};
use super::{Rows, Tree};
use crate::keys::Keys;
use crate::txn::Order;

/// Finds ranks, and the members that have them, in logarithmic time. Ranks count from the lowest score.
#[derive(Clone, Copy)]
pub(crate) struct Ranks<'k, 't, 'v> {
    pub(super) tree: Tree,
    pub(super) rows: &'k Rows,
    pub(super) keys: &'k Keys<'t, 'v>,
}

impl<'k> Ranks<'k, '_, '_> {
    /// How many members come before this one, which need not exist.
    pub(crate) fn before(self, score: f64, member: &[u8]) -> Result<u64, EngineError> {
        self.tree.rank(self.rows, self.keys, &key_of(score, member))
    }

    /// Like [`Self::before`], but also counts the member itself if it exists.
    pub(crate) fn through(self, score: f64, member: &[u8]) -> Result<u64, EngineError> {
        self.before(score, &[member, &[0]].concat())
    }

    /// How many members have a lower score.
    pub(crate) fn below(self, score: f64) -> Result<u64, EngineError> {
        if score == f64::NEG_INFINITY {
            return Ok(0);
        }
        self.before(score, b"")
    }

    /// How many members have this score or a lower one.
    pub(crate) fn up_to(self, score: f64) -> Result<u64, EngineError> {
        if score == f64::INFINITY {
            return Ok(self.tree.len());
        }
        self.below(score.next_up())
    }

    /// The members with these ranks, read lazily.
    pub(crate) fn members(self, ranks: Range<u64>, order: Order) -> Ordered<'k> {
        self.tree
            .decoded_keys(self.rows, self.keys, ranks, order, scored_of)
    }

    /// The members with scores from `min` to `max`. Does not search for the far end, which few callers reach.
    pub(super) fn by_score(self, order: Order, min: f64, max: f64) -> Result<Ordered<'k>, EngineError> {
        let ranks = match order {
            Order::Ascending => self.below(min)?..self.tree.len(),
            Order::Descending => 0..self.up_to(max)?,
        };
        Ok(Box::new(self.members(ranks, order).take_while(move |found| {
            found
                .as_ref()
                .map_or(true, |(_, score)| (min..=max).contains(score))
        })))
    }
}
