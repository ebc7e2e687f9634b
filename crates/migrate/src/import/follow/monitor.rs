//! During `import --follow`, polls the source Redis's [servers](super::peers) on another thread, so that one that does not
//! answer delays no change. The answers reveal a *concern* (a second master, or a silent server), and up to which time on
//! the source's clock all changes are applied. A *round* asks each server once.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_client::Endpoint;

use super::checkpoint::Checkpoint;
use super::peers::{Answers, Concern};
use super::source::Master;

/// A replica that is attached for a shorter time may go unnoticed.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// Allows for a replica with a slower clock, which may be promoted.
const CLOCK_MARGIN_MS: i64 = 1000;

#[derive(Default)]
pub(super) struct Monitor {
    /// The current round of questions. It also returns the masters that were followed when it began.
    asking: Option<JoinHandle<(Answers, Vec<Master>)>>,
    asked_at: Option<Instant>,
    concern: Option<Concern>,
    /// How many rounds in a row have had that result.
    rounds: u32,
    /// The ends of the masters' streams at a time on their clocks, until they are applied.
    awaited: Option<(Vec<Master>, i64)>,
    /// All changes that the source has made before this time on its clock are applied. 0 if no such time is known.
    pub(super) applied_until_ms: i64,
}

impl Monitor {
    /// Adds the servers that were found to the checkpoint, and begins the next round when it is due. Returns a concern
    /// that the user should now be told of.
    pub(super) fn poll(
        &mut self,
        url: &Endpoint,
        ignored: &[String],
        checkpoint: &mut Checkpoint,
    ) -> Option<&Concern> {
        checkpoint.peers.remember(&checkpoint.masters);
        self.advance_time(&checkpoint.masters);
        if self.asking.is_none() && self.asked_at.is_none_or(|at| at.elapsed() >= ASK_EVERY) {
            let (peers, followed) = (checkpoint.peers.clone(), checkpoint.masters.clone());
            let (url, ignored) = (url.clone(), ignored.to_vec());
            self.asking = Some(std::thread::spawn(move || {
                (peers.ask(&url, &followed, &ignored), followed)
            }));
            self.asked_at = Some(Instant::now());
        }
        let finished = self.asking.take_if(|thread| thread.is_finished())?;
        let (answers, followed) = finished
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        if self.awaited.is_none() {
            self.awaited = answers.ends(&followed);
        }
        let concern = checkpoint.peers.judge(&answers, &followed);
        // A concern is reported when two rounds in a row have it. In an ordinary failover, it is over by then.
        self.rounds = if concern == self.concern {
            self.rounds.saturating_add(1)
        } else {
            1
        };
        self.concern = concern;
        self.concern.as_ref().filter(|_| self.rounds == 2)
    }

    fn advance_time(&mut self, applied: &[Master]) {
        let Some((ends, time_ms)) = &self.awaited else {
            return;
        };
        // Offsets of two histories cannot be compared.
        if !ends
            .iter()
            .map(|end| &end.id)
            .eq(applied.iter().map(|master| &master.id))
        {
            self.awaited = None;
        } else if ends
            .iter()
            .zip(applied)
            .all(|(end, master)| master.offset >= end.offset)
        {
            (self.applied_until_ms, self.awaited) = (time_ms - CLOCK_MARGIN_MS, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_the_source_counts_only_once_its_stream_is_applied_that_far() {
        let at = |id: &str, offset| Master {
            id: id.to_owned(),
            offset,
            ..Master::default()
        };
        for (applied, expected_ms) in [(at("a", 99), 0), (at("b", 200), 0), (at("a", 100), 4000)] {
            let mut monitor = Monitor {
                awaited: Some((vec![at("a", 100)], 5000)),
                ..Monitor::default()
            };
            monitor.advance_time(&[applied]);
            assert_eq!(monitor.applied_until_ms, expected_ms);
        }
    }
}
