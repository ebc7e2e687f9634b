//! Checks that a worker answers each client request exactly once, and within its timeout of the last progress (O5 in
//! `docs/internals/rules.md`). The check cannot tell what a request waits for. It takes as progress the success of another
//! request of its *ordering queue* (the same connection and target), and any renewal of a deadline that the worker counts.

use std::collections::BTreeMap;

use quorate_store::redis_hooks::OrderingQueueKey;
use quorate_store::{RequestId, Target, Times};

use super::turn::Stop;
use crate::violation::Violation;

/// A connection, and the target of its requests.
type Queue = (u64, Target);

/// The requests that a worker has taken and not answered.
#[derive(Default)]
pub(super) struct Deadlines {
    /// By queue, and in the order of their arrival.
    requests: BTreeMap<(OrderingQueueKey, u64), Waiting>,
    places: BTreeMap<RequestId, (OrderingQueueKey, u64)>,
    arrivals: u64,
    /// How often the worker has renewed a deadline, and when it last did.
    prolonged: (u64, u64),
}

struct Waiting {
    id: RequestId,
    timeout_us: u64,
    /// When the timeout began, by the node's monotonic clock. `None` if it begins at the next tick.
    since_us: Option<u64>,
    /// When it must end whatever the progress.
    limit_us: u64,
}

impl Deadlines {
    pub(super) fn taken(&mut self, id: RequestId, queue: Queue, times: Times, timeout_ms: u32) {
        let queue = OrderingQueueKey::of(queue.0, queue.1);
        self.arrivals += 1;
        let waiting = Waiting {
            id,
            timeout_us: u64::from(timeout_ms) * 1000,
            since_us: Some(times.mono_us),
            limit_us: u64::MAX,
        };
        self.answered(id, false);
        self.places.insert(id, (queue, self.arrivals));
        self.requests.insert((queue, self.arrivals), waiting);
    }

    pub(super) fn limit(&mut self, id: RequestId, limit_us: u64) {
        if let Some(request) = self
            .places
            .get(&id)
            .and_then(|place| self.requests.get_mut(place))
        {
            request.limit_us = limit_us;
        }
    }

    /// Returns whether the request was waiting for an answer.
    pub(super) fn answered(&mut self, id: RequestId, has_succeeded: bool) -> bool {
        let Some(place) = self.places.remove(&id) else {
            return false;
        };
        self.requests.remove(&place);
        if has_succeeded {
            for (_, other) in self.requests.range_mut((place.0, 0)..(place.0, u64::MAX)) {
                other.since_us = None;
            }
        }
        true
    }

    /// Takes the worker's count of renewed deadlines.
    pub(super) fn note_prolonged(&mut self, count: u64, times: Times) {
        if count != self.prolonged.0 {
            self.prolonged = (count, times.mono_us);
        }
    }

    /// Checks, after a tick, that no request is overdue by more than one tick.
    pub(super) fn check(&mut self, times: Times, tick_us: u64) -> Result<(), Stop> {
        for request in self.requests.values_mut() {
            let since_us = *request.since_us.get_or_insert(times.mono_us);
            let due_us = (since_us.max(self.prolonged.1) + request.timeout_us).min(request.limit_us);
            if due_us + tick_us < times.mono_us {
                let detail = format!(
                    "request {} was due {} us ago",
                    request.id.0,
                    times.mono_us - due_us
                );
                return Err(Stop::Violation(Violation::new(
                    "every request is answered by its deadline",
                    detail,
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: Queue = (1, Target::Slot(0));

    fn at(mono_us: u64) -> Times {
        Times { mono_us, wall_ms: 0 }
    }

    #[test]
    fn a_late_answer_and_a_second_one_are_seen() {
        let mut deadlines = Deadlines::default();
        deadlines.taken(RequestId(1), QUEUE, at(0), 5);
        assert!(deadlines.check(at(6_000), 1_000).is_ok());
        assert!(deadlines.check(at(6_001), 1_000).is_err());
        assert!(deadlines.answered(RequestId(1), true));
        assert!(deadlines.check(at(6_001), 1_000).is_ok());
        assert!(!deadlines.answered(RequestId(1), true));
    }

    #[test]
    fn only_the_success_of_a_request_of_the_same_queue_gives_more_time() {
        let other = (2, Target::Slot(0));
        for (queue, answered, has_succeeded, is_in_time) in [
            (QUEUE, 1, true, true),
            (QUEUE, 1, false, false),
            (QUEUE, 2, true, true),
            (other, 1, true, false),
        ] {
            let mut deadlines = Deadlines::default();
            deadlines.taken(RequestId(1), queue, at(0), 5);
            deadlines.taken(RequestId(2), QUEUE, at(0), 5);
            deadlines.answered(RequestId(answered), has_succeeded);
            assert_eq!(deadlines.check(at(7_000), 1_000).is_ok(), is_in_time);
            assert!(deadlines.check(at(14_000), 1_000).is_err());
        }
    }
}
