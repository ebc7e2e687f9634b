//! How a call ends that has no response.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quorate_api::{Failed, Fault};

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

pub(crate) struct Status {
    pub(crate) code: Code,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    pub(crate) fn because(self, text: impl Into<String>) -> Status {
        Status {
            code: self,
            text: text.into(),
        }
    }
}

/// For an answer of another kind than the request has.
pub(crate) fn misfit() -> Status {
    Code::Internal.because("the store's answer does not fit the call")
}

/// The fields that end a call.
pub(crate) fn trailers(end: Result<(), Status>) -> HeaderMap {
    let mut fields = HeaderMap::new();
    let mut code = HeaderValue::from_static("0");
    if let Err(status) = end {
        code = (status.code as u16).into();
        if let Ok(text) = utf8_percent_encode(&status.text, ESCAPED).to_string().try_into() {
            fields.insert("grpc-message", text);
        }
    }
    fields.insert(const { HeaderName::from_static("grpc-status") }, code);
    fields
}

impl From<Failed> for Status {
    fn from(failed: Failed) -> Self {
        let code = match failed.fault {
            Fault::Unauthenticated => {
                return Code::Unauthenticated.because(
                    "this cluster needs TLS with a client certificate whose common name is an enabled user",
                );
            }
            Fault::Forbidden => Code::PermissionDenied,
            Fault::Refused => Code::InvalidArgument,
            Fault::Unavailable => Code::Unavailable,
            Fault::Unknown => Code::Unknown,
        };
        code.because(failed.text)
    }
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Self {
        Code::Cancelled.because(error.to_string())
    }
}

impl From<prost::DecodeError> for Status {
    fn from(error: prost::DecodeError) -> Self {
        Code::InvalidArgument.because(error.to_string())
    }
}
