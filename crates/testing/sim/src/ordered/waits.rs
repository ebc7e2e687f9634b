//! A black-box checker for the deadlock detector: all waits of a reported cycle were going on at the same time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_proto::ordered::WaitEdge;

use crate::violation::Violation;

/// What the waiting transactions have seen.
#[derive(Default)]
pub(super) struct Waits {
    /// For a waiter and a holder: from the start of the first attempt that met the holder's lock to the end of the last.
    seen: BTreeMap<(u64, u64), RangeInclusive<u64>>,
    /// Each victim, with the cycle that it was told.
    deadlocks: Vec<(u64, Vec<WaitEdge>)>,
}

impl Waits {
    pub(super) fn met(&mut self, waiter: u64, holder: u64, attempt_us: RangeInclusive<u64>) {
        let seen = self.seen.entry((waiter, holder)).or_insert(attempt_us.clone());
        *seen = *seen.start()..=*attempt_us.end();
    }

    pub(super) fn deadlocked(&mut self, victim: u64, cycle: Vec<WaitEdge>) {
        self.deadlocks.push((victim, cycle));
    }

    pub(super) fn check(&self) -> Result<(), Violation> {
        for (victim, cycle) in &self.deadlocks {
            let waiters = cycle.iter().map(|edge| edge.waiter).chain([*victim]);
            let is_cycle = waiters.eq([*victim].into_iter().chain(cycle.iter().map(|edge| edge.holder)));
            let times = Vec::from_iter(
                cycle
                    .iter()
                    .map(|edge| self.seen.get(&(edge.waiter, edge.holder))),
            );
            let last_start = times.iter().flatten().map(|time| time.start()).max();
            let overlap = last_start.is_some_and(|start| {
                times
                    .iter()
                    .all(|time| time.is_some_and(|time| time.contains(start)))
            });
            if !is_cycle || !overlap {
                let detail = format!("{victim} was told {cycle:?}, whose waits were seen at {times:?}");
                return Violation::err("a reported deadlock is real", detail);
            }
        }
        Ok(())
    }
}
