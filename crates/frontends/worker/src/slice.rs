//! Time slices, which limit how long a worker keeps serving one chain of reads.
//!
//! A leader that has a lease, or is the only replica, answers a read without waiting for anybody. Without a limit, the
//! pages of one DBSIZE would keep it from other clients, and from its heartbeats, for seconds.

const SLICE_US: u64 = 2_000;

/// The slice for encoding a long reply. It is short because a session gets two per event-loop turn, and another client
/// may wait for two turns.
const SHORT_US: u64 = 400;

/// A time slice. It starts when it is first checked, so the first step always runs.
#[derive(Default)]
pub struct TimeSlice {
    began_us: Option<u64>,
}

impl TimeSlice {
    #[inline]
    pub(crate) fn is_over(&mut self, now_us: u64) -> bool {
        self.has_lasted(SLICE_US, now_us)
    }

    #[inline]
    pub(crate) fn is_over_for_encoding(&mut self, now_us: u64) -> bool {
        self.has_lasted(SHORT_US, now_us)
    }

    /// Whether `us` microseconds have passed since the first check.
    #[inline]
    pub fn has_lasted(&mut self, us: u64, now_us: u64) -> bool {
        now_us >= *self.began_us.get_or_insert(now_us) + us
    }
}
