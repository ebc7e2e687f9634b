//! The sequence numbers of the writes of one exactly-once session.
//!
//! Codes such as S3 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

/// Tracks a session's next sequence number, and the lowest one whose answer is still needed. Each write reports the
/// latter, and the shard drops the answers below it (S3).
#[derive(Clone, Debug, Default)]
pub struct Numbers {
    last: u64,
    /// The writes in flight, in ascending order.
    under_way: VecDeque<u64>,
    /// The lowest write with an unknown outcome. Its answer stays needed, so that it can be settled.
    unsettled: Option<u64>,
}

impl Numbers {
    /// The number of the next write, which is under way from now on.
    pub fn begin(&mut self) -> u64 {
        self.last += 1;
        self.under_way.push_back(self.last);
        self.last
    }

    /// The lowest number whose answer is still needed, to be sent with write `seq`.
    #[must_use]
    pub fn lowest(&self, seq: u64) -> u64 {
        self.lowest_wanted().map_or(seq, |lowest| lowest.min(seq))
    }

    /// Nobody waits for this write any more.
    pub fn end(&mut self, seq: u64) {
        if let Ok(at) = self.under_way.binary_search(&seq) {
            self.under_way.remove(at);
        }
    }

    /// Ends all writes so far.
    pub fn end_all(&mut self) {
        self.under_way.clear();
    }

    /// The write ended, and whether it ran is not known.
    pub fn end_unsettled(&mut self, seq: u64) {
        self.end(seq);
        self.unsettled = Some(self.unsettled.map_or(seq, |lowest| lowest.min(seq)));
    }

    /// How many numbers a shard keeps an answer for, or will keep.
    #[must_use]
    pub fn span(&self) -> u64 {
        self.lowest_wanted().map_or(0, |lowest| self.last + 1 - lowest)
    }

    /// Whether no write is under way.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    fn lowest_wanted(&self) -> Option<u64> {
        let under_way = self.under_way.front().copied();
        under_way.into_iter().chain(self.unsettled).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_number_is_that_of_the_oldest_write_whose_answer_is_wanted() {
        let mut numbers = Numbers::default();
        let [a, b, c] = [0; 3].map(|_| numbers.begin());
        assert_eq!((a, b, c, numbers.lowest(c), numbers.span()), (1, 2, 3, 1, 3));
        numbers.end(b);
        assert_eq!(numbers.lowest(c), a);
        numbers.end(a);
        numbers.end(a);
        assert_eq!((numbers.lowest(c), numbers.span()), (c, 1));
        let d = numbers.begin();
        numbers.end_unsettled(c);
        numbers.end_unsettled(d);
        assert!(numbers.is_idle());
        assert_eq!((numbers.begin(), numbers.lowest(5)), (5, c));
        let mut numbers = Numbers::default();
        numbers.begin();
        numbers.end_all();
        assert_eq!((numbers.lowest(1), numbers.begin(), numbers.lowest(2)), (1, 2, 2));
    }
}
