//! Linearizable reads by read index (Raft thesis §6.4).
//!
//! The leader notes its commit index and confirms its leadership with a *round* of heartbeats to a quorum. All reads
//! that came since the last round share the next one. The rules:
//!
//! - R1: only a round that began after a read came can confirm it.
//! - R2: a read is answered once the index that the round returned is applied.
//! - R3: a response to a round of another term or another process confirms nothing.
//!
//! Codes such as R1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Index, ReadContext, ReadState, ReplicaId};

/// Numbers the rounds of all members of a host.
#[derive(Debug)]
pub struct Rounds {
    newest: ReadContext,
}

impl Rounds {
    /// `process` must differ from that of every earlier process. So responses to their rounds confirm nothing (R3).
    #[must_use]
    pub fn new(process: u64) -> Self {
        Self {
            newest: ReadContext(u128::from(process) << 64),
        }
    }

    /// The newest round.
    #[must_use]
    pub fn newest(&self) -> ReadContext {
        self.newest
    }

    pub(crate) fn begin(&mut self) -> ReadContext {
        self.newest.0 += 1;
        self.newest
    }
}

/// The reads of one member. `R` is what the host keeps of a read.
#[derive(Debug)]
pub struct Reads<R> {
    /// Reads that join the next round.
    new: Vec<Unconfirmed<R>>,
    rounds: BTreeMap<ReadContext, Vec<Unconfirmed<R>>>,
    /// Confirmed reads, by the index that must be applied first.
    confirmed: BTreeMap<Index, Vec<R>>,
    last_round: ReadContext,
}

#[derive(Debug)]
struct Unconfirmed<R> {
    read: R,
    after: Index,
    /// Whether it waits for the index that its round returns, too.
    follows_commit: bool,
    /// The newest round when the read came.
    came_after: ReadContext,
}

impl<R> Default for Reads<R> {
    fn default() -> Self {
        Self {
            new: Vec::new(),
            rounds: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            last_round: ReadContext::default(),
        }
    }
}

impl<R> Reads<R> {
    /// Adds a read that a quorum must confirm. It then waits until the index that the round returns and `after` are
    /// both applied.
    #[inline(always)]
    pub fn ask(&mut self, read: R, after: Index) {
        self.add(read, after, true);
    }

    /// Adds a read that waits only until a quorum has confirmed the leadership. The host must know that no unapplied entry
    /// changes its answer.
    pub fn ask_for_leadership(&mut self, read: R) {
        self.add(read, Index(0), false);
    }

    #[inline(always)]
    fn add(&mut self, read: R, after: Index, follows_commit: bool) {
        self.new.push(Unconfirmed {
            read,
            after,
            follows_commit,
            came_after: self.last_round,
        });
    }

    /// Adds a read that needs no round. It waits until `index` is applied.
    #[inline(always)]
    pub fn wait_for(&mut self, index: Index, read: R) {
        self.confirmed.entry(index).or_default().push(read);
    }

    /// Lets the chosen reads wait for no more than `index`. It affects only reads that need no round any more.
    pub fn shorten_waits(&mut self, index: Index, which: impl Fn(&R) -> bool) {
        for (later, mut reads) in self.confirmed.split_off(&index.next()) {
            for read in reads.extract_if(.., |read| which(read)) {
                self.wait_for(index, read);
            }
            if !reads.is_empty() {
                self.confirmed.insert(later, reads);
            }
        }
    }

    /// Takes reads that can be answered once `applied` is applied. Call it until it returns `None`, because answering a
    /// read may add others.
    pub fn take_ready(&mut self, applied: Index) -> Option<Vec<R>> {
        let first = self.confirmed.first_entry()?;
        (*first.key() <= applied).then(|| first.remove())
    }

    /// Whether any confirmed read is left for [`Self::take_ready`].
    #[must_use]
    pub fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Whether no read waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.awaits_round() && self.confirmed.is_empty()
    }

    /// Whether `is_such` holds for every read that waits.
    pub fn are_all(&self, is_such: impl Fn(&R) -> bool) -> bool {
        let unconfirmed = self.new.iter().chain(self.rounds.values().flatten());
        let confirmed = self.confirmed.values().flatten();
        unconfirmed
            .map(|waiting| &waiting.read)
            .chain(confirmed)
            .all(is_such)
    }

    /// Whether reads wait for a quorum to confirm them.
    #[must_use]
    pub fn awaits_round(&self) -> bool {
        !(self.new.is_empty() && self.rounds.is_empty())
    }

    /// Takes the reads that are late, wherever they wait. `is_late` may give a read more time instead.
    pub fn take_late(&mut self, mut is_late: impl FnMut(&mut R) -> bool) -> Vec<R> {
        let mut late = Vec::new();
        for reads in self.rounds.values_mut().chain([&mut self.new]) {
            let some = reads.extract_if(.., |waiting| is_late(&mut waiting.read));
            late.extend(some.map(|waiting| waiting.read));
        }
        self.rounds.retain(|_, reads| !reads.is_empty());
        self.confirmed.retain(|_, reads| {
            late.extend(reads.extract_if(.., |read| is_late(read)));
            !reads.is_empty()
        });
        late
    }

    /// Takes all reads, even those that wait only for an index: no quorum may have confirmed them.
    pub fn take_all(&mut self) -> Vec<R> {
        let rounds = std::mem::take(&mut self.rounds).into_values().flatten();
        let unconfirmed = std::mem::take(&mut self.new).into_iter().chain(rounds);
        let confirmed = std::mem::take(&mut self.confirmed).into_values().flatten();
        unconfirmed.map(|waiting| waiting.read).chain(confirmed).collect()
    }

    /// Moves the reads of `round` and of earlier rounds to the next one, because the response may have been lost.
    pub fn ask_again(&mut self, round: ReadContext) {
        while let Some(first) = self.rounds.first_entry()
            && *first.key() <= round
        {
            self.new.append(&mut first.remove());
        }
    }

    /// Starts a round for the reads that came since the last one, if there are any.
    pub(crate) fn start_round(&mut self, rounds: &mut Rounds) -> Option<ReadContext> {
        if self.new.is_empty() {
            return None;
        }
        self.last_round = rounds.begin();
        self.rounds.insert(self.last_round, std::mem::take(&mut self.new));
        Some(self.last_round)
    }

    /// Handles a round that a quorum has confirmed.
    pub(crate) fn confirm(&mut self, own: ReplicaId, state: ReadState) {
        for waiting in self.rounds.remove(&state.context).unwrap_or_default() {
            assert!(
                state.context > waiting.came_after,
                "member {own}: round {:?} confirms a read that came after {:?} began (R1)",
                state.context,
                waiting.came_after
            );
            let index = match waiting.follows_commit {
                true => state.index.max(waiting.after),
                false => waiting.after,
            };
            self.wait_for(index, waiting.read);
        }
    }
}

#[cfg(test)]
mod tests;
