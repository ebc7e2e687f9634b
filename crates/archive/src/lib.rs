//! Continuous archives of a cluster, in a directory or an S3 bucket, and their replay up to a time.
//!
//! An archive is an append-only sequence of numbered [`Piece`]s. Their records are the shards' *bases* (Raft
//! snapshots) and the log entries after them. A [`Checkpoint`] marks a piece from which on there is a base of every
//! shard: a restore begins there, and what lies before it can be pruned. No object is ever overwritten.
//! `docs/internals/formats-archive.md` draws the objects.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`follow`] | the archiver, which reads the cluster |
//! | `clock` | the archiver's clocks |
//! | `destination` | parses where an archive is |
//! | `objects` | stores named objects in a directory or a bucket, with retries |
//! | `format` | the names and bytes of the objects |
//! | `catalog`, `reader` | find the checkpoints and the newest piece; read pieces in order |
//! | `rebuilds` | records when the cluster may have been rebuilt under its old id |
//! | `verify` | checks a whole archive |
//! | `writer`, `prune` | append pieces, one writer at a time; delete what the retention does not need |
//! | [`replay`] | rebuilds the data as it was at a time |
//! | [`feed`], `consumer` | replay an archive while it is written, for a following export |

mod catalog;
mod clock;
mod consumer;
mod destination;
mod error;
pub mod feed;
pub mod follow;
mod format;
mod objects;
mod prune;
mod reader;
mod rebuilds;
pub mod replay;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

use std::fmt;
use std::path::Path;

pub use catalog::Catalog;
pub use clock::{Clock, Reading};
pub use destination::Destination;
pub use error::Error;
pub use format::{Checkpoint, PIECE_BYTES, Piece, Settings};
pub use objects::{BucketFile, S3Options};
pub use reader::Reader;
pub use verify::Findings;
pub use writer::{IDLE_INTERVAL, Writer, WriterOptions};

use objects::Objects;

/// A handle to an archive, which need not exist yet. Its methods need a runtime of tokio with timers and sockets.
#[derive(Clone)]
pub struct Archive {
    destination: Destination,
    objects: Objects,
}

impl Archive {
    /// Checks the options and makes a handle. It sends no request.
    pub fn open(destination: &Destination, options: &S3Options) -> Result<Self, Error> {
        match destination {
            Destination::Directory(path) => Ok(Self::directory(path)),
            Destination::S3 { bucket, prefix } => Ok(Self {
                destination: destination.clone(),
                objects: Objects::s3(bucket, prefix, options)?,
            }),
        }
    }

    /// A handle to the archive in a directory.
    pub fn directory(path: &Path) -> Self {
        Self {
            destination: Destination::Directory(path.to_owned()),
            objects: Objects::directory(path),
        }
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.destination.fmt(f)
    }
}
