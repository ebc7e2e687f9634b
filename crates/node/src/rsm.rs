//! A replicated state machine on top of the log.
//!
//! [`StateMachine`] is the application. [`Replica`] holds it on one member: it applies the commands that are delivered,
//! finds out how those that were proposed on this member ended (O1), and makes a snapshot when one is due. It has no
//! thread and no clock, so it also runs on virtual time. [`crate::Replicated`] runs it in a real process.
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{Applied, CommandIndex, Started, Term};

/// The application's state. Every member applies the same commands to it, and must get the same result.
pub trait StateMachine {
    /// The result of a command.
    type Output;

    /// Applies a command. The result may depend on nothing but the state and the command. It must not panic, whatever
    /// the bytes are.
    fn apply(&mut self, command: &[u8]) -> Self::Output;

    /// Serializes the state.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the state by a snapshot that [`StateMachine::snapshot`] made on some member.
    fn restore(&mut self, snapshot: &[u8]);
}

/// Why a command that was started here has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotDone {
    /// Another leader's command took its place in the log. It is not applied and never will be (O1).
    #[error("the command was not applied: leadership changed first")]
    NotApplied,
    /// The command may or may not be applied, now or later.
    #[error("the command's outcome is unknown")]
    Unknown,
}

/// A waiter, and how its command ended.
pub type Decided<S, W> = (W, Result<<S as StateMachine>::Output, NotDone>);

/// The state machine on one member, with the waiters for commands that were started here.
#[derive(Debug)]
pub struct Replica<S: StateMachine, W> {
    state: S,
    /// The position of the last applied command. It counts commands only, so it is not a Raft log index.
    applied: CommandIndex,
    /// The term of the newest delivered item.
    term: Term,
    waiting: BTreeMap<(CommandIndex, Term), W>,
    /// Bytes of commands since the newest snapshot.
    bytes: u64,
    /// A snapshot is due from this many bytes on.
    snapshot_bytes: u64,
}

impl<S: StateMachine, W> Replica<S, W> {
    /// `state` is the state before the first command. A snapshot is due once the commands since the last one have
    /// `snapshot_bytes` bytes.
    pub fn new(state: S, snapshot_bytes: u64) -> Self {
        Self {
            state,
            applied: CommandIndex(0),
            term: Term(0),
            waiting: BTreeMap::new(),
            bytes: 0,
            snapshot_bytes,
        }
    }

    /// The state after the last command that was applied here.
    pub fn state(&self) -> &S {
        &self.state
    }

    /// The last command applied.
    pub fn applied(&self) -> CommandIndex {
        self.applied
    }

    /// Registers a waiter for a command that was started on this member. Call it before passing [`Replica::take`] any
    /// item that was delivered after the start.
    pub fn wait(&mut self, started: Started, waiter: W) {
        self.waiting.insert((started.index, started.term), waiter);
    }

    /// Applies the next item that the log has delivered (see [`crate::AppliedStream`]). Returns the waiters whose
    /// outcome is now known.
    pub fn take(&mut self, item: Applied) -> Vec<Decided<S, W>> {
        let mut done = Vec::new();
        let term = match item {
            Applied::Command { index, term, data } => {
                let output = self.state.apply(&data);
                self.applied = index;
                self.bytes += data.len() as u64;
                if let Some(waiter) = self.waiting.remove(&(index, term)) {
                    done.push((waiter, Ok(output)));
                }
                term
            }
            Applied::Snapshot { index, term, data } => {
                self.state.restore(&data);
                self.applied = index;
                self.bytes = 0;
                let later = self.waiting.split_off(&(CommandIndex(index.0 + 1), Term(0)));
                let covered = std::mem::replace(&mut self.waiting, later);
                done.extend(Self::fail(covered, NotDone::Unknown));
                term
            }
            Applied::NewTerm { term, .. } => term,
            Applied::Removed => return self.give_up(),
        };
        // Terms never decrease along the log. So once any item of a new term is delivered, the commands of earlier
        // terms that are still waiting can never be committed.
        if term <= self.term {
            return done;
        }
        self.term = term;
        let waiting = std::mem::take(&mut self.waiting);
        let (lost, waiting) = waiting.into_iter().partition(|((_, of), _)| *of < term);
        self.waiting = waiting;
        done.extend(Self::fail(lost, NotDone::NotApplied));
        done
    }

    /// Fails all waiters with [`NotDone::Unknown`]. Call it when the stream has ended.
    pub fn give_up(&mut self) -> Vec<Decided<S, W>> {
        Self::fail(std::mem::take(&mut self.waiting), NotDone::Unknown)
    }

    fn fail(waiters: BTreeMap<(CommandIndex, Term), W>, why: NotDone) -> Vec<Decided<S, W>> {
        waiters.into_values().map(|waiter| (waiter, Err(why))).collect()
    }

    /// Makes a snapshot if one is due. Pass it to [`crate::Handle::snapshot`].
    pub fn snapshot_due(&mut self) -> Option<(CommandIndex, Bytes)> {
        if self.bytes < self.snapshot_bytes {
            return None;
        }
        self.bytes = 0;
        Some((self.applied, self.state.snapshot().into()))
    }
}
