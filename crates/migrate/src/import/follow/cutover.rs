//! Decides, after a follower was told to stop, whether it has caught up with its source.

use std::time::{Duration, Instant};

use quorate_client::Endpoint;

use super::checkpoint::{Checkpoint, Phase};
use super::halt::Halt;
use super::peers::Concern;
use super::source::{self, Master};
use crate::failure::Failure;

/// How long the source may be out of reach before it counts as lost.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause before the source's servers are asked again.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Cutover {
    /// The ends of the masters' streams at some moment after the signal.
    goals: Option<Vec<Master>>,
    blocked_since: Option<Instant>,
}

pub(super) enum Verdict {
    Behind,
    CaughtUp,
    /// The source, or a server that may have taken its place, has been out of reach for too long, for this reason.
    SourceLost(String),
}

impl Cutover {
    /// Judges a checkpoint that is committed. `is_connected` says whether all masters are sending their streams. The
    /// `ignored` servers are not asked.
    pub(super) fn judge(
        &mut self,
        url: &Endpoint,
        ignored: &[String],
        checkpoint: &mut Checkpoint,
        is_connected: bool,
    ) -> Result<Verdict, Halt> {
        let why = match self.has_caught_up(url, checkpoint) {
            Ok(true) => return self.confirm(url, ignored, checkpoint),
            Ok(false) if is_connected => {
                self.blocked_since = None;
                return Ok(Verdict::Behind);
            }
            Ok(false) => "a master is not connected".to_owned(),
            Err(Halt::Failed(failure)) => failure.message,
            Err(halt) => return Err(halt),
        };
        if self.has_patience() {
            return Ok(Verdict::Behind);
        }
        // While a master is alive, a later cutover can be complete.
        if is_connected && checkpoint.masters.iter().any(Master::is_of_cluster) {
            return Err(refusal(why));
        }
        match concern(url, ignored, checkpoint) {
            Some(second @ Concern::SecondMaster(_)) => Err(refusal(second)),
            _ => Ok(Verdict::SourceLost(why)),
        }
    }

    /// Makes sure that the followed masters, whose streams are applied, are still the source's only ones.
    fn confirm(
        &mut self,
        url: &Endpoint,
        ignored: &[String],
        checkpoint: &mut Checkpoint,
    ) -> Result<Verdict, Halt> {
        match concern(url, ignored, checkpoint) {
            None => Ok(Verdict::CaughtUp),
            // Sentinel may yet demote the old master, and a replica may be restarting.
            Some(_) if self.has_patience() => {
                std::thread::sleep(ASK_AGAIN_AFTER);
                Ok(Verdict::Behind)
            }
            Some(second @ Concern::SecondMaster(_)) => Err(refusal(second)),
            Some(silent @ Concern::Silent { .. }) => Ok(Verdict::SourceLost(silent.to_string())),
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
        let goals = self.goals.take().map_or_else(latest, Ok)?;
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
