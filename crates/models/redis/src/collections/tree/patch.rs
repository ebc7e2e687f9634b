//! Delta encoding of tree pages. A script's log entry carries the rows that it changed; with patches, its
//! size depends on the changed cells and not on whole pages.
//!
//! ```text
//! patch:  pairs of the name of a page and its parts
//! part:   kind:2 bits, length:14 bits, and then by the kind
//!         0  the bytes
//!         1  offset:2          in the old page of that name
//!         2  offset:2 name:8   in another old page, from which a split or a merge has moved cells
//! ```
//!
//! Only the leader creates patches, so how it finds the parts is not part of the format.
//!
//! A *name* is the key of a row within its collection. In the diagram, numbers after a colon are bytes unless they say
//! bits.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};
use quorate_proto::{decode_pairs, encode_pair};
use quorate_storage::engine::{EngineError, Pair};

use super::page::PAGE_BYTES_MAX;
use super::root::{COUNT_BYTES, NUMBER_BYTES, TREE};
use crate::layout::malformed;

/// The row name under which a patch is listed among its collection's changed rows. No row has it, and it sorts before
/// the pages.
pub(crate) const NAME: &[u8] = &[TREE];

const LENGTH_BITS: u32 = 14;
const NEW: u16 = 0;
const KEPT: u16 = 1;
const MOVED: u16 = 2;

/// To find moved cells, one cell per this many bytes of each old page is indexed.
const ANCHOR_EVERY_BYTES: usize = 128;

/// Rows of trees, by their names.
pub(crate) type Pages<'a> = BTreeMap<&'a [u8], Bytes>;

/// A byte range of the named old page, or of the new page if there is no name.
type Part<'a> = (Option<&'a [u8]>, Range<usize>);

/// Whether a row with this value is small enough to be patched. Besides pages, a tree has rows with the rest (the tail)
/// of a long key; a short one is patched as if it were a page.
pub(crate) fn takes(row: &[u8]) -> bool {
    row.len() <= PAGE_BYTES_MAX
}

/// Computes the patch that turns `old` into `new`.
pub(crate) fn between(old: &Pages<'_>, new: &Pages<'_>) -> Bytes {
    let anchors = BTreeMap::from_iter(old.iter().flat_map(|(name, page)| {
        pieces(page)
            .filter(|piece| piece.start / ANCHOR_EVERY_BYTES < piece.end / ANCHOR_EVERY_BYTES)
            .map(move |piece| (&page[piece], (*name, &page[..])))
    }));
    let (mut patch, mut encoded) = (Vec::new(), Vec::new());
    for (&name, page) in new {
        assert!(takes(page), "a page has {} bytes", page.len());
        let mut sources = Vec::from_iter(old.get(name).map(|own| (name, &own[..])));
        // Begin with the old version of this page. While a piece that was not found is an indexed cell of another old
        // page, add that page to the sources and search again.
        let parts = loop {
            let parts = parts_of(page, &sources);
            let not_found = parts.iter().filter(|(source, _)| source.is_none());
            let mut others = not_found.filter_map(|(_, piece)| anchors.get(&page[piece.clone()]));
            match others.find(|other| !sources.contains(other)) {
                Some(other) => sources.push(*other),
                None => break parts,
            }
        };
        encoded.clear();
        // Adjacent parts from the same source are encoded as one.
        for run in parts.chunk_by(|a, b| a.0 == b.0 && a.1.end == b.1.start) {
            let (source, bytes) = (run[0].0, run[0].1.start..run[run.len() - 1].1.end);
            let kind = source.map_or(NEW, |source| if source == name { KEPT } else { MOVED });
            encoded.put_u16(kind << LENGTH_BITS | bytes.len() as u16);
            match source {
                None => encoded.put_slice(&page[bytes]),
                Some(source) => {
                    encoded.put_u16(bytes.start as u16);
                    encoded.put_slice(if kind == MOVED { source } else { &[] });
                }
            }
        }
        encode_pair(&mut patch, name, &encoded);
    }
    patch.into()
}

/// Applies a patch, and returns the new pages with their names. `read` looks up an old page.
pub(crate) fn apply(
    patch: &Bytes,
    read: impl Fn(&[u8]) -> Result<Option<Bytes>, EngineError>,
) -> Result<Vec<Pair>, EngineError> {
    let damaged = || malformed("patch of a tree");
    let take = |from: &mut Bytes, bytes| {
        (bytes <= from.len())
            .then(|| from.split_to(bytes))
            .ok_or_else(damaged)
    };
    let mut pages = Vec::new();
    for pair in decode_pairs(patch.clone()) {
        let (name, mut parts) = pair.map_err(|_| damaged())?;
        let (mut page, mut sources) = (Vec::with_capacity(PAGE_BYTES_MAX), BTreeMap::new());
        while !parts.is_empty() {
            let head = parts.try_get_u16().map_err(|_| damaged())?;
            let (kind, length) = (head >> LENGTH_BITS, usize::from(head % (1 << LENGTH_BITS)));
            if kind == NEW {
                page.put(take(&mut parts, length)?);
                continue;
            }
            let start = usize::from(parts.try_get_u16().map_err(|_| damaged())?);
            let source = match kind {
                KEPT => name.clone(),
                MOVED => take(&mut parts, 1 + NUMBER_BYTES)?,
                _ => return Err(damaged()),
            };
            let source = match sources.entry(source) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => {
                    let old = read(place.key())?.ok_or_else(damaged)?;
                    place.insert(old)
                }
            };
            page.put_slice(source.get(start..start + length).ok_or_else(damaged)?);
        }
        page.shrink_to_fit();
        pages.push((name, page.into()));
    }
    Ok(pages)
}

/// Finds each piece of a page in the given old pages.
fn parts_of<'a>(page: &[u8], sources: &[(&'a [u8], &'a [u8])]) -> Vec<Part<'a>> {
    // Most pieces follow the one before.
    let mut next = sources.first().map(|&(name, old)| (name, old, 0));
    let part_of = |piece: Range<usize>| {
        let bytes = &page[piece.clone()];
        let search = || {
            sources
                .iter()
                .filter(|_| bytes.len() > COUNT_BYTES)
                .find_map(|&(name, old)| {
                    let found = pieces(old).find(|other| old[other.clone()] == *bytes)?;
                    Some((name, old, found.start))
                })
        };
        match next
            .filter(|(_, old, at)| old[*at..].starts_with(bytes))
            .or_else(search)
        {
            Some((name, old, at)) => {
                next = Some((name, old, at + bytes.len()));
                (Some(name), at..at + bytes.len())
            }
            None => (None, piece),
        }
    };
    pieces(page).map(part_of).collect()
}

/// Splits a page into the pieces that a patch can reuse: the height byte and each cell. Other bytes, such as the tail
/// of a key, are split by the same rules without failing. The count at the end of an inner cell is a separate piece.
fn pieces(page: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let count_bytes = if page.first() == Some(&0) { 0 } else { COUNT_BYTES };
    let after = |at: &usize| match *page.get(*at..)? {
        [key, value, ..] => Some(at + 2 + usize::from(key) + usize::from(value)),
        _ => None,
    };
    let ends =
        std::iter::successors(Some(1), after).flat_map(move |end| [end.saturating_sub(count_bytes), end]);
    let mut start = 0;
    ends.chain([page.len()]).filter_map(move |end| {
        let end = end.min(page.len());
        (start < end).then(|| std::mem::replace(&mut start, end)..end)
    })
}
