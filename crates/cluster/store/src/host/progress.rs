//! A request times out only if what it waits for makes no progress (O5). This file renews the deadline of a request that
//! waits here, and reports that to its client's node, which keeps a deadline too.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use quorate_proto::Outcome;

use super::Host;
use super::pending_actions::RequestEvent;
use crate::pending::deadline::Deadline;
use crate::pending::waiters::Waiter;

impl Host {
    /// Called at each tick for a request whose wait last made progress at `progress_us`.
    #[inline]
    pub(crate) fn renew(&mut self, waiter: &Waiter, deadline: &mut Deadline, progress_us: u64, now_us: u64) {
        if deadline.renew(progress_us, now_us) && !deadline.has_passed(now_us) {
            self.tell_of_progress(waiter, *deadline, now_us);
        }
    }

    /// Tells a request's node that the request now has this deadline.
    #[cold]
    pub(crate) fn tell_of_progress(&mut self, waiter: &Waiter, deadline: Deadline, now_us: u64) {
        self.counters.prolonged += 1;
        let tickets = match waiter {
            Waiter::Client(ticket) => std::slice::from_ref(ticket),
            Waiter::Session(routed) => &[routed.ticket()],
            Waiter::BlindWrites(tickets) => tickets,
            Waiter::Peer { .. } => {
                return self.answer(waiter.clone(), Outcome::Working(deadline.left_ms(now_us)));
            }
            Waiter::None => &[],
        };
        for ticket in tickets {
            (self.actions).tell_requests(RequestEvent::Progressed(*ticket, deadline.since_us()));
        }
    }
}
