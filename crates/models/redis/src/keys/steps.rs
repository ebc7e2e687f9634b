//! Lets a command work through a collection of any size in bounded memory.
//!
//! A command cannot write while it scans, because the scan borrows the transaction. So it first collects what it wants to copy or
//! remove. If that turns out to be too much, it scans a frozen copy of the transaction instead, and writes after every few
//! thousand elements. The transaction spills those writes to disk.

use quorate_model_common::txn::ROW_BYTES;
use quorate_proto::limits;
use quorate_storage::engine::EngineError;

use super::Keys;

/// The elements are handled in one step if they take at most this part (1/n) of the budget.
const ONE_STEP_PART: u64 = 8;
/// Otherwise a step has this part of the least budget. Each of its elements may touch a few pages of a sorted set.
const STEP_PART: usize = 128;

/// How a command's steps count, and whether old log entries may take several.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Steps {
    /// They write the same rows as one step would, unless they pack them. Only entries with a budget do that.
    Copy,
    /// The same, and their work is [waived](crate::Txn::waive).
    Remove,
    /// Like `Copy`, but the pages of a tree are divided differently. An entry without a budget takes one step, as it always has.
    CopyToTree,
    /// Like `Remove`, with that difference.
    RemoveFromTree,
}

/// Takes the elements that a scan finds.
pub(crate) struct Sink<'s, T> {
    items: Vec<T>,
    bytes: u64,
    bytes_max: u64,
    /// Gets each full step. Without it, the scan is to end at the first.
    consume: Option<&'s mut dyn FnMut(Vec<T>) -> Result<(), EngineError>>,
}

impl<T> Sink<'_, T> {
    /// Takes an element that has `bytes` on the heap. Returns whether the scan is to go on.
    #[inline]
    pub(crate) fn add(&mut self, keys: &Keys<'_, '_>, item: T, bytes: usize) -> Result<bool, EngineError> {
        self.items.push(item);
        self.bytes += (bytes + ROW_BYTES) as u64;
        keys.txn.note_buffer(self.bytes as usize);
        match &mut self.consume {
            _ if self.bytes <= self.bytes_max => Ok(true),
            None => Ok(false),
            Some(consume) => {
                self.bytes = 0;
                consume(std::mem::take(&mut self.items)).map(|()| true)
            }
        }
    }

    /// Takes the elements of an iterator. Returns whether it has taken all.
    #[inline]
    pub(crate) fn extend(
        &mut self,
        keys: &Keys<'_, '_>,
        items: impl Iterator<Item = Result<T, EngineError>>,
        bytes_of: impl Fn(&T) -> usize,
    ) -> Result<bool, EngineError> {
        for item in items {
            let item = item?;
            let bytes = bytes_of(&item);
            if !self.add(keys, item, bytes)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Keys<'_, '_> {
    /// The bytes of elements that a command may collect before it has to work in steps.
    pub(crate) fn one_step_bytes(&self) -> u64 {
        let least = limits::current().budget_min as u64;
        // A script's last command may have next to nothing left of its budget.
        self.txn.budget().map_or(least, |budget| budget.bytes.max(least)) / ONE_STEP_PART
    }

    /// Passes the elements that `scan` finds to `write`, some at a time and never none.
    ///
    /// `scan` may be called twice. It sees the rows and `state` as they were before the first `write`, and must keep nothing that it
    /// reads. `state` is the header of a collection that both use.
    #[inline]
    pub(crate) fn in_steps<S: Clone, T>(
        &mut self,
        steps: Steps,
        state: &mut S,
        scan: impl Fn(&S, &Keys<'_, '_>, &mut Sink<'_, T>) -> Result<bool, EngineError>,
        mut write: impl FnMut(&mut S, &mut Keys<'_, '_>, Vec<T>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let is_divisible = self.txn.budget().is_some() || matches!(steps, Steps::Copy | Steps::Remove);
        let mut first = Sink {
            items: Vec::new(),
            bytes: 0,
            bytes_max: if is_divisible {
                self.one_step_bytes()
            } else {
                u64::MAX
            },
            consume: None,
        };
        let (start, held) = (self.txn.mark(), self.txn.set_holds_reads(false));
        scan(state, self, &mut first)?;
        let has_any = !first.items.is_empty();
        if first.bytes > first.bytes_max {
            drop(first);
            self.scan_frozen(state, &scan, &mut write)?;
        } else if has_any {
            write(state, self, first.items)?;
        }
        self.txn.set_holds_reads(held);
        if has_any && matches!(steps, Steps::Remove | Steps::RemoveFromTree) {
            self.txn.waive(start);
        }
        Ok(())
    }

    #[cold]
    #[allow(clippy::type_complexity, reason = "they are the closures of `in_steps`")]
    fn scan_frozen<S: Clone, T>(
        &mut self,
        state: &mut S,
        scan: &dyn Fn(&S, &Keys<'_, '_>, &mut Sink<'_, T>) -> Result<bool, EngineError>,
        write: &mut dyn FnMut(&mut S, &mut Keys<'_, '_>, Vec<T>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let (mut txn, mut generations, before) = (self.txn.frozen(), self.generations.clone(), state.clone());
        let frozen = Keys {
            txn: &mut txn,
            generations: &mut generations,
            random: self.random.clone(),
            expired: Vec::new(),
            publications: Vec::new(),
            ..*self
        };
        let mut consume = |items| write(state, self, items);
        let mut sink = Sink {
            items: Vec::new(),
            bytes: 0,
            bytes_max: (limits::current().budget_min / STEP_PART) as u64,
            consume: Some(&mut consume),
        };
        scan(&before, &frozen, &mut sink)?;
        let rest = sink.items;
        if !rest.is_empty() {
            consume(rest)?;
        }
        self.txn.add_work_of(&txn);
        Ok(())
    }
}
