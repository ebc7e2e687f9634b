//! The memory that messages may take.
//!
//! A message that finds none is refused. If it waited, its bytes would fill the connection's window, and hold up the messages
//! whose memory it waits for.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::status::{Code, Status};

const NODE_BYTES_MAX: usize = 256 << 20;
/// Room for the largest response, both as pairs and encoded.
const CONNECTION_BYTES_MAX: usize = 96 << 20;
/// Smaller messages are bounded by the number of calls, and served whatever others hold.
const FREE_BYTES_MAX: usize = 1024;
/// Reads at a time whose answers may have any size.
const LONG_READS_MAX: usize = 2;

/// The memory for the messages of all connections of a node.
#[derive(Debug)]
pub struct Memory {
    used: AtomicUsize,
    long_reads: Semaphore,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            used: AtomicUsize::new(0),
            long_reads: Semaphore::new(LONG_READS_MAX),
        }
    }
}

/// A connection's share.
pub(crate) struct Budget {
    node: Arc<Memory>,
    used: AtomicUsize,
}

impl Budget {
    pub(crate) fn new(node: Arc<Memory>) -> Arc<Self> {
        Arc::new(Self {
            node,
            used: AtomicUsize::new(0),
        })
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Result<Charge, Status> {
        let bytes = if bytes <= FREE_BYTES_MAX { 0 } else { bytes };
        let [own, all] = [&self.used, &self.node.used].map(|used| used.fetch_add(bytes, Relaxed) + bytes);
        let charge = Charge {
            budget: Arc::clone(self),
            bytes,
        };
        if bytes > 0 && (own > CONNECTION_BYTES_MAX || all > NODE_BYTES_MAX) {
            return Err(Code::ResourceExhausted.because("too many large messages are under way; try again"));
        }
        Ok(charge)
    }

    /// Waits for the turn of a long read.
    pub(crate) async fn long_read(&self) -> Option<SemaphorePermit<'_>> {
        self.node.long_reads.acquire().await.ok()
    }
}

/// Memory that counts as used until this is dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Charge {
    /// Makes the charge last as long as any part of the buffer.
    pub(crate) fn attach(self, buffer: Vec<u8>) -> Bytes {
        struct Charged {
            buffer: Vec<u8>,
            _charge: Charge,
        }
        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.buffer
            }
        }
        Bytes::from_owner(Charged {
            buffer,
            _charge: self,
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Relaxed);
        self.budget.node.used.fetch_sub(self.bytes, Relaxed);
    }
}
