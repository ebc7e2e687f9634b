//! etcd's status codes and texts. Its clients recognize an error by both.
//!
//! This crate itself never matches on texts. A status that it must recognize carries a typed cause, which is
//! not sent. The *model* is the state machine that runs etcd's requests in the shard.

use std::error::Error as StdError;
use std::sync::Arc;

use quorate_api::etcd::is_disk_full;
use quorate_api::{Denied, Failed, Fault};
use quorate_model_etcd::Error;
use tonic::{Code, Status};

use crate::node::{Facts, Login};

/// The cause of a status that is not one of the model's refusals.
#[derive(PartialEq, Debug, thiserror::Error)]
enum Cause {
    #[error("no valid login")]
    Login,
    #[error("no majority has answered in time")]
    Outage,
    #[error("the shard's leader does not have the view")]
    ViewLost,
}

fn because(mut status: Status, cause: impl StdError + Send + Sync + 'static) -> Status {
    status.set_source(Arc::new(cause));
    status
}

fn cause_of<E: StdError + 'static>(status: &Status) -> Option<&E> {
    status.source()?.downcast_ref()
}

/// Only for a call with the header `hasleader`, by which a client asks to fail if there is no leader. Go's
/// client ends a watch for good after it.
pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(crate) fn stopping() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(crate) fn no_login() -> Status {
    because(
        Status::invalid_argument("etcdserver: user name is empty"),
        Cause::Login,
    )
}

pub(crate) fn protected() -> Status {
    Status::permission_denied(format!("quorate: {}", Denied::Protected))
}

pub(crate) fn too_many_requests() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

pub(crate) fn timed_out() -> Status {
    because(
        Status::unavailable("etcdserver: request timed out"),
        Cause::Outage,
    )
}

/// Whether a call has failed because no majority has answered in time.
pub(crate) fn is_outage(status: &Status) -> bool {
    cause_of(status) == Some(&Cause::Outage)
}

pub(crate) fn view_lost() -> Status {
    because(Status::unavailable("etcdserver: leader changed"), Cause::ViewLost)
}

pub(crate) fn is_view_lost(status: &Status) -> bool {
    cause_of(status) == Some(&Cause::ViewLost)
}

pub(crate) fn invalid_token() -> Status {
    because(
        Status::unauthenticated("etcdserver: invalid auth token"),
        Cause::Login,
    )
}

/// Whether a client has sent no token, or one that is not valid.
pub(crate) fn needs_login(status: &Status) -> bool {
    cause_of(status) == Some(&Cause::Login)
}

/// Whether the model has refused a call for this reason.
pub(crate) fn is(status: &Status, error: Error) -> bool {
    cause_of(status) == Some(&error)
}

/// The status for a refusal by the model.
pub(crate) fn refusal(error: Error) -> Status {
    let code = match error {
        Error::EmptyKey
        | Error::KeyNotFound
        | Error::ValueProvided
        | Error::LeaseProvided
        | Error::TooManyOps
        | Error::DuplicateKey
        | Error::InvalidSort
        | Error::RequestTooLarge
        | Error::InvalidName
        | Error::KeyTooLong => Code::InvalidArgument,
        Error::Compacted | Error::FutureRevision | Error::TtlTooLarge => Code::OutOfRange,
        Error::LeaseNotFound | Error::UnknownKeySpace => Code::NotFound,
        Error::LeaseExists
        | Error::KeySpaceExists
        | Error::NotEmpty
        | Error::OtherImport
        | Error::Diverged
        | Error::NotRestoring => Code::FailedPrecondition,
        Error::NoSpace | Error::ResponseTooLarge | Error::WriteTooLarge => Code::ResourceExhausted,
        Error::Restoring | Error::BeingDeleted => Code::Unavailable,
        Error::OtherKeys => Code::Aborted,
        Error::Malformed => Code::Internal,
    };
    because(Status::new(code, error.to_string()), error)
}

/// The status for a call that has not reached the model, or whose outcome is unknown.
pub(crate) fn failure(failed: Failed, login: &Login, facts: Facts, needs_leader: bool) -> Status {
    match failed.fault {
        Fault::Unauthenticated if matches!(login, Login::Password(..) | Login::Earlier(_)) => invalid_token(),
        Fault::Unauthenticated => no_login(),
        Fault::Forbidden => Status::permission_denied("etcdserver: permission denied"),
        Fault::Refused => Status::invalid_argument(failed.text),
        Fault::Unavailable if is_disk_full(&failed) => refusal(Error::NoSpace),
        Fault::Unavailable if needs_leader && facts.leader == 0 => no_leader(),
        Fault::Unavailable | Fault::Unknown => timed_out(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_known_by_its_cause_and_not_by_its_text() {
        let compacted = refusal(Error::Compacted).clone();
        assert!(is(&compacted, Error::Compacted) && !is(&compacted, Error::FutureRevision));
        assert!(is_outage(&timed_out()) && !is_outage(&no_login()));
        assert!(needs_login(&no_login()) && needs_login(&invalid_token()) && !needs_login(&compacted));
        assert!(!is_outage(&Status::unavailable(timed_out().message())));
    }
}
