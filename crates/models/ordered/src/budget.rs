//! How much one call on a range may do. Replicas must stop at the same row, so a change of the numbers needs a `Feature`.

/// What is left to spend.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    rows: usize,
    bytes: usize,
}

impl Budget {
    /// For one step through a range.
    pub(crate) const STEP: Self = Self {
        rows: 1024,
        bytes: 4 << 20,
    };

    pub(crate) const fn new(rows: usize, bytes: usize) -> Self {
        Self { rows, bytes }
    }

    /// Counts a row of so many bytes.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(crate) fn is_spent(self) -> bool {
        self.rows == 0 || self.bytes == 0
    }
}
