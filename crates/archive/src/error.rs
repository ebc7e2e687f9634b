//! Why an archive cannot be read or written.

use quorate_storage::ClusterId;

/// A failure of an archive's storage. The message does not name the archive, so the caller puts that in front.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The destination or an option is invalid. No request was sent.
    #[error("{0}")]
    Options(String),
    /// The disk or the server has failed, also after retries.
    #[error("cannot {action}: {cause}")]
    Storage {
        /// What was tried, such as `write identity`.
        action: String,
        /// What the disk or the server said.
        cause: String,
    },
    /// The destination has no archive.
    #[error("there is no archive")]
    NoArchive,
    /// The destination has no archive, and none is made among other files.
    #[error("this is no archive, and it is not empty: it has `{name}`")]
    NotEmpty {
        /// One of the files.
        name: String,
    },
    /// The archive belongs to another cluster than the writer.
    #[error(
        "this is the archive of cluster {archive}, but the nodes are of cluster {nodes}; use a new destination"
    )]
    OtherCluster {
        /// The cluster of the archive.
        archive: ClusterId,
        /// The cluster of the writer.
        nodes: ClusterId,
    },
    /// The server overwrites an object although it was asked not to.
    #[error(
        "the server ignores conditional writes (If-None-Match), which keep a second archiver from doing harm"
    )]
    NoConditionalWrites,
    /// Another writer is active.
    #[error("another archiver is writing to this archive")]
    OtherWriter,
    /// An object is absent.
    #[error("{name} is missing")]
    Missing {
        /// The object's name in the archive.
        name: String,
    },
    /// An object is not what was written under its name.
    #[error("{name} is damaged: {problem}")]
    Damaged {
        /// The object's name in the archive.
        name: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// An object was written by a later release.
    #[error("{name} has format version {version}, which needs a later release")]
    Version {
        /// The object's name in the archive.
        name: String,
        /// Its format version.
        version: u8,
    },
    /// The records of one piece exceed the format's limit.
    #[error("a piece of {bytes} bytes is too large")]
    TooLarge {
        /// Their size.
        bytes: usize,
    },
}

impl Error {
    /// Whether one object is missing or damaged, so that others may still be read.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. })
    }
}
