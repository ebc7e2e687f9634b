//! Finds out without a cluster whether [`load`](super::load) would take the records of a backup.
//!
//! [`decode`](super::decode) judges each record by its form. A shard also refuses a document that is not JSON, and parts of
//! a stream or Bloom filter that do not fit the earlier ones. So such records are loaded here, by the shard's own code,
//! into a transaction that is then discarded. To bound the memory, each record is preceded only by what it can depend on.

use bytes::Bytes;
use quorate_proto::{Content, Record};
use quorate_storage::engine::{EngineError, ModelDisk, ModelEngine};

use super::load::put;
use crate::collections::stream::Piece;
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{EncodingLevel, Generations, Space};
use crate::txn::Txn;

/// Checks the records of a backup in their order.
pub struct DryRun {
    empty: ModelEngine,
    /// What later records of the current key can depend on: the header of a filter, or the pieces of a stream that others
    /// refer to.
    earlier: Option<Content>,
}

impl DryRun {
    /// Begins with a backup's first record.
    ///
    /// # Errors
    ///
    /// Fails if the engine in memory cannot be opened.
    pub fn new() -> Result<Self, EngineError> {
        Ok(Self {
            empty: ModelEngine::open(&ModelDisk::new())?,
            earlier: None,
        })
    }

    /// Checks the next record, which [`decode`](super::decode) has accepted.
    ///
    /// # Errors
    ///
    /// Returns a description if a shard would refuse the record.
    pub fn check(&mut self, record: &Record) -> Result<(), String> {
        let (content, what) = match (self.earlier.take().filter(|_| !record.is_first), &record.content) {
            (Some(Content::Stream(earlier)), Content::Stream(pieces)) => {
                (Content::Stream([&earlier[..], pieces].concat()), "stream")
            }
            (Some(Content::Bloom(header)), Content::Bloom(chunks)) => {
                (Content::Bloom([&header[..], chunks].concat()), "Bloom filter")
            }
            (_, Content::Stream(_)) => (record.content.clone(), "stream"),
            (_, Content::Bloom(_)) => (record.content.clone(), "Bloom filter"),
            (_, Content::Json(_)) => (record.content.clone(), "document"),
            _ => return Ok(()),
        };
        self.earlier = match &content {
            Content::Stream(pieces) => Some(Content::Stream(referred_to(pieces))),
            Content::Bloom(chunks) => Some(Content::Bloom(chunks[..1].to_vec())),
            _ => None,
        };
        let whole = Record {
            key: record.key.clone(),
            deadline_ms: None,
            is_first: true,
            content,
            ..*record
        };
        let (mut txn, mut generations) = (
            Txn::new(&self.empty),
            Generations::default().with_level(EncodingLevel::Packed),
        );
        match put(
            &mut Keys::for_write(&mut txn, Space(0), 0, &mut generations, 0),
            whole,
        ) {
            Ok(()) => Ok(()),
            Err(Stop::Engine(error)) => Err(error.to_string()),
            Err(Stop::Refused(_) | Stop::Expired(_)) => Err(format!(
                "the {what} \"{}\" is not valid",
                record.key.escape_ascii()
            )),
        }
    }
}

impl std::fmt::Debug for DryRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DryRun").finish_non_exhaustive()
    }
}

/// The counters, groups and consumers among these pieces, and the last entry, which the next one must follow.
fn referred_to(pieces: &[Bytes]) -> Vec<Bytes> {
    let (mut kept, mut last_entry) = (Vec::new(), None);
    for piece in pieces {
        match Piece::decode(piece) {
            Some(Piece::Entry(..)) => last_entry = Some(piece),
            Some(Piece::Pending { .. } | Piece::Message(..)) | None => {}
            // Copied, because a slice would keep its whole page in memory.
            Some(_) => kept.push(Bytes::copy_from_slice(piece)),
        }
    }
    kept.extend(last_entry.cloned());
    kept
}
