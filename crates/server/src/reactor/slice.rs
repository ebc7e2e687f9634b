//! How long the reactor goes on with reads that follow from one another.
//!
//! A leader that has a lease, or is the only replica, answers a read without waiting for anybody. So without a limit the
//! pages of one DBSIZE would keep it from other clients, and from its heartbeats, for seconds.

use crate::clock;

const SLICE_US: u64 = 2_000;

/// For encoding a long reply. Its session gets two in a turn, and another client may wait for two turns.
const SHORT_US: u64 = 400;

/// A slice of time. It begins with the first look at it, so the first step always fits.
#[derive(Default)]
pub(super) struct Slice {
    began_us: Option<u64>,
}

impl Slice {
    pub(super) fn is_over(&mut self) -> bool {
        self.has_lasted(SLICE_US)
    }

    pub(super) fn is_over_for_encoding(&mut self) -> bool {
        self.has_lasted(SHORT_US)
    }

    fn has_lasted(&mut self, us: u64) -> bool {
        let now_us = clock::mono_us();
        now_us >= *self.began_us.get_or_insert(now_us) + us
    }
}
