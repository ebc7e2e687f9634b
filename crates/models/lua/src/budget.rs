//! Enforces a script's limits on time and memory.
//!
//! Work is counted in *steps*. Lua's instruction hook and every loop in a Rust function spend steps, and every
//! [`STEPS_PER_POLL`] of them the caller is asked whether to stop. Memory is counted in Lua's allocator and in the
//! buffers of Rust functions, against a limit for each script, and is claimed from the caller. A script that
//! exceeds a limit is *cut off*: it is aborted, and cannot catch that.

use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;

use crate::raise::{Done, Raise};
use crate::{ClaimMemory, CutOff};

/// Steps between two calls of `must_stop`. A step is about the work of one Lua instruction.
pub(crate) const STEPS_PER_POLL: usize = 1024;
/// How many bytes are copied or compared in a step.
const BYTES_PER_STEP: usize = 64;
/// Memory is claimed in portions of this size. The first is free, so small scripts never wait for large ones.
const PORTION_BYTES: usize = 1 << 20;

/// The time and memory accounting of one interpreter.
pub(crate) struct Budget {
    must_stop: Rc<dyn Fn() -> bool>,
    /// How much one script may allocate beyond the memory that is in use when it starts.
    pub(crate) allowance: usize,
    /// False while the Lua state is being built, when `must_stop` is not called.
    has_begun: Cell<bool>,
    steps: Cell<usize>,
    /// The bytes allocated by Lua, plus those counted by a [`MemoryCharge`].
    used: Cell<usize>,
    ceiling: Cell<usize>,
    claim_memory: ClaimMemory,
    /// The bytes that this script has claimed. `covered` is how far `used` may grow without claiming more.
    claimed: Cell<usize>,
    covered: Cell<usize>,
    collect_at: Cell<usize>,
    /// The largest allocation that this script has seen. It bounds the work of a single instruction.
    largest: Cell<usize>,
    cut_off: Cell<Option<CutOff>>,
}

impl Budget {
    pub(crate) fn new(allowance: usize, claim_memory: ClaimMemory, must_stop: Rc<dyn Fn() -> bool>) -> Self {
        Self {
            must_stop,
            allowance,
            has_begun: Cell::new(false),
            steps: Cell::new(0),
            used: Cell::new(0),
            ceiling: Cell::new(usize::MAX),
            claim_memory,
            claimed: Cell::new(0),
            covered: Cell::new(usize::MAX),
            collect_at: Cell::new(usize::MAX),
            largest: Cell::new(0),
            cut_off: Cell::new(None),
        }
    }

    /// Resets the accounting at the start of a script.
    pub(crate) fn begin(&self) {
        self.has_begun.set(true);
        self.steps.set(0);
        self.largest.set(0);
        self.claimed.set(0);
        self.ceiling.set(self.used().saturating_add(self.allowance));
        self.covered.set(self.used() + PORTION_BYTES);
        self.collected();
    }

    pub(crate) fn used(&self) -> usize {
        self.used.get()
    }

    pub(crate) fn largest(&self) -> usize {
        self.largest.get()
    }

    pub(crate) fn cut_off(&self) -> Option<CutOff> {
        self.cut_off.get()
    }

    /// Aborts the script irrevocably. If it is cut off more than once, the first reason is kept.
    pub(crate) fn cut(&self, reason: CutOff) -> Raise {
        self.cut_off.set(self.cut_off().or(Some(reason)));
        Raise::CutOff
    }

    pub(crate) fn check(&self) -> Done {
        self.cut_off().map_or(Ok(()), |_| Err(Raise::CutOff))
    }

    pub(crate) fn spend(&self, steps: usize) -> Done {
        let steps = self.steps.get().saturating_add(steps);
        self.steps.set(if steps < STEPS_PER_POLL { steps } else { 0 });
        if steps >= STEPS_PER_POLL && self.has_begun.get() && (self.must_stop)() {
            return Err(self.cut(CutOff::Stopped));
        }
        self.check()
    }

    pub(crate) fn spend_bytes(&self, bytes: usize) -> Done {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    /// Checks that `bytes` more fit the script's limit, and cuts the script off otherwise. Then claims them.
    pub(crate) fn afford(&self, bytes: usize) -> Done {
        let needed = self.used().saturating_add(bytes);
        if needed > self.ceiling.get() {
            return Err(self.cut(CutOff::Memory));
        }
        self.claim(bytes)
    }

    /// Returns once the node has room for `bytes` besides the heap.
    pub(crate) fn claim(&self, bytes: usize) -> Done {
        let needed = self.used().saturating_add(bytes);
        if needed > self.covered.get() {
            let more = (needed - self.covered.get()).next_multiple_of(PORTION_BYTES);
            self.claimed.set(self.claimed.get() + more);
            self.covered.set(self.covered.get() + more);
            (self.claim_memory)(self.claimed.get());
        }
        self.check()
    }

    pub(crate) fn resized(&self, old: usize, new: usize) {
        self.used.set(self.used() - old + new);
    }

    pub(crate) fn saw_block(&self, bytes: usize) {
        self.largest.set(self.largest().max(bytes));
    }

    /// Whether garbage should be collected now. Lua 5.1 does not collect when an allocation fails, so it must happen
    /// before the limit is reached.
    pub(crate) fn needs_collection(&self) -> bool {
        self.used() > self.collect_at.get()
    }

    pub(crate) fn collected(&self) {
        let free = self.ceiling.get().saturating_sub(self.used());
        let growth = (free / 3).max(self.allowance / 32);
        self.collect_at.set(self.used().saturating_add(growth));
    }
}

/// A guard that counts memory outside of Lua against the limit until it is dropped.
pub(crate) struct MemoryCharge<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl<'a> MemoryCharge<'a> {
    pub(crate) fn new(budget: &'a Budget) -> Self {
        Self { budget, bytes: 0 }
    }

    pub(crate) fn add(&mut self, bytes: usize) -> Done {
        self.budget.afford(bytes)?;
        self.budget.resized(0, bytes);
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for MemoryCharge<'_> {
    fn drop(&mut self) {
        self.budget.resized(self.bytes, 0);
    }
}

/// A growable byte string whose capacity and copying are charged to the budget.
pub(crate) struct Buffer<'a> {
    bytes: Vec<u8>,
    held: MemoryCharge<'a>,
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(budget: &'a Budget) -> Self {
        Self {
            bytes: Vec::new(),
            held: MemoryCharge::new(budget),
        }
    }

    pub(crate) fn reserve(&mut self, more: usize) -> Done {
        let needed = self.bytes.len().saturating_add(more);
        if needed > self.held.bytes {
            let capacity = needed.max(self.held.bytes + self.held.bytes / 2).max(128);
            self.held.add(capacity - self.held.bytes)?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.held.budget.spend_bytes(more)
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) -> Done {
        self.reserve(bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Repeats the content until it has this length.
    pub(crate) fn repeat_to(&mut self, length: usize) -> Done {
        while !self.bytes.is_empty() && self.bytes.len() < length {
            let more = self.bytes.len().min(length - self.bytes.len());
            self.reserve(more)?;
            self.bytes.extend_from_within(..more);
        }
        Ok(())
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
    }
}

impl Deref for Buffer<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
