//! Decides whether `import --follow`, once told to stop, may *cut over*: end the import, so that clients can move from the
//! source Redis to the cluster. The source's writers must have stopped, and the import must have applied each master's
//! replication stream up to its *goal*: the end of that stream, as asked after the signal.

use std::time::{Duration, Instant};

use quorate_client::Endpoint;

use super::checkpoint::{Checkpoint, Phase};
use super::halt::Halt;
use super::peers::Concern;
use super::source::{self, Master};
use crate::failure::Failure;
use crate::redis::WriteCount;

/// How long the source may be out of reach before it counts as lost.
const PATIENCE: Duration = Duration::from_secs(10);
/// The source must have taken no write for this long. A signal alone, which a service manager may send, does not show
/// that the writers have stopped.
const QUIET: Duration = Duration::from_secs(3);
/// How long the cutover waits for that quiet to begin, once it has caught up.
const WRITES_MAX: Duration = Duration::from_secs(5);
/// The pause before the source's servers are asked again.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

pub(super) struct Cutover {
    /// The ends of the masters' streams at some moment after the signal.
    goals: Option<Vec<Master>>,
    /// When the goals were asked for.
    asked: Instant,
    /// When the last write of a client was applied. The source took it no later than that.
    last_write: Instant,
    /// When the last removal was applied. Only the masters' counts of writes tell whether a client made it, or expiry.
    last_removal: Instant,
    /// Those counts, and when they were first seen.
    counts: (Vec<WriteCount>, Instant),
    /// When the first goals were reached.
    caught_up: Option<Instant>,
    blocked_since: Option<Instant>,
}

pub(super) enum CutoverState {
    Behind,
    CaughtUp,
    /// The source, or a server that may have taken its place, has been out of reach for too long, for this reason.
    SourceLost(String),
}

impl Cutover {
    pub(super) fn new() -> Self {
        Self {
            goals: None,
            asked: Instant::now(),
            last_write: Instant::now(),
            last_removal: Instant::now(),
            counts: (Vec::new(), Instant::now()),
            caught_up: None,
            blocked_since: None,
        }
    }

    pub(super) fn note_write(&mut self) {
        self.last_write = Instant::now();
    }

    pub(super) fn note_removal(&mut self) {
        self.last_removal = Instant::now();
    }

    /// The moment after which no client is known or suspected to have written.
    fn quiet_since(&self) -> Instant {
        self.last_write.max(self.last_removal.min(self.counts.1))
    }

    /// Judges a checkpoint that is committed. `is_connected` says whether all masters are sending their streams. The
    /// `ignored` servers are not asked.
    pub(super) fn judge(
        &mut self,
        url: &Endpoint,
        ignored: &[String],
        checkpoint: &mut Checkpoint,
        is_connected: bool,
    ) -> Result<CutoverState, Halt> {
        let why = match self.has_caught_up(url, checkpoint) {
            Ok(true) if self.quiet_since() + QUIET <= self.asked => {
                return self.confirm(url, ignored, checkpoint);
            }
            Ok(true) => return self.await_quiet(),
            Ok(false) if is_connected => {
                self.blocked_since = None;
                return Ok(CutoverState::Behind);
            }
            Ok(false) => "a master is not connected".to_owned(),
            Err(Halt::Failed(failure)) => failure.message,
            Err(halt) => return Err(halt),
        };
        if self.has_patience() {
            return Ok(CutoverState::Behind);
        }
        // While a master is alive, a later cutover can be complete.
        if is_connected && checkpoint.masters.iter().any(Master::is_of_cluster) {
            return Err(refusal(why));
        }
        match concern(url, ignored, checkpoint) {
            Some(second @ Concern::SecondMaster(_)) => Err(refusal(second)),
            _ => Ok(CutoverState::SourceLost(why)),
        }
    }

    /// The goals are reached, but were asked for too soon after a write.
    fn await_quiet(&mut self) -> Result<CutoverState, Halt> {
        if self.quiet_since() > *self.caught_up.get_or_insert_with(Instant::now) + WRITES_MAX {
            return Err(refusal("the source is still being written to; stop its clients"));
        }
        if self.quiet_since().elapsed() >= QUIET {
            self.goals = None;
        }
        Ok(CutoverState::Behind)
    }

    /// Makes sure that the followed masters, whose streams are applied, are still the source's only ones.
    fn confirm(
        &mut self,
        url: &Endpoint,
        ignored: &[String],
        checkpoint: &mut Checkpoint,
    ) -> Result<CutoverState, Halt> {
        match concern(url, ignored, checkpoint) {
            None => Ok(CutoverState::CaughtUp),
            // Sentinel may yet demote the old master, and a replica may be restarting.
            Some(_) if self.has_patience() => {
                std::thread::sleep(ASK_AGAIN_AFTER);
                Ok(CutoverState::Behind)
            }
            Some(second @ Concern::SecondMaster(_)) => Err(refusal(second)),
            Some(silent @ Concern::Silent { .. }) => Ok(CutoverState::SourceLost(silent.to_string())),
        }
    }

    fn has_patience(&mut self) -> bool {
        self.blocked_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE
    }

    fn has_caught_up(&mut self, url: &Endpoint, checkpoint: &Checkpoint) -> Result<bool, Halt> {
        if checkpoint.phase != Phase::Following || checkpoint.needs_copy {
            return Ok(false);
        }
        let applied = &checkpoint.masters;
        let latest = || match source::latest(url, applied)? {
            latest if source::have_same_slots(&latest, applied) => Ok(latest),
            _ => Err(Halt::slots_moved()),
        };
        if self.goals.is_none() {
            self.asked = Instant::now();
        }
        let goals = self.goals.take().map_or_else(latest, Ok)?;
        let counts = Vec::from_iter(goals.iter().map(|goal| goal.writes.clone()));
        if counts != self.counts.0 {
            self.counts = (counts, Instant::now());
        }
        let goals = self.goals.insert(goals);
        // Offsets of two histories cannot be compared. After a failover the goals are asked for again.
        if goals
            .iter()
            .zip(applied)
            .any(|(goal, applied)| goal.id != applied.id)
        {
            let renewed = latest()?;
            if let Some((new, _)) = renewed.iter().zip(&*goals).find(|(new, old)| !new.includes(old)) {
                return Err(Failure::new(format!(
                    "{} has taken over without the end of its master's stream",
                    new.addr
                ))
                .into());
            }
            *goals = renewed;
        }
        if let Some((goal, _)) = goals
            .iter()
            .zip(applied)
            .find(|(goal, applied)| goal.id != applied.id)
        {
            return Err(Failure::new(format!("{} has begun another history", goal.addr)).into());
        }
        let is_reached = goals
            .iter()
            .zip(applied)
            .all(|(goal, applied)| applied.offset >= goal.offset);
        // Keys that have left for a new master since then have looked like deletions.
        if is_reached && applied.iter().any(Master::is_of_cluster) {
            latest()?;
        }
        Ok(is_reached)
    }
}

fn concern(url: &Endpoint, ignored: &[String], checkpoint: &mut Checkpoint) -> Option<Concern> {
    let answers = checkpoint.peers.ask(url, &checkpoint.masters, ignored);
    checkpoint.peers.judge(&answers, &checkpoint.masters)
}

fn refusal(why: impl std::fmt::Display) -> Halt {
    Failure::new(format!("cannot cut over: {why}")).into()
}
