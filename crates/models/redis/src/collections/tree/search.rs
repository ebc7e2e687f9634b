//! Finds entries of a collection's counted B+tree, by key or by rank.
//!
//! The tree indexes a large collection, such as a sorted set by score. Each *page* is a row of the storage
//! engine, and has *cells*: entries in a leaf, and otherwise subtrees with their counts. The *coordinator*
//! runs cross-shard transactions on rows that it fetches from the shards, so each page that it lacks costs a
//! round trip.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Rows;
use super::page::{ChangedPages, Page, split_key};
use super::root::{Tree, damaged, name_of};
use crate::keys::Keys;
use crate::txn::Order;

/// When an iteration at the coordinator hits a page that is not fetched, it prefetches this many entries,
/// plus `AHEAD_FACTOR` for each entry already read.
const AHEAD_ENTRIES: u64 = 256;
const AHEAD_FACTOR: u64 = 16;

/// The path from the root to a cell.
pub(super) struct Path {
    pub(super) above: Vec<Step>,
    pub(super) last: Step,
}

/// A page and the index of a cell in it. In a leaf, the index may be one past the last cell.
pub(super) struct Step {
    pub(super) number: u64,
    pub(super) page: Page,
    pub(super) at: usize,
}

impl Step {
    /// Moves to the next cell of the page. Returns whether there is one.
    fn advance(&mut self, order: Order) -> bool {
        let next = match order {
            Order::Ascending => Some(self.at + 1).filter(|next| *next < self.page.len()),
            Order::Descending => self.at.checked_sub(1),
        };
        next.inspect(|next| self.at = *next).is_some()
    }
}

impl Path {
    /// The number of entries before the end of the path.
    pub(super) fn rank(&self) -> Result<u64, EngineError> {
        let mut rank = self.last.at as u64;
        for step in &self.above {
            for at in 0..step.at {
                rank += step.page.child(at)?.len;
            }
        }
        Ok(rank)
    }

    /// Whether the path ends after the last entry of the tree.
    pub(super) fn is_at_end(&self) -> bool {
        self.last.at == self.last.page.len() && self.above.iter().all(|step| step.at + 1 == step.page.len())
    }
}

/// Reads the rows of trees.
#[derive(Clone, Copy)]
pub(super) struct Reader<'r, 't, 'v> {
    pub(super) rows: &'r Rows,
    pub(super) keys: &'r Keys<'t, 'v>,
    /// Reading one of these takes it out.
    pub(super) changed: Option<&'r ChangedPages>,
}

impl<'r, 't, 'v> Reader<'r, 't, 'v> {
    /// A reader of trees that are not being changed.
    pub(super) fn new(rows: &'r Rows, keys: &'r Keys<'t, 'v>) -> Self {
        Self {
            rows,
            keys,
            changed: None,
        }
    }

    /// The path to where a key is or would be, and the key's value.
    pub(super) fn find(self, tree: Tree, key: &[u8]) -> Result<(Path, Option<Bytes>), EngineError> {
        let mut value = None;
        let path = self.descend(tree, Vec::new(), |page| {
            let (at, is_there) = self.place_in(page, key)?;
            value = (is_there && page.is_leaf()).then(|| page.value(at));
            Ok(at)
        })?;
        Ok((path, value))
    }

    /// The index of a key in a leaf, or of the child that leads to it, and whether the cell there has exactly
    /// that key.
    pub(super) fn place_in(self, page: &Page, key: &[u8]) -> Result<(usize, bool), EngineError> {
        let first = usize::from(!page.is_leaf());
        let (mut low, mut high) = (page.skip_less(first, key), page.len());
        // Unless other keys begin like this one, the first comparison ends the search.
        let mut probe = low;
        while low < high {
            match self.compare(page.key(probe), key)? {
                Ordering::Less => low = probe + 1,
                Ordering::Greater => high = probe,
                Ordering::Equal => return Ok((probe, true)),
            }
            probe = low.midpoint(high);
        }
        Ok((low - first, false))
    }

    /// The path to the entry with this rank.
    pub(super) fn select(self, tree: Tree, mut rank: u64) -> Result<Path, EngineError> {
        self.descend(tree, Vec::new(), |page| {
            if page.is_leaf() {
                return Ok(rank as usize);
            }
            for at in 0..page.len() - 1 {
                match rank.checked_sub(page.child(at)?.len) {
                    Some(rest) => rank = rest,
                    None => return Ok(at),
                }
            }
            Ok(page.len() - 1)
        })
    }

    /// The path to the nearest entry of the next leaf, which must exist. `above` leads to the current leaf.
    fn next_leaf(self, mut above: Vec<Step>, order: Order) -> Result<Path, EngineError> {
        let child = loop {
            let step = above.last_mut().ok_or_else(damaged)?;
            if step.advance(order) {
                break step.page.child(step.at)?;
            }
            above.pop();
        };
        self.descend(child, above, |page| match order {
            Order::Ascending => Ok(0),
            Order::Descending => Ok(page.len() - 1),
        })
    }

    fn descend(
        self,
        mut tree: Tree,
        mut above: Vec<Step>,
        mut choose: impl FnMut(&Page) -> Result<usize, EngineError>,
    ) -> Result<Path, EngineError> {
        loop {
            let page = self.root_of(tree)?;
            let last = Step {
                number: tree.root,
                at: choose(&page)?,
                page,
            };
            if last.page.is_leaf() {
                return Ok(Path { above, last });
            }
            tree = last.page.child(last.at)?;
            above.push(last);
        }
    }

    pub(super) fn root_of(self, tree: Tree) -> Result<Page, EngineError> {
        if tree.len == 0 {
            return Page::root_of(tree, Some(Bytes::from_static(&[0])));
        }
        match self.changed.and_then(|changed| changed.take(tree.root)) {
            Some(page) => page.checked(tree),
            None => Page::root_of(tree, self.rows.get(self.keys, &name_of(tree.root))?),
        }
    }

    /// Compares a stored key with `key`. Reads the tail only if the first bytes do not decide.
    pub(super) fn compare(self, stored: &[u8], key: &[u8]) -> Result<Ordering, EngineError> {
        let (start, tail) = split_key(stored);
        match tail.filter(|_| key.starts_with(start)) {
            Some(tail) => Ok(self.tail(tail)?[..].cmp(&key[start.len()..])),
            None => Ok(start.cmp(key)),
        }
    }

    /// A key with its tail.
    #[inline]
    pub(super) fn key(self, page: &Page, at: usize) -> Result<Bytes, EngineError> {
        Ok(match split_key(page.key(at)) {
            (start, Some(tail)) => [start, &self.tail(tail)?[..]].concat().into(),
            (key, None) => page.bytes.slice_ref(key),
        })
    }

    fn tail(self, number: u64) -> Result<Bytes, EngineError> {
        self.rows.get(self.keys, &name_of(number))?.ok_or_else(damaged)
    }

    /// Tries to read all rows for some ranks, so that the coordinator fetches them in one pass per level. The
    /// iteration has already failed, so errors are ignored.
    fn ask_for(self, tree: Tree, mut ranks: Range<u64>) {
        let Ok(page) = self.root_of(tree) else { return };
        if page.is_leaf() {
            return (ranks.start..ranks.end.min(tree.len)).for_each(|at| drop(self.key(&page, at as usize)));
        }
        for child in (0..page.len()).flat_map(|at| page.child(at)) {
            if ranks.start < child.len.min(ranks.end) {
                self.ask_for(child, ranks.clone());
            }
            ranks = ranks.start.saturating_sub(child.len)..ranks.end.saturating_sub(child.len);
        }
    }
}

/// The existing entries with these ranks. `decode` gets each key and its cell. An error is the last item.
pub(super) fn walk<'k, T>(
    tree: Tree,
    rows: Rows,
    keys: &'k Keys<'_, '_>,
    mut ranks: Range<u64>,
    order: Order,
    decode: impl Fn(Bytes, &Step) -> Result<T, EngineError> + 'k,
) -> Box<dyn Iterator<Item = Result<T, EngineError>> + 'k> {
    ranks.end = ranks.end.min(tree.len);
    let (mut place, mut ahead) = (None::<Path>, AHEAD_ENTRIES);
    Box::new(std::iter::from_fn(move || {
        let reader = Reader::new(&rows, keys);
        let rank = match order {
            Order::Ascending => ranks.next()?,
            Order::Descending => ranks.next_back()?,
        };
        let mut read = || {
            let is_in_leaf = place.as_mut().is_some_and(|path| path.last.advance(order));
            let Path { last, .. } = match &mut place {
                Some(path) if is_in_leaf => path,
                Some(path) => {
                    *path = reader.next_leaf(std::mem::take(&mut path.above), order)?;
                    path
                }
                None => place.insert(reader.select(tree, rank)?),
            };
            // A leaf is a single row, but the work grows with its entries.
            keys.txn.charge(1)?;
            decode(reader.key(&last.page, last.at)?, last)
        };
        let entry = read();
        if entry.is_err() {
            let Range { start, end } = std::mem::take(&mut ranks);
            if keys.spans_shards {
                reader.ask_for(tree, start.max(rank.saturating_sub(ahead))..end.min(rank + ahead));
            }
        }
        ahead += AHEAD_FACTOR;
        Some(entry)
    }))
}
