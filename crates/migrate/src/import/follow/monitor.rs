//! Asks the source's [servers](super::peers) in the background, so that one that does not answer delays no change.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_client::Endpoint;

use super::checkpoint::Checkpoint;
use super::peers::{Answers, Concern};
use super::source::Master;

/// A replica that is attached for a shorter time may go unnoticed.
const ASK_EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Monitor {
    /// The current round of questions. It also returns the masters that were followed when it began.
    asking: Option<JoinHandle<(Answers, Vec<Master>)>>,
    asked_at: Option<Instant>,
    concern: Option<Concern>,
    /// How many rounds in a row have had that result.
    rounds: u32,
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
}
