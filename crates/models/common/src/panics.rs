//! Keeps a bug that one request meets from ending the node (rule O4).
//!
//! A request that ended its node would be sent to the next one, and end that too. So code that only reads a view, or writes to a
//! transaction that can be thrown away, runs in [`contain`]. Applying an entry does not: a replica that skipped one would differ
//! from the others.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_storage::engine::EngineError;

/// The error reply of a script or transaction that has panicked. A read gets the same text, as
/// [`CommandError::Internal`](quorate_proto::CommandError::Internal).
pub const REPLY: &str =
    "ERR internal error: the request has met a bug in the server, and has changed nothing";

const PANIC: &str = "a request has panicked";

/// Runs `work`. The caller must throw away whatever that has changed if it panics.
///
/// # Errors
///
/// Those of `work`. A panic becomes an error for which [`is_panic`] holds, with its message as the reason. Like any other error,
/// it stops the store unless somebody takes it.
#[inline]
pub fn contain<T>(work: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| Err(error_of(payload)))
}

/// Whether [`contain`] has made this error of a panic.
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
