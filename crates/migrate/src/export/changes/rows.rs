//! For `export --follow`: finds the rows (key-value pairs of the storage engine) that differ between two snapshots of the
//! export's local copy of the cluster. If it is known which rows were written in between, only those are read.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use bytes::Bytes;
use quorate_model_redis::backup::{ElementRows, KeyValue};
use quorate_storage::engine::{EngineError, Pair, View};

use crate::failure::Failure;

/// A row's name, and its old and new value.
pub(super) type Row<N> = (N, Option<Bytes>, Option<Bytes>);
pub(super) type Rows<'a, N> = Box<dyn Iterator<Item = Result<Row<N>, EngineError>> + 'a>;

/// A key's value at two moments.
pub(super) struct Versions<'a> {
    pub(super) old: &'a KeyValue<'a>,
    pub(super) new: &'a KeyValue<'a>,
    /// The rows that were written in between, if they are known.
    pub(super) written: Option<&'a BTreeSet<Bytes>>,
}

impl<'a> Versions<'a> {
    /// The rows of a collection that differ, in the order of their names.
    pub(super) fn elements(&self, old: &ElementRows, new: &ElementRows) -> Rows<'a, Bytes> {
        let name = |rows: &ElementRows| {
            let prefix = rows.range.start.len();
            move |row: &Bytes| Ok(row.slice(prefix..))
        };
        let rows = candidates(
            (self.old.view, &old.range, name(old)),
            (self.new.view, &new.range, name(new)),
            self.written,
        );
        Box::new(rows.filter(|row| !matches!(row, Ok((_, old, new)) if old == new)))
    }
}

/// The rows that may differ between two ranges, each of which comes with its view and a function that names its rows. If the
/// ranges are the same, only the written rows are read.
pub(super) fn candidates<'a, N: Ord + 'a, F: Fn(&Bytes) -> Result<N, EngineError> + 'a>(
    (old_view, old, old_name): (&'a dyn View, &Range<Vec<u8>>, F),
    (new_view, new, new_name): (&'a dyn View, &Range<Vec<u8>>, F),
    written: Option<&'a BTreeSet<Bytes>>,
) -> Rows<'a, N> {
    if let Some(written) = written.filter(|_| old == new) {
        let rows = written.range::<[u8], _>((Bound::Included(&new.start[..]), Bound::Excluded(&new.end[..])));
        return Box::new(rows.map(move |row| Ok((new_name(row)?, old_view.get(row)?, new_view.get(row)?))));
    }
    let named = |name: F| {
        move |pair: Result<Pair, EngineError>| pair.and_then(|(row, value)| Ok((name(&row)?, value)))
    };
    let mut olds = old_view
        .scan(&old.start, &old.end)
        .map(named(old_name))
        .peekable();
    let mut news = new_view
        .scan(&new.start, &new.end)
        .map(named(new_name))
        .peekable();
    Box::new(std::iter::from_fn(move || {
        let order = match (olds.peek(), news.peek()) {
            (Some(Ok((old, _))), Some(Ok((new, _)))) => old.cmp(new),
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            (None, _) | (_, Some(Err(_))) => Ordering::Greater,
        };
        if order == Ordering::Less {
            return Some(olds.next()?.map(|(name, old)| (name, Some(old), None)));
        }
        let old = olds.next_if(|_| order == Ordering::Equal).and_then(Result::ok);
        Some(
            news.next()?
                .map(|(name, new)| (name, old.map(|(_, old)| old), Some(new))),
        )
    }))
}

/// The position of a list's element or the number of a string's chunk, from the name of its row.
pub(super) fn number(name: &[u8]) -> u64 {
    name.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        Self::new(format!("cannot read the local copy of the data: {error}"))
    }
}
