//! What happens when a command of a cross-shard transaction reads an element of a collection that its coordinator has not
//! fetched yet (C13). That is a *miss*: the coordinator fetches the element, and executes the transaction again, in a new
//! *pass*.
//!
//! The elements of a collection must be consistent with each other and with the counts in its key, and
//! commands rely on that. So an element is never guessed: the read fails, and the command is rolled back.
//! That alone would take one pass per element. Four things let one pass find many misses, without ever
//! showing a command an inconsistent state:
//!
//! - A command that names many elements reads them all before it changes any: [`Keys::look_ahead`].
//! - A command on many collections goes on to the next one: [`try_each`].
//! - A lookup whose caller can handle any answer may treat a miss as absence: [`absent_if_missed`].
//! - The transaction or script continues after the failed command: see `scripts/misses.rs`.
//!
//! Codes such as C13 name rules in `docs/internals/rules.md`.

use quorate_storage::engine::EngineError;

use super::Keys;
use crate::error::Stop;

const READ_OF_AN_ELEMENT: &str = "read of an element";

/// The error of a miss that aborts the whole transaction's run.
pub(crate) fn missed() -> EngineError {
    EngineError {
        action: "read",
        reason: "the row is not fetched yet".into(),
    }
}

/// The error of a miss that aborts only the current command.
pub(crate) fn missed_element() -> EngineError {
    EngineError {
        action: READ_OF_AN_ELEMENT,
        ..missed()
    }
}

/// Whether a command has failed on an element that the coordinator has yet to fetch.
pub(crate) fn is_missed_element(error: &EngineError) -> bool {
    error.action == READ_OF_AN_ELEMENT
}

/// Lets a command go on as if a missed element were absent. Only for a lookup whose answer is neither compared with a count or an
/// index, nor decides how the collection is changed.
#[inline]
pub(crate) fn absent_if_missed<T>(found: Result<Option<T>, EngineError>) -> Result<Option<T>, EngineError> {
    match found {
        Err(error) if is_missed_element(&error) => Ok(None),
        found => found,
    }
}

/// The errors that [`try_each`] takes.
pub(crate) trait MayBeMiss {
    fn is_missed_element(&self) -> bool;
}

impl MayBeMiss for EngineError {
    fn is_missed_element(&self) -> bool {
        is_missed_element(self)
    }
}

impl MayBeMiss for Stop {
    fn is_missed_element(&self) -> bool {
        matches!(self, Self::Engine(error) if is_missed_element(error))
    }
}

/// Like [`Iterator::try_for_each`], but a missed element fails it only after the remaining items have had their turn. What
/// `work` does for those must not rely on the item that has failed.
#[inline]
pub(crate) fn try_each<T, E: MayBeMiss>(
    items: impl IntoIterator<Item = T>,
    mut work: impl FnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    let mut outcome = Ok(());
    for item in items {
        match work(item) {
            Err(error) if error.is_missed_element() => outcome = Err(error),
            done => done?,
        }
    }
    outcome
}

/// Whether `has` holds for all items, as for a member and the sets of an intersection. A missed element makes the answer
/// false, but only after the remaining items were asked.
#[inline]
pub(crate) fn is_in_all<T>(
    items: impl IntoIterator<Item = T>,
    mut has: impl FnMut(T) -> Result<bool, EngineError>,
) -> Result<bool, EngineError> {
    let mut is_known = true;
    for item in items {
        match has(item) {
            Ok(true) => {}
            Err(error) if is_missed_element(&error) => is_known = false,
            lacks => return lacks,
        }
    }
    Ok(is_known)
}

impl Keys<'_, '_> {
    /// Prefetching: at the coordinator, tries `read` on all items, so that their misses are fetched in one
    /// round trip. Fails if any has missed. On a shard it does nothing.
    #[inline]
    pub(crate) fn look_ahead<T, R>(
        &self,
        items: impl IntoIterator<Item = T>,
        mut read: impl FnMut(T) -> Result<R, EngineError>,
    ) -> Result<(), EngineError> {
        let mut outcome = Ok(());
        if self.spans_shards {
            for item in items {
                match read(item) {
                    Ok(_) => {}
                    Err(error) if is_missed_element(&error) => outcome = Err(error),
                    Err(error) => return Err(error),
                }
            }
        }
        outcome
    }
}
