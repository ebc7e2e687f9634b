//! The state that all parts of a simulation share: the plan, virtual time, the event queue, the random generator, the
//! trace and the counters.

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
    /// True in the liveness phase: no faults are injected, and clients start no new random operations.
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

    /// Schedules an event at a virtual time.
    pub(crate) fn at(&mut self, at_us: u64, event: Event) {
        self.queue.push(at_us, event);
    }

    /// Schedules an event after a delay.
    pub(crate) fn after(&mut self, us: u64, event: Event) {
        self.queue.push(self.now_us + us, event);
    }

    /// Pops the next event up to `until_us` and advances the time to it. If there is none, advances the time to
    /// `until_us`.
    pub(crate) fn next(&mut self, until_us: u64) -> Option<Event> {
        let next = self.queue.pop(until_us);
        self.now_us = next.as_ref().map_or(self.now_us.max(until_us), |(at, _)| *at);
        next.map(|(_, event)| event)
    }

    /// Records an event in the trace. `words` go into the digest by which runs are compared: the first is an arbitrary
    /// tag for the kind of event, the others are its details. `line` is the readable form.
    pub(crate) fn record(&mut self, words: &[u64], line: impl FnOnce() -> String) {
        self.trace.event(self.now_us, words, line);
    }
}
