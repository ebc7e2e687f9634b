//! A machine's simulated disks: their contents, latencies and injected failures. Durations are virtual time. The
//! methods only compute them, and `Node` schedules the completions.

use quorate_raft::Payload;
use quorate_storage::disk::{Disk as _, Fault, SimDisk};
use quorate_storage::engine::{Engine, FailedWrite, ModelDisk};
use quorate_storage::log::LogOp;

use super::sim::Sim;
use crate::plan::Plan;
use crate::rng::Rng;

/// Stalled I/O is postponed in steps of at most this, so that a long stall ends soon after the faults do.
const POSTPONED_US_MAX: u64 = 500_000;

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Death {
    /// `kill -9`.
    Kill,
    /// The machine lost power.
    PowerLoss,
}

impl Death {
    /// Picks either with equal probability.
    pub(crate) fn any(rng: &mut Rng) -> Self {
        if rng.one_in(2) {
            Death::Kill
        } else {
            Death::PowerLoss
        }
    }
}

/// The disks of the Raft log and of the state engine.
pub(crate) struct Disks {
    pub(crate) log: SimDisk,
    pub(crate) engine: ModelDisk,
    /// Whether a store has started on these disks, so that they must not be bootstrapped again.
    pub(crate) is_formatted: bool,
    /// A slowdown factor, and the time at which it ends.
    pub(crate) slow: (u64, u64),
    /// Microseconds that are added to each sync of the log, and the time at which that ends.
    pub(crate) delay: (u64, u64),
    /// Microseconds that are added to each flush of the engine, as if it had much to write.
    pub(crate) flush_us: u64,
    /// No I/O completes before this time.
    pub(crate) stalled_until_us: u64,
    /// The time at which the last I/O that was slowed or stalled completes.
    late_until_us: u64,
    /// When the last of the flushes ends that the workers have begun.
    flushes_end_us: u64,
    /// No new file can be created before this time.
    pub(crate) full_until_us: u64,
    /// Bytes of the log that no sync has begun to write.
    unsynced_bytes: u64,
    /// If a crash is scheduled for one of the next log operations, how the machine then dies.
    pub(crate) armed: Option<Death>,
    /// Whether an I/O failure was injected, which allows the process to stop.
    pub(crate) may_fail: bool,
}

impl Disks {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            log: SimDisk::new(seed),
            engine: ModelDisk::new(),
            is_formatted: false,
            slow: (1, 0),
            delay: (0, 0),
            flush_us: 0,
            stalled_until_us: 0,
            late_until_us: 0,
            flushes_end_us: 0,
            full_until_us: 0,
            unsynced_bytes: 0,
            armed: None,
            may_fail: false,
        }
    }

    /// Simulates a power loss: unsynced writes may be lost, entirely or in part.
    pub(crate) fn lose_power(&mut self, (log, engine): (u64, u64)) {
        self.log.crash(log);
        self.engine.crash(engine);
    }

    /// Schedules a crash inside one of the next `within` log operations.
    pub(crate) fn arm(&mut self, rng: &mut Rng, within: u64) {
        self.log.crash_at(rng.range(1, within));
        self.armed = Some(Death::any(rng));
    }

    /// Cancels the scheduled failures that have not happened yet.
    pub(crate) fn disarm(&mut self) {
        // The simulated devices count operations; this one is never reached.
        const NEVER: u64 = u64::MAX / 2;
        self.log.crash_at(NEVER);
        self.log.fail_write(NEVER, Fault::Device);
        self.log.fail_sync(NEVER, Fault::Device);
        self.log.fail_creates(None);
        self.engine.fail_write(NEVER, FailedWrite::Lost);
        self.engine.fail_make_durable(NEVER);
        self.armed = None;
        self.may_fail = false;
    }

    /// Ends all disk faults.
    pub(crate) fn recover(&mut self) {
        self.disarm();
        self.slow = (1, 0);
        self.delay = (0, 0);
        self.stalled_until_us = 0;
        self.full_until_us = 0;
        self.log.set_capacity(u64::MAX);
    }

    /// Limits the log disk's free space for new files. `u64::MAX` removes the limit.
    pub(crate) fn set_space_left(&self, bytes: u64) {
        let used: usize = self.log.visible().values().map(Vec::len).sum();
        self.log.set_capacity(bytes.saturating_add(used as u64));
    }

    /// Limits the log disk's free space until `until_us`. The process is allowed to stop because of it.
    pub(crate) fn fill(&mut self, left_bytes: u64, until_us: u64) {
        self.set_space_left(left_bytes);
        self.full_until_us = until_us;
        self.may_fail = true;
    }

    /// Removes the limit of `fill`, unless a later call has extended it.
    pub(crate) fn free(&mut self, now_us: u64) {
        if now_us >= self.full_until_us {
            self.full_until_us = 0;
            self.set_space_left(u64::MAX);
        }
    }

    /// The free bytes, or `u64::MAX` if unlimited. On a small disk, the log gets what the state engine leaves.
    pub(crate) fn available(&self, sim: &Sim, engine: &dyn Engine) -> u64 {
        let disk_bytes = sim.plan.bulk.disk_bytes;
        if disk_bytes > 0 && !sim.is_healing && sim.now_us >= self.full_until_us {
            self.log
                .set_capacity(disk_bytes.saturating_sub(engine.size_bytes()));
        }
        self.log.available().unwrap_or(u64::MAX)
    }

    /// Whether the disks have their normal speed, and all delayed I/O has completed.
    pub(crate) fn are_good(&self, now_us: u64) -> bool {
        now_us >= self.slow.1.max(self.delay.1)
            && now_us >= self.stalled_until_us
            && now_us >= self.late_until_us
    }

    /// During a stall, the time to which I/O is postponed.
    pub(crate) fn stalled_until(&mut self, now_us: u64) -> Option<u64> {
        let until_us = self.stalled_until_us.min(now_us + POSTPONED_US_MAX);
        (now_us < until_us).then(|| {
            self.engine.set_flush_moving(false);
            // The postponed I/O completes at that time even if faults end earlier.
            self.late_until_us = self.late_until_us.max(until_us);
            until_us
        })
    }

    fn slowness(&self, now_us: u64) -> u64 {
        if now_us < self.slow.1 { self.slow.0 } else { 1 }
    }

    /// Counts the bytes of log operations towards the next sync.
    pub(crate) fn wrote(&mut self, plan: &Plan, ops: &[LogOp]) {
        if plan.bulk.bytes_per_ms > 0 {
            self.unsynced_bytes += ops.iter().map(payload_bytes).sum::<u64>();
        }
    }

    /// The duration of a log sync that begins now.
    pub(crate) fn sync_us(&mut self, sim: &mut Sim) -> u64 {
        let (disk, bulk) = (&sim.plan.disk, &sim.plan.bulk);
        let bytes = std::mem::take(&mut self.unsynced_bytes);
        let usual = sim.rng.range(disk.sync_us_min, disk.sync_us_max) + bulk.takes_us(bytes);
        let mut takes_us = usual * self.slowness(sim.now_us);
        if sim.now_us < self.delay.1 {
            takes_us += self.delay.0;
            self.late_until_us = self.late_until_us.max(sim.now_us + takes_us);
        }
        takes_us
    }

    /// Called when a worker's flush of the engine has ended. If another worker's goes on, the engine must still
    /// report a flush in progress.
    pub(crate) fn flush_ended(&self, now_us: u64) {
        if now_us < self.flushes_end_us {
            self.engine.begin_make_durable();
        }
    }

    /// Begins to make the engine durable, and returns how long that takes.
    pub(crate) fn durable_us(&mut self, sim: &mut Sim) -> u64 {
        self.engine.begin_make_durable();
        let slowness = self.slowness(sim.now_us);
        let takes_us = sim.rng.range(50, sim.plan.disk.durable_us_max) * slowness + self.flush_us;
        self.flushes_end_us = self.flushes_end_us.max(sim.now_us + takes_us);
        (self.engine).set_flush_moving(slowness == 1 && sim.now_us >= self.stalled_until_us);
        if slowness > 1 || self.flush_us > 0 {
            self.late_until_us = self.late_until_us.max(sim.now_us + takes_us);
        }
        takes_us
    }
}

/// The payload bytes of a log operation. Everything else is negligible.
pub(super) fn payload_bytes(op: &LogOp) -> u64 {
    let LogOp::Append { entries, .. } = op else {
        return 0;
    };
    let bytes = entries.iter().map(|entry| match &entry.payload {
        Payload::Normal(data) => data.len() as u64,
        Payload::ConfChange(_) => 0,
    });
    bytes.sum()
}
