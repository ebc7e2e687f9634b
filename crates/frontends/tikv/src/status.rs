//! Converts the errors of other layers to gRPC statuses.

use std::fmt::Display;

use quorate_api::{Failed, Fault};
use tonic::Status;

pub(crate) fn failure(Failed { fault, text, .. }: Failed) -> Status {
    match fault {
        Fault::Unauthenticated => Status::unauthenticated(
            "this cluster needs TLS with a client certificate whose common name is an enabled user",
        ),
        Fault::Forbidden => Status::permission_denied(text),
        Fault::Refused => Status::invalid_argument(text),
        Fault::Unavailable => Status::unavailable(text),
        Fault::Unknown => Status::unknown(text),
    }
}

/// The status for an answer from the store that has the wrong type.
pub(crate) fn unexpected_answer() -> Status {
    Status::internal("the store's answer has the wrong type for this call")
}

/// The status for an HTTP/2 error. Not `CANCELLED`, which tonic would take for the end of a request, and run it.
pub(crate) fn broken(error: impl Display) -> Status {
    Status::aborted(error.to_string())
}

/// The status for a message that cannot be decoded.
pub(crate) fn malformed(error: impl Display) -> Status {
    Status::invalid_argument(error.to_string())
}
