//! Writes and syncs a worker's Raft log (the write-ahead log), with one sync for all batches of an event-loop turn
//! (group commit).
//!
//! While syncs are quick, the reactor writes inline, which saves two thread wake-ups. When they are slow, a log thread
//! takes over, so that the disk delays neither reads nor heartbeats. Large writes always go to the thread. Very large
//! ones are written in steps, and small batches of other shards are made durable in between (`queue`).
//!
//! The reactor and the thread share the log through one lock. Batches keep their order because the reactor writes
//! inline only when the thread has nothing left to write.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use queue::Queue;
use quorate_member::{Durable, batch_bytes};
use quorate_resp::histogram::{BUCKETS, Histogram};
use quorate_storage::ShardId;
use quorate_storage::disk::{PrefixedDisk, RealDisk};
use quorate_storage::log::{LogBatch, LogError, RaftLog};
use quorate_store::LogToken;

use crate::clock;
use crate::config::LogSync;

/// If a write takes longer than `SLOW_US` on average, the thread takes over; below `QUICK_US` the reactor writes again.
/// A write in the reactor saves two wake-ups, about 20 us of latency. Above these limits, it costs more to delay the
/// reads that wait for it.
const SLOW_US: u64 = 600;
const QUICK_US: u64 = 300;
/// A single write counts for at most this much in the average, so that one outlier does not keep the thread busy for
/// long.
const OUTLIER_US: u64 = 2_000;
/// Writes from this size on go to the thread: copying and syncing them takes longer than its wake-ups.
const INLINE_BYTES_MAX: u64 = 256 << 10;
/// Bytes written between two rounds of housekeeping (freeing and preallocating segments).
const MAINTAIN_BYTES: u64 = 8 << 20;
/// The log counts as idle after it has needed no housekeeping for this long, even if small writes go on.
const REST_AFTER: Duration = Duration::from_secs(5);

enum Work {
    Write(LogToken, LogBatch),
    Maintain,
}

/// What a write has made durable, or the error that must stop the node (P2).
type Written = Result<Vec<Durable>, LogError>;

/// Totals since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct LogStats {
    pub(crate) syncs: u64,
    pub(crate) sync_us: u64,
    pub(crate) sync_us_max: u64,
    /// Bytes of the operations, without their frames.
    pub(crate) written_bytes: u64,
}

pub(crate) struct LogWriter {
    shared: Arc<Shared>,
    placement: LogSync,
    /// Whether writes currently go to the thread.
    on_thread: bool,
    work: Option<Sender<Work>>,
    written: Receiver<Written>,
    /// The newest batch given to the thread, and the newest that it has reported.
    submitted: LogToken,
    reported: LogToken,
    /// Batches that became durable before older ones, and their shards.
    overtaken: Vec<(LogToken, Vec<ShardId>)>,
    /// Bytes to be written until the next round of housekeeping.
    until_maintain: u64,
    /// How long the last inline write took; 0 if it needed no sync.
    pub(crate) inline_us: u64,
    thread: Option<JoinHandle<()>>,
}

/// What the reactor and the thread share.
struct Shared {
    log: Mutex<RaftLog<PrefixedDisk<RealDisk>>>,
    /// Moving average of the time that a write with its sync takes.
    average_us: AtomicU64,
    /// The number of syncs in each bucket of a [`Histogram`] of durations.
    syncs: [AtomicU64; BUCKETS],
    sync_us: AtomicU64,
    sync_us_max: AtomicU64,
    /// The longest sync since the last [`LogWriter::take_longest_sync_us`].
    recent_sync_us_max: AtomicU64,
    written_bytes: AtomicU64,
}

impl LogWriter {
    /// `wake` is called after each completion on the thread.
    pub(crate) fn spawn(
        log: RaftLog<PrefixedDisk<RealDisk>>,
        placement: LogSync,
        wake: impl Fn() + Send + 'static,
    ) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            log: Mutex::new(log),
            average_us: AtomicU64::new(0),
            syncs: Default::default(),
            sync_us: AtomicU64::new(0),
            sync_us_max: AtomicU64::new(0),
            recent_sync_us_max: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
        });
        let (work, inbox) = channel();
        let (outbox, written) = channel();
        let thread = std::thread::Builder::new().name("log".into()).spawn({
            let shared = Arc::clone(&shared);
            move || run(&shared, &inbox, &outbox, &wake)
        })?;
        Ok(Self {
            shared,
            placement,
            on_thread: false,
            work: Some(work),
            written,
            submitted: LogToken(0),
            reported: LogToken(0),
            overtaken: Vec::new(),
            until_maintain: 0,
            inline_us: 0,
            thread: Some(thread),
        })
    }

    /// Writes the batches in order and empties the list. Returns the newest token if all are durable already.
    ///
    /// # Errors
    ///
    /// If the log fails, the node must stop (P2).
    pub(crate) fn submit(
        &mut self,
        batches: &mut Vec<(LogToken, LogBatch)>,
    ) -> Result<Option<LogToken>, LogError> {
        let Some(&(newest, _)) = batches.last() else {
            return Ok(None);
        };
        let shared = Arc::clone(&self.shared);
        let bytes: u64 = batches.iter().map(|(_, batch)| batch_bytes(batch)).sum();
        self.place();
        // During housekeeping the thread holds the lock, so the write goes to the thread.
        if !self.on_thread
            && bytes < INLINE_BYTES_MAX
            && self.submitted == self.reported
            && let Some(mut log) = shared.log.try_lock()
        {
            let started_us = clock::mono_us();
            let mut sync = false;
            for (_, batch) in batches.drain(..) {
                sync |= shared.write(&mut log, &batch)?;
            }
            self.inline_us = if sync {
                shared.sync(&mut log, started_us)?
            } else {
                0
            };
            drop(log);
            self.maintain_after(bytes);
            return Ok(Some(newest));
        }
        for (token, batch) in batches.drain(..) {
            self.send(Work::Write(token, batch));
        }
        self.submitted = newest;
        self.maintain_after(bytes);
        Ok(None)
    }

    /// The newest batch that the thread has made durable since the last call. All earlier ones are durable too.
    ///
    /// # Errors
    ///
    /// As [`LogWriter::submit`].
    pub(crate) fn completed(&mut self) -> Result<Option<LogToken>, LogError> {
        let mut newest = None;
        while let Ok(written) = self.written.try_recv() {
            for done in written? {
                match done {
                    Durable::UpTo(token) => newest = Some(token),
                    Durable::Ahead(token, shards) => self.overtaken.push((token, shards)),
                }
            }
        }
        self.reported = newest.unwrap_or(self.reported);
        Ok(newest)
    }

    /// Takes the batches that [`LogWriter::completed`] found to be durable ahead of older ones, each with its shards.
    /// All earlier writes of those shards are durable too.
    pub(crate) fn take_overtaken(&mut self) -> Vec<(LogToken, Vec<ShardId>)> {
        std::mem::take(&mut self.overtaken)
    }

    /// Starts housekeeping although nothing is written, because log GC has freed something.
    pub(crate) fn maintain_now(&self) {
        self.send(Work::Maintain);
    }

    /// Bytes on disk in live segments; `None` while the log is busy.
    pub(crate) fn bytes_on_disk(&self) -> Option<u64> {
        self.shared.log.try_lock().map(|log| log.bytes_on_disk())
    }

    /// Free bytes on the log's disk; `None` while the log is busy, or if the system does not say.
    pub(crate) fn available_bytes(&self) -> Option<u64> {
        self.shared.log.try_lock()?.available_bytes()
    }

    pub(crate) fn stats(&self) -> LogStats {
        LogStats {
            syncs: self.sync_times().count(),
            sync_us: self.shared.sync_us.load(Ordering::Relaxed),
            sync_us_max: self.shared.sync_us_max.load(Ordering::Relaxed),
            written_bytes: self.shared.written_bytes.load(Ordering::Relaxed),
        }
    }

    /// The longest sync since the last call.
    pub(crate) fn take_longest_sync_us(&self) -> u64 {
        self.shared.recent_sync_us_max.swap(0, Ordering::Relaxed)
    }

    pub(crate) fn sync_times(&self) -> Histogram {
        Histogram {
            counts: self
                .shared
                .syncs
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed)),
            sum_us: self.shared.sync_us.load(Ordering::Relaxed),
        }
    }

    /// Decides whether writes run inline or on the thread: as configured, or by the average time of recent writes.
    fn place(&mut self) {
        let average = self.shared.average_us.load(Ordering::Relaxed);
        self.on_thread = match self.placement {
            LogSync::Inline => false,
            LogSync::Thread => true,
            LogSync::Auto if self.on_thread => average >= QUICK_US,
            LogSync::Auto => average > SLOW_US,
        };
    }

    fn maintain_after(&mut self, bytes: u64) {
        match self.until_maintain.checked_sub(bytes) {
            Some(left) => self.until_maintain = left,
            None => {
                self.until_maintain = MAINTAIN_BYTES;
                self.send(Work::Maintain);
            }
        }
    }

    fn send(&self, work: Work) {
        if let Some(sender) = &self.work {
            // The thread ends only after an error, which `completed` returns.
            let _ = sender.send(work);
        }
    }
}

impl Drop for LogWriter {
    /// Waits until everything submitted is written.
    fn drop(&mut self) {
        self.work = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, RaftLog<PrefixedDisk<RealDisk>>> {
        self.log.lock()
    }

    /// Returns whether the batch needs a sync.
    fn write(&self, log: &mut RaftLog<PrefixedDisk<RealDisk>>, batch: &LogBatch) -> Result<bool, LogError> {
        log.write(batch)?;
        self.count(batch);
        Ok(batch.sync)
    }

    fn count(&self, batch: &LogBatch) {
        self.written_bytes
            .fetch_add(batch_bytes(batch), Ordering::Relaxed);
    }

    /// Syncs the log and records the duration. Returns the microseconds since `started_us`, when the write began.
    fn sync(&self, log: &mut RaftLog<PrefixedDisk<RealDisk>>, started_us: u64) -> Result<u64, LogError> {
        let syncing_us = clock::mono_us();
        log.sync()?;
        let ended_us = clock::mono_us();
        let sync_us = ended_us.saturating_sub(syncing_us);
        self.syncs[Histogram::bucket(sync_us)].fetch_add(1, Ordering::Relaxed);
        self.sync_us.fetch_add(sync_us, Ordering::Relaxed);
        self.sync_us_max.fetch_max(sync_us, Ordering::Relaxed);
        self.recent_sync_us_max.fetch_max(sync_us, Ordering::Relaxed);
        // An exponential moving average with weight 1/8.
        let us = ended_us.saturating_sub(started_us);
        let old = self.average_us.load(Ordering::Relaxed);
        self.average_us
            .store((old * 7 + us.min(OUTLIER_US)) / 8, Ordering::Relaxed);
        Ok(us)
    }
}

/// The thread's loop. It ends with the sender or after an error.
fn run(shared: &Shared, inbox: &Receiver<Work>, outbox: &Sender<Written>, wake: &dyn Fn()) {
    // Returns whether the thread may go on.
    let report = |written: Written| {
        let goes_on = written.is_ok();
        if !written.as_ref().is_ok_and(Vec::is_empty) {
            // If the reactor is gone, the last writes are done and need no report.
            let _ = outbox.send(written);
            wake();
        }
        goes_on
    };
    let mut maintaining = false;
    let mut maintained = Instant::now();
    let mut queue = Queue::default();
    loop {
        // Housekeeping and large batches are done in steps, so that writes need not wait for them.
        let first = match inbox.try_recv() {
            Err(TryRecvError::Empty) if maintaining || queue.is_busy() => None,
            Err(TryRecvError::Empty) => {
                match inbox.recv_timeout(REST_AFTER.saturating_sub(maintained.elapsed())) {
                    Ok(work) => Some(work),
                    Err(RecvTimeoutError::Timeout) => {
                        if !report(shared.lock().rest().map(|()| Vec::new())) {
                            return;
                        }
                        quorate_allocator::tidy();
                        // Log GC of idle shards writes too few bytes to trigger housekeeping.
                        Some(Work::Maintain)
                    }
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
            Ok(work) => Some(work),
            Err(TryRecvError::Disconnected) if queue.is_busy() => None,
            Err(TryRecvError::Disconnected) => return,
        };
        let mut writes = Vec::new();
        for work in first.into_iter().chain(inbox.try_iter()) {
            match work {
                Work::Write(token, batch) => writes.push((token, batch)),
                Work::Maintain => (maintaining, maintained) = (true, Instant::now()),
            }
        }
        let worked = if writes.is_empty() && !queue.is_busy() {
            shared.lock().maintain().map(|more| {
                maintaining = more;
                Vec::new()
            })
        } else {
            queue.write(shared, writes)
        };
        // Small batches are reported before the next step of a large one.
        if !report(worked) || queue.is_busy() && !report(queue.step(shared)) {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
