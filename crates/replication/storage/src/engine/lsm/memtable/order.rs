//! The B+-tree that orders a memtable's keys. Nothing is ever removed, so nodes only split.
//!
//! A node stores the [`head`] (first 16 bytes) of each key. The elements of a collection share 15 bytes, so it stores
//! the next 8 too. Only if all 24 are equal is the full key fetched from its stripe. Entries stay where they were added
//! to their node, and a permutation array gives their order, as in Masstree: an insertion moves 64 bytes instead of a
//! thousand.

use std::hint::black_box;

use super::arena::RecordOffset;
use super::{Memtable, Row, STRIPES};
use crate::engine::lsm::group::GROUP_KEYS;
use crate::engine::lsm::keys::{head, word};
use crate::engine::lsm::tombstone_ranges::successor;

const SLOTS: usize = 64;
/// The last slot is a sentinel with the highest head, which stands for all free slots. So every search takes the same
/// six steps.
const FANOUT: usize = SLOTS - 1;
/// The strides of a binary search in a node.
const STEPS: [usize; 6] = [32, 16, 8, 4, 2, 1];
/// More levels of inner nodes than a full memtable needs.
const HEIGHT_MAX: usize = 6;
const NONE: u32 = u32::MAX;
/// The average memory per key. Random keys fill two thirds of a node.
pub(super) const KEY_BYTES: usize = size_of::<Node>() / (FANOUT * 2 / 3);

#[derive(Clone, Copy, Default)]
struct Entry {
    head: u128,
    next_word: u64,
    place: RecordOffset,
    /// The key's stripe, plus `STRIPES` times the child of an inner node.
    links: u32,
}

/// The first 24 bytes of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Start {
    head: u128,
    next_word: u64,
}

impl Start {
    #[inline(always)]
    pub(super) fn of(key: &[u8]) -> Self {
        Self {
            head: head(key),
            next_word: word(key, 16),
        }
    }
}

impl Entry {
    /// Whether the first 24 bytes show that this entry is before a key, without a branch. If both have the highest head, as
    /// the sentinel does, the answer is no.
    #[inline(always)]
    fn is_before(&self, key: Start) -> bool {
        self.head < key.head.saturating_add((self.next_word < key.next_word).into())
    }

    fn row(&self) -> Row {
        Row {
            stripe: self.links as usize % STRIPES,
            place: self.place,
        }
    }

    fn child(&self) -> u32 {
        self.links / STRIPES as u32
    }

    fn leading_to(self, child: u32) -> Self {
        let links = child * STRIPES as u32 + self.row().stripe as u32;
        Self { links, ..self }
    }
}

/// A leaf, or an inner node with one entry per child, which holds the child's first key.
struct Node {
    entries: [Entry; SLOTS],
    /// Indexes into `entries`, by ascending key. Twice as long as needed, so that every insertion is a copy of fixed
    /// size.
    sorted: [u8; 2 * SLOTS],
    len: usize,
    /// The last batch that added or undeleted a key in this subtree.
    gained: u64,
    /// The node's siblings.
    previous: u32,
    next: u32,
}

impl Node {
    fn new(entries: &[Entry], gained: u64) -> Box<Self> {
        let mut node = Box::new(Self {
            entries: [Entry::default(); SLOTS],
            sorted: [0; 2 * SLOTS],
            len: 0,
            gained,
            previous: NONE,
            next: NONE,
        });
        node.entries[FANOUT].head = u128::MAX;
        node.fill(entries);
        node
    }

    fn fill(&mut self, entries: &[Entry]) {
        self.len = entries.len();
        self.entries[..self.len].copy_from_slice(entries);
        self.sorted = std::array::from_fn(|at| at as u8);
        self.sorted[self.len..].fill(FANOUT as u8);
    }

    #[inline]
    fn entry(&self, at: usize) -> &Entry {
        &self.entries[usize::from(self.sorted[at]) % SLOTS]
    }

    #[inline]
    fn insert(&mut self, at: usize, entry: Entry) {
        self.entries[self.len] = entry;
        self.sorted.copy_within(at..at + SLOTS, at + 1);
        self.sorted[at] = self.len as u8;
        self.len += 1;
    }

    /// The first entry from `from` on that is not before a key.
    #[inline(always)]
    fn seek(&self, from: usize, start: Start, key: &[u8], keys: &Memtable) -> usize {
        let mut at = 0;
        for step in STEPS {
            at += step * usize::from(self.entry(at + step - 1).is_before(start));
        }
        let at = at.max(from);
        if at < self.len && self.entry(at).head == start.head && self.entry(at).next_word <= start.next_word {
            return self.seek_among_alike(at, key, keys);
        }
        at
    }

    #[inline(never)]
    fn seek_among_alike(&self, from: usize, key: &[u8], keys: &Memtable) -> usize {
        let (head, next_word) = (head(key), word(key, 16));
        from + self.sorted[from..self.len].partition_point(|at| {
            let entry = &self.entries[usize::from(*at) % SLOTS];
            entry.head == head
                && entry
                    .next_word
                    .cmp(&next_word)
                    .then_with(|| keys.compare(entry.row(), key))
                    .is_lt()
        })
    }
}

/// A position between two keys. The next insertion invalidates it.
#[derive(Clone, Copy, Default)]
pub(super) struct Gap {
    node: u32,
    at: u32,
}

/// The position after the key that was inserted last. The elements of a collection often arrive in ascending order, and
/// then need no search.
pub(super) struct Finger<'k> {
    key: &'k [u8],
    path: [Gap; HEIGHT_MAX],
    gap: Gap,
}

pub(super) struct Order {
    #[expect(clippy::vec_box, reason = "growing must not copy megabytes under the lock")]
    nodes: Vec<Box<Node>>,
    root: u32,
    /// Levels of inner nodes.
    height: usize,
    last_leaf: u32,
    len: usize,
}

impl Default for Order {
    fn default() -> Self {
        Self {
            nodes: vec![Node::new(&[], 0)],
            root: 0,
            height: 0,
            last_leaf: 0,
            len: 0,
        }
    }
}

impl Order {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Loads into the CPU cache what inserting a group of keys will touch. All keys descend together.
    pub(super) fn prefetch(&self, starts: impl Iterator<Item = Start>) {
        let mut searches = Vec::with_capacity(GROUP_KEYS);
        searches.extend(starts.map(|start| (start, &*self.nodes[self.root as usize], 0)));
        for level in (0..=self.height).rev() {
            for step in STEPS {
                for (start, node, at) in &mut searches {
                    *at += step * usize::from(node.entry(*at + step - 1).is_before(*start));
                }
            }
            for (_, node, at) in &mut searches {
                if level > 0 {
                    (*node, *at) = (&self.nodes[node.entry(at.saturating_sub(1)).child() as usize], 0);
                } else {
                    black_box((*at, node.entries[node.len].place));
                }
            }
        }
    }

    /// Inserts a key that is not in the tree yet. `finger` must be `None`, or left by the last insertion, in the same
    /// batch.
    pub(super) fn insert<'k>(
        &mut self,
        finger: &mut Option<Finger<'k>>,
        (key, row): (&'k [u8], Row),
        batch: u64,
        keys: &Memtable,
    ) {
        let entry = Entry {
            head: head(key),
            next_word: word(key, 16),
            place: row.place,
            links: row.stripe as u32,
        };
        let (path, gap) = match finger.take() {
            Some(last) if last.key < key && self.is_before_next(last.gap, &entry, key, keys) => {
                (last.path, last.gap)
            }
            _ => {
                let mut path = [Gap::default(); HEIGHT_MAX];
                let gap = self.descend(key, keys, &mut path);
                self.stamp(&path, gap, batch);
                (path, gap)
            }
        };
        // A split would outdate the path.
        if self.nodes[gap.node as usize].len < FANOUT {
            let gap = Gap {
                at: gap.at + 1,
                ..gap
            };
            *finger = Some(Finger { key, path, gap });
        }
        self.add(&path[..self.height], gap, entry);
        self.len += 1;
    }

    /// Whether a new key is less than all keys after a gap.
    fn is_before_next(&self, mut gap: Gap, new: &Entry, key: &[u8], keys: &Memtable) -> bool {
        self.pass(&mut gap).is_none_or(|next| {
            let by_start = (next.head, next.next_word).cmp(&(new.head, new.next_word));
            by_start.then_with(|| keys.compare(next.row(), key)).is_gt()
        })
    }

    /// Records that a deleted key has a value again.
    pub(super) fn note_gain(&mut self, key: &[u8], batch: u64, keys: &Memtable) {
        let mut path = [Gap::default(); HEIGHT_MAX];
        // The gap before a key may be in the previous leaf.
        let gap = self.descend(&successor(key), keys, &mut path);
        self.stamp(&path, gap, batch);
    }

    #[inline(always)]
    fn stamp(&mut self, path: &[Gap; HEIGHT_MAX], leaf: Gap, batch: u64) {
        self.nodes[leaf.node as usize].gained = batch;
        for step in &path[..self.height] {
            self.nodes[step.node as usize].gained = batch;
        }
    }

    /// Scanning from the leaf of `key`, finds the first leaf that gained a key after batch `since`. Returns the row at
    /// which the scan enters that leaf.
    pub(super) fn next_gain(&self, key: &[u8], since: u64, is_reverse: bool, keys: &Memtable) -> Option<Row> {
        let mut path = [Gap::default(); HEIGHT_MAX];
        self.descend(key, keys, &mut path);
        self.gain_below(self.root, &path[..self.height], since, is_reverse)
    }

    /// Searches a subtree. `path` has one step for each inner level from this node down; children that precede it in
    /// scan order are skipped.
    fn gain_below(&self, number: u32, path: &[Gap], since: u64, is_reverse: bool) -> Option<Row> {
        let node = &self.nodes[number as usize];
        if node.gained <= since {
            return None;
        }
        let edge = if is_reverse { node.len - 1 } else { 0 };
        let Some((step, path)) = path.split_first() else {
            return Some(node.entry(edge).row());
        };
        let from = if step.node == number {
            step.at as usize - 1
        } else {
            edge
        };
        let below = |at| self.gain_below(node.entry(at).child(), path, since, is_reverse);
        if is_reverse {
            (0..=from).rev().find_map(below)
        } else {
            (from..node.len).find_map(below)
        }
    }

    /// The position just before the first key at or after `key`.
    pub(super) fn seek(&self, key: &[u8], keys: &Memtable) -> Gap {
        self.descend(key, keys, &mut Default::default())
    }

    /// The position after the last key.
    pub(super) fn end(&self) -> Gap {
        self.end_of(self.last_leaf)
    }

    /// Steps over the next key.
    pub(super) fn forward(&self, gap: &mut Gap) -> Option<Row> {
        self.pass(gap).map(Entry::row)
    }

    #[inline]
    fn pass(&self, gap: &mut Gap) -> Option<&Entry> {
        let mut node = &self.nodes[gap.node as usize];
        if gap.at as usize == node.len {
            (*gap, node) = (
                Gap {
                    node: node.next,
                    at: 0,
                },
                self.nodes.get(node.next as usize)?,
            );
        }
        gap.at += 1;
        Some(node.entry(gap.at as usize - 1))
    }

    /// Steps over the previous key.
    pub(super) fn back(&self, gap: &mut Gap) -> Option<Row> {
        if gap.at == 0 {
            let previous = self.nodes[gap.node as usize].previous;
            *gap = (previous != NONE).then(|| self.end_of(previous))?;
        }
        gap.at -= 1;
        Some(self.nodes[gap.node as usize].entry(gap.at as usize).row())
    }

    fn end_of(&self, node: u32) -> Gap {
        Gap {
            node,
            at: self.nodes[node as usize].len as u32,
        }
    }

    /// Seeks like `seek`, and records in `path` the position after the entry that it followed in each inner node.
    #[inline(always)]
    fn descend(&self, key: &[u8], keys: &Memtable, path: &mut [Gap; HEIGHT_MAX]) -> Gap {
        let (start, mut node) = (Start::of(key), self.root);
        for step in &mut path[..self.height] {
            let inner = &self.nodes[node as usize];
            // Skip the first entry: the first child takes all keys before the second, even those below its own first
            // key.
            let at = inner.seek(1, start, key, keys);
            *step = Gap { node, at: at as u32 };
            node = inner.entry(at - 1).child();
        }
        let at = self.nodes[node as usize].seek(0, start, key, keys) as u32;
        Gap { node, at }
    }

    /// `path` leads from the root to the parent of the gap's node.
    #[inline]
    fn add(&mut self, path: &[Gap], gap: Gap, entry: Entry) {
        let node = &mut self.nodes[gap.node as usize];
        if node.len < FANOUT {
            node.insert(gap.at as usize, entry);
        } else {
            self.split(path, gap, entry);
        }
    }

    #[cold]
    fn split(&mut self, path: &[Gap], gap: Gap, entry: Entry) {
        let (new, at) = (self.nodes.len() as u32, gap.at as usize);
        let left = &mut self.nodes[gap.node as usize];
        let all: [Entry; FANOUT] = std::array::from_fn(|at| *left.entry(at));
        // For ascending insertions, leave the left node full.
        let middle = if at == FANOUT && left.next == NONE {
            FANOUT
        } else {
            FANOUT / 2
        };
        left.fill(&all[..middle]);
        let gained = left.gained;
        let mut right = Node::new(&all[middle..], gained);
        if at >= middle {
            right.insert(at - middle, entry);
        } else {
            left.insert(at, entry);
        }
        right.previous = gap.node;
        right.next = std::mem::replace(&mut left.next, new);
        if let Some(next) = self.nodes.get_mut(right.next as usize) {
            next.previous = new;
        }
        if self.last_leaf == gap.node {
            self.last_leaf = new;
        }
        let first = right.entry(0).leading_to(new);
        self.nodes.push(right);
        if let Some((parent, path)) = path.split_last() {
            return self.add(path, *parent, first);
        }
        self.nodes
            .push(Node::new(&[Entry::default().leading_to(gap.node), first], gained));
        self.root = new + 1;
        self.height += 1;
    }
}
