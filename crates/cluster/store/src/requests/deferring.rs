//! Backpressure for large read results (rule 6 of `ordering_queues`). This file also has `take_response`, through which
//! the final response to any forwarded request arrives, because a large one may have to wait for an earlier read.
//!
//! A read can carry a limit on the size of its answer. If the answer would be larger, the read is *deferred*: it
//! returns to its ordering queue (one connection's requests for one slot), and the driver (the server or the simulator)
//! resumes it when the client's connection can take that much output. A slow client therefore cannot make the node buffer
//! large answers without bound.
//!
//! A request's `room` is that limit. A read is *premature* while an earlier request of its queue waits for a retry.

use quorate_proto::{Outcome, Response};
use quorate_storage::StoreId;

use super::gateway::Requests;
use crate::api::{Deferred, Refusal, RequestId};
use crate::host::Host;
use crate::io::BULK_ANSWER_BYTES_MIN;
use crate::pending::routed::{AnswerLimit, Routed};
use crate::time::Times;

impl Requests {
    /// Defers a read that was in flight, and tells the driver how large its answer is.
    pub(crate) fn defer(&mut self, host: &mut Host, routed: Routed, bytes: u32) {
        let request = &routed.request;
        debug_assert!(!routed.ticket().write, "request {} is a write", request.id.0);
        host.out.deferred.push(Deferred {
            id: request.id,
            stream: request.stream,
            target: request.target,
            bytes,
        });
        self.queues.defer(routed);
    }

    /// Whether a read in flight follows a deferred one, and so should be deferred too. If it were simply retried, the
    /// rest of a pipeline would be resent after each of its large answers.
    pub(super) fn follows_deferred(&self, routed: &Routed) -> bool {
        let was_deferred =
            |first: &Routed| matches!(first.room, AnswerLimit::Deferred | AnswerLimit::Resumed(_));
        routed.room != AnswerLimit::Any
            && self.is_premature(routed)
            && self
                .queues
                .first(routed.ticket().ordering_queue)
                .is_some_and(was_deferred)
    }

    /// Requeues a read that must not be answered yet, because an earlier request of its ordering queue is waiting for a
    /// retry (rule 5). It continues as soon as that request does.
    pub(crate) fn return_premature(&mut self, host: &mut Host, routed: Routed, bytes: u32) {
        if self.follows_deferred(&routed) {
            self.defer(host, routed, bytes);
        } else {
            self.queues.wait_again(routed);
        }
    }

    /// Handles the response to a forwarded request.
    ///
    /// Large responses travel on the bulk connection, and may overtake the message that an earlier read was deferred.
    /// That read would then be refused, because a later one has taken effect (rule 2). So a large response is held until
    /// earlier size-limited reads are answered.
    pub(crate) fn take_response(&mut self, host: &mut Host, times: Times, from: StoreId, response: Response) {
        if matches!(&response.outcome, Outcome::Done(answer) if answer.bytes() >= BULK_ANSWER_BYTES_MIN) {
            self.early.insert(response.id, (from, response));
        } else {
            self.answered(host, times, from, response);
        }
        if self.early.is_empty() {
            return;
        }
        for (id, (from, response)) in std::mem::take(&mut self.early) {
            if self.follows_limited(id) {
                self.early.insert(id, (from, response));
            } else {
                self.answered(host, times, from, response);
            }
        }
    }

    /// Whether an earlier size-limited read of the same ordering queue is still in flight.
    fn follows_limited(&self, id: u64) -> bool {
        self.forwards.get(&id).is_some_and(|forward| {
            let queue = forward.routed.ticket().ordering_queue;
            let mut earlier = self.forwards.range(..id).map(|(_, earlier)| &earlier.routed);
            earlier.any(|routed| routed.room != AnswerLimit::Any && routed.ticket().ordering_queue == queue)
        })
    }

    pub(crate) fn resume(&mut self, read: Deferred, bytes_max: u32) {
        self.queues.resume(read, bytes_max);
    }

    /// Extends the deadlines of deferred reads, and fails those that the driver no longer wants.
    pub(crate) fn keep_deferred(
        &mut self,
        host: &mut Host,
        now_us: u64,
        is_wanted: impl Fn(RequestId) -> bool,
    ) {
        let is_left = |routed: &Routed| routed.room == AnswerLimit::Deferred && !is_wanted(routed.request.id);
        for queue in self.queues.waiting_keys() {
            if self.queues.renew(queue, now_us) && self.queues.waiting(queue).any(is_left) {
                for routed in self.queues.extract(queue, is_left) {
                    self.end_waiting(host, &routed, Refusal::Behind);
                }
            }
        }
    }
}
