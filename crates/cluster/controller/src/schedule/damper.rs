//! Exponential backoff for the controller's schedulers. After a change such as moving a leader, it imposes a pause before
//! the next, so that a fluctuating load cannot cause the same changes again and again.

/// The longest pause: a day.
const PAUSE_MAX_US: u64 = 24 * 3_600_000_000;
/// The shortest time without a change after which the pauses start over: an hour.
const FORGET_US: u64 = 3_600_000_000;

/// A pause after each change, four times as long as the one before.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Damper {
    changed_us: u64,
    /// 0 before the first change.
    pause_us: u64,
}

impl Damper {
    pub(super) fn is_pausing(self, now_us: u64) -> bool {
        self.pause_us > 0 && now_us < self.changed_us + self.pause_us
    }

    /// Begins a pause. A change during a pause belongs to the same episode, and only restarts it.
    pub(super) fn note_change(&mut self, now_us: u64, first_pause_us: u64) {
        let is_forgotten = now_us.saturating_sub(self.changed_us) > FORGET_US.max(4 * self.pause_us);
        if self.pause_us == 0 || is_forgotten {
            self.pause_us = first_pause_us;
        } else if !self.is_pausing(now_us) {
            self.pause_us = (4 * self.pause_us).min(PAUSE_MAX_US);
        }
        self.changed_us = now_us;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_while_changes_recur_and_start_over_after_a_long_calm() {
        let mut damper = Damper::default();
        assert!(!damper.is_pausing(0));
        let mut pause_after = |now_us| {
            damper.note_change(now_us, 10);
            (now_us..).take_while(|at_us| damper.is_pausing(*at_us)).count()
        };
        let pauses = [0, 5, 20, 100, 100 + FORGET_US, 101 + 2 * FORGET_US].map(&mut pause_after);
        assert_eq!(pauses, [10, 10, 40, 160, 640, 10]);
    }
}
