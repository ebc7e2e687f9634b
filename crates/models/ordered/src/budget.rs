//! Limits how many rows (key-value pairs of the storage engine) one TiKV call on a range processes. The call returns
//! the rest of the range, and its caller repeats it. All replicas must stop at the same row, so changing these limits
//! needs a new cluster version (a `Feature`).

/// The rows and bytes that a call may still process.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    rows: usize,
    bytes: usize,
}

impl Budget {
    /// The budget of one step through a range.
    pub(crate) const STEP: Self = Self {
        rows: 1024,
        bytes: 4 << 20,
    };

    pub(crate) const fn new(rows: usize, bytes: usize) -> Self {
        Self { rows, bytes }
    }

    /// Counts one row of this size.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(crate) fn is_spent(self) -> bool {
        self.rows == 0 || self.bytes == 0
    }
}
