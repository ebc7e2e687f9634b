//! Tracks the chunks of a snapshot that is being sent: which are in flight, and which to send again.

use std::collections::VecDeque;

/// The chunks of a snapshot that is sent to one receiver.
///
/// Chunks are numbered from 0, and several are sent ahead of the acknowledgements. When some are lost, sending resumes
/// at the oldest one that is not acknowledged. `P` is the position in the data where a chunk begins; read again from
/// there, the chunk must be the same. Times are in the host's unit.
#[derive(Debug)]
pub struct Chunks<P> {
    /// Where the next chunk begins.
    position: P,
    next: u32,
    /// Where the chunks in flight begin, oldest first.
    in_flight: VecDeque<P>,
    is_last_sent: bool,
    /// When the receiver last acknowledged a chunk, or sending began or resumed.
    progress_at: u64,
    sent_at: u64,
}

impl<P: Clone> Chunks<P> {
    /// Starts with no chunk sent. The first begins at `start`.
    #[must_use]
    pub fn new(start: P, now: u64) -> Self {
        Self {
            position: start,
            next: 0,
            in_flight: VecDeque::new(),
            is_last_sent: false,
            progress_at: now,
            sent_at: now,
        }
    }

    /// The number of the chunk to send next, and where it begins; `None` once the last was sent.
    #[must_use]
    pub fn next(&self) -> Option<(u32, &P)> {
        (!self.is_last_sent).then_some((self.next, &self.position))
    }

    /// Records that the next chunk was sent. `following` is where the following chunk begins, or `None` after the last.
    pub fn sent(&mut self, following: Option<P>, now: u64) {
        if self.in_flight.is_empty() {
            self.progress_at = now; // the sender may have waited for its turn
        }
        self.in_flight.push_back(self.position.clone());
        match following {
            Some(following) => self.position = following,
            None => self.is_last_sent = true,
        }
        self.next += 1;
        self.sent_at = now;
    }

    /// Records that the receiver has all chunks before `number`. Returns whether that is progress.
    pub fn arrived_before(&mut self, number: u32, now: u64) -> bool {
        let oldest = self.next - self.in_flight.len() as u32;
        let arrived = number.min(self.next).saturating_sub(oldest);
        self.in_flight.drain(..arrived as usize);
        if arrived > 0 {
            self.progress_at = now;
        }
        arrived > 0
    }

    /// Goes back to the oldest chunk that is not acknowledged. Returns how many have to be sent again.
    pub fn rewind(&mut self) -> usize {
        let count = self.in_flight.len();
        self.next -= count as u32;
        if let Some(begin) = self.in_flight.drain(..).next() {
            self.position = begin;
            self.is_last_sent = false;
        }
        count
    }

    /// The number of chunks that are not acknowledged.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether all chunks were sent and acknowledged.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.is_last_sent && self.in_flight.is_empty()
    }

    /// Whether chunks in flight may be lost: none was sent for `timeout`.
    #[must_use]
    pub fn may_be_lost(&self, timeout: u64, now: u64) -> bool {
        !self.in_flight.is_empty() && now >= self.sent_at.saturating_add(timeout)
    }

    /// Whether the receiver has acknowledged nothing for `timeout`, though chunks are in flight.
    #[must_use]
    pub fn is_stalled(&self, timeout: u64, now: u64) -> bool {
        let has_to_send = self.in_flight.is_empty() && !self.is_last_sent;
        !has_to_send && now >= self.progress_at.saturating_add(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends one chunk of ten bytes, of a hundred in all. Returns its number and where it begins.
    fn send(chunks: &mut Chunks<usize>, now: u64) -> Option<(u32, usize)> {
        let (number, begin) = chunks.next().map(|(number, begin)| (number, *begin))?;
        chunks.sent(Some(begin + 10).filter(|following| *following < 100), now);
        Some((number, begin))
    }

    #[test]
    fn what_is_lost_is_cut_again_where_it_was() {
        let mut chunks = Chunks::new(0, 0);
        for number in 0..4 {
            assert_eq!(send(&mut chunks, 1), Some((number, number as usize * 10)));
        }
        assert!(
            chunks.arrived_before(2, 2) && !chunks.arrived_before(1, 3),
            "an old answer is no news"
        );
        assert_eq!((chunks.in_flight(), chunks.rewind()), (2, 2));
        assert_eq!(send(&mut chunks, 4), Some((2, 20)));
        // Acknowledgements from before the rewind count for chunks that were sent again.
        assert!(chunks.arrived_before(4, 5));
        assert_eq!(send(&mut chunks, 6), Some((3, 30)));
    }

    #[test]
    fn the_last_one_is_sent_again_too() {
        let mut chunks = Chunks::new(90, 0);
        assert_eq!(send(&mut chunks, 1), Some((0, 90)));
        assert_eq!((send(&mut chunks, 1), chunks.is_done()), (None, false));
        assert_eq!(chunks.rewind(), 1);
        assert_eq!(send(&mut chunks, 2), Some((0, 90)));
        assert!(chunks.arrived_before(1, 3) && chunks.is_done());
    }

    #[test]
    fn a_sender_that_waits_for_its_turn_is_not_stalled() {
        let mut chunks = Chunks::new(0, 0);
        assert!(
            !chunks.is_stalled(5, 100) && !chunks.may_be_lost(5, 100),
            "nothing is on its way"
        );
        send(&mut chunks, 100);
        assert!(!chunks.is_stalled(5, 104) && chunks.is_stalled(5, 105) && chunks.may_be_lost(5, 105));
        chunks.rewind();
        send(&mut chunks, 106);
        assert!(!chunks.may_be_lost(5, 107), "it was sent again");
    }
}
