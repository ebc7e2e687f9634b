//! The reasons why a snapshot cannot be read.

use std::io;

/// Why a snapshot cannot be read. The messages leave it to the caller to name the file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the file, or using a temporary file, failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is something else, which the text describes.
    #[error("this is not a snapshot of etcd, but {0}; make one with `etcdctl snapshot save`")]
    NotASnapshot(&'static str),
    /// The file is compressed or an archive, in the format that the text names.
    #[error("this file is packed with {0}; unpack it first, and name the snapshot that it contains")]
    Packed(&'static str),
    /// The end of the file is missing.
    #[error(
        "the snapshot is cut short: it has {found} bytes and needs at least {needed}; copy or save it again"
    )]
    Truncated {
        /// The length of the file.
        found: u64,
        /// The length that its header implies.
        needed: u64,
    },
    /// The SHA-256 at the end of the file is not that of the rest.
    #[error("the snapshot does not match its checksum, so it is damaged; copy or save it again")]
    Checksum,
    /// A page or a record is not as bbolt or etcd writes it.
    #[error("the snapshot is damaged: {0}; copy or save it again")]
    Damaged(String),
    /// The file may be sound, but has something that this reader refuses.
    #[error("the snapshot is not supported: {0}")]
    Unsupported(String),
}
