//! Confines a panic to the request that caused it (O4).
//!
//! If a request crashed its node, it would be retried on the next node and crash that one too. So code that only reads
//! a view, or writes to a transaction that can be discarded, runs inside [`contain`]. Applying a log entry does not,
//! because a replica that skipped an entry would diverge from the others.
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_storage::engine::EngineError;

/// The error reply of a script or transaction that has panicked. A read gets the same text, as
/// [`CommandError::Internal`](quorate_proto::CommandError::Internal).
pub const REPLY: &str =
    "ERR internal error: the request has met a bug in the server, and has changed nothing";

const PANIC: &str = "a request has panicked";

/// Runs `work` and catches its panic. After a panic, the caller must discard whatever `work` has changed.
///
/// # Errors
///
/// The errors of `work`. A panic becomes an error for which [`is_panic`] holds, with the panic message as its reason.
/// Like any engine error, it stops the store unless it is handled.
#[inline]
pub fn contain<T>(work: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| Err(error_of(payload)))
}

/// Whether this error is a panic that [`contain`] has caught.
#[must_use]
pub fn is_panic(error: &EngineError) -> bool {
    error.action == PANIC
}

#[cold]
fn error_of(payload: Box<dyn Any + Send>) -> EngineError {
    let reason = match payload.downcast::<String>() {
        Ok(message) => *message,
        Err(payload) => payload
            .downcast_ref::<&str>()
            .map_or("no message", |message| message)
            .to_owned(),
    };
    EngineError {
        action: PANIC,
        reason,
    }
}
