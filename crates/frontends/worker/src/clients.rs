//! What a worker keeps about its clients besides their sessions: the buffers between the sessions and the store, and the
//! tables of subscribers and tracked keys.
//!
//! A *worker* is one of a node's event loops. A *session* is the state of one Redis connection, and the
//! *store* is the state machine that runs the worker's shards. The *driver* (the server or the simulator)
//! owns both.

use std::borrow::BorrowMut;

use quorate_resp::{ClientContext, ClientSession, NodeCommand, NodeView, PendingAction};
use quorate_store::{ClientOutcome, ClientRequest, Effects, FastPath, RequestId, Store, Times};

use crate::subscribers::Subscribers;
use crate::trackers::Trackers;

/// The state of one worker's clients.
pub struct Clients {
    pub(crate) subscribers: Subscribers,
    pub(crate) trackers: Trackers,
    /// The version of the slot map against which sharded subscriptions were last checked.
    pub(crate) routes_version: u64,
    /// Replies that wait for the next iteration of the event loop, because this one's time slice is used up.
    pub(crate) postponed: Vec<(RequestId, ClientOutcome)>,
    // Buffers that keep their allocations.
    pub(crate) requests: Vec<ClientRequest>,
    pub(crate) node_commands: Vec<NodeCommand>,
    pub(crate) pending_actions: Vec<PendingAction>,
    pub(crate) replies: Vec<(RequestId, ClientOutcome)>,
}

impl Clients {
    /// `secret` is the key of the hash by which tracked keys are stored. Clients must not be able to guess it.
    #[must_use]
    pub fn new(secret: u128) -> Self {
        Self {
            subscribers: Subscribers::default(),
            trackers: Trackers::new(secret),
            routes_version: 0,
            postponed: Vec::new(),
            requests: Vec::new(),
            node_commands: Vec::new(),
            pending_actions: Vec::new(),
            replies: Vec::new(),
        }
    }

    /// Runs `work` on a session, and collects what it produces for [`submit_requests`](crate::submit_requests). `store` is the
    /// store itself, or a wrapper that watches its fast path.
    #[inline]
    pub fn run<S: FastPath + BorrowMut<Store> + 'static>(
        &mut self,
        session: &mut ClientSession,
        node: &NodeView,
        store: &mut S,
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
        // Reads that the store has deferred, because their answers were too long for the client, may go on
        // now.
        while let Some((read, bytes_max)) = session.resume() {
            S::borrow_mut(store).resume(read, bytes_max);
        }
        if !session.pending_actions().is_empty() {
            self.pending_actions.append(session.pending_actions());
        }
    }

    /// Whether sessions have produced something that [`submit_requests`](crate::submit_requests) has not taken yet.
    #[inline]
    pub(crate) fn has_unsubmitted(&self) -> bool {
        !self.requests.is_empty() || self.has_actions()
    }

    #[inline]
    pub(crate) fn has_actions(&self) -> bool {
        !self.pending_actions.is_empty() || !self.node_commands.is_empty()
    }

    /// Returns the postponed replies to the store's effects. The driver calls it once after each poll for input.
    #[inline]
    pub fn resume_replies(&mut self, effects: &mut Effects) {
        effects.replies.append(&mut self.postponed);
    }

    /// How many connections have CLIENT TRACKING on.
    #[must_use]
    #[inline]
    pub fn tracking(&self) -> usize {
        self.trackers.len()
    }

    /// Frees the spare capacity of the buffers.
    pub fn free_buffers(&mut self) {
        self.postponed.shrink_to_fit();
        self.requests.shrink_to_fit();
        self.pending_actions.shrink_to_fit();
        self.replies.shrink_to_fit();
    }
}
