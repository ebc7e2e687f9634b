//! Time slices, which limit how long the reactor keeps serving one chain of reads.
//!
//! A leader that has a lease, or is the only replica, answers a read without waiting for anybody. Without a limit, the
//! pages of one DBSIZE would keep it from other clients, and from its heartbeats, for seconds.

use crate::clock;

const SLICE_US: u64 = 2_000;

/// The slice for encoding a long reply. It is short because a session gets two per event-loop turn, and another client
/// may wait for two turns.
const SHORT_US: u64 = 400;

/// The slice for gathering writes before a sync. Other clients' long reads must not add up to a long delay.
const GATHER_US: u64 = 500;

/// A time slice. It starts when it is first checked, so the first step always runs.
#[derive(Default)]
pub(super) struct TimeSlice {
    began_us: Option<u64>,
}

impl TimeSlice {
    pub(super) fn is_over(&mut self) -> bool {
        self.has_lasted(SLICE_US)
    }

    pub(super) fn is_over_for_encoding(&mut self) -> bool {
        self.has_lasted(SHORT_US)
    }

    pub(super) fn is_over_for_gathering(&mut self) -> bool {
        self.has_lasted(GATHER_US)
    }

    fn has_lasted(&mut self, us: u64) -> bool {
        let now_us = clock::mono_us();
        now_us >= *self.began_us.get_or_insert(now_us) + us
    }
}
