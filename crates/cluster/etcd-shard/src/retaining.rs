//! When the leader of a key space proposes the next step of automatic compaction.
//!
//! A step is due a while after a write, and at the time that the last step has named. So a key space without a retention
//! gets none, and one that is idle gets none once its history is gone. Its shard can hibernate in between.

use quorate_model_etcd::MARKS_PER_AGE;
use quorate_model_etcd::messages::inner::State;
use quorate_proto::{Feature, Retention};

/// The bounds of the time between two steps while clients write. Each step is a log entry.
const PAUSE_US_MIN: u64 = 1_000_000;
const PAUSE_US_MAX: u64 = 10_000_000;

/// The times are those of the leader's monotonic clock.
#[derive(Default)]
pub(crate) struct Schedule {
    /// The time between two steps while clients write. `None` if the key space needs no steps.
    pause_us: Option<u64>,
    last_us: u64,
    /// Whether a write has passed since the last step began.
    has_write: bool,
    /// Whether the key space's retention has been changed since then.
    has_new_rule: bool,
    /// When the last step has wanted the next.
    next_us: Option<u64>,
}

impl Schedule {
    pub(crate) fn note_write(&mut self) {
        self.has_write = true;
    }

    pub(crate) fn note_new_rule(&mut self) {
        (self.has_new_rule, self.pause_us) = (true, Some(PAUSE_US_MIN));
    }

    /// Takes the state as a step or a read has found it, and the time at which a step is due without further writes.
    pub(crate) fn learn(&mut self, state: &State, of_cluster: Retention, next_us: Option<u64>) {
        let pause_us = match state.effective_retention() {
            Retention::Age(ms) => (ms.saturating_mul(1000) / MARKS_PER_AGE).clamp(PAUSE_US_MIN, PAUSE_US_MAX),
            _ => PAUSE_US_MIN,
        };
        self.pause_us = (self.has_new_rule || !state.needs_no_retaining(of_cluster)).then_some(pause_us);
        self.next_us = next_us;
    }

    pub(crate) fn due_us(&self) -> Option<u64> {
        let pause_us = self.pause_us?;
        let times = [
            self.has_new_rule.then_some(0),
            self.has_write.then_some(self.last_us + pause_us),
            self.next_us,
        ];
        times.into_iter().flatten().min()
    }

    /// Whether a step is to be proposed now. Until the cluster's version allows that, a step that is due is dropped, so that
    /// the shard can hibernate. The next write makes one due again.
    pub(crate) fn begin(&mut self, cluster_version: u16, now_us: u64) -> bool {
        if self.due_us().is_none_or(|due_us| due_us > now_us) {
            return false;
        }
        *self = Self {
            pause_us: self.pause_us,
            last_us: now_us,
            ..Self::default()
        };
        cluster_version >= Feature::EtcdAdministration.since()
    }
}
