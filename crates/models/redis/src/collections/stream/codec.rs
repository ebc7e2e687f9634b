//! The kinds of a stream's rows, and the encoding of the fields within them. A *row* is a key-value pair, and
//! its *name* is its key within the stream. The constants at the end are the first bytes of names; the table
//! in `mod.rs` says what each kind of row holds.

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

    /// Reads a name that may be [absent](NO_NAME).
    pub(super) fn optional_name(&mut self) -> Result<Option<Bytes>, EngineError> {
        if self.0.starts_with(&NO_NAME) {
            self.0.advance(NO_NAME.len());
            return Ok(None);
        }
        self.name().map(Some)
    }

    /// Reads what [`counted`] makes.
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

/// The name of an entry's row, or its place among the pieces of a backup if it is packed.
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
pub(super) const ENTRY: u8 = b'e';
pub(super) const GROUP: u8 = b'g';
pub(super) const CONSUMER: u8 = b'k';
pub(super) const BY_TIME: u8 = b'l';
pub(super) const BY_PRODUCER: u8 = b'm';
pub(super) const BY_MESSAGE: u8 = b'n';
pub(super) const BY_AGE: u8 = b'o';
pub(super) const PENDING: u8 = b'p';
pub(super) const OWNED: u8 = b'q';
