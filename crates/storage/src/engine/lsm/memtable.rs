//! Changes in memory, in the order of their keys: a B+-tree whose entries lie in an arena. Single keys are
//! found by an index beside it.
//!
//! A node holds the first 16 bytes of each key as an integer. These decide nearly every comparison: a key of the store
//! begins with its kind, space, slot and hash. The elements of a collection share 15 of them, so the next 8 are there too.
//! Only if all of these are equal are the whole keys compared, in the arena.
//!
//! Nothing is ever removed, so nodes are only split, and a key that separates two nodes stays in the arena. A memtable is
//! changed only while nobody else refers to it; see `layers.rs`.

use std::cmp::Ordering;

use super::arena::{Arena, Place};
use super::index::Index;

const FANOUT: usize = 64;
/// 64 entries of a node, half of them at least, this many levels: more than an arena can hold.
const HEIGHT_MAX: usize = 8;
const NONE: u32 = u32::MAX;

/// The beginning of a key as a number, with zeros behind a short one. If two differ, the keys are in the same order.
fn head(key: &[u8]) -> u128 {
    if let Some(first) = key.first_chunk::<16>() {
        return u128::from_be_bytes(*first);
    }
    let mut bytes = [0; 16];
    bytes[..key.len()].copy_from_slice(key);
    u128::from_be_bytes(bytes)
}

/// The same of the bytes behind the head.
fn neck(key: &[u8]) -> u64 {
    (head(key.get(16..).unwrap_or_default()) >> 64) as u64
}

/// A leaf, or an inner node, whose entries are the first ones of its children.
struct Node {
    heads: [u128; FANOUT],
    necks: [u64; FANOUT],
    places: [Place; FANOUT],
    children: [u32; FANOUT],
    len: usize,
    /// Leaves are linked.
    previous: u32,
    next: u32,
}

impl Node {
    const EMPTY: Node = Node {
        heads: [0; FANOUT],
        necks: [0; FANOUT],
        places: [Place::FIRST; FANOUT],
        children: [NONE; FANOUT],
        len: 0,
        previous: NONE,
        next: NONE,
    };

    fn insert(&mut self, at: usize, (head, neck, place, child): (u128, u64, Place, u32)) {
        self.heads.copy_within(at..self.len, at + 1);
        self.necks.copy_within(at..self.len, at + 1);
        self.places.copy_within(at..self.len, at + 1);
        self.children.copy_within(at..self.len, at + 1);
        self.heads[at] = head;
        self.necks[at] = neck;
        self.places[at] = place;
        self.children[at] = child;
        self.len += 1;
    }

    /// Takes the entries from `at` on out into a new node.
    fn split_off(&mut self, at: usize) -> Node {
        let mut right = Node::EMPTY;
        right.len = self.len - at;
        right.heads[..right.len].copy_from_slice(&self.heads[at..self.len]);
        right.necks[..right.len].copy_from_slice(&self.necks[at..self.len]);
        right.places[..right.len].copy_from_slice(&self.places[at..self.len]);
        right.children[..right.len].copy_from_slice(&self.children[at..self.len]);
        self.len = at;
        right
    }
}

/// An entry of a memtable, or the place behind all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Position {
    leaf: u32,
    at: u32,
}

impl Position {
    pub(super) const END: Position = Position { leaf: NONE, at: 0 };
}

pub(super) struct Memtable {
    arena: Arena,
    nodes: Vec<Node>,
    root: u32,
    /// Levels of inner nodes.
    height: usize,
    last_leaf: u32,
    index: Index,
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            arena: Arena::default(),
            nodes: vec![Node::EMPTY],
            root: 0,
            height: 0,
            last_leaf: 0,
            index: Index::default(),
        }
    }
}

impl Memtable {
    /// Keys, deleted ones included.
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// Memory that it takes, replaced values included.
    pub(super) fn bytes(&self) -> usize {
        self.arena.bytes() + (self.nodes.len() - 1) * size_of::<Node>() + self.index.bytes()
    }

    /// `None` deletes.
    pub(super) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        let hash = self.index.hash(key);
        let old = self.index.get(hash, key, &self.arena);
        if old.is_some_and(|place| self.arena.replace(place, value)) {
            return;
        }
        let (head, place) = (head(key), self.arena.push(key, value));
        let mut path = [(NONE, 0); HEIGHT_MAX];
        let mut node = self.root;
        for step in &mut path[..self.height] {
            let at = self.child_of(node, head, key);
            *step = (node, at);
            node = self.nodes[node as usize].children[at];
        }
        match self.find(node, 0, head, key) {
            Ok(at) => {
                let old = std::mem::replace(&mut self.nodes[node as usize].places[at], place);
                self.index.moved(hash, old, place);
            }
            Err(at) => {
                self.insert(&path[..self.height], node, at, (head, neck(key), place, NONE));
                self.index.add(hash, place);
            }
        }
    }

    /// `Some(None)` if the key was deleted here.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let place = self.index.get(self.index.hash(key), key, &self.arena)?;
        Some(self.arena.value(place))
    }

    /// The first entry that is not before a key.
    pub(super) fn seek(&self, key: &[u8]) -> Position {
        let head = head(key);
        let leaf = self.leaf_of(head, key);
        let at = self.find(leaf, 0, head, key).unwrap_or_else(|at| at);
        self.position(leaf, at)
    }

    pub(super) fn key(&self, position: Position) -> &[u8] {
        self.arena.key(self.place(position))
    }

    /// `None` if it was deleted.
    pub(super) fn value(&self, position: Position) -> Option<&[u8]> {
        self.arena.value(self.place(position))
    }

    /// Compares the keys of two entries, the second one of another memtable.
    pub(super) fn compare(&self, position: Position, other: &Memtable, of_other: Position) -> Ordering {
        let heads = self.head(position).cmp(&other.head(of_other));
        heads.then_with(|| self.key(position).cmp(other.key(of_other)))
    }

    /// The entry behind one.
    pub(super) fn next(&self, position: Position) -> Position {
        self.position(position.leaf, position.at as usize + 1)
    }

    /// The entry before one, or before the end. There must be one.
    pub(super) fn previous(&self, position: Position) -> Position {
        if position.at > 0 {
            return Position {
                at: position.at - 1,
                ..position
            };
        }
        let leaf = if position == Position::END {
            self.last_leaf
        } else {
            self.nodes[position.leaf as usize].previous
        };
        Position {
            leaf,
            at: self.nodes[leaf as usize].len as u32 - 1,
        }
    }

    fn head(&self, position: Position) -> u128 {
        self.nodes[position.leaf as usize].heads[position.at as usize]
    }

    fn place(&self, position: Position) -> Place {
        self.nodes[position.leaf as usize].places[position.at as usize]
    }

    /// Behind a leaf's last entry comes the next leaf's first.
    fn position(&self, leaf: u32, at: usize) -> Position {
        let node = &self.nodes[leaf as usize];
        if at < node.len {
            Position { leaf, at: at as u32 }
        } else {
            Position {
                leaf: node.next,
                at: 0,
            }
        }
    }

    fn leaf_of(&self, head: u128, key: &[u8]) -> u32 {
        let mut node = self.root;
        for _ in 0..self.height {
            node = self.nodes[node as usize].children[self.child_of(node, head, key)];
        }
        node
    }

    /// Which child of an inner node has a key, if any has.
    fn child_of(&self, node: u32, head: u128, key: &[u8]) -> usize {
        // The first child has all that comes before the second, also what came after the two were split.
        match self.find(node, 1, head, key) {
            Ok(at) => at,
            Err(at) => at - 1,
        }
    }

    /// Where a node has a key, or would have it, from an entry on.
    fn find(&self, node: u32, from: usize, head: u128, key: &[u8]) -> Result<usize, usize> {
        let node = &self.nodes[node as usize];
        let heads = &node.heads[..node.len];
        let from = from + heads[from..].partition_point(|other| *other < head);
        if heads.get(from) != Some(&head) {
            return Err(from);
        }
        let (from, to) = if heads.get(from + 1) == Some(&head) {
            let alike = heads[from..].partition_point(|other| *other == head);
            let (necks, neck) = (&node.necks[from..from + alike], neck(key));
            (
                from + necks.partition_point(|other| *other < neck),
                from + necks.partition_point(|other| *other <= neck),
            )
        } else {
            (from, from + 1)
        };
        let found = node.places[from..to].binary_search_by(|place| self.arena.key(*place).cmp(key));
        found.map(|at| from + at).map_err(|at| from + at)
    }

    /// Adds an entry to a node, and splits it if it is full. `path` leads from the root to the node's parent.
    fn insert(&mut self, path: &[(u32, usize)], node: u32, at: usize, entry: (u128, u64, Place, u32)) {
        let new = self.nodes.len() as u32;
        let full = &mut self.nodes[node as usize];
        if full.len < FANOUT {
            full.insert(at, entry);
            return;
        }
        // Where keys ascend, the nodes stay full.
        let is_last = at == FANOUT && full.next == NONE;
        let middle = if is_last { FANOUT } else { FANOUT / 2 };
        let mut right = full.split_off(middle);
        if at > middle || is_last {
            right.insert(at - middle, entry);
        } else {
            full.insert(at, entry);
        }
        let first = (right.heads[0], right.necks[0], right.places[0], new);
        if entry.3 == NONE {
            right.previous = node;
            right.next = std::mem::replace(&mut full.next, new);
            match right.next {
                NONE => self.last_leaf = new,
                next => self.nodes[next as usize].previous = new,
            }
        }
        self.nodes.push(right);
        match path.split_last() {
            Some(((parent, child), path)) => self.insert(path, *parent, child + 1, first),
            None => self.grow(first),
        }
    }

    /// Puts a new root above the old one and the node that was split off it.
    fn grow(&mut self, second: (u128, u64, Place, u32)) {
        let old = &self.nodes[self.root as usize];
        let first = (old.heads[0], old.necks[0], old.places[0], self.root);
        let mut root = Node::EMPTY;
        root.insert(0, first);
        root.insert(1, second);
        self.root = self.nodes.len() as u32;
        self.nodes.push(root);
        self.height += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use quorate_random::SplitMix64;

    type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    /// Whether a memtable has what the model has, read in both directions.
    fn check(memtable: &Memtable, model: &Model) {
        assert_eq!(memtable.len(), model.len());
        let mut position = memtable.seek(b"");
        for (key, value) in model {
            assert_eq!(memtable.key(position), key);
            assert_eq!(memtable.value(position), value.as_deref());
            assert_eq!(memtable.get(key), Some(value.as_deref()));
            position = memtable.next(position);
        }
        assert_eq!(position, Position::END);
        for key in model.keys().rev() {
            position = memtable.previous(position);
            assert_eq!(memtable.key(position), key);
        }
    }

    #[test]
    fn it_holds_what_an_ordered_map_holds() {
        // Keys that begin alike, that are short or end in zeros, that ascend, that descend.
        let kinds: [fn(u64, u64) -> Vec<u8>; 5] = [
            |random, _| [b"the same sixteen bytes", &random.to_be_bytes()[5..]].concat(),
            |random, _| vec![0; random as usize % 40],
            |_, nth| nth.to_be_bytes().to_vec(),
            |_, nth| (u64::MAX - nth).to_be_bytes().to_vec(),
            |random, _| random.to_le_bytes()[..1 + random as usize % 3].to_vec(),
        ];
        for (seed, kind) in kinds.into_iter().enumerate() {
            let mut dice = SplitMix64::new(seed as u64);
            let (mut memtable, mut model) = (Memtable::default(), Model::new());
            for nth in 0..20_000 {
                let key = kind(dice.next_u64(), nth);
                let value = (dice.below(5) > 0).then(|| vec![nth as u8; dice.below(4) as usize]);
                memtable.put(&key, value.as_deref());
                model.insert(key, value);
                let sought = kind(dice.next_u64(), dice.below(nth + 1));
                let found = memtable.seek(&sought);
                let expected = model.range(sought..).next();
                assert_eq!(found == Position::END, expected.is_none());
                assert!(expected.is_none_or(|(key, _)| memtable.key(found) == key));
            }
            check(&memtable, &model);
        }
    }

    #[test]
    fn nodes_stay_full_where_keys_ascend() {
        let mut memtable = Memtable::default();
        (0..64_000_u32).for_each(|n| memtable.put(&n.to_be_bytes(), None));
        assert!(memtable.nodes.len() < 1_020, "{} nodes", memtable.nodes.len());
    }
}
