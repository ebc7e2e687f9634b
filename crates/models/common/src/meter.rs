//! Counts what the commands of one entry write.
//!
//! The size of a `Txn` cannot tell: replicas put different entries into one, and all must refuse the same commands.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Shorter values count each time they are written, which saves looking them up.
const COUNTED_ONCE_FROM: usize = 256;

/// A count of written bytes.
#[derive(Debug, Default)]
pub struct Meter {
    bytes: usize,
    /// What was last counted for each key with a long value.
    long: BTreeMap<Bytes, usize>,
}

impl Meter {
    pub(crate) fn add(&mut self, key: &Bytes, value_bytes: usize) {
        let bytes = key.len() + value_bytes;
        self.bytes += bytes;
        if value_bytes >= COUNTED_ONCE_FROM {
            self.bytes -= self.long.insert(key.clone(), bytes).unwrap_or(0);
        }
    }

    /// A long value that was counted is no longer held.
    pub fn forget(&mut self, key: &[u8]) {
        self.bytes -= self.long.remove(key).unwrap_or(0);
    }

    /// The bytes so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
