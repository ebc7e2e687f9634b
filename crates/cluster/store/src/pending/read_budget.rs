//! Limits the rows that reads may touch on the reactor thread, per read and per event-loop iteration (a "turn"). A read
//! that needs more becomes a background job.

/// Even when the turn's budget is spent, a read may use 1/64 of its usual one, because that costs less than starting a
/// job.
const LEAST_PART: u64 = 64;

/// The rows that reads may still touch in this iteration of the event loop.
#[derive(Debug)]
pub struct ReadBudget {
    /// The most for one read, and for all reads of a turn.
    read_rows: u64,
    turn_rows: u64,
    left: u64,
}

impl ReadBudget {
    pub(crate) fn new(read_rows: u64, turn_rows: u64) -> Self {
        Self {
            read_rows,
            turn_rows,
            left: turn_rows,
        }
    }

    #[inline]
    pub(crate) fn renew(&mut self) {
        self.left = self.turn_rows;
    }

    /// The budget of the next read.
    #[inline]
    pub(crate) fn rows(&self) -> u64 {
        self.left.min(self.read_rows).max(self.read_rows / LEAST_PART)
    }

    #[inline]
    pub(crate) fn spend(&mut self, rows: u64) {
        self.left = self.left.saturating_sub(rows);
    }
}
