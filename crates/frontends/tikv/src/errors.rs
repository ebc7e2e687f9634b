//! The errors of a TiKV client's call, and how each method's response reports them.
//!
//! Clients take an error in a response as "not applied", and a gRPC status as "unknown". So an unknown outcome is always a
//! status (O1).
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use prost::encoding::{message, string};
use quorate_api::{Failed, Fault};
use quorate_proto::ordered::{Assertion, LockInfo, LockKind, OrderedError};
use tonic::Status;

use crate::messages::errorpb;
use crate::messages::kvrpcpb::{self as pb, KeyError, Op};
use crate::status::failure;

pub(crate) enum Error {
    /// The client is to retry, perhaps elsewhere.
    Region(Box<errorpb::Error>),
    /// The call was refused.
    Keys(Vec<KeyError>),
    Status(Status),
}

/// How a response reports a refusal. As a rule that is its field 2, and field 1 is the region error.
#[derive(Clone, Copy)]
pub(crate) enum Refusals {
    Text,
    /// One key error, or several.
    Keys,
    /// As pairs that carry a key error. Older clients would overlook an error outside the pairs, and see an empty
    /// range.
    Pairs,
    /// As a region error that clients do not retry, where they would overlook any other error in the response.
    Region,
    /// The coprocessor's response has its own layout: the region error in field 2, a lock in 3, and a text in 4.
    Coprocessor,
    /// The response has no such field, so a refusal becomes a gRPC status.
    Status,
}

impl Error {
    /// A call that can never succeed.
    pub(crate) fn invalid(why: impl Into<String>) -> Self {
        Self::Keys(vec![KeyError {
            abort: why.into(),
            ..KeyError::default()
        }])
    }

    /// A region error. The closure adds the details that the client needs to retry.
    pub(crate) fn region(why: &str, details: impl FnOnce(&mut errorpb::Error)) -> Self {
        let mut error = Box::<errorpb::Error>::default();
        error.message = why.to_owned();
        details(&mut error);
        Self::Region(error)
    }

    /// The cause in words. It is empty for a key error that has only details, such as a lock.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Region(error) => &error.message,
            Self::Keys(errors) => errors.first().map_or("", |error| &error.abort),
            Self::Status(status) => status.message(),
        }
    }

    /// Encodes the response that reports the error.
    pub(crate) fn response(self, refusals: Refusals) -> Result<Vec<u8>, Status> {
        let mut out = Vec::new();
        match self {
            Self::Status(status) => return Err(status),
            Self::Region(error) if matches!(refusals, Refusals::Coprocessor) => {
                message::encode(2, &error, &mut out)
            }
            Self::Region(error) => message::encode(1, &error, &mut out),
            Self::Keys(errors) => {
                for error in errors {
                    match refusals {
                        Refusals::Text => string::encode(2, &error.abort, &mut out),
                        Refusals::Keys => message::encode(2, &error, &mut out),
                        Refusals::Pairs => {
                            let pair = pb::KvPair {
                                error: Some(error.into()),
                                ..Default::default()
                            };
                            message::encode(2, &pair, &mut out);
                        }
                        Refusals::Region => out = final_refusal(&error.abort),
                        Refusals::Coprocessor => match &error.locked {
                            Some(lock) => message::encode(3, lock, &mut out),
                            None => string::encode(4, &error.abort, &mut out),
                        },
                        Refusals::Status => return Err(Status::invalid_argument(error.abort)),
                    }
                }
            }
        }
        Ok(out)
    }
}

/// Encodes a response whose region error refuses the call for good. `raft_entry_too_large` is the only region error
/// that clients pass on at once with its message. They retry the others for up to a minute.
pub(crate) fn final_refusal(why: &str) -> Vec<u8> {
    let error = errorpb::Error {
        message: why.to_owned(),
        raft_entry_too_large: Some(errorpb::RaftEntryTooLarge {}),
        ..Default::default()
    };
    let mut out = Vec::new();
    message::encode(1, &error, &mut out);
    out
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<Failed> for Error {
    fn from(failed: Failed) -> Self {
        match failed.fault {
            Fault::Unavailable => Self::region(&failed.text, |_| ()),
            Fault::Refused => Self::invalid(failed.text),
            Fault::Unauthenticated | Fault::Forbidden | Fault::Unknown => Self::Status(failure(failed)),
        }
    }
}

/// The transaction that a call is about, for the errors that repeat it.
#[derive(Default)]
pub(crate) struct Subject {
    pub(crate) start_ts: u64,
    pub(crate) primary: Bytes,
}

pub(crate) fn key_error(error: OrderedError, subject: &Subject) -> KeyError {
    let (start_ts, primary) = (subject.start_ts, subject.primary.clone());
    let mut out = KeyError::default();
    match error {
        OrderedError::Locked(lock) => out.locked = Some(lock_info(lock)),
        OrderedError::Conflict {
            key,
            start_ts: conflict_ts,
            commit_ts: conflict_commit_ts,
        } => {
            out.conflict = Some(pb::WriteConflict {
                start_ts,
                conflict_ts,
                key,
                primary,
                conflict_commit_ts,
            });
        }
        OrderedError::AlreadyExists { key } => out.already_exist = Some(pb::AlreadyExist { key }),
        // Programs look for this word to decide whether to run the transaction again.
        OrderedError::LockNotFound { .. } => out.retryable = format!("TxnLockNotFound: {error}"),
        OrderedError::TxnNotFound => {
            out.txn_not_found = Some(pb::TxnNotFound {
                start_ts,
                primary_key: primary,
            })
        }
        OrderedError::PrimaryMismatch(lock) => {
            out.primary_mismatch = Some(pb::PrimaryMismatch {
                lock_info: Some(lock_info(lock)),
            });
        }
        OrderedError::CommitTsExpired {
            key,
            start_ts,
            commit_ts,
            min_commit_ts,
        } => {
            out.commit_ts_expired = Some(pb::CommitTsExpired {
                start_ts,
                attempted_commit_ts: commit_ts,
                key,
                min_commit_ts,
            });
        }
        OrderedError::AssertionFailed {
            key,
            assertion,
            start_ts: existing_start_ts,
            commit_ts: existing_commit_ts,
        } => {
            let assertion = match assertion {
                Assertion::None => pb::Assertion::None,
                Assertion::Exists => pb::Assertion::Exist,
                Assertion::Absent => pb::Assertion::NotExist,
            };
            out.assertion_failed = Some(pb::AssertionFailed {
                start_ts,
                key,
                assertion,
                existing_start_ts,
                existing_commit_ts,
            });
        }
        other => out.abort = other.to_string(),
    }
    out
}

pub(crate) fn locked(lock: LockInfo) -> Box<KeyError> {
    Box::new(KeyError {
        locked: Some(lock_info(lock)),
        ..KeyError::default()
    })
}

pub(crate) fn lock_info(lock: LockInfo) -> pb::LockInfo {
    pb::LockInfo {
        primary_lock: lock.primary,
        lock_version: lock.start_ts,
        key: lock.key,
        lock_ttl: lock.ttl_ms,
        lock_type: match lock.kind {
            LockKind::Put => Op::Put,
            LockKind::Delete => Op::Del,
            LockKind::Lock => Op::Lock,
            LockKind::Pessimistic => Op::PessimisticLock,
        },
        lock_for_update_ts: lock.for_update_ts,
        min_commit_ts: lock.options.min_commit_ts,
        txn_size: lock.options.txn_size,
    }
}
