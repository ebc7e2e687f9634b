//! Graceful shutdown, in three steps:
//!
//! 1. The node transfers its leaderships, while it keeps serving and forwarding.
//! 2. It closes its port, and closes each connection as soon as that is idle. Clients go to other nodes, which know the
//!    new leaders by then. gRPC connections are told to close by GOAWAY.
//! 3. It stops reading from connections that never become idle, answers what it has read, and closes them.
//!
//! Each worker takes these steps, but none closes connections while another leads, and none ends while another has
//! clients. Each step has a time limit, so a client that does not read cannot delay the exit. But the node does not give up
//! a client's write, whose outcome would be unknown. The write ends like any other: it is answered, or it times out because
//! its shard makes no progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_store::{Input, StoreError};
use quorate_worker::TimeSlice;

use super::Reactor;
use crate::mailboxes::Tally;
use crate::run::RunError;

/// The time limit for leadership transfers. One takes milliseconds; if it takes longer, no other store can lead, for
/// example because all stop at once.
const TRANSFER_US: u64 = 1_000_000;
/// How long connections get to become idle.
const DRAIN_US: u64 = 1_000_000;
/// After draining and the clients' last write, how long the commands that were already read may take to be answered.
const LAST_ANSWERS_US: u64 = 4_000_000;
/// From the same moment, how long clients may take to read their last replies.
const LAST_READS_US: u64 = 500_000;

/// A worker's progress in shutting down.
#[derive(Default)]
pub(super) struct Stop {
    is_requested: Arc<AtomicBool>,
    since_us: Option<u64>,
    has_transferred: bool,
    port_closed_us: Option<u64>,
    /// When a client was last seen to wait for a write.
    writing_us: u64,
    /// The worker waits only for the other workers, whose clients may need its shards.
    is_done: bool,
    has_ended: bool,
}

impl Stop {
    pub(super) fn new(is_requested: Arc<AtomicBool>) -> Self {
        Self {
            is_requested,
            ..Self::default()
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.since_us.is_some()
    }

    /// Returns true once, when shutdown has been requested.
    fn begins(&mut self, now_us: u64) -> bool {
        let begins = self.is_requested.load(Ordering::Relaxed) && self.since_us.is_none();
        if begins {
            self.since_us = Some(now_us);
        }
        begins
    }

    /// Adds the worker's progress to its tally, where the other workers see it.
    pub(super) fn add_to(&self, tally: Tally) -> Tally {
        Tally {
            leading: u64::from(!self.has_transferred),
            done: u64::from(self.is_done),
            ended: u64::from(self.has_ended),
            ..tally
        }
    }
}

impl Reactor {
    /// Starts the shutdown if it was requested.
    pub(super) fn begin_shutdown(&mut self) -> Result<(), RunError> {
        if self.stop.begins(self.times.mono_us) {
            if self.worker().is_first() {
                tracing::info!("shutting down");
            }
            self.publisher.shared().set_stopping();
            self.store.handle(self.times, Input::Shutdown)?;
        }
        Ok(())
    }

    /// Advances the shutdown. Returns whether only [`Reactor::end`] is left to do.
    pub(super) fn has_stopped(&mut self) -> bool {
        let Some(since_us) = self.stop.since_us else {
            return false;
        };
        let (now_us, others) = (self.times.mono_us, self.workers.others());
        let is_late = now_us >= since_us + TRANSFER_US;
        self.stop.has_transferred = !self.store.leads();
        let Some(port_closed_us) = self.stop.port_closed_us else {
            if self.stop.has_transferred && others.leading == 0 || is_late {
                self.close_port();
                self.send_to_workers();
                self.connections.drain();
                self.connections.flush(self.poller.registry());
                self.stop.port_closed_us = Some(now_us);
            }
            return false;
        };
        let under_way = self.store.under_way();
        let grpc = &self.publisher.shared().grpc.connections_open;
        let open = self.connections.open() + grpc.load(Ordering::Relaxed) as usize;
        let drained = self.store.is_drained();
        if open > 0 && self.store.has_writes_under_way() {
            self.stop.writing_us = now_us;
        }
        let drained_us = port_closed_us + DRAIN_US;
        let last_us = drained_us.max(self.stop.writing_us);
        let is_done =
            under_way == 0 && (open == 0 || now_us >= last_us + LAST_READS_US) && (drained || is_late);
        self.stop.is_done = is_done || now_us >= last_us + LAST_ANSWERS_US;
        // The first worker ends last, because it sends the other workers' final messages to the peers.
        let awaited = if self.worker().is_first() {
            others.ended
        } else {
            others.done
        };
        if self.stop.is_done && awaited + 1 == self.worker().count as u64 {
            if self.worker().is_first() {
                tracing::info!(drained, under_way, clients = self.tally().open, "node stopped");
            }
            return true;
        }
        if now_us >= drained_us {
            self.connections.stop_reading();
        }
        false
    }

    /// Closes the port. Connections in the backlog are accepted first, because a reset would look like a failure.
    fn close_port(&mut self) {
        self.accept();
        while self.ports.has_more() {
            self.accept();
        }
        self.ports.close(self.poller.registry());
        self.publisher.shared().is_closing.send_replace(true);
    }

    /// The last event-loop turn.
    pub(super) fn end(&mut self) -> Result<(), RunError> {
        // Clients that still wait get an error instead of a closed connection.
        self.store.abandon();
        self.send();
        self.clients.resume_replies(self.store.effects());
        quorate_worker::reply(self, &mut TimeSlice::default())?;
        self.connections.flush_all(self.poller.registry());
        self.stop.has_ended = true;
        self.check_mailbox(false);
        if !self.worker().is_first() {
            return Ok(());
        }
        // The next start then has nothing to replay, and tools that read the directory see everything that was applied.
        self.store
            .engine()
            .durability()
            .make_durable()
            .map_err(StoreError::from)?;
        Ok(())
    }
}
