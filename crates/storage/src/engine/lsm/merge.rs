//! Ordered reads over several memtables and the tables below them.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;

use super::memtable::{Memtable, Position};
use crate::engine::{EngineError, Pair, Pairs};

/// The newest change of each key in a range, deletes included, in one direction.
pub(super) struct Changes {
    /// Newest first.
    cursors: Vec<Cursor>,
    is_reverse: bool,
}

/// The rest of a memtable's range.
struct Cursor {
    memtable: Arc<Memtable>,
    start: Position,
    end: Position,
}

/// A change that [`Changes`] has come to.
#[derive(Clone, Copy)]
pub(super) struct Change {
    cursor: usize,
    position: Position,
}

impl Cursor {
    fn current(&self, is_reverse: bool) -> Option<Position> {
        if self.start == self.end {
            None
        } else if is_reverse {
            Some(self.memtable.previous(self.end))
        } else {
            Some(self.start)
        }
    }

    fn pass(&mut self, position: Position, is_reverse: bool) {
        if is_reverse {
            self.end = position;
        } else {
            self.start = self.memtable.next(position);
        }
    }
}

impl Changes {
    /// Changes of `[start, end)`, which is not empty, in memtables that come newest first.
    pub(super) fn new(
        memtables: impl Iterator<Item = Arc<Memtable>>,
        start: &[u8],
        end: &[u8],
        is_reverse: bool,
    ) -> Self {
        let cursors = memtables.map(|memtable| Cursor {
            start: memtable.seek(start),
            end: if end.is_empty() {
                Position::END
            } else {
                memtable.seek(end)
            },
            memtable,
        });
        Self {
            cursors: cursors.collect(),
            is_reverse,
        }
    }

    pub(super) fn next(&self) -> Option<Change> {
        let mut best: Option<Change> = None;
        for (cursor, of) in self.cursors.iter().enumerate() {
            let Some(position) = of.current(self.is_reverse) else {
                continue;
            };
            // Of equal keys, the newer one came first.
            if best.is_none_or(|best| self.order(cursor, position, best).is_lt()) {
                best = Some(Change { cursor, position });
            }
        }
        best
    }

    pub(super) fn key(&self, change: Change) -> &[u8] {
        self.cursors[change.cursor].memtable.key(change.position)
    }

    /// `None` for a delete.
    pub(super) fn value(&self, change: Change) -> Option<&[u8]> {
        self.cursors[change.cursor].memtable.value(change.position)
    }

    /// Goes on behind the change that [`Changes::next`] has found, and behind older ones of its key.
    pub(super) fn pass(&mut self, change: Change) {
        for cursor in change.cursor + 1..self.cursors.len() {
            let current = self.cursors[cursor].current(self.is_reverse);
            if let Some(position) = current.filter(|at| self.order(cursor, *at, change).is_eq()) {
                self.cursors[cursor].pass(position, self.is_reverse);
            }
        }
        self.cursors[change.cursor].pass(change.position, self.is_reverse);
    }

    /// Whether an entry comes before a change, in the direction of reading.
    fn order(&self, cursor: usize, position: Position, change: Change) -> Ordering {
        let (of, other) = (
            &self.cursors[cursor].memtable,
            &self.cursors[change.cursor].memtable,
        );
        let order = of.compare(position, other, change.position);
        if self.is_reverse { order.reverse() } else { order }
    }
}

/// Pairs of the memtables and the tables as one.
pub(super) struct Merge {
    pub(super) changes: Changes,
    /// In the same direction.
    pub(super) tables: Peekable<Pairs<'static>>,
}

impl Iterator for Merge {
    type Item = Result<Pair, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let change = self.changes.next();
            let order = match (change, self.tables.peek()) {
                (None, _) | (_, Some(Err(_))) => return self.tables.next(),
                (Some(_), None) => Ordering::Less,
                (Some(change), Some(Ok((key, _)))) => {
                    let order = self.changes.key(change).cmp(key);
                    if self.changes.is_reverse {
                        order.reverse()
                    } else {
                        order
                    }
                }
            };
            if order.is_gt() {
                return self.tables.next();
            }
            if order.is_eq() {
                // An older value.
                self.tables.next();
            }
            let change = change?;
            let value = self.changes.value(change).map(Bytes::copy_from_slice);
            let pair = value.map(|value| (Bytes::copy_from_slice(self.changes.key(change)), value));
            self.changes.pass(change);
            if let Some(pair) = pair {
                return Some(Ok(pair));
            }
        }
    }
}
