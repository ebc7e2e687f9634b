//! Memory limits for gRPC messages, per connection, per *tenant* (the clients of one etcd key space) and per node. The
//! limits are derived from the memory that the node may use.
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
use crate::pd_leader::PdClients;
use crate::temp_file::{Disk, DiskUsage};

/// A node's messages get an eighth of its memory, within these bounds. The lower one leaves a connection enough for
/// the largest request or the largest response that cannot go to a temporary file.
const NODE_BYTES_MIN: u64 = 64 << 20;
const NODE_BYTES_MAX: u64 = 256 << 20;
/// Enough for several of the largest requests, beside a response that cannot go to a temporary file.
const CONNECTION_BYTES_MAX: usize = 96 << 20;
/// The HTTP/2 flow control window of a call, as in TiKV. A client sends at most this much in a round trip.
const WIDE_WINDOW_BYTES: usize = 2 << 20;
/// The node's limit for messages is this many times the window of a call whose connection has no wide one.
const NARROW_WINDOWS: usize = 1024;
/// Messages up to this size are not charged. The limit on concurrent calls bounds their memory.
const FREE_BYTES_MAX: usize = 1024;
/// What streams keep of their requests gets this fraction of the limit, so that the rest stays free for messages.
const KEPT_DIVISOR: usize = 3;
/// The most concurrent calls whose answers may have any size.
const LONG_ANSWERS_MAX: usize = 2;

/// The memory for the messages of all connections of a node.
#[derive(Debug)]
pub struct Memory {
    /// The memory and the threads for evaluating SQL.
    pub coprocessor: Pool,
    pd_clients: PdClients,
    bytes_max: usize,
    used: AtomicUsize,
    /// The part of `used` that is [`Kept`].
    kept: AtomicUsize,
    /// A permit for each connection that may have wide windows.
    wide_windows: Semaphore,
    long_answers: Semaphore,
    disk: OnceLock<Disk>,
    disk_usage: DiskUsage,
}

impl Memory {
    /// The limits for a node that may use `usable_bytes` of memory in all.
    #[must_use]
    pub fn new(usable_bytes: u64) -> Self {
        let bytes_max = (usable_bytes / 8).clamp(NODE_BYTES_MIN, NODE_BYTES_MAX) as usize;
        Self {
            coprocessor: Pool::new(usable_bytes),
            pd_clients: PdClients::default(),
            bytes_max,
            used: AtomicUsize::new(0),
            kept: AtomicUsize::new(0),
            wide_windows: Semaphore::new(bytes_max / (2 * WIDE_WINDOW_BYTES)),
            long_answers: Semaphore::new(LONG_ANSWERS_MAX),
            disk: OnceLock::new(),
            disk_usage: DiskUsage::default(),
        }
    }

    /// The flow control windows for a new connection.
    ///
    /// A client may fill its windows before the node reads anything, and those bytes cannot be refused. So only as many
    /// connections get wide windows as fit into the node's limit for messages, and further ones get narrow windows.
    pub(crate) fn windows(&self) -> Windows<'_> {
        let permit = self.wide_windows.try_acquire().ok();
        let call_bytes = match permit {
            Some(_) => WIDE_WINDOW_BYTES,
            None => self.bytes_max / NARROW_WINDOWS,
        } as u32;
        Windows {
            call_bytes,
            connection_bytes: 2 * call_bytes,
            _permit: permit,
        }
    }

    /// One connection never gets all of the node's memory for messages.
    fn connection_bytes_max(&self) -> usize {
        CONNECTION_BYTES_MAX.min(self.bytes_max / 4 * 3)
    }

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

/// The HTTP/2 flow control windows of a connection, which keeps this until it ends.
pub(crate) struct Windows<'a> {
    pub(crate) call_bytes: u32,
    /// Larger than a call's, so that one call that is not read does not stop the others.
    pub(crate) connection_bytes: u32,
    _permit: Option<SemaphorePermit<'a>>,
}

/// Whether a tenant may have `own` units of a resource, if all together then have `all` of the `most` that there are. It may
/// have three times what is left. So one tenant gets three quarters, and each further one leaves room too.
#[must_use]
pub fn is_fair_share(own: usize, all: usize, most: usize) -> bool {
    all + own / 3 <= most
}

/// The memory and the temporary files of a connection, or of all connections of a tenant.
#[derive(Default)]
pub struct Usage {
    bytes: AtomicUsize,
    kept: AtomicUsize,
    disk: DiskUsage,
}

/// A connection's share of the node's message memory.
pub struct Budget {
    node: Arc<Memory>,
    own: Arc<Usage>,
    tenant: Option<Arc<Usage>>,
}

impl Budget {
    pub(crate) fn pd_clients(&self) -> &PdClients {
        &self.node.pd_clients
    }

    /// The share of a new connection.
    pub fn new(node: Arc<Memory>) -> Arc<Self> {
        Arc::new(Self {
            node,
            own: Arc::default(),
            tenant: None,
        })
    }

    /// The same share, for calls that also count towards a tenant's.
    pub fn for_tenant(&self, tenant: &Arc<Usage>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&self.node),
            own: Arc::clone(&self.own),
            tenant: Some(Arc::clone(tenant)),
        })
    }

    /// The bytes of the connection, of its tenant, and of the node.
    fn counters(&self) -> [Option<&AtomicUsize>; 3] {
        [
            Some(&self.own.bytes),
            self.tenant.as_ref().map(|tenant| &tenant.bytes),
            Some(&self.node.used),
        ]
    }

    /// Reserves memory for a message, or fails at a limit. A small message needs no charge.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Result<Option<Charge>, Status> {
        if bytes <= FREE_BYTES_MAX {
            return Ok(None);
        }
        if bytes > self.node.connection_bytes_max() {
            return Err(Status::resource_exhausted(format!(
                "the message needs {} MiB of memory, and a connection may have {} MiB; ask for less at once, or for a watch's events in fragments",
                bytes.div_ceil(1 << 20),
                self.node.connection_bytes_max() >> 20
            )));
        }
        let (charge, [own, tenant, all]) = self.add(bytes);
        if own > self.node.connection_bytes_max() || !is_fair_share(tenant, all, self.node.bytes_max) {
            return Err(Status::resource_exhausted(
                "too many large messages are under way; try again",
            ));
        }
        Ok(Some(charge))
    }

    /// Counts memory whatever the limits are. Returns the new values of [`Self::counters`] too.
    fn add(self: &Arc<Self>, bytes: usize) -> (Charge, [usize; 3]) {
        let used =
            (self.counters()).map(|used| used.map_or(0, |used| used.fetch_add(bytes, Relaxed) + bytes));
        let budget = Arc::clone(self);
        (Charge { budget, bytes }, used)
    }

    /// Reserves memory that a call keeps for any time, such as the keys of a watch. Small amounts count too, since one stream
    /// may keep a great many. They are not refused because of messages, which soon pass.
    pub fn keep(self: &Arc<Self>, bytes: usize) -> Result<Kept, Status> {
        let charge = self.charge(bytes)?.unwrap_or_else(|| self.add(bytes).0);
        let [own, all] = (self.kept_counters()).map(|kept| kept.fetch_add(bytes, Relaxed) + bytes);
        let kept = Kept(charge);
        if !is_fair_share(own, all, self.node.bytes_max / KEPT_DIVISOR) {
            return Err(Status::resource_exhausted(
                "quorate: the keys of open watches and locks take too much memory; close some, or use shorter keys",
            ));
        }
        Ok(kept)
    }

    /// The kept bytes of the tenant, or of the connection if it has none, and those of the node.
    fn kept_counters(&self) -> [&AtomicUsize; 2] {
        [&self.tenant.as_ref().unwrap_or(&self.own).kept, &self.node.kept]
    }

    /// Charges for a buffer as long as any part of it lives.
    pub fn hold(self: &Arc<Self>, buffer: Bytes) -> Result<Bytes, Status> {
        Ok(attach(self.charge(buffer.len())?, buffer))
    }

    /// Whether the connection and the node each use less than this percentage of their limit.
    pub(crate) fn is_below(&self, percent: usize) -> bool {
        self.own.bytes.load(Relaxed) < self.node.connection_bytes_max() / 100 * percent
            && self.node.used_bytes() < self.node.bytes_max / 100 * percent
    }

    pub(crate) fn disk(&self) -> io::Result<&Disk> {
        let missing = || io::Error::other("the node has no directory for temporary files");
        self.node.disk.get().ok_or_else(missing)
    }

    /// The temporary files of the connection, or of its tenant if it has one, and those of the node.
    pub(crate) fn disk_usage(&self) -> [&DiskUsage; 2] {
        [
            &self.tenant.as_ref().unwrap_or(&self.own).disk,
            &self.node.disk_usage,
        ]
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
pub struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

/// Memory that counts as used, and as kept for long, until this is dropped.
pub struct Kept(Charge);

impl Drop for Kept {
    fn drop(&mut self) {
        for kept in self.0.budget.kept_counters() {
            kept.fetch_sub(self.0.bytes, Relaxed);
        }
    }
}

/// Keeps a charge as long as any part of a buffer lives.
pub(crate) fn attach(charge: Option<Charge>, buffer: Bytes) -> Bytes {
    match charge {
        Some(charge) => Bytes::from_owner(Held {
            buffer,
            _charge: charge,
        }),
        None => buffer,
    }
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
        for used in self.budget.counters().into_iter().flatten() {
            used.fetch_sub(self.bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many messages of 1 MiB a new connection gets memory for.
    fn fill(node: &Arc<Memory>) -> Vec<Charge> {
        let budget = Budget::new(Arc::clone(node));
        std::iter::from_fn(|| budget.charge(1 << 20).ok()?).collect()
    }

    #[test]
    fn messages_get_less_memory_in_a_small_container() {
        for (usable_mib, wanted) in [
            (128, [48, 16, 0, 0]),
            (512, [48, 16, 0, 0]),
            (1024, [96, 32, 0, 0]),
            (65_536, [96, 96, 64, 0]),
        ] {
            let node = Arc::new(Memory::new(usable_mib << 20));
            let connections = [(); 4].map(|()| fill(&node));
            assert_eq!(connections.each_ref().map(Vec::len), wanted, "{usable_mib} MiB");
            drop(connections);
            assert_eq!(node.used_bytes(), 0);
        }
    }

    #[test]
    fn a_tenant_leaves_room_however_many_connections_it_has() {
        let node = Arc::new(Memory::new(u64::MAX));
        let tenants = [(); 3].map(|()| {
            let tenant = Arc::default();
            let charge = || {
                Budget::new(Arc::clone(&node))
                    .for_tenant(&tenant)
                    .charge(1 << 20)
                    .ok()
            };
            Vec::from_iter(std::iter::from_fn(charge))
        });
        assert_eq!(tenants.each_ref().map(Vec::len), [192, 48, 12]);
    }

    #[test]
    fn what_is_kept_counts_however_small_it_is_and_leaves_room_for_messages() {
        let node = Arc::new(Memory::new(0));
        let budget = Budget::new(Arc::clone(&node)).for_tenant(&Arc::default());
        let kept = Vec::from_iter(std::iter::from_fn(|| budget.keep(512).ok()));
        assert_eq!(
            (512 * kept.len(), node.used_bytes() >> 10),
            (node.used_bytes(), 16 << 10)
        );
        let messages = fill(&node);
        assert_eq!(messages.len(), 48);
        drop(kept);
        let more = fill(&node);
        assert!(budget.keep(512).is_ok() && budget.keep(1 << 20).is_err());
        drop((messages, more));
        assert_eq!((node.used_bytes(), node.kept.load(Relaxed)), (0, 0));
    }

    #[test]
    fn wide_windows_are_given_out_while_the_memory_lasts() {
        for (usable_mib, wide, narrow_kib) in [(512, 16, 64), (65_536, 64, 256)] {
            let node = Memory::new(usable_mib << 20);
            let mut open = Vec::from_iter((0..wide).map(|_| node.windows()));
            assert!(open.iter().all(|windows| windows.call_bytes == 2 << 20));
            assert_eq!(node.windows().call_bytes, narrow_kib << 10);
            open.pop();
            assert_eq!(node.windows().call_bytes, 2 << 20);
        }
    }
}
