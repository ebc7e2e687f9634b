//! Maps Raft log indexes to command indexes. The application sees commands numbered without gaps, but the log also has
//! entries that are not commands.

use std::collections::VecDeque;

use quorate_raft::{Entry, Index, Payload, Term};

/// Counts the commands after the newest snapshot. Nearly all entries are commands, so only the exceptions are stored:
/// each leader's first entry, and membership changes.
#[derive(Debug)]
pub(crate) struct Numbers {
    /// The position of the newest snapshot, and how many commands there are up to it.
    snapshot: (Index, u64),
    /// The last entry in the log.
    last: Index,
    /// The indexes of the entries after the snapshot that are not commands.
    others: VecDeque<Index>,
    /// Commands that were proposed but are not in the log yet, with the numbers that callers got.
    reserved: Vec<(Index, Term, u64)>,
}

fn is_command(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if !data.is_empty())
}

impl Numbers {
    /// Starts counting after a snapshot at `index` that covers `commands` commands.
    pub(crate) fn new(index: Index, commands: u64) -> Self {
        Self {
            snapshot: (index, commands),
            last: index,
            others: VecDeque::new(),
            reserved: Vec::new(),
        }
    }

    /// How many commands the snapshot covers.
    pub(crate) fn in_snapshot(&self) -> u64 {
        self.snapshot.1
    }

    /// How many commands there are up to and including `index`, which must not be before the snapshot.
    pub(crate) fn through(&self, index: Index) -> u64 {
        let others = self.others.partition_point(|other| *other <= index) as u64;
        self.snapshot.1 + (index.0 - self.snapshot.0.0) - others
    }

    /// The last position up to which there are `commands` commands. The log may end before it.
    pub(crate) fn end_of(&self, commands: u64) -> Index {
        let next = Index(self.snapshot.0.0 + (commands + 1 - self.snapshot.1));
        let others = self.others.iter();
        others
            .fold(
                next,
                |next, other| if *other <= next { next.next() } else { next },
            )
            .prev()
    }

    /// Returns the number of a command that was just proposed.
    pub(crate) fn reserve(&mut self, term: Term, index: Index) -> u64 {
        let number = self.through(self.last) + self.reserved.len() as u64 + 1;
        self.reserved.push((index, term, number));
        number
    }

    /// Records entries that are appended to the log, replacing any from their first index on. Asserts that each
    /// proposed command among them has the number that its caller was given.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            self.others
                .truncate(self.others.partition_point(|other| *other < first.index));
            let others = entries.iter().filter(|entry| !is_command(entry));
            self.others.extend(others.map(|entry| entry.index));
            self.last = last.index;
        }
        for (index, term, number) in std::mem::take(&mut self.reserved) {
            let is_there = |entry: &Entry| (entry.index, entry.term) == (index, term);
            let at = entries.partition_point(|entry| entry.index < index);
            assert!(
                !entries.get(at).is_some_and(is_there) || self.through(index) == number,
                "command {number} was promised at {index} in term {term}, where the log counts {}",
                self.through(index)
            );
        }
    }

    /// Records a new snapshot at `index`, which must be in the log.
    pub(crate) fn snapshot_moved(&mut self, index: Index) {
        self.snapshot = (index, self.through(index));
        self.others
            .drain(..self.others.partition_point(|other| *other <= index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot of 10 commands at index 12, followed by a command, an empty entry and two commands.
    fn numbers() -> Numbers {
        let mut numbers = Numbers::new(Index(12), 10);
        numbers.append(&entries(13, [&b"a"[..], b"", b"b", b"c"]));
        numbers
    }

    fn entries<'d>(first: u64, data: impl IntoIterator<Item = &'d [u8]>) -> Vec<Entry> {
        let entry = |(index, data)| Entry {
            term: Term(2),
            index: Index(index),
            payload: Payload::Normal(bytes::Bytes::copy_from_slice(data)),
        };
        (first..).zip(data).map(entry).collect()
    }

    #[test]
    fn commands_are_counted_over_entries_that_are_none() {
        let numbers = numbers();
        let counts: Vec<_> = (12..=16).map(|at| numbers.through(Index(at))).collect();
        assert_eq!(counts, [10, 11, 11, 12, 13]);
        let ends: Vec<_> = (10..=13).map(|number| numbers.end_of(number).0).collect();
        assert_eq!(ends, [12, 14, 15, 16]);
    }

    #[test]
    fn a_cut_takes_its_commands_with_it() {
        let mut numbers = numbers();
        numbers.append(&entries(14, [&b"x"[..]]));
        assert_eq!(numbers.through(Index(14)), 12);
        assert_eq!(numbers.reserve(Term(2), Index(15)), 13);
        assert_eq!(numbers.reserve(Term(2), Index(16)), 14);
        numbers.append(&entries(15, [&b"y"[..], b"z"]));
    }

    #[test]
    fn a_snapshot_keeps_the_count() {
        let mut numbers = numbers();
        numbers.snapshot_moved(Index(15));
        assert_eq!((numbers.in_snapshot(), numbers.through(Index(16))), (12, 13));
        assert_eq!(numbers.end_of(12), Index(15));
    }
}
