//! Reports the panics that have failed a request instead of the node (O4).
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.
//!
//! A panic in a command is caught, and travels as an `EngineError`, so that a bug in one command does not
//! stop the node.

use quorate_model_common::panics::is_panic;
use quorate_proto::{Answer, CommandError, Outcome};
use quorate_storage::engine::EngineError;

use super::Host;
use crate::model::Served;

impl Host {
    /// Counts a panic that was [contained](quorate_model_common::panics::contain), or an error in speculative data, and
    /// has the driver (the server or the simulator) log it.
    #[cold]
    pub(crate) fn note_panic(&mut self, panic: EngineError) {
        self.counters.request_panics += 1;
        self.out.panics.push(panic.reason);
    }

    /// Answers a read that has panicked. Any other error is returned, and stops the store.
    #[cold]
    pub(crate) fn fail_read(&mut self, error: EngineError) -> Result<Served, EngineError> {
        if !is_panic(&error) {
            return Err(error);
        }
        self.note_panic(error);
        Ok(Served::Done(Outcome::Done(Answer::Error(CommandError::Internal))))
    }
}
