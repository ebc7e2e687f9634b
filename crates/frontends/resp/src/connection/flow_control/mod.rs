//! Backpressure: limits how much a session (a connection's state) reads and has in flight, so that its memory stays
//! bounded whatever its client does.
//!
//! Most clients send a whole pipeline before they read a reply. If the session stopped reading while replies wait, both
//! sides would deadlock. So it stops running commands while too many replies wait, but keeps reading the client's input
//! ahead, up to a limit that the driver (the server's event loop) sets ([`ClientSession::wants_input`]).
//!
//! Many connections together could still exhaust the node, so their limits shrink as a shared `budget` fills.

pub(crate) mod accounting;
pub(crate) mod budget;
mod deferred;

use std::collections::VecDeque;

use quorate_model_redis::commands::Spec;
use quorate_store::{ClientOutcome, RequestId};

use super::ClientSession;
use super::context::ClientLimits;
use super::input::Stage;
use super::output::Output;
use crate::wire::Args;

/// The limit on the expected size of all replies in flight on one connection. One reply is always allowed.
const REPLY_BYTES_EXPECTED_MAX: usize = 8 << 20;
/// The expected size of a reply on a new connection. At first only a few commands run at once; the estimate falls
/// quickly if their replies are small.
const REPLY_BYTES_INITIAL: usize = REPLY_BYTES_EXPECTED_MAX / 4;
/// The limit on the memory of a connection's commands in flight, and of answers that wait for earlier replies. One
/// command is always allowed.
const UNDER_WAY_BYTES_MAX: usize = 16 << 20;
/// The lowest estimate for a write that replies with stored data, such as a pop. Unlike a read, it cannot be deferred
/// when its reply turns out long, so at most 128 are in flight.
const WRITE_REPLY_BYTES_MIN: usize = REPLY_BYTES_EXPECTED_MAX / 128;

/// The commands that a connection has in flight while its store is crowded. The rest waits in its socket.
const CROWDED_DEPTH_MAX: usize = 16;

/// Why parsing stopped before the end of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    /// Too much is in flight or unsent.
    Full,
    /// One call has done enough work, and yields to the driver.
    Paused,
}

#[derive(Debug)]
pub(crate) struct FlowControl {
    /// The node's limits, lowered to the connection's allowance from the budget.
    limits: ClientLimits,
    /// [`UNDER_WAY_BYTES_MAX`], lowered likewise.
    under_way_bytes_max: usize,
    /// The connection's part of the node's budget. `None` if it shares none.
    account: Option<budget::Account>,
    /// Whether the budget was nearly full at the last call of [`ClientSession::process`].
    pub(crate) is_memory_scarce: bool,
    /// Whether the last attempt to reserve memory for a deferred read has failed.
    was_denied: bool,
    /// The entry of the command for which memory was last asked of the queue.
    queued_for: Option<u32>,
    /// `None` while parsing goes on.
    stop: Option<Stop>,
    /// The expected size of a reply: that of the largest recent one, decaying with each smaller reply.
    reply_bytes: usize,
    /// Whether `reply_bytes` comes from a real reply, and not from the initial guess.
    is_reply_size_known: bool,
    /// The *deferred* reads, whose answers the store has held back as too long, in the order of the reply queue. No command
    /// is parsed until they are answered.
    deferred: VecDeque<deferred::DeferredRead>,
}

impl Default for FlowControl {
    fn default() -> Self {
        Self {
            limits: ClientLimits::default(),
            under_way_bytes_max: UNDER_WAY_BYTES_MAX,
            account: None,
            is_memory_scarce: false,
            was_denied: false,
            queued_for: None,
            stop: None,
            reply_bytes: REPLY_BYTES_INITIAL,
            is_reply_size_known: false,
            deferred: VecDeque::new(),
        }
    }
}

impl FlowControl {
    /// Adopts the node's limits. `is_crowded` says that its store has very many requests under way.
    pub(crate) fn follow(&mut self, mut limits: ClientLimits, is_crowded: bool) {
        if is_crowded {
            limits.pipeline_depth_max = limits.pipeline_depth_max.min(CROWDED_DEPTH_MAX);
        }
        self.limits = limits;
        let Some(account) = &self.account else { return };
        let allowance = account.memory.allowance();
        (self.under_way_bytes_max, self.is_memory_scarce) = (UNDER_WAY_BYTES_MAX, false);
        if allowance < UNDER_WAY_BYTES_MAX {
            (self.under_way_bytes_max, self.is_memory_scarce) = (allowance, account.memory.is_scarce());
            self.limits.output_bytes_max = limits.output_bytes_max.min(allowance);
            self.limits.pipeline_depth_max = limits
                .pipeline_depth_max
                .min(allowance / accounting::REQUEST_BYTES);
        }
    }

    /// Adapts the expected size of a reply to this outcome, and returns the outcome's size. A new connection learns
    /// quickly that its replies are small; after a large reply the estimate falls slowly.
    pub(crate) fn learn_reply_size(&mut self, outcome: &ClientOutcome) -> usize {
        let bytes = match outcome {
            ClientOutcome::Done(answer) => answer.bytes(),
            ClientOutcome::Redirect { .. } | ClientOutcome::NotApplied(_) | ClientOutcome::Unknown(_) => 0,
        };
        if bytes >= self.reply_bytes {
            self.reply_bytes = bytes;
            self.is_reply_size_known = true;
        } else {
            self.reply_bytes -= self.reply_bytes / if self.is_reply_size_known { 16 } else { 2 };
            self.reply_bytes = self.reply_bytes.max(bytes);
        }
        bytes
    }

    /// Removes a request from the deferred reads, because it has its outcome.
    pub(crate) fn forget_deferred(&mut self, id: RequestId) {
        if let Some(at) = self.deferred.iter().position(|deferred| deferred.read.id == id) {
            self.deferred.remove(at);
        }
    }

    pub(crate) fn forget_all_deferred(&mut self) {
        self.deferred.clear();
    }

    /// The most requests that one command should have in flight.
    pub(crate) fn window(&self) -> usize {
        self.limits.pipeline_depth_max.max(1)
    }

    #[inline]
    fn memory_ticket(&self) -> Option<u64> {
        self.account.as_ref()?.ticket()
    }
}

impl ClientSession {
    /// Takes input from the client. The driver calls [`ClientSession::process`] next.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.client.code.input_arrived();
        self.pipeline.input_arrived(&self.replies);
        self.input.push(bytes, self.stopped());
    }

    /// Whether input that was read ahead can be parsed now.
    #[must_use]
    #[inline]
    pub fn can_release_ahead(&self) -> bool {
        !self.ended() && !self.stopped() && self.input.has_ahead()
    }

    /// Passes about `bytes_max` bytes of the input that was read ahead on to the parser. Returns whether there were
    /// any. The driver then calls [`ClientSession::process`].
    pub fn release_ahead(&mut self, bytes_max: usize) -> bool {
        self.can_release_ahead() && self.input.release(bytes_max)
    }

    /// Whether commands can run: not while too much is in flight or unsent, and not after the end of the input.
    #[must_use]
    #[inline]
    pub fn can_run(&self) -> bool {
        !self.ended() && !self.full()
            || self.can_ask_rest()
            || self.flow.resumable(&self.replies, &self.output).is_some()
    }

    /// Whether the driver should read more: if commands can run, or if the session holds less than `held_max` bytes.
    /// The driver passes 0 unless replies wait for the client to read them, because every other wait ends without the
    /// client's help.
    #[must_use]
    #[inline]
    pub fn wants_input(&self, held_max: usize) -> bool {
        let runs = !self.stopped() && !self.full() && !self.input.has_ahead();
        !self.ended() && self.command_ticket().is_none() && (runs || self.held() < held_max)
    }

    /// Whether [`ClientSession::process`] may find something to do.
    #[must_use]
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.input.buffer().is_empty()
            || self.stopped()
            || self.has_slice()
            || self.can_ask_rest()
            || self.flow.resumable(&self.replies, &self.output).is_some()
    }

    /// Whether further input is ignored: after QUIT, a refusal, or bytes that are not a request.
    #[must_use]
    #[inline]
    pub fn ended(&self) -> bool {
        self.input.has_reached(Stage::Ended)
    }

    /// Whether input has arrived that has not run, even if it is only a part of a command.
    #[must_use]
    #[inline]
    pub fn has_unrun_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Whether commands still wait to be sent to the store, and would be lost with the session. A client may send
    /// commands and disconnect without reading the replies.
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        self.pipeline.unsent() > 0
            || self.order.has_waiting()
            || self.order.is_sending()
            || self.remainder.is_some() && !self.ended()
    }

    /// Whether parsing stopped before the end of the input.
    pub(crate) fn stopped(&self) -> bool {
        self.flow.stop.is_some()
    }

    /// Whether [`ClientSession::process`] has yielded with work left. If so, the driver takes the requests, returns the
    /// outcomes that are already available, and calls it again.
    #[must_use]
    #[inline]
    pub fn paused(&self) -> bool {
        self.has_yielded() || self.has_slice()
    }

    /// Whether the last call has stopped parsing only to let other clients have their turn.
    #[inline]
    pub(crate) fn has_yielded(&self) -> bool {
        self.flow.stop == Some(Stop::Paused)
    }

    /// The limits at the last call of [`ClientSession::process`].
    #[must_use]
    #[inline]
    pub fn limits(&self) -> &ClientLimits {
        &self.flow.limits
    }

    /// Whether parsing must stop before the next command. Records the reason.
    pub(crate) fn must_stop(&mut self, has_enough_requests: bool) -> bool {
        self.flow.stop = if self.full() {
            Some(Stop::Full)
        } else {
            (has_enough_requests && (!self.input.buffer().is_empty() || self.remainder.is_some()))
                .then_some(Stop::Paused)
        };
        self.stopped()
    }

    /// Whether parsing had stopped for lack of capacity, and the reply queue is at most half full again. If parsing
    /// resumed after every reply, requests would reach the store one by one instead of in batches.
    pub(crate) fn can_resume_parsing(&self) -> bool {
        self.flow.stop == Some(Stop::Full)
            && !self.order.is_sending()
            && (self.replies.is_empty()
                || !self.order.is_one_at_a_time()
                    && self.replies.len() <= self.flow.limits.pipeline_depth_max / 2)
    }

    /// Whether any limit, or a command that runs alone, keeps the next command from starting.
    #[inline]
    fn full(&self) -> bool {
        self.replies.len() >= self.flow.limits.pipeline_depth_max
            || self.expected_bytes() >= REPLY_BYTES_EXPECTED_MAX
            || self.replies.memory() >= self.flow.under_way_bytes_max
            || self.output.len() > self.flow.limits.output_bytes_max
            || self.order.is_sending()
            || !self.flow.deferred.is_empty()
            || self.order.is_held
            || self.input.is_restricted() && self.output.len() > crate::wire::UNAUTHENTICATED_BYTES_MAX
            || self.order.is_one_at_a_time() && !self.replies.is_empty()
    }

    /// The expected size of the replies in flight. The initial guess does not apply to the requests that the pipeline
    /// holds, or a new connection would gather only a few at a time. They count like writes that reply with stored data.
    #[inline]
    fn expected_bytes(&self) -> usize {
        let FlowControl {
            reply_bytes,
            is_reply_size_known,
            ..
        } = self.flow;
        let held = if is_reply_size_known {
            0
        } else {
            self.pipeline.unsent()
        };
        self.replies.requests().saturating_sub(held) * reply_bytes
            + held * reply_bytes.min(WRITE_REPLY_BYTES_MIN)
    }

    /// Raises the expected size of a reply if this command is a write that may reply with stored data.
    pub(crate) fn expect_reply_of(&mut self, spec: &Spec, args: &Args) {
        if spec.returns_data.holds(args) {
            self.flow.reply_bytes = self.flow.reply_bytes.max(WRITE_REPLY_BYTES_MIN);
        }
    }

    /// Frees the buffers if the session is idle.
    pub fn free_buffers(&mut self) {
        if self.idle() && !self.has_unrun_input() {
            self.input.free_buffers();
            self.output = Output::default();
            self.replies.shrink();
            self.pipeline.free_buffers();
            self.flow.deferred.shrink_to_fit();
        }
    }

    /// Ends the session: no further command runs.
    pub fn end(&mut self) {
        self.input.reach(Stage::Ended);
    }
}
