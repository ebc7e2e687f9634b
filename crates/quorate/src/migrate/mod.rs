//! The flags of `import`, `export` and `compare`, and what they print. The work is done by `quorate_migrate`.
//!
//! Each command has its module. `redis` and `etcd` have the flags for the other server, `screen` shows
//! progress, and `report` the result.

pub mod compare;
mod etcd;
pub mod export;
pub mod import;
mod redis;
mod report;
mod screen;

use std::time::Duration;

use quorate_migrate::{Cause, Nodes};

use crate::cli::{Failure, UNKNOWN};
use crate::credentials::with_advice;
use crate::kv::Target;
pub(crate) use report::{INCOMPLETE, report, verdict};
pub(crate) use screen::Screen;

/// `--existing`
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Debug)]
pub(crate) enum Existing {
    /// It stays as it is
    Keep,
    /// It gets the value and the deadline of the source
    Replace,
}

impl From<Existing> for quorate_migrate::Existing {
    fn from(flag: Existing) -> Self {
        match flag {
            Existing::Keep => Self::Keep,
            Existing::Replace => Self::Replace,
        }
    }
}

impl From<quorate_migrate::Failure> for Failure {
    fn from(quorate_migrate::Failure { message, cause }: quorate_migrate::Failure) -> Self {
        match cause {
            Cause::Usage => Self::usage(message),
            Cause::Connection => Self::new(with_advice(&message)),
            Cause::UnknownOutcome => Self::new(message).with_code(UNKNOWN),
            Cause::Forbidden | Cause::Other => Self::new(message),
        }
    }
}

pub(crate) fn nodes(target: &Target, retry_for: Duration) -> Result<Nodes, Failure> {
    let (addresses, common) = target.credentials.with(&target.endpoints, 0)?;
    Ok(Nodes {
        addresses,
        common,
        timeout: target.timeout(),
        retry_for,
    })
}
