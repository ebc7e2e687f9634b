//! The state that two threads of `export --follow` share, which keeps a Redis (the *target*) up to date with the cluster.
//! The archiver copies the shards' logs into *pieces* (stored objects), and the *consumer* replays them. Through this state
//! the archiver wakes the consumer, waits if it lags, and learns how much of the archive must be kept.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{self, Thread};

use quorate_proto::ArchiveReport;

/// The archive keeps this much before the target's moment, so that a target that restarts with slightly older data needs
/// no new copy.
const KEPT_MS: u64 = 300_000;
/// The archiver waits while more than this is unread, plus four times the size of its bases.
const UNREAD_BYTES_MAX: u64 = 1 << 30;

pub(crate) struct Consumer {
    /// The target's URL, under which the cluster lists the export.
    pub(crate) name: String,
    pub(crate) thread: Thread,
    /// The number and the time of the newest piece.
    pub(crate) newest_piece: AtomicU64,
    pub(crate) newest_ms: AtomicU64,
    /// The offset of the piece that was read last; `u64::MAX` while the consumer waits for bases.
    pub(crate) read_offset: AtomicU64,
    /// The time of the moment that the target holds; 0 while it has no complete copy.
    pub(crate) applied_ms: AtomicU64,
    /// Whether the cluster was told that the target has a complete copy.
    pub(crate) has_reported_copy: AtomicBool,
    /// Whether the cluster has dropped this export for a new one with the same name, as it does until a copy is reported.
    /// The next report may then list it again.
    pub(crate) is_displaced: AtomicBool,
    /// Tells the archiver to end at once.
    pub(crate) is_gone: AtomicBool,
}

impl Consumer {
    /// The calling thread becomes the consumer.
    pub(crate) fn new(name: String, applied_ms: u64) -> Self {
        Self {
            name,
            thread: thread::current(),
            newest_piece: 0.into(),
            newest_ms: 0.into(),
            read_offset: u64::MAX.into(),
            applied_ms: applied_ms.into(),
            has_reported_copy: (applied_ms > 0).into(),
            is_displaced: false.into(),
            is_gone: false.into(),
        }
    }

    pub(crate) fn announce(&self, piece: u64, time_ms: u64) {
        self.newest_piece.store(piece, SeqCst);
        self.newest_ms.store(time_ms, SeqCst);
        self.thread.unpark();
    }

    /// Whether a cluster that does not know the export was told to forget it, or was rebuilt.
    pub(crate) fn must_be_tracked(&self) -> bool {
        self.applied_ms.load(SeqCst) > 0 && !self.is_displaced.load(SeqCst)
    }

    /// The earliest time that must stay in the archive.
    pub(crate) fn horizon_ms(&self) -> u64 {
        self.applied_ms.load(SeqCst).saturating_sub(KEPT_MS)
    }

    pub(crate) fn is_behind(&self, offset: u64, bases_bytes: u64) -> bool {
        offset.saturating_sub(self.read_offset.load(SeqCst)) > UNREAD_BYTES_MAX + 4 * bases_bytes
    }

    /// Makes a report describe the target instead of the archive, so that the cluster shows the target's lag.
    pub(crate) fn amend(&self, report: &mut ArchiveReport) {
        report.destination = self.name.clone().into();
        report.reached_ms = Some(self.applied_ms.load(SeqCst)).filter(|time_ms| *time_ms > 0);
        report.times = Vec::from_iter(report.reached_ms.zip(report.reached_ms));
    }
}
