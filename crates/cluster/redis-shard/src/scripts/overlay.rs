//! The rows that a leader's unapplied entries will write. Laid over a snapshot of the applied state, they show a script
//! the state at the end of the log, so that it need not wait for those entries to be committed (X1).
//!
//! An overlay is passed from each *round* (scripts that run together) to the next. It holds only what commands write, and
//! not the key statistics that are derived from that when a batch is applied. So it is valid on a snapshot at any index up
//! to its own, and each round takes a fresh one.
//!
//! Codes such as X1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::iter;
use std::ops::Bound;

use bytes::Bytes;
use quorate_model_redis::Order;
use quorate_raft::Index;
use quorate_storage::engine::{Counted, EngineError, Layer, Pairs, View};
use quorate_store::redis_hooks::{Change, LogState};

/// The rows that differ between the applied state and `state`. It may have further rows, which do not differ.
#[derive(Debug)]
pub(crate) struct Overlay {
    pub(crate) state: LogState,
    /// Each row with an index by which it is written.
    rows: BTreeMap<Bytes, (Option<Bytes>, Index)>,
    /// The changes of the last entries, which are not in `rows` yet. On a quiet shard they are applied before anybody
    /// needs them.
    unmerged: Vec<Change>,
    /// The number of rows at which those that are applied are dropped.
    prune_at: usize,
}

impl Overlay {
    /// An overlay without rows, for the applied state.
    pub(crate) fn new(state: LogState) -> Self {
        Self {
            state,
            rows: BTreeMap::new(),
            unmerged: Vec::new(),
            prune_at: 0,
        }
    }

    /// Adds the changes of the entries that lead to `state`. Quick if the overlay was just read.
    pub(crate) fn advance(&mut self, state: LogState, changes: Vec<Change>) {
        assert!(
            state.last.index > self.state.last.index,
            "an overlay follows the log: {state:?} after {:?}",
            self.state
        );
        self.merge();
        (self.state, self.unmerged) = (state, changes);
    }

    fn merge(&mut self) {
        for (row, value) in self.unmerged.drain(..) {
            self.rows.insert(row, (value, self.state.last.index));
        }
    }

    /// Lays the overlay over the state in which all entries up to `applied` are applied.
    pub(crate) fn over<'a>(&'a mut self, base: &'a dyn View, applied: Index) -> Overlaid<'a> {
        assert!(
            applied <= self.state.last.index,
            "an overlay hides no newer row: {applied} is applied, {:?}",
            self.state
        );
        if self.rows.len() >= self.prune_at {
            self.rows.retain(|_, (_, index)| *index > applied);
            self.prune_at = 2 * self.rows.len();
        }
        self.merge();
        Overlaid {
            rows: &self.rows,
            base,
        }
    }
}

/// A view of the applied state with an [`Overlay`].
#[derive(Clone, Copy)]
pub(crate) struct Overlaid<'a> {
    rows: &'a BTreeMap<Bytes, (Option<Bytes>, Index)>,
    /// The applied state.
    pub(crate) base: &'a dyn View,
}

impl<'a> Overlaid<'a> {
    fn changes(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Option<Bytes>)> + use<'a> {
        let bounds = (Bound::Included(start), Bound::Excluded(end.max(start)));
        let rows = self.rows.range::<[u8], _>(bounds);
        rows.map(|(row, (value, _))| (row, value))
    }
}

impl View for Overlaid<'_> {
    /// Tells the key statistics that they describe `base`. The changes are not in a list: see [`View::surplus`].
    fn layer(&self) -> Option<Layer<'_>> {
        Some((self.base, &[]))
    }

    fn surplus(&self, counted: &Counted<'_>) -> Result<i64, EngineError> {
        let count = |value: Option<&Bytes>| value.map_or(Ok(false), counted.counts).map(i64::from);
        let share = |(row, value): (&Bytes, &Option<Bytes>)| {
            Ok(count(value.as_ref())? - count(self.base.get(row)?.as_ref())?)
        };
        self.changes(counted.start, counted.end).map(share).sum()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.rows.get(key) {
            Some((value, _)) => Ok(value.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        let stored = self.base.scan(start, end);
        merged(stored, self.changes(start, end), Order::Ascending)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        let stored = self.base.scan_reverse(start, end);
        merged(stored, self.changes(start, end).rev(), Order::Descending)
    }

    fn charge(&self, rows: u64) -> Result<(), EngineError> {
        self.base.charge(rows)
    }
}

/// Merges two sequences that are sorted in `order`. A change replaces the stored row with its key.
fn merged<'a>(
    stored: Pairs<'a>,
    changes: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)> + 'a,
    order: Order,
) -> Pairs<'a> {
    let (mut stored, mut changes) = (stored.peekable(), changes.peekable());
    Box::new(iter::from_fn(move || {
        loop {
            let is_next = |(row, _): &(&Bytes, _)| match (stored.peek(), order) {
                (None, _) => true,
                (Some(Ok((key, _))), Order::Ascending) => *row <= key,
                (Some(Ok((key, _))), Order::Descending) => *row >= key,
                (Some(Err(_)), _) => false,
            };
            let Some((row, value)) = changes.next_if(is_next) else {
                return stored.next();
            };
            stored.next_if(|pair| pair.as_ref().is_ok_and(|(key, _)| key == row));
            if let Some(value) = value {
                return Some(Ok((row.clone(), value.clone())));
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use quorate_proto::SessionTotals;
    use quorate_random::Rng;
    use quorate_store::Applied;

    use quorate_model_common::Txn;
    use quorate_storage::engine::{Engine, ModelDisk, ModelEngine, WriteBatch};

    use super::*;

    fn state_at(index: u64) -> LogState {
        LogState {
            last: Applied {
                index: Index(index),
                ..Applied::default()
            },
            sessions: SessionTotals::default(),
        }
    }

    /// The engine lags behind the overlay by a random number of entries. A transaction with all entries is the reference.
    #[test]
    fn an_overlay_shows_the_end_of_the_log_on_any_applied_state() {
        let (mut rng, empty) = (Rng::new(1), ModelEngine::open(&ModelDisk::new()).unwrap());
        let (mut engine, mut all) = (ModelEngine::open(&ModelDisk::new()).unwrap(), Txn::new(&empty));
        let (mut overlay, mut log, mut applied) = (Overlay::new(state_at(0)), Vec::new(), 0);
        for index in 1..500 {
            let mut change = || {
                let row = Bytes::from(vec![1 + rng.below(200) as u8]);
                (row, (rng.below(3) > 0).then(|| index.to_string().into()))
            };
            let changes = vec![change(), change(), change()];
            for (row, value) in changes.clone() {
                all.change(row, value);
            }
            overlay.advance(state_at(index), changes.clone());
            log.push(changes);
            while applied < index && rng.below(2) == 0 || applied + 8 < index {
                let changes = log[applied as usize].clone();
                engine.write(WriteBatch { changes }).unwrap();
                applied += 1;
            }
            let view = overlay.over(&engine, Index(applied));
            let [start, end] = [[rng.below(100) as u8], [100 + rng.below(100) as u8]];
            let rows = |pairs: Pairs<'_>| Vec::from_iter(pairs.map(Result::unwrap));
            let expected = rows(all.scan(&start, &end));
            assert_eq!(rows(view.scan(&start, &end)), expected);
            assert_eq!(
                rows(view.scan_reverse(&start, &end)),
                rows(all.scan_reverse(&start, &end))
            );
            assert_eq!(view.get(&start).unwrap(), all.get(&start).unwrap());
            let counted = Counted {
                start: &start,
                end: &end,
                counts: &|_| Ok(true),
                version: [0; 2],
            };
            let stored = engine.scan(&start, &end).count() as i64;
            assert_eq!(stored + view.surplus(&counted).unwrap(), expected.len() as i64);
            assert!(overlay.rows.len() <= 2 * 3 * 9, "applied rows are dropped");
        }
    }
}
