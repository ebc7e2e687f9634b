//! The statuses for the errors of other layers.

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

/// For an answer of another kind than the request has.
pub(crate) fn misfit() -> Status {
    Status::internal("the store's answer does not fit the call")
}

/// For an error of HTTP/2. tonic would take `CANCELLED` for the end of a request, and run it.
pub(crate) fn broken(error: impl Display) -> Status {
    Status::aborted(error.to_string())
}

/// For an error of prost.
pub(crate) fn malformed(error: impl Display) -> Status {
    Status::invalid_argument(error.to_string())
}
