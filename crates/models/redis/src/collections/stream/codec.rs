//! The kinds of a stream's rows, and the encoding of the fields within them.
//!
//! A *row* is a key-value pair of the storage engine, and a *row name* is its key within the stream. The first byte
//! of a row name is its kind: one of the constants at the end. Elsewhere in this file, *name* means the name of a
//! consumer group or of a consumer.
//!
//! ```text
//! number         8 bytes, little-endian
//! id             16 bytes, big-endian, so that rows sort by it
//! counted name   length:u16 (big-endian), then the name
//! no name        0xff 0xff
//! ```

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::EngineError;

use super::Id;
use crate::layout::malformed;

/// Decodes fields from the front of a row's remaining bytes.
pub(super) struct Decoder(pub(super) Bytes);

impl Decoder {
    pub(super) fn number(&mut self) -> Result<u64, EngineError> {
        self.0.try_get_u64_le().map_err(|_| damaged())
    }

    pub(super) fn signed(&mut self) -> Result<i64, EngineError> {
        self.number().map(u64::cast_signed)
    }

    pub(super) fn id(&mut self) -> Result<Id, EngineError> {
        self.0.try_get_u128().map(Id).map_err(|_| damaged())
    }

    /// Reads a consumer's name that may be [absent](NO_NAME).
    pub(super) fn optional_name(&mut self) -> Result<Option<Bytes>, EngineError> {
        if self.0.starts_with(&NO_NAME) {
            self.0.advance(NO_NAME.len());
            return Ok(None);
        }
        self.name().map(Some)
    }

    /// Reads the name of a group or a consumer, as [`counted`] encodes it.
    pub(super) fn name(&mut self) -> Result<Bytes, EngineError> {
        let length = usize::from(self.0.try_get_u16().map_err(|_| damaged())?);
        if length > self.0.len().min(NAME_BYTES_MAX) {
            return Err(damaged());
        }
        Ok(self.0.split_to(length))
    }
}

/// Prefixes the name of a group or a consumer with its length.
pub(super) fn counted(name: &[u8]) -> Vec<u8> {
    [&(name.len() as u16).to_be_bytes(), name].concat()
}

/// The row name of an entry. An entry that is packed into a page with others has no row of its own; a backup still
/// orders it by this row name.
pub(super) fn entry_name(id: Id) -> Vec<u8> {
    [&[ENTRY], &id.bytes()[..]].concat()
}

pub(super) fn damaged() -> EngineError {
    malformed("row of a stream")
}

/// The longest name of a group or a consumer. Each pending entry repeats both.
pub(crate) const NAME_BYTES_MAX: usize = 256;
/// Stands in place of a name. No name is that long.
pub(super) const NO_NAME: [u8; 2] = [255; 2];

// The kinds of rows, each with the rest of its row name.

/// `id`: the fields and values of an entry that is not packed.
pub(super) const ENTRY: u8 = b'e';
/// `group`: a consumer group's last delivered id and counters.
pub(super) const GROUP: u8 = b'g';
/// `counted group, consumer`: when a consumer was seen, and when it last got an entry.
pub(super) const CONSUMER: u8 = b'k';
/// `counted group, has consumer:u8, time, id`: indexes the pending entries by the time of their delivery.
pub(super) const BY_TIME: u8 = b'l';
/// `producer, id, message`: indexes by producer the messages that XADD with IDMP remembers. Producers and messages
/// are 128-bit hashes.
pub(super) const BY_PRODUCER: u8 = b'm';
/// `producer, message`: the id that such a message got, by which a duplicate is recognized.
pub(super) const BY_MESSAGE: u8 = b'n';
/// `id, producer, message`: indexes those messages by age, to find the expired ones.
pub(super) const BY_AGE: u8 = b'o';
/// `counted group, id`: a pending entry, which was delivered and is not acknowledged.
pub(super) const PENDING: u8 = b'p';
/// `counted group, counted consumer, id`: indexes the pending entries by consumer.
pub(super) const OWNED: u8 = b'q';
