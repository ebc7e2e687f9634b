//! Limits the work of one JSON command, because a short path such as `$..*..*..*` can ask for any amount.
//!
//! Work is counted in *steps* of about a nanosecond: the cost of skipping one byte. The counts decide which commands
//! are refused, so changing one needs a new cluster version.

use quorate_storage::claims;
use quorate_storage::engine::View;

use crate::error::{Done, Failure};

/// A command may take this many steps, and [`STEPS_PER_BYTE`] more for each byte of its documents and values.
const STEPS_MIN: u64 = 1 << 26;
const STEPS_PER_BYTE: u64 = 64;
const STEPS_MAX: u64 = 1 << 31;
/// The unit in which a view counts work.
const STEPS_PER_ROW: u64 = 1024;

/// What a command has earned and spent. It outlives the [`Work`] on each of its documents.
#[derive(Default)]
pub(crate) struct Allowance {
    input_bytes: u64,
    spent: u64,
}

/// Spends an [`Allowance`]. It charges the view too, so that long work moves from the event loop to a job.
pub(crate) struct Work<'a> {
    allowance: &'a mut Allowance,
    view: &'a dyn View,
}

impl Allowance {
    /// Allows the steps for a document or a value of this size, without spending any on reading it.
    pub(super) fn earn(&mut self, bytes: usize) {
        self.input_bytes += bytes as u64;
    }

    pub(crate) fn on<'a>(&'a mut self, view: &'a dyn View) -> Work<'a> {
        Work {
            allowance: self,
            view,
        }
    }
}

impl Work<'_> {
    /// Accounts for reading a document or a value of this size.
    pub(crate) fn take_input(&mut self, bytes: usize) -> Done {
        self.allowance.earn(bytes);
        // The command may edit a copy of it, and print that. The length of a document has its own limit.
        claims::block(2 * bytes as u64);
        self.spend(bytes)
    }

    /// Accounts for finding the end of a value of this size, and handling it.
    #[inline]
    pub(crate) fn visit(&mut self, bytes: usize) -> Done {
        self.spend(bytes + 16)
    }

    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> Done {
        let Allowance { input_bytes, spent } = &mut *self.allowance;
        let rows = (*spent % STEPS_PER_ROW + steps as u64) / STEPS_PER_ROW;
        *spent += steps as u64;
        if rows == 0 {
            return Ok(());
        }
        if *spent > STEPS_MAX.min(STEPS_MIN + STEPS_PER_BYTE * *input_bytes) {
            return Err(
                Failure::new("ERR the command takes too many steps; use simpler or fewer paths").into(),
            );
        }
        Ok(self.view.charge(rows)?)
    }
}
