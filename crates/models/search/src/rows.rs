//! The keys of an index's rows in the storage engine.
//!
//! An *item* is a fact by which a document can be found, such as a word that it has. A *posting* is an empty row that says
//! so, and the document's *entry* lists all its items.
//!
//! ```text
//! 'j' space:u32 index:u64, followed by:      (the space is the shard's prefix in the engine)
//!
//! 'e' id                        ->  the entry of a document
//! 'w' word 0 id                     a word of any text field
//! 's' stem 0 id                     the stem of a word that differs from it
//! 't' field:u16 tag 0 id            a tag
//! 'n' field:u16 number:8 id         a number
//! 'g' field:u16 place:18 id         a place
//! 'm' field:u16 id                  a field that the document lacks
//! 'x' deadline_ms:u64 id            when the document or one of its fields expires
//! '!' id                            the document could not be indexed
//! 'v' field:u16 id              ->  its vectors
//! 'c' field:u16 id              ->  their short codes
//! 'S' slot:u16                  ->  the totals of a slot
//! 'G' slot:u16                  ->  the totals of the shard's slots from this one to the end of its group
//! ```
//!
//! An id begins with the slot of its key. So every row names its slot, a split copies none, and the postings of one word
//! in one shard are a single range.

use std::ops::Range;

use quorate_model_common::Space;
use quorate_model_common::layout::{HEADER_BYTES, malformed, prefix_of};
use quorate_request::{end_of_prefix, slot_of};
use quorate_storage::engine::EngineError;
use siphasher::sip128::SipHasher13;

/// First byte of a row of an index.
pub const INDEX: u8 = b'j';

/// The first bytes of the names of items, which are also those of their postings.
pub(crate) const FAILURE: u8 = b'!';
pub(crate) const PLACE: u8 = b'g';
pub(crate) const MISSING: u8 = b'm';
pub(crate) const NUMBER: u8 = b'n';
pub(crate) const STEM: u8 = b's';
pub(crate) const TAG: u8 = b't';
pub(crate) const WORD: u8 = b'w';
pub(crate) const DEADLINE: u8 = b'x';
/// An item without a posting: the filter of the index rejects the document, but may not once one of its fields has expired.
pub(crate) const REJECTED: u8 = b' ';
/// An item without a posting: the value by which a field sorts.
pub(crate) const SORT_KEY: u8 = b'k';
/// An item with a hash of a field's vectors. Its row has the vectors.
pub(crate) const VECTOR: u8 = b'v';

pub(crate) const CODE: u8 = b'c';
pub(crate) const ENTRY: u8 = b'e';
pub(crate) const SLOT_TOTALS: u8 = b'S';
pub(crate) const GROUP_TOTALS: u8 = b'G';

const PREFIX_BYTES: usize = HEADER_BYTES + size_of::<u64>();

/// The posting of a longer word or tag, or of one with a zero byte, has only its beginning, then [`CUT`] and a hash.
const WHOLE_BYTES_MAX: usize = 256;
/// No id begins with 0xff, so these postings lie outside the range of the word that is their beginning.
const CUT: [u8; 2] = [0, 0xff];

/// Stands for a document in the rows of an index: its slot, followed by 112 bits of a hash of its key.
pub(crate) type Id = u128;

/// Hashes keys, entries and long names. The results are stored, so it must never change. Its key is no secret.
pub(crate) fn hash(bytes: &[u8]) -> u128 {
    SipHasher13::new_with_key(b"quorate/search/1").hash(bytes).into()
}

pub(crate) fn id_of(key: &[u8]) -> Id {
    first_id(slot_of(key)) | hash(key) >> u16::BITS
}

pub(crate) fn first_id(slot: u16) -> Id {
    Id::from(slot) << (Id::BITS - u16::BITS)
}

/// The range that has the ids of all documents in these slots.
pub(crate) fn ids_of(slots: &Range<u16>) -> Range<Id> {
    first_id(slots.start)..first_id(slots.end)
}

/// The slot to which a row of an index belongs.
#[must_use]
pub fn slot_of_row(row: &[u8]) -> Option<u16> {
    let slot = match *row.get(PREFIX_BYTES)? {
        SLOT_TOTALS | GROUP_TOTALS => row.last_chunk(),
        _ => row.last_chunk::<{ size_of::<Id>() }>()?.first_chunk(),
    };
    slot.copied().map(u16::from_be_bytes)
}

/// The name of an item of one field: `kind field:u16 value`. With an empty value, the prefix of all such names.
pub(crate) fn item_name(kind: u8, field: u16, value: &[u8]) -> Vec<u8> {
    [&[kind][..], &field.to_be_bytes(), value].concat()
}

/// The name of a word or a stem.
pub(crate) fn term(kind: u8, text: &[u8]) -> Vec<u8> {
    [&[kind], text].concat()
}

/// The first part of the name of a word, stem or tag that a posting holds as it is.
pub(crate) fn kept_part(name: &[u8]) -> &[u8] {
    let (head, text) = name.split_at(if name[0] == TAG { 3 } else { 1 });
    &name[..head.len()
        + text
            .iter()
            .take(WHOLE_BYTES_MAX)
            .take_while(|byte| **byte != 0)
            .count()]
}

/// The name in the [body](split) of a posting of a word, stem or tag; `None` if it was cut.
pub(crate) fn whole_name(body: &[u8]) -> Option<&[u8]> {
    let name = kept_part(body);
    (body.len() == name.len() + 1).then_some(name)
}

/// The end of the range of the rows with this prefix.
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    end_of_prefix(prefix).expect("the key of a row begins with its kind")
}

/// Splits the key of a row into its *body*, which is all between the prefix of the index and the id, and the id of
/// its document.
pub(crate) fn split(row: &[u8]) -> Result<(&[u8], Id), EngineError> {
    let parts = row.get(PREFIX_BYTES..).and_then(<[u8]>::split_last_chunk);
    let (body, id) = parts.ok_or_else(|| malformed("row of a search index"))?;
    Ok((body, Id::from_be_bytes(*id)))
}

/// Makes the keys of the rows of one index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rows([u8; PREFIX_BYTES]);

impl Rows {
    pub(crate) fn new(space: Space, index: u64) -> Self {
        let mut prefix = prefix_of(INDEX, space);
        prefix.extend_from_slice(&index.to_be_bytes());
        Self(prefix.try_into().expect("a header and a number"))
    }

    /// The engine key that consists of the prefix of the index and `rest`.
    pub(crate) fn at(&self, rest: &[u8]) -> Vec<u8> {
        [&self.0, rest].concat()
    }

    /// The inverse of [`Self::at`].
    pub(crate) fn rest(row: &[u8]) -> &[u8] {
        &row[PREFIX_BYTES..]
    }

    /// The engine key of a document's row with this name: a posting, its entry, its vectors or its codes.
    pub(crate) fn key_of(&self, name: &[u8], id: Id) -> Vec<u8> {
        let id = id.to_be_bytes();
        if !matches!(name[0], WORD | STEM | TAG) {
            return [&self.0, name, &id].concat();
        }
        match kept_part(name) {
            kept if kept.len() == name.len() => [&self.0, name, &[0], &id].concat(),
            kept => [&self.0, kept, &CUT, &hash(name).to_be_bytes(), &id].concat(),
        }
    }

    pub(crate) fn totals(&self, kind: u8, slot: u16) -> Vec<u8> {
        self.at(&item_name(kind, slot, &[]))
    }
}
