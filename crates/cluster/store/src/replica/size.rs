//! Estimates a shard's size from the leader's last scan and the bytes written since.

use quorate_model_common::Space;

/// The estimated size of a shard.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Size {
    /// The bytes of the last count, with the shard's version and data space (key prefix) at that time.
    counted: Option<(u64, (u64, Space))>,
    /// Bytes of entries that were applied since then.
    written: u64,
}

impl Size {
    pub(crate) fn counted(&self) -> Option<(u64, (u64, Space))> {
        self.counted
    }

    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Adds the bytes of an applied entry.
    pub(crate) fn grow(&mut self, bytes: u64) {
        self.written = self.written.saturating_add(bytes);
    }

    /// Records the result of a scan. `written` is the value of [`Self::written`] when the scan began.
    pub(crate) fn note_count(&mut self, bytes: u64, of: (u64, Space), written: u64) {
        self.counted = Some((bytes, of));
        self.written -= written;
    }

    /// Bytes of keys and values, roughly.
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.counted.map(|(bytes, _)| bytes.saturating_add(self.written))
    }
}
