//! The disks of a machine: what they hold, how long they take, and how they fail.

use quorate_raft::Payload;
use quorate_storage::disk::{Disk as _, Fault, SimDisk};
use quorate_storage::engine::{Engine, FailedWrite, ModelDisk};
use quorate_storage::log::LogOp;

use super::sim::Sim;
use crate::plan::Plan;
use crate::rng::Rng;

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Death {
    /// `kill -9`.
    Kill,
    /// The machine lost power.
    PowerLoss,
}

impl Death {
    /// One as likely as the other.
    pub(crate) fn any(rng: &mut Rng) -> Self {
        if rng.one_in(2) {
            Death::Kill
        } else {
            Death::PowerLoss
        }
    }
}

/// What the Raft log and the state engine are on.
pub(crate) struct Disks {
    pub(crate) log: SimDisk,
    pub(crate) engine: ModelDisk,
    /// They are a store's: nothing of the first state is ever written to them again.
    pub(crate) is_formatted: bool,
    /// They are slower by this factor until the time given.
    pub(crate) slow: (u64, u64),
    /// They complete nothing until then.
    pub(crate) stalled_until_us: u64,
    /// What began while they were slow takes until then.
    late_until_us: u64,
    /// There is no room for another file until then.
    pub(crate) full_until_us: u64,
    /// Bytes of the log that no sync has begun to write.
    unsynced_bytes: u64,
    /// The log's was told to die in one of its next operations; how the machine then dies.
    pub(crate) armed: Option<Death>,
    /// A failure of log or engine was injected: the process may stop because of it.
    pub(crate) may_fail: bool,
}

impl Disks {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            log: SimDisk::new(seed),
            engine: ModelDisk::new(),
            is_formatted: false,
            slow: (1, 0),
            stalled_until_us: 0,
            late_until_us: 0,
            full_until_us: 0,
            unsynced_bytes: 0,
            armed: None,
            may_fail: false,
        }
    }

    /// Power fails: what was not synced may be gone, in whole or in part.
    pub(crate) fn lose_power(&mut self, (log, engine): (u64, u64)) {
        self.log.crash(log);
        self.engine.crash(engine);
    }

    /// The process dies inside one of its next `within` log operations.
    pub(crate) fn arm(&mut self, rng: &mut Rng, within: u64) {
        self.log.crash_at(rng.range(1, within));
        self.armed = Some(Death::any(rng));
    }

    /// Takes back the failures that were planned and have not happened.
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

    /// Faults have ended: they have room, and are as fast as they should.
    pub(crate) fn recover(&mut self) {
        self.disarm();
        self.slow = (1, 0);
        self.stalled_until_us = 0;
        self.full_until_us = 0;
        self.log.set_capacity(u64::MAX);
    }

    /// The log's has so many bytes left for new files; `u64::MAX`: no bound.
    pub(crate) fn set_space_left(&self, bytes: u64) {
        let used: usize = self.log.visible().values().map(Vec::len).sum();
        self.log.set_capacity(bytes.saturating_add(used as u64));
    }

    /// The same until the time given. The process may stop for it.
    pub(crate) fn fill(&mut self, left_bytes: u64, until_us: u64) {
        self.set_space_left(left_bytes);
        self.full_until_us = until_us;
        self.may_fail = true;
    }

    /// There is room again, unless they were filled anew.
    pub(crate) fn free(&mut self, now_us: u64) {
        if now_us >= self.full_until_us {
            self.full_until_us = 0;
            self.set_space_left(u64::MAX);
        }
    }

    /// Bytes that are free; `u64::MAX`: no bound. On a small disk the log has what the state engine leaves.
    pub(crate) fn available(&self, sim: &Sim, engine: &dyn Engine) -> u64 {
        let disk_bytes = sim.plan.bulk.disk_bytes;
        if disk_bytes > 0 && !sim.is_healing && sim.now_us >= self.full_until_us {
            self.log
                .set_capacity(disk_bytes.saturating_sub(engine.size_bytes()));
        }
        self.log.available().unwrap_or(u64::MAX)
    }

    /// Whether they are as fast as they should, and everything that they took longer for is done.
    pub(crate) fn are_good(&self, now_us: u64) -> bool {
        now_us >= self.slow.1 && now_us >= self.stalled_until_us && now_us >= self.late_until_us
    }

    /// Until when they complete nothing, if so.
    pub(crate) fn stalled_until(&mut self, now_us: u64) -> Option<u64> {
        let until_us = self.stalled_until_us;
        (now_us < until_us).then(|| {
            // What is due comes then even if faults end before.
            self.late_until_us = self.late_until_us.max(until_us);
            until_us
        })
    }

    fn slowness(&self, now_us: u64) -> u64 {
        if now_us < self.slow.1 { self.slow.0 } else { 1 }
    }

    /// Something was given to the log.
    pub(crate) fn wrote(&mut self, plan: &Plan, ops: &[LogOp]) {
        if plan.bulk.bytes_per_ms > 0 {
            self.unsynced_bytes += ops.iter().map(payload_bytes).sum::<u64>();
        }
    }

    /// How long a sync of the log takes that begins now.
    pub(crate) fn sync_us(&mut self, sim: &mut Sim) -> u64 {
        let (disk, bulk) = (&sim.plan.disk, &sim.plan.bulk);
        let bytes = std::mem::take(&mut self.unsynced_bytes);
        let usual = sim.rng.range(disk.sync_us_min, disk.sync_us_max) + bulk.takes_us(bytes);
        usual * self.slowness(sim.now_us)
    }

    /// How long it takes from now on until the engine is durable.
    pub(crate) fn durable_us(&mut self, sim: &mut Sim) -> u64 {
        self.engine.begin_make_durable();
        let slowness = self.slowness(sim.now_us);
        let takes_us = sim.rng.range(50, sim.plan.disk.durable_us_max) * slowness;
        if slowness > 1 {
            self.late_until_us = self.late_until_us.max(sim.now_us + takes_us);
        }
        takes_us
    }
}

/// Bytes that entries bring to the log; the rest is small.
fn payload_bytes(op: &LogOp) -> u64 {
    let LogOp::Append { entries, .. } = op else {
        return 0;
    };
    let bytes = entries.iter().map(|entry| match &entry.payload {
        Payload::Normal(data) => data.len() as u64,
        Payload::ConfChange(_) => 0,
    });
    bytes.sum()
}
