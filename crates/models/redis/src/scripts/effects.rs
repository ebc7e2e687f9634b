//! The changed rows of a script or cross-shard transaction: their size limit, and their encoding in a log entry. Only a
//! leader or a coordinator runs such a request, and replicas get these *effects*. A *row* is a key-value pair of the
//! storage engine, and a *page* is a row that holds a node of a large collection's tree.
//!
//! The limit applies to what the client has changed. The overhead of the new encodings of large keys, mostly
//! tree pages, has a separate allowance, so that whatever fitted with the old encodings still fits
//! (docs/adr/0025).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{Answer, Ran, limits};
use quorate_storage::engine::EngineError;

use super::calls::{self, calls_among};
use crate::collections::{Tree, patch};
use crate::layout::{self, HEADER_BYTES, Spaces, malformed, unsharded};
use crate::txn::{Budget, Txn};

/// This much of each row is not counted: the whole key of a chunk. That also makes up for longer headers and
/// member names.
const FREE_ROW_BYTES: usize = layout::element_prefix_len() + size_of::<u32>();
/// The most overhead per row in a log entry.
const ROW_BYTES: usize = 16;
/// Fewer pages than this are logged whole, which saves the replicas from reading the old ones.
const PATCHED_PAGES_MIN: usize = 32;

/// The kinds of the rows of database 0.
pub(crate) const SHARDED_KINDS: [u8; 5] = [
    layout::DATA,
    layout::EXPIRY,
    layout::ELEMENT,
    layout::GARBAGE,
    layout::CATALOG,
];

type Change = (Bytes, Option<Bytes>);

/// Checks the changes of a transaction against the size limits.
#[derive(Clone, Copy)]
pub(crate) struct SizeLimit {
    /// The limit on what a script changes, publishes and replies. It depends on the memory of the node that runs the script.
    /// Replicas apply whatever that has proposed.
    pub(super) bytes_max: usize,
    /// The part of that which messages and replies may take. Other nodes must hold those for their clients.
    sent_max: usize,
    held_max: usize,
    /// Counting reads all changes, so it is repeated only when they have grown to this size.
    recount_from: usize,
}

impl SizeLimit {
    /// `bytes_max` is what this node's memory allows. The budget stands for the smallest node, which must hold the entry too.
    pub(crate) fn new(budget: Budget, bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(usize::try_from(budget.bytes / 4).unwrap_or(usize::MAX));
        let limits = limits::current();
        let least = limits.value;
        Self {
            bytes_max: bytes_max.clamp(least, limits.effects),
            sent_max: least,
            held_max: limits.effects_in_memory,
            recount_from: 0,
        }
    }

    /// The limit for a request with scripts. Their callers cannot ask for less: a queue's script may return all jobs that it
    /// has moved.
    pub(super) fn with_long_replies(self) -> Self {
        Self {
            sent_max: self.bytes_max,
            ..self
        }
    }

    /// Whether the changes fit, together with `sent` bytes of messages and replies. `upkeep_left` is what remains of an
    /// allowance for deferrable work, such as rehashing. The part that was used raises the limits.
    pub(super) fn fits(&self, txn: &Txn<'_>, sent: usize, upkeep_left: usize) -> bool {
        let (held, limits) = (held_bytes(txn) + sent, limits::current());
        if held <= limits.value {
            return true;
        }
        let (mut counted, mut entry) = (sent, sent);
        for change in txn.as_layer().1.iter().filter(|(row, _)| page_of(row).is_none()) {
            counted += bytes_of(change).saturating_sub(FREE_ROW_BYTES);
            entry += bytes_of(change) + ROW_BYTES;
        }
        let upkeep = limits.effects_upkeep - upkeep_left;
        sent <= self.sent_max + upkeep
            && counted <= self.bytes_max + upkeep
            && entry <= self.bytes_max + limits.effects_overhead
            && held <= self.held_max
    }

    /// A cheaper [`Self::fits`] for use between two commands. It may notice an excess a little late.
    pub(super) fn may_go_on(&mut self, txn: &Txn<'_>, sent: usize, upkeep_left: usize) -> bool {
        let held = held_bytes(txn) + sent;
        if held <= self.recount_from.max(limits::current().value) {
            return true;
        }
        self.recount_from = self.held_max.min(held + held / 8);
        self.fits(txn, sent, upkeep_left)
    }

    /// Whether [packed](pack) changes and `sent` bytes of messages and replies fit into a log entry.
    pub(crate) fn admits_entry(&self, changes: &[Change], sent: usize) -> bool {
        let rows = changes.iter().map(bytes_of).sum::<usize>() + changes.len() * ROW_BYTES;
        rows + sent <= self.bytes_max + limits::current().effects_overhead
    }
}

fn held_bytes(txn: &Txn<'_>) -> usize {
    txn.bytes() + txn.len() * ROW_BYTES
}

/// Replaces the changed tree pages of each collection by a patch against its old pages. `before` returns a
/// row as [`apply`] will find it.
pub(crate) fn pack<E>(
    changes: &mut Vec<Change>,
    before: impl Fn(&[u8]) -> Result<Option<Bytes>, E>,
) -> Result<(), E> {
    if changes.iter().filter_map(|(row, _)| page_of(row)).count() < PATCHED_PAGES_MIN {
        return Ok(());
    }
    let pages = Vec::from_iter(changes.extract_if(.., |(row, _)| page_of(row).is_some()));
    let mut collections: BTreeMap<&[u8], BTreeMap<&[u8], &Change>> = BTreeMap::new();
    for change in &pages {
        if let Some((prefix, name)) = page_of(&change.0) {
            collections.entry(prefix).or_default().insert(name, change);
        }
    }
    for (prefix, mut rows) in collections {
        let (mut old, mut new) = (patch::Pages::new(), patch::Pages::new());
        for (&name, (row, value)) in &rows {
            let named = |page: Bytes| patch::takes(&page).then_some((name, page));
            old.extend(before(row)?.and_then(named));
            new.extend(value.clone().and_then(named));
        }
        if !old.is_empty() && !new.is_empty() {
            // The patch comes first, since it may read pages that are removed.
            changes.push((
                [prefix, patch::NAME].concat().into(),
                Some(patch::between(&old, &new)),
            ));
            rows.retain(|name, _| !new.contains_key(name));
        }
        changes.extend(rows.into_values().cloned());
    }
    Ok(())
}

/// Applies the effects that [`run`](super::run) has returned. The shard's cached generation counter, which numbers
/// large values, is stale afterwards.
///
/// # Errors
///
/// Fails if the storage engine fails, a row has no kind, or a patch does not match the stored pages.
pub fn apply(txn: &mut Txn<'_>, spaces: Spaces, ran: &Ran) -> Result<Answer, EngineError> {
    if let Some(calls) = calls_among(&ran.changes) {
        return calls::apply(txn, spaces, calls).map(|()| Answer::Reply(ran.reply.clone()));
    }
    for (row, value) in &ran.changes {
        let (kind, body) = row.split_first().ok_or_else(|| malformed("row of a script"))?;
        let space = if SHARDED_KINDS.contains(kind) {
            spaces.data
        } else {
            spaces.sessions
        };
        let row = [&[*kind][..], &space.0.to_be_bytes(), body].concat();
        if let (Some((prefix, patch::NAME)), Some(patch)) = (element_of(&row), value) {
            for (name, page) in patch::apply(patch, |name| txn.get(&[prefix, name].concat()))? {
                txn.put([prefix, &name].concat(), page);
            }
        } else {
            txn.change(row.into(), value.clone());
        }
    }
    Ok(Answer::Reply(ran.reply.clone()))
}

/// Splits an element's row into the prefix of its collection and its name.
fn element_of(row: &[u8]) -> Option<(&[u8], &[u8])> {
    match *row.first()? {
        layout::ELEMENT => row.split_at_checked(layout::element_prefix_len()),
        unsharded::ELEMENT => row.split_at_checked(HEADER_BYTES + size_of::<u64>()),
        _ => None,
    }
}

/// Like [`element_of`], but only for the rows of a tree.
fn page_of(row: &[u8]) -> Option<(&[u8], &[u8])> {
    element_of(row).filter(|(_, name)| Tree::has_row(name))
}

fn bytes_of((row, value): &Change) -> usize {
    row.len() + value.as_ref().map_or(0, Bytes::len)
}
