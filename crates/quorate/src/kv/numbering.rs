//! Maps `--select`, a database's number as Redis clients see it, to the cluster's own number. They differ in *single mode*,
//! in which the cluster appears as a standalone Redis: clients call its database 1 "0", and its sharded database 0 "15".

use quorate_client::resp::Reply;
use quorate_model_redis::DATABASES;

use super::{Connection, KeyFlags, Target, text_of};
use crate::cli::{Failure, NO_ANSWER};
use crate::credentials::with_advice;

/// A short timeout, because the note is optional.
const NOTE_TIMEOUT_MS: u64 = 500;

impl KeyFlags {
    /// The connection settings, with `--select` converted to the cluster's database number.
    pub(super) fn place(&self) -> Result<Connection, Failure> {
        let mut place = self.place.clone();
        if let Some(shown) = self.select {
            if self.names_database()? {
                return Err(Failure::usage(
                    "--select cannot be used with --database, or with a URL that names a database",
                ));
            }
            place.database = (shown + u8::from(is_single(&place.target)?)) % DATABASES;
        }
        Ok(place)
    }

    /// Prints a note if no database was given and the default differs from the one that Redis clients get.
    pub(super) fn note_numbering(&self) {
        let target = Target {
            timeout_ms: NOTE_TIMEOUT_MS,
            ..self.place.target.clone()
        };
        if self.select.is_none()
            && matches!(self.names_database(), Ok(false))
            && matches!(is_single(&target), Ok(true))
        {
            eprintln!(
                "quorate: note: in single mode Redis clients call this database 15; for their database 0, give --select 0"
            );
        }
    }

    fn names_database(&self) -> Result<bool, Failure> {
        let Connection { target, database } = &self.place;
        Ok(target.credentials.with(&target.endpoints, *database)?.1.database != 0)
    }
}

/// Whether the first node that answers is in single mode.
pub(crate) fn is_single(target: &Target) -> Result<bool, Failure> {
    let ask = |address: &str| match target.node(address)?.command(&[b"QUORATE", b"MODE"]) {
        Ok(Reply::Error(why)) => Err(Failure::new(with_advice(&why))),
        Ok(mode) => Ok(text_of(&mode) == "single"),
        Err(error) => Err(Failure::new(error.to_string())),
    };
    let (nodes, _) = target.credentials.with(&target.endpoints, 0)?;
    super::with_any_node(&nodes, target.timeout(), ask).map_err(|failure| match failure.code {
        // The command decides which exit code it has if no node answers.
        NO_ANSWER => Failure::new(failure.message),
        _ => failure,
    })
}
