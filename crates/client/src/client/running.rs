//! Drop guards that release a command's resources in the client's state machine (`Machine`), even if the
//! command's future is cancelled.

use std::sync::Arc;

use quorate_client_core::{BackgroundCall, Command, Effect, Moment};

use super::Shared;
use crate::Error;
use crate::counters::count;
use crate::resp::Reply;

/// A command that is under way. Dropping this releases it, also when the future of the command is dropped.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) shared: Arc<Shared>,
    pub(super) command: Command,
}

impl Running {
    pub(super) fn new(shared: &Arc<Shared>, effect: Effect, slot: Option<u16>, deadline: Moment) -> Self {
        let command = shared.machine().begin(effect, slot, deadline);
        let shared = shared.clone();
        Self { shared, command }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let has_changed = self.shared.machine().release(&mut self.command);
        if has_changed {
            self.shared.sessions_changed.notify_waiters();
        }
    }
}

/// A command that the client has issued for itself, such as opening a session, while it is under way.
/// Dropping this reports how it ended, also when the runtime stops.
pub(super) struct RunningBackgroundCall {
    pub(super) background_call: BackgroundCall,
    pub(super) running: Running,
    pub(super) reply: Option<Reply>,
}

impl RunningBackgroundCall {
    pub(super) fn ended(&mut self, result: Result<Reply, Error>) {
        self.reply = result.ok();
    }
}

impl Drop for RunningBackgroundCall {
    fn drop(&mut self) {
        let Running { shared, command } = &self.running;
        let (reply, now) = (self.reply.as_ref(), shared.now());
        let has_opened = shared
            .machine()
            .background_call_ended(self.background_call, command, reply, now);
        if has_opened {
            count(&shared.counting.sessions_opened);
        }
        shared.sessions_changed.notify_waiters();
    }
}
