//! Counts the bytes that the commands of one log entry write, so that a limit can be enforced deterministically.
//!
//! The size of the `Txn` cannot be used for that: replicas group entries into transactions differently, and all of them
//! must refuse the same commands.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Values of at least this length count only once if their key is overwritten. Shorter ones count each time, which
/// saves a lookup.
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

    /// Stops counting a key's long value, because it is no longer held in memory.
    pub fn forget(&mut self, key: &[u8]) {
        self.bytes -= self.long.remove(key).unwrap_or(0);
    }

    /// The bytes so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
