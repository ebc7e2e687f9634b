//! The buffers between a worker's client sessions and its store, and the measurement of command latency.

use quorate_proto::ForwardBody;
use quorate_resp::latency::{Answered, Latencies, Throttle};
use quorate_resp::{
    ClientContext, ClientSession, Diagnosis, LatencyEvent, NodeCommand, NodeView, PendingAction,
};
use quorate_store::{ClientOutcome, ClientRequest, Effects, Input, RequestId, Store, StoreError, Times};

use crate::connections::Connections;

type Replies = Vec<(RequestId, ClientOutcome)>;

#[derive(Default)]
pub(super) struct Exchange {
    /// Replies that wait for the next event-loop turn, because this turn's time slice is used up.
    postponed: Replies,
    /// Answered commands whose latency is recorded at the next reading of the clock.
    answered: Answered,
    latencies: Latencies,
    throttle: Throttle,
    // Buffers that keep their allocations. They are empty between turns.
    requests: Vec<ClientRequest>,
    node_commands: Vec<NodeCommand>,
    pending_actions: Vec<PendingAction>,
    replies: Replies,
    queued: Vec<usize>,
}

impl Exchange {
    /// The indexes, in `Connections`, of the connections that may have input.
    pub(super) fn take_queued(&mut self, connections: &mut Connections) -> Vec<usize> {
        connections.take_queued(&mut self.queued);
        std::mem::take(&mut self.queued)
    }

    pub(super) fn give_back_queued(&mut self, mut queued: Vec<usize>) {
        queued.clear();
        self.queued = queued;
    }

    /// Runs `work` on a session, and collects the requests and pending actions that it produces.
    #[inline]
    pub(super) fn run(
        &mut self,
        session: &mut ClientSession,
        node: &NodeView,
        store: &mut Store,
        times: Times,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) {
        let mut context = ClientContext {
            node,
            wall_ms: times.wall_ms,
            requests: &mut self.requests,
            node_commands: &mut self.node_commands,
            fast_path: Some(store),
        };
        session.set_time(times.mono_us);
        work(session, &mut context);
        while let Some((read, bytes_max)) = session.resume() {
            store.resume(read, bytes_max);
        }
        self.answered.take(session.answered());
        if !session.pending_actions().is_empty() {
            self.pending_actions.append(session.pending_actions());
        }
    }

    /// Hands the sessions' requests to the store.
    #[inline]
    pub(super) fn submit(
        &mut self,
        store: &mut Store,
        connections: &mut Connections,
        times: Times,
    ) -> Result<(), StoreError> {
        if self.requests.is_empty() {
            return Ok(());
        }
        for request in self.requests.drain(..) {
            match room_for(connections, &request) {
                Some(bytes_max) => store.read_within(times, request, bytes_max)?,
                None => store.handle(times, Input::Client(request))?,
            }
        }
        Ok(())
    }

    /// Whether requests, pending actions or node commands are waiting to be submitted.
    #[inline]
    pub(super) fn has_unsubmitted(&self) -> bool {
        !self.requests.is_empty() || self.has_pending_actions() || self.has_node_commands()
    }

    pub(super) fn has_pending_actions(&self) -> bool {
        !self.pending_actions.is_empty()
    }

    pub(super) fn take_subscriptions(&mut self) -> Vec<PendingAction> {
        let is_subscription =
            |action: &mut PendingAction| matches!(action, PendingAction::Subscription { .. });
        self.pending_actions.extract_if(.., is_subscription).collect()
    }

    pub(super) fn take_pending_actions(&mut self) -> Vec<PendingAction> {
        std::mem::take(&mut self.pending_actions)
    }

    pub(super) fn has_node_commands(&self) -> bool {
        !self.node_commands.is_empty()
    }

    pub(super) fn take_node_commands(&mut self) -> Vec<NodeCommand> {
        std::mem::take(&mut self.node_commands)
    }

    /// Takes the store's replies, and leaves it an empty buffer for further ones.
    pub(super) fn take_replies(&mut self, effects: &mut Effects) -> Replies {
        std::mem::replace(&mut effects.replies, std::mem::take(&mut self.replies))
    }

    pub(super) fn give_back_replies(&mut self, replies: Replies) {
        debug_assert!(replies.is_empty(), "each reply is delivered once");
        self.replies = replies;
    }

    pub(super) fn postpone_replies(&mut self, effects: &mut Effects) {
        self.postponed.append(&mut effects.replies);
    }

    pub(super) fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    pub(super) fn resume_replies(&mut self, effects: &mut Effects) {
        effects.replies.append(&mut self.postponed);
    }

    pub(super) fn has_answered(&self) -> bool {
        !self.answered.is_empty()
    }

    #[inline(never)]
    pub(super) fn end_answered(
        &mut self,
        now_us: u64,
        wall_ms: u64,
        diagnosis: &Diagnosis,
        connections: &Connections,
    ) {
        let slow = (diagnosis.slow_us(), &mut self.throttle);
        let longest_us = self.answered.end(now_us, &mut self.latencies, slow, |slow| {
            diagnosis.log_slow(slow, connections.session(slow.connection), wall_ms);
        });
        diagnosis.note_latency(LatencyEvent::Command, longest_us, wall_ms);
    }

    pub(super) fn latencies(&self) -> &Latencies {
        &self.latencies
    }

    pub(super) fn free_buffers(&mut self) {
        self.answered.free_buffer();
        self.postponed.shrink_to_fit();
        self.requests.shrink_to_fit();
        self.pending_actions.shrink_to_fit();
        self.replies.shrink_to_fit();
    }
}

/// The size limit for a request's answer, if it is a read that can be deferred.
fn room_for(connections: &mut Connections, request: &ClientRequest) -> Option<u32> {
    if !matches!(request.body, ForwardBody::Read(_)) {
        return None;
    }
    let at = connections.place_of(ClientSession::connection_of(request.id))?;
    connections.get(at)?.session.answer_limit_for(request.id)
}
