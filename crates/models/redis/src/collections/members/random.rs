//! Picks random members of a set, sorted set or hash, and samples them, without reading the whole collection.
//!
//! Members are stored in the order of their *positions*, which are hashes. So a *window*, a narrow range of positions, holds a few
//! arbitrary members.

use quorate_storage::engine::EngineError;

use super::{Member, Members, Positions, one_by_one};
use crate::collections::rehash::POSITIONS;
use crate::keys::Keys;

/// A random pick reads a window of positions that holds this many members on average.
const MEMBERS_PER_WINDOW: u64 = 4;
/// A window rarely holds more members than this. If it does, each of them is less likely to be picked.
const PLACES_PER_WINDOW: u64 = 10;
/// Limits on the work for one pick.
const WINDOWS_TRIED: usize = 64;
const WINDOW_ROWS_MAX: usize = 256;

impl Members {
    /// All members, in an order that yields the first ones quickly even if the start of the scan order is
    /// full of tombstones.
    pub(crate) fn samples<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
    ) -> Box<dyn Iterator<Item = Result<Member, EngineError>> + 'k> {
        Box::new(one_by_one(self.scattered(keys)))
    }

    /// Scans window by window, each as far as possible from the earlier ones.
    fn scattered<'k>(&'k self, keys: &'k Keys<'_, '_>) -> Positions<'k> {
        let windows = self
            .rehash()
            .map_or(1, |_| (self.len() / MEMBERS_PER_WINDOW).next_power_of_two());
        Box::new((0..windows).flat_map(move |number| {
            let start = number.reverse_bits() >> (u64::BITS - POSITIONS.ilog2());
            self.scan(keys, start..start + POSITIONS / windows)
        }))
    }

    /// A random member; `None` if the collection is empty.
    pub(crate) fn random(&self, keys: &mut Keys<'_, '_>) -> Result<Option<Member>, EngineError> {
        match self {
            Self::Small(members) => {
                let at = keys.random.below(members.len() as u64) as usize;
                Ok(members.iter().nth(at))
            }
            Self::Large { .. } => random(self, keys),
        }
    }
}

/// Picks a member of a large collection.
fn random(all: &Members, keys: &mut Keys<'_, '_>) -> Result<Option<Member>, EngineError> {
    let count = all.len();
    if let Some(member) = random_from(0, all, keys)? {
        return Ok(Some(member));
    }
    // The members are crowded into few windows. If the others were removed in scan order, they fill the last positions evenly.
    if keys.follows_redis_8_8() {
        let first = all.positions(keys, 0).next().transpose()?;
        if let Some(member) = random_from(first.map_or(0, |(position, _)| position), all, keys)? {
            return Ok(Some(member));
        }
    }
    let place = keys.random.below(count.min(WINDOW_ROWS_MAX as u64)) as usize;
    let mut member = None;
    for found in all.scattered(keys).take(place + 1) {
        member = found?.1.pop();
    }
    Ok(member)
}

/// Rejection sampling: picks a window of the positions from `first` on and an index in it, until a member is there. Taking
/// the first member after a random position would favor those after wide gaps, and SPOP would widen the gaps until each
/// pick scans most tombstones. `None` if the members are too unevenly spread.
fn random_from(first: u64, all: &Members, keys: &mut Keys<'_, '_>) -> Result<Option<Member>, EngineError> {
    let count = all.len();
    let windows = count.div_ceil(MEMBERS_PER_WINDOW).max(1);
    let width = (POSITIONS - first).div_ceil(windows);
    for _ in 0..WINDOWS_TRIED {
        let start = first + keys.random.below(windows) * width;
        let mut members = Vec::new();
        for found in all.scan(keys, start..start + width).take(WINDOW_ROWS_MAX) {
            members.extend(found?.1);
        }
        // The members beyond the limit would never be picked.
        if members.len() >= WINDOW_ROWS_MAX && keys.follows_redis_8_8() {
            break;
        }
        let places = PLACES_PER_WINDOW.min(count).max(members.len() as u64);
        if let Some(member) = members.into_iter().nth(keys.random.below(places) as usize) {
            return Ok(Some(member));
        }
    }
    Ok(None)
}
