//! How much may still be read on the store's own thread in this turn.

/// A read may use this part of its usual budget even when that of the turn is spent. So little costs less than a job.
const LEAST_PART: u64 = 64;

#[derive(Debug)]
pub(crate) struct Allowance {
    read_rows: u64,
    turn_rows: u64,
    left: u64,
}

impl Allowance {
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
