//! Collects the entries of one shard while the Raft log, which many shards share, is replayed at startup.
//!
//! Nearly always they form one contiguous run that grows at its end. Gaps arise only temporarily, because garbage
//! collection moves old entries to a newer segment, so they are replayed after their successors.

use std::collections::VecDeque;

use quorate_raft::Entry;

/// Contiguous runs by index, not overlapping, none of them empty.
#[derive(Debug, Default)]
pub(super) struct Entries {
    runs: Vec<VecDeque<Entry>>,
}

fn first(run: &VecDeque<Entry>) -> u64 {
    run.front().map_or(0, |entry| entry.index.0)
}

fn end(run: &VecDeque<Entry>) -> u64 {
    run.back().map_or(0, |entry| entry.index.0 + 1)
}

impl Entries {
    /// Appends contiguous entries, first truncating the log at their first index.
    pub(super) fn append(&mut self, entries: impl Iterator<Item = Entry>) {
        let mut entries = entries.peekable();
        let Some(at) = entries.peek().map(|entry| entry.index.0) else {
            return;
        };
        self.cut_from(at);
        match self.runs.last_mut() {
            Some(last) if end(last) == at => last.extend(entries),
            _ => self.runs.push(entries.collect()),
        }
    }

    /// Inserts contiguous entries, and keeps those before and after them. Thousands of consecutive insertions may
    /// precede one long run, so only the first of them may copy that run.
    pub(super) fn insert(&mut self, entries: impl Iterator<Item = Entry>) {
        let mut entries = entries.peekable();
        let Some(start) = entries.peek().map(|entry| entry.index.0) else {
            return;
        };
        let mut after = self.split_off(start);
        self.append(entries);
        after.drop_through(self.runs.last().map_or(start, end) - 1);
        self.runs.append(&mut after.runs);
    }

    /// Removes and returns the entries from `index` on.
    fn split_off(&mut self, index: u64) -> Self {
        let mut runs = self
            .runs
            .split_off(self.runs.partition_point(|run| first(run) < index));
        if let Some(last) = self.runs.last_mut().filter(|last| end(last) > index) {
            runs.insert(0, last.split_off((index - first(last)) as usize));
        }
        Self { runs }
    }

    /// Removes the entries from `index` on.
    pub(super) fn cut_from(&mut self, index: u64) {
        while let Some(last) = self.runs.last_mut() {
            if end(last) <= index && !last.is_empty() {
                return;
            }
            last.truncate(index.saturating_sub(first(last)) as usize);
            if !last.is_empty() {
                return;
            }
            self.runs.pop();
        }
    }

    /// Removes the entries up to and including `index`.
    pub(super) fn drop_through(&mut self, index: u64) {
        for run in &mut self.runs {
            let dropped = (index + 1).saturating_sub(first(run)).min(run.len() as u64);
            run.drain(..dropped as usize);
        }
        self.runs.retain(|run| !run.is_empty());
    }

    /// All entries, in index order.
    pub(super) fn into_vec(self) -> Vec<Entry> {
        let mut runs = self.runs.into_iter();
        let mut all = Vec::from(runs.next().unwrap_or_default());
        runs.for_each(|run| all.extend(run));
        all
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::{Index, Payload, Term};

    use super::*;

    fn range(first: u64, last: u64, term: u64) -> impl Iterator<Item = Entry> {
        let payload = Payload::Normal(bytes::Bytes::new());
        (first..=last).map(move |index| Entry {
            term: Term(term),
            index: Index(index),
            payload: payload.clone(),
        })
    }

    fn shown(entries: Entries) -> Vec<(u64, u64)> {
        entries
            .into_vec()
            .iter()
            .map(|entry| (entry.index.0, entry.term.0))
            .collect()
    }

    #[test]
    fn an_append_cuts_what_is_behind_it() {
        let mut entries = Entries::default();
        entries.append(range(1, 4, 1));
        entries.append(range(3, 3, 2));
        entries.append(range(4, 4, 3));
        assert_eq!(entries.runs.len(), 1);
        assert_eq!(shown(entries), [(1, 1), (2, 1), (3, 2), (4, 3)]);
    }

    #[test]
    fn an_insertion_replaces_its_own_range_only() {
        let mut entries = Entries::default();
        entries.append(range(1, 9, 1));
        entries.insert(range(4, 6, 2));
        let terms: Vec<u64> = shown(entries).into_iter().map(|(_, term)| term).collect();
        assert_eq!(terms, [1, 1, 1, 2, 2, 2, 1, 1, 1]);
    }

    #[test]
    fn an_insertion_fills_a_gap_in_front() {
        let mut entries = Entries::default();
        entries.append(range(6, 7, 1));
        entries.insert(range(1, 2, 1));
        entries.insert(range(3, 5, 1));
        entries.drop_through(1);
        assert_eq!(
            shown(entries).iter().map(|entry| entry.0).collect::<Vec<_>>(),
            [2, 3, 4, 5, 6, 7]
        );
    }

    /// An insertion must not copy all later entries, nor become a run of its own: a start would take 9 s instead of 1
    /// s.
    #[test]
    fn insertions_in_a_row_make_one_run_and_leave_the_entries_behind_them_where_they_are() {
        // The originals of the entries that moved may be gone, or not.
        for kept_from in [1, 101] {
            let mut entries = Entries::default();
            entries.append(range(kept_from, 200, 1));
            let newest = |entries: &Entries| entries.runs.last().unwrap().back().map(std::ptr::from_ref);
            entries.insert(range(11, 12, 2));
            let before = newest(&entries);
            for at in (13..100).step_by(2) {
                entries.insert(range(at, at + 1, 2));
                assert_eq!((entries.runs.len(), newest(&entries)), (2, before), "at {at}");
            }
            let term = |index| if (11..=100).contains(&index) { 2 } else { 1 };
            let all: Vec<_> = (kept_from.min(11)..=200)
                .map(|index| (index, term(index)))
                .collect();
            assert_eq!(shown(entries), all);
        }
    }

    #[test]
    fn dropping_and_cutting_may_leave_nothing() {
        let mut entries = Entries::default();
        entries.append(range(5, 7, 1));
        entries.drop_through(3);
        entries.cut_from(9);
        assert_eq!(entries.runs.len(), 1);
        entries.drop_through(7);
        assert!(entries.runs.is_empty());
        entries.append(range(8, 9, 1));
        entries.cut_from(1);
        assert!(entries.runs.is_empty());
    }
}
