//! Admission control at a shard's leader (rules A6 to A11): under load, writes wait before they enter the Raft log, and
//! clients are served fairly by cost. Cost is estimated in *rows*; a row is about a microsecond of work.
//!
//! A write in the log holds up all later ones, and can only be applied or end as unknown. So the leader admits writes only
//! while the cost of those that are not applied yet is below its [window](super::window). The others wait here, where they
//! are certainly not applied, and where a client that asks little passes those with a backlog. `store::admission` passes
//! the admitted requests on.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_proto::ForwardBody;

use super::Replica;
use super::admission_queue::Queued;
use crate::host::Host;
use crate::model::demand;
use crate::pending::cost::Cost;
use crate::pending::fair_queue::{Client, Turn};
use crate::pending::waiters::ForLeader;
use crate::pending::waiting::{Interruption, Progress, Timeouts};
use crate::records::descriptor::Descriptor;

/// While a leader waits for its majority, it admits this fraction of its window in each tick. That is enough for clients
/// that ask little, and far less than a follower applies.
const PACED_DIVISOR: u64 = 32;

/// The cost of a request at this shard; zero for one that only keeps its place in its client's order.
#[inline]
pub(crate) fn estimate(host: &Host, shard: &Descriptor, body: &ForwardBody) -> Cost {
    let view = Budgeted::new(&*host.engine, host.options.work_rows_max);
    demand::of_body(host.models, &view, shard, body)
        .map_or(Cost::default(), |demand| host.costs.estimate(demand))
}

impl Replica {
    #[inline]
    pub(super) fn window_rows(&self, host: &Host) -> u64 {
        self.window.rows().min(host.options.admitted_rows_max)
    }

    /// Whether the window has room. It then admits a request of any cost, so that none is too costly for it.
    #[inline]
    fn has_room(&self, host: &Host) -> bool {
        // A15: a node that is short of memory has one write in each shard's log.
        let window_rows = if host.is_short_of_memory {
            1
        } else {
            self.window_rows(host)
        };
        self.log_rows() + self.admission.held.ahead_rows() < window_rows
    }

    /// Whether a write of any client is admitted at once.
    #[inline]
    pub(crate) fn admits_all(&self, host: &Host) -> bool {
        self.admission.is_empty()
            && !self.admission.held.has_aside()
            && self.has_room(host)
            && !self.progress.is_ahead
    }

    /// Whether a request of this client is admitted at once.
    #[inline]
    pub(crate) fn admits(&self, host: &Host, client: Client) -> bool {
        let queue = &self.admission;
        self.has_room(host)
            && !self.progress.is_ahead
            && !queue.is_contended
            && !queue.has(client)
            && queue.held.blocks(client, self.window_rows(host)).is_none()
    }

    pub(crate) fn queue_for_admission(
        &mut self,
        host: &mut Host,
        client: Client,
        request: ForLeader,
        now_us: u64,
    ) {
        let is_blocked = self
            .admission
            .held
            .blocks(client, self.window_rows(host))
            .is_some();
        let (queue, shard) = (&mut self.admission, &self.descriptor);
        if queue.is_empty() {
            queue.version = shard.epoch.version;
        }
        let queued = Queued {
            request,
            since_us: now_us,
        };
        queue.is_contended |= !is_blocked;
        (queue.waiting).push(client, queued, |first| {
            estimate(host, shard, &first.request.body).rows()
        });
        host.counters.requests_queued += 1;
        self.mark_dirty(host);
    }

    /// Whether the waiting requests must go back to their nodes, because they were routed to a leader or a range that is gone.
    pub(crate) fn must_return_queued(&self) -> bool {
        !self.takes_requests() || self.admission.version != self.descriptor.epoch.version
    }

    /// Takes out the request whose turn it is, if the window has room. `passed` is the last turn that an earlier call has
    /// passed over, because that client has its share, or must wait for the majority.
    pub(crate) fn next_admitted(
        &mut self,
        host: &mut Host,
        passed: &mut Option<Turn>,
        now_us: u64,
    ) -> Option<(ForLeader, Cost)> {
        let (window_rows, has_room) = (self.window_rows(host), self.has_room(host));
        let (queue, shard) = (&mut self.admission, &self.descriptor);
        let is_ahead = self.progress.is_ahead;
        if queue.paced.0 != host.ticks() {
            queue.paced = (host.ticks(), 0);
        }
        // A9: while the leader waits for its majority, only writes that fit into this tick's allowance pass.
        let rows_max = (window_rows / PACED_DIVISOR).saturating_sub(queue.paced.1);
        let is_cheap = |(first, assumed_rows): (&Queued, u64)| {
            assumed_rows <= rows_max && estimate(host, shard, &first.request.body).rows() <= rows_max
        };
        let next = queue.waiting.turns(*passed).find(|turn| {
            let is_blocked = queue.held.blocks(turn.1, window_rows).is_some()
                || is_ahead && !queue.waiting.first(turn.1).is_some_and(is_cheap);
            *passed = if is_blocked { Some(*turn) } else { *passed };
            !is_blocked
        });
        queue.is_contended = next.is_some() || is_ahead && !queue.is_empty();
        let (_, client) = next.filter(|_| has_room)?;
        let mut cost = Cost::default();
        let queued = queue.waiting.pop(client, |first| {
            cost = estimate(host, shard, &first.request.body);
            cost.rows()
        })?;
        queue.paced.1 += if is_ahead { cost.rows() } else { 0 };
        host.counters.queued_us += now_us.saturating_sub(queued.since_us);
        // The removal of another replica may have moved this one since the request arrived.
        Some((
            ForLeader {
                replica_index: self.index(),
                ..queued.request
            },
            cost,
        ))
    }

    /// Renews the deadlines of the waiting requests, and ends those whose time is over. `progress_us` is when the work in the
    /// window last moved.
    pub(super) fn admission_tick(&mut self, host: &mut Host, timeouts: Timeouts, progress_us: u64) {
        let (window_rows, now_us) = (self.window_rows(host), timeouts.now_us);
        let queue = &mut self.admission;
        let expired = queue.waiting.extract(|client, Queued { request, since_us }| {
            let progress_us = queue.held.blocks(client, window_rows).unwrap_or(progress_us);
            host.renew(&request.waiter, &mut request.deadline, progress_us, now_us);
            timeouts.has_expired(*since_us, request.deadline)
        });
        for queued in expired {
            let ForLeader { waiter, request, .. } = queued.request;
            let outcome = Interruption::Timeout(None).outcome(Progress::NotProposed);
            host.answer(waiter.retrying(request), outcome);
        }
        queue.is_contended &= !queue.is_empty();
    }
}
