//! Decides which blocked clients (BLPOP and the like) a shard's leader wakes, by a dry run of their commands on a
//! transaction that is then discarded (W1). A client that was woken earlier and has not popped yet has a *reservation*.
//!
//! The commands of clients with reservations run first, which removes the elements that they will take. The candidates
//! follow in arrival order. So a push wakes exactly as many clients as it can serve.
//!
//! A *wait* is a blocked client's command at the leader. A *line* is the queue of waits for one key.
//!
//! Codes such as W1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::{Spaces, Txn, panics, sessions};
use quorate_model_redis::waits::{Prospect, try_out};
use quorate_model_redis::{self as kv, EntryTime};
use quorate_proto::{Op, SessionTotals, SessionWrite, Wait};
use quorate_storage::engine::{EngineError, View};

use crate::blocking::reservations::{Line, lines_of, reads_stream};

/// The most reservations in a shard. Every dry run replays all of them.
const RESERVATIONS_MAX: usize = 256;

/// Identifies a wait and orders it among the others: the time at which it began, and a sequence number.
pub(crate) type WaitId = (u64, u64);

/// The shard's state that a dry run needs besides the rows.
#[derive(Clone, Copy)]
pub(crate) struct DryRun {
    pub(crate) spaces: Spaces,
    pub(crate) time: EntryTime,
    /// What is needed to look up whether an exactly-once command has run already.
    pub(crate) sessions: SessionTotals,
}

/// The waits that may find something.
#[derive(Clone, Debug, Default)]
pub(crate) struct Candidates {
    /// The waits that have not had a dry run yet.
    pub(crate) new: BTreeSet<WaitId>,
    /// The lines whose keys have changed.
    pub(crate) changed: BTreeSet<Line>,
}

#[derive(Debug)]
pub(crate) struct DryRunResult {
    /// The waits to wake, each with whether it gets a reservation.
    pub(crate) woken: Vec<(WaitId, bool)>,
    /// The candidates that are postponed until there are fewer reservations.
    pub(crate) left: Candidates,
    /// The commands whose dry run has panicked or failed, each with its wait unless it already has a reservation.
    pub(crate) failed: Vec<(Option<WaitId>, EngineError)>,
}

/// Whether the command of a wait takes what it finds.
pub(crate) fn takes(wait: &Wait) -> bool {
    let mut specs = wait
        .run
        .commands
        .iter()
        .filter_map(|args| kv::commands::find(args.first()?));
    specs.any(|spec| spec.writes)
}

impl DryRun {
    /// Runs the commands of existing reservations, and then the candidates. `next` returns the first candidate after a
    /// given wait.
    pub(crate) fn run<'v, 'w>(
        self,
        view: &'v dyn View,
        reserved: impl ExactSizeIterator<Item = &'w Wait>,
        mut left: Candidates,
        mut next: impl FnMut(&Candidates, WaitId) -> Option<(WaitId, &'w Wait)>,
    ) -> Result<DryRunResult, EngineError> {
        let (mut txn, mut reservations) = (Txn::new(view), reserved.len());
        let mut failed = Vec::new();
        let mut try_wait = |txn: &mut Txn<'v>, wait_id: Option<WaitId>, wait: &Wait| {
            // An error proves damage only if no earlier pop has changed the rows.
            let is_speculative = !txn.is_empty();
            match panics::contain(|| try_out(txn, self.spaces, self.time, wait)) {
                Err(error) if panics::is_panic(&error) || is_speculative && !error.is_would_block() => {
                    // O4: this also discards the earlier pops. At worst a client is woken in vain, and waits again.
                    *txn = Txn::new(view);
                    failed.push((wait_id, error));
                    Ok(None)
                }
                prospect => prospect.map(Some),
            }
        };
        for wait in reserved {
            try_wait(&mut txn, None, wait)?;
        }
        let (mut woken, mut last) = (Vec::new(), (0, 0));
        while reservations < RESERVATIONS_MAX {
            let Some((wait_id, wait)) = next(&left, last) else {
                left.changed.clear();
                break;
            };
            last = wait_id;
            let is_new = left.new.remove(&wait_id);
            let has_answer = is_new && self.has_answer(&txn, wait)?;
            let prospect = if has_answer {
                Prospect::Something
            } else if let Some(prospect) = try_wait(&mut txn, Some(wait_id), wait)? {
                prospect
            } else {
                continue;
            };
            // A key of the wrong type wakes only a new client, which then gets the error. One that was blocked already
            // waits on.
            if prospect == Prospect::Something || prospect == Prospect::OtherType && is_new {
                let is_reserved = !has_answer && takes(wait);
                reservations += usize::from(is_reserved);
                woken.push((wait_id, is_reserved));
            } else if prospect == Prospect::Nothing && !reads_stream(wait) {
                // The keys are empty, so later clients in these lines would find nothing either. In a stream they
                // may read from another id, or in another group.
                for line in lines_of(wait) {
                    left.changed.remove(&line);
                }
            }
        }
        Ok(DryRunResult { woken, left, failed })
    }

    /// Whether another reservation is allowed.
    pub(crate) fn can_reserve(given: usize) -> bool {
        given < RESERVATIONS_MAX
    }

    /// Whether the command of a wait came with ONCE (the exactly-once wrapper), and has run or never will.
    fn has_answer(&self, txn: &Txn<'_>, wait: &Wait) -> Result<bool, EngineError> {
        let Some(session) = wait.session else {
            return Ok(false);
        };
        let write = SessionWrite {
            session,
            fingerprint: 0,
        };
        let question = Op::Settle { key: Bytes::new() };
        let (space, stamp_ms) = (self.spaces.sessions, self.time.shard_ms);
        let totals = &self.sessions;
        let standing = sessions::standing(|key| txn.get(key), space, totals, stamp_ms, &write, &question)?;
        Ok(matches!(standing, sessions::Standing::Settled(_)))
    }
}
