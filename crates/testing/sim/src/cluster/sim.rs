//! What all parts of a simulation share: the plan, virtual time with what is going to happen, chance, and the record.

use super::event::Event;
use super::queue::Queue;
use crate::counts::Counts;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::trace::Trace;

pub(crate) struct Sim {
    pub(crate) plan: Plan,
    pub(crate) now_us: u64,
    pub(crate) rng: Rng,
    pub(crate) trace: Trace,
    pub(crate) counts: Counts,
    /// Faults have ended, and clients ask for nothing of their own.
    pub(crate) is_healing: bool,
    queue: Queue<Event>,
}

impl Sim {
    pub(crate) fn new(plan: Plan, rng: Rng, trace: Trace) -> Self {
        Self {
            plan,
            now_us: 0,
            rng,
            trace,
            counts: Counts::default(),
            is_healing: false,
            queue: Queue::new(),
        }
    }

    /// Something happens then.
    pub(crate) fn at(&mut self, at_us: u64, event: Event) {
        self.queue.push(at_us, event);
    }

    /// Something happens after so much time.
    pub(crate) fn after(&mut self, us: u64, event: Event) {
        self.queue.push(self.now_us + us, event);
    }

    /// The next event by `until_us`, at its time; without one, time is that.
    pub(crate) fn next(&mut self, until_us: u64) -> Option<Event> {
        let next = self.queue.pop(until_us);
        self.now_us = next.as_ref().map_or(self.now_us.max(until_us), |(at, _)| *at);
        next.map(|(_, event)| event)
    }

    /// Records what happens now, by the numbers that tell it from other events, and by its line.
    pub(crate) fn record(&mut self, words: &[u64], line: impl FnOnce() -> String) {
        self.trace.event(self.now_us, words, line);
    }
}
