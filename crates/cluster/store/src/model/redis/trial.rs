//! Finds out which waits would find something, by running their commands on a transaction that is thrown away (W1).

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::{Spaces, Txn, panics, sessions};
use quorate_model_redis::waits::{Prospect, try_out};
use quorate_model_redis::{self as kv, EntryTime};
use quorate_proto::{Op, SessionTotals, SessionWrite, Wait};
use quorate_storage::engine::{EngineError, View};

use super::promises::{Line, lines_of};

/// The most promises of a shard. Each is tried out again whenever somebody may be woken.
const PROMISES_MAX: usize = 256;

/// When a wait began, and its number here.
pub(super) type Turn = (u64, u64);

/// The state of the shard beside its rows.
#[derive(Clone, Copy)]
pub(super) struct Trial {
    pub(super) spaces: Spaces,
    pub(super) time: EntryTime,
    pub(super) sessions: SessionTotals,
}

/// The waits that may find something.
#[derive(Clone, Debug, Default)]
pub(super) struct Untried {
    /// Those that were never tried out.
    pub(super) new: BTreeSet<Turn>,
    /// The lines whose keys have changed.
    pub(super) changed: BTreeSet<Line>,
}

#[derive(Debug)]
pub(super) struct Tried {
    /// Each with whether it gets a promise.
    pub(super) woken: Vec<(Turn, bool)>,
    /// What must wait until there are fewer promises.
    pub(super) left: Untried,
    /// The panics, each with its wait unless that has a promise already.
    pub(super) failed: Vec<(Option<Turn>, EngineError)>,
}

/// Whether the command of a wait takes what it finds.
fn takes(wait: &Wait) -> bool {
    let mut specs = wait
        .run
        .commands
        .iter()
        .filter_map(|args| kv::commands::find(args.first()?));
    specs.any(|spec| spec.writes)
}

/// Whether it reads a stream. What it does not find, the next one may.
fn reads_stream(wait: &Wait) -> bool {
    let name = wait.run.commands.iter().flatten().next();
    name.is_some_and(|name| matches!(name.first(), Some(b'x' | b'X')))
}

impl Trial {
    /// `next` gives the first of the untried waits behind a turn.
    pub(super) fn run<'v, 'w>(
        self,
        view: &'v dyn View,
        promised: impl ExactSizeIterator<Item = &'w Wait>,
        mut left: Untried,
        mut next: impl FnMut(&Untried, Turn) -> Option<(Turn, &'w Wait)>,
    ) -> Result<Tried, EngineError> {
        let (mut txn, mut promises) = (Txn::new(view), promised.len());
        let mut failed = Vec::new();
        let mut try_wait = |txn: &mut Txn<'v>, turn: Option<Turn>, wait: &Wait| {
            match panics::contain(|| try_out(txn, self.spaces, self.time, wait)) {
                Err(error) if panics::is_panic(&error) => {
                    // O4: the earlier pops are forgotten with it. At worst a client is woken in vain, and waits again.
                    *txn = Txn::new(view);
                    failed.push((turn, error));
                    Ok(None)
                }
                prospect => prospect.map(Some),
            }
        };
        for wait in promised {
            try_wait(&mut txn, None, wait)?;
        }
        let (mut woken, mut last) = (Vec::new(), (0, 0));
        while promises < PROMISES_MAX {
            let Some((turn, wait)) = next(&left, last) else {
                left.changed.clear();
                break;
            };
            last = turn;
            let is_new = left.new.remove(&turn);
            let has_answer = is_new && self.has_answer(&txn, wait)?;
            let prospect = if has_answer {
                Prospect::Something
            } else if let Some(prospect) = try_wait(&mut txn, Some(turn), wait)? {
                prospect
            } else {
                continue;
            };
            if prospect == Prospect::Something || prospect == Prospect::OtherType && is_new {
                let is_promised = !has_answer && takes(wait);
                promises += usize::from(is_promised);
                woken.push((turn, is_promised));
            } else if prospect == Prospect::Nothing && !reads_stream(wait) {
                // The keys are empty, so those behind it in their lines would find nothing either.
                for line in lines_of(wait) {
                    left.changed.remove(&line);
                }
            }
        }
        Ok(Tried { woken, left, failed })
    }

    /// Whether there is room for another promise.
    pub(super) fn can_promise(given: usize) -> bool {
        given < PROMISES_MAX
    }

    /// Whether the command of a wait came with ONCE, and has run or never will.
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
        let standing = sessions::standing(
            |key| txn.get(key),
            space,
            &self.sessions,
            stamp_ms,
            &write,
            &question,
        )?;
        Ok(matches!(standing, sessions::Standing::Settled(_)))
    }
}
