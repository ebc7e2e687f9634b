//! `Tree`: the handle of a B+tree that indexes a large collection, which is the number of its root page and its count of
//! keys. The collection stores the handle, and each page is one of its rows. This file also builds the names of those rows.

use quorate_storage::engine::EngineError;

use crate::layout::malformed;

/// The first byte in the names of a tree's rows.
pub(super) const TREE: u8 = 254;
pub(super) const NUMBER_BYTES: usize = 7;
pub(super) const COUNT_BYTES: usize = 5;

/// A tree, or a subtree. Its owner stores it after each change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Tree {
    /// The number of the root page. An empty tree has no page.
    pub(super) root: u64,
    pub(super) len: u64,
}

impl Tree {
    /// The start and the end of the names of all rows of trees.
    pub(crate) const NAMES: [&[u8]; 2] = [&[TREE], &[TREE + 1]];
    pub(crate) const ENCODED_BYTES: usize = NUMBER_BYTES + COUNT_BYTES;

    /// Reads the first [`Self::ENCODED_BYTES`].
    #[inline]
    pub(crate) fn decode(encoded: &[u8]) -> Result<Self, EngineError> {
        let (root, rest) = encoded.split_first_chunk::<NUMBER_BYTES>().ok_or_else(damaged)?;
        Ok(Self {
            root: number_of(root),
            len: number_of(rest.first_chunk::<COUNT_BYTES>().ok_or_else(damaged)?),
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.encoded());
    }

    pub(super) fn encoded(&self) -> [u8; Self::ENCODED_BYTES] {
        let mut encoded = [0; Self::ENCODED_BYTES];
        encoded[..NUMBER_BYTES].copy_from_slice(&self.root.to_le_bytes()[..NUMBER_BYTES]);
        encoded[NUMBER_BYTES..].copy_from_slice(&self.len.to_le_bytes()[..COUNT_BYTES]);
        encoded
    }

    /// Whether a row of a collection belongs to a tree.
    pub(crate) fn has_row(name: &[u8]) -> bool {
        name.len() == 1 + NUMBER_BYTES && name[0] == TREE
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }
}

pub(super) fn name_of(number: u64) -> [u8; 1 + NUMBER_BYTES] {
    let mut name = number.to_be_bytes();
    name[0] = TREE;
    name
}

pub(super) fn number_of<const N: usize>(bytes: &[u8; N]) -> u64 {
    let mut number = [0; 8];
    number[..N].copy_from_slice(bytes);
    u64::from_le_bytes(number)
}

#[cold]
pub(super) fn damaged() -> EngineError {
    malformed("page of a tree")
}
