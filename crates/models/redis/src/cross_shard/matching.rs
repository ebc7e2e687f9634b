//! Matches the pattern of a KEYS or SCAN in a cross-shard transaction at the shards, so that the transaction's coordinator
//! fetches only the keys that it needs.
//!
//! The coordinator can only ask for ranges of rows. So each pattern has a virtual copy of the rows of keys, whose names
//! are the real ones after a prefix:
//!
//! ```text
//! *  length of the pattern (1 byte)  pattern  name of the key's row
//! ```
//!
//! The copy has the keys that match, and a fixed sample of the others. SCAN counts the sample like any other key. So its
//! pages stay bounded although nothing matches, and they end at the same keys in every pass.

use bytes::Bytes;

use crate::layout::{self, unsharded};
use crate::text::glob::glob_match;

/// First byte of a virtual row.
const MATCHING: u8 = b'*';

/// The sample has the keys whose hash is a multiple of this.
const SAMPLED_ONE_IN: u32 = 64;

/// The prefix of the names of the virtual rows of one pattern. It is empty for real rows.
#[derive(Clone, Default, Debug)]
pub(super) struct Filter(Bytes);

impl Filter {
    /// The filter of a pattern. One that is too long for the prefix filters nothing.
    pub(super) fn of(pattern: &[u8]) -> Self {
        let prefix = u8::try_from(pattern.len()).map(|length| [&[MATCHING, length], pattern].concat());
        Self(prefix.unwrap_or_default().into())
    }

    /// Splits the name of a row, virtual or not, into its filter and its real name.
    pub(super) fn split(row: &Bytes) -> (Self, Bytes) {
        let at = row.len() - real_name(row).len();
        (Self(row.slice(..at)), row.slice(at..))
    }

    /// The name under which a row passes this filter.
    pub(super) fn name(&self, row: Bytes) -> Bytes {
        if self.0.is_empty() {
            row
        } else {
            [&self.0[..], &row].concat().into()
        }
    }

    pub(super) fn pattern(&self) -> Option<&[u8]> {
        self.0.get(2..)
    }

    /// Whether the row with this real name passes.
    pub(super) fn admits(&self, row: &[u8]) -> bool {
        let asked = self.pattern().zip(hashed_key_of(row));
        asked.is_none_or(|(pattern, (hash, key))| {
            hash.is_multiple_of(SAMPLED_ONE_IN) || glob_match(pattern, key)
        })
    }
}

/// The name of a row without the prefix of a filter.
pub(super) fn real_name(row: &[u8]) -> &[u8] {
    match row {
        [MATCHING, length, rest @ ..] => rest.get(usize::from(*length)..).unwrap_or_default(),
        _ => row,
    }
}

/// The hash and the user key in the row of a key of any database, given without its space.
fn hashed_key_of(row: &[u8]) -> Option<(u32, &[u8])> {
    let hashed = match row.split_first()? {
        (&layout::DATA, rest) => rest.get(size_of::<u16>()..)?,
        (&unsharded::KEY, rest) => rest.get(unsharded::NUMBER_BYTES..)?,
        _ => return None,
    };
    let (hash, key) = hashed.split_first_chunk()?;
    Some((u32::from_be_bytes(*hash), key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{FETCHED, data_key, without_space};

    /// Stores of different releases exchange these names.
    #[test]
    fn virtual_rows_never_change() {
        let row = |key: &str| without_space(&data_key(FETCHED, key.as_bytes()));
        let filter = Filter::of(b"f*");
        assert_eq!(
            filter.name(row("foo")),
            &b"*\x02f*d\x2f\x96\x42\xc4\xec\x30foo"[..]
        );
        assert_eq!(real_name(&filter.name(row("foo"))), row("foo"));
        assert!(filter.admits(&row("foo")));
        let sampled = (0..6400).filter(|nth| filter.admits(&row(&format!("k{nth}"))));
        assert!((70..130).contains(&sampled.count()));
        assert_eq!(Filter::of(&[b'a'; 256]).pattern(), None);
    }
}
