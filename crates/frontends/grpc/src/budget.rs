//! Memory limits for gRPC messages, per connection and per node.
//!
//! A message that exceeds a limit is refused, not queued. If it waited, its bytes would fill the connection's flow
//! control window, and block the very messages whose memory it waits for.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use crate::coprocessor::Pool;
use crate::temp_file::{Disk, DiskUsage};

const NODE_BYTES_MAX: usize = 256 << 20;
/// Enough for several of the largest requests, beside a response that cannot go to a temporary file.
const CONNECTION_BYTES_MAX: usize = 96 << 20;
/// Messages up to this size are not charged. The limit on concurrent calls bounds their memory.
const FREE_BYTES_MAX: usize = 1024;
/// The most concurrent calls whose answers may have any size.
const LONG_ANSWERS_MAX: usize = 2;

/// The memory for the messages of all connections of a node.
#[derive(Debug)]
pub struct Memory {
    /// The memory and the threads for evaluating SQL.
    pub coprocessor: Pool,
    used: AtomicUsize,
    long_answers: Semaphore,
    disk: OnceLock<Disk>,
    disk_usage: DiskUsage,
}

impl Memory {
    /// The memory that large messages currently use.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Lets large responses continue in temporary files. Only the first call has an effect.
    pub fn overflow_to(&self, disk: Disk) {
        self.disk.get_or_init(|| disk);
    }

    /// The current size of the temporary files.
    #[must_use]
    pub fn file_bytes(&self) -> usize {
        self.disk_usage.bytes.load(Relaxed)
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            coprocessor: Pool::default(),
            used: AtomicUsize::new(0),
            long_answers: Semaphore::new(LONG_ANSWERS_MAX),
            disk: OnceLock::new(),
            disk_usage: DiskUsage::default(),
        }
    }
}

/// A connection's share of the node's message memory.
pub(crate) struct Budget {
    node: Arc<Memory>,
    used: AtomicUsize,
    disk_usage: DiskUsage,
}

impl Budget {
    pub(crate) fn new(node: Arc<Memory>) -> Arc<Self> {
        Arc::new(Self {
            node,
            used: AtomicUsize::new(0),
            disk_usage: DiskUsage::default(),
        })
    }

    /// Reserves memory for a message, or fails at a limit. A small message needs no charge.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Result<Option<Charge>, Status> {
        if bytes <= FREE_BYTES_MAX {
            return Ok(None);
        }
        let [own, all] = [&self.used, &self.node.used].map(|used| used.fetch_add(bytes, Relaxed) + bytes);
        let charge = Charge {
            budget: Arc::clone(self),
            bytes,
        };
        if own > CONNECTION_BYTES_MAX || all > NODE_BYTES_MAX {
            return Err(Status::resource_exhausted(
                "too many large messages are under way; try again",
            ));
        }
        Ok(Some(charge))
    }

    /// Charges for a buffer as long as any part of it lives.
    pub(crate) fn hold(self: &Arc<Self>, buffer: Bytes) -> Result<Bytes, Status> {
        Ok(match self.charge(buffer.len())? {
            Some(charge) => Bytes::from_owner(Held {
                buffer,
                _charge: charge,
            }),
            None => buffer,
        })
    }

    /// Whether the connection and the node each use less than this percentage of their limit.
    pub(crate) fn is_below(&self, percent: usize) -> bool {
        self.used.load(Relaxed) < CONNECTION_BYTES_MAX / 100 * percent
            && self.node.used_bytes() < NODE_BYTES_MAX / 100 * percent
    }

    pub(crate) fn disk(&self) -> io::Result<&Disk> {
        let missing = || io::Error::other("the node has no directory for temporary files");
        self.node.disk.get().ok_or_else(missing)
    }

    /// The connection's temporary files, and the node's.
    pub(crate) fn disk_usage(&self) -> [&DiskUsage; 2] {
        [&self.disk_usage, &self.node.disk_usage]
    }

    pub(crate) fn coprocessor(&self) -> &Pool {
        &self.node.coprocessor
    }

    /// Waits for a permit to make a call with a long answer.
    pub(crate) async fn long_answer(&self) -> Option<SemaphorePermit<'_>> {
        self.node.long_answers.acquire().await.ok()
    }
}

/// Memory that counts as used until this is dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

struct Held {
    buffer: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Relaxed);
        self.budget.node.used.fetch_sub(self.bytes, Relaxed);
    }
}
