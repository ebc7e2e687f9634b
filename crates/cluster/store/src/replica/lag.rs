//! Whether replicas keep up with their shard's log: the followers as their leader sees them, and this replica after a start.
//!
//! Both are measured in rounds, as for a new server in section 4.2.1 of the Raft thesis. A round ends when the replica has
//! what was committed as the round began. So the measure is a time, which does not depend on the rate or size of writes.
//!
//! Codes such as Z1 name rules in `docs/internals/rules.md`.

use quorate_member::Member;
use quorate_raft::{Index, MessageBody, ProgressState, ProgressView, ReplicaId, Term};
use quorate_storage::StoreId;

/// Election timeouts within which a round must end for a replica to count as current.
const QUICK_TIMEOUTS: u32 = 2;
/// Election timeouts after which an unfinished round marks a follower as behind. The gap between the two limits keeps a
/// follower under load from flapping.
const LATE_TIMEOUTS: u32 = 6;

#[derive(Clone, Copy, Debug)]
struct Round {
    /// The commit index when the round began.
    goal: Index,
    ticks: u32,
}

impl Round {
    fn up_to(goal: Index) -> Self {
        Self { goal, ticks: 0 }
    }

    fn is_within(self, timeouts: u32, election_ticks: u32) -> bool {
        self.ticks <= timeouts.saturating_mul(election_ticks)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pace {
    /// A voter in its first round with a new leader. Otherwise each election would be reported as a loss of replicas.
    Unknown,
    Current,
    Behind,
}

#[derive(Debug)]
pub(super) struct Follower {
    id: ReplicaId,
    round: Round,
    pace: Pace,
}

impl Follower {
    pub(super) fn is_behind(&self) -> bool {
        self.pace == Pace::Behind
    }

    pub(super) fn is_current(&self) -> bool {
        self.pace == Pace::Current
    }

    /// Whether the follower counts as current, and its present round is not slow either.
    pub(super) fn keeps_up(&self, election_ticks: u32) -> bool {
        self.is_current() && self.round.is_within(QUICK_TIMEOUTS, election_ticks)
    }

    fn tick(&mut self, progress: ProgressView, is_connected: bool, commit: Index, election_ticks: u32) {
        self.round.ticks = self.round.ticks.saturating_add(1);
        let is_quick = self.round.is_within(QUICK_TIMEOUTS, election_ticks);
        // The match index alone says nothing about an idle shard: it stays when the follower loses its log or falls silent.
        let answers = progress.state == ProgressState::Replicate && progress.recent_active;
        if !is_connected || progress.state == ProgressState::Snapshot {
            (self.pace, self.round) = (Pace::Behind, Round::up_to(commit));
        } else if answers && progress.matched >= self.round.goal {
            if is_quick {
                self.pace = Pace::Current;
            }
            self.round = Round::up_to(commit);
        } else if self.pace == Pace::Unknown && !is_quick
            || !self.round.is_within(LATE_TIMEOUTS, election_ticks)
        {
            self.pace = Pace::Behind;
        }
    }
}

/// How far this replica has come since it was opened, or since its last snapshot.
#[derive(Clone, Copy, Default, Debug)]
enum CatchUp {
    /// No leader has sent an append. Heartbeats do not tell how far the leader is, because their commit index is limited to
    /// what the follower has. A follower that waits for a snapshot gets nothing else.
    #[default]
    AwaitsAppend,
    /// A snapshot was installed. Any further entries of the leader arrive before a heartbeat that covers the snapshot.
    AfterSnapshot,
    /// `commit` is the newest commit index that a leader has sent.
    Applying {
        commit: Index,
        round: Round,
    },
    Done,
}

/// A replica's own lag and, while it leads, that of its followers.
#[derive(Default, Debug)]
pub(crate) struct Lag {
    own: CatchUp,
    /// The term of the leadership to which `followers` belongs.
    term: Term,
    followers: Vec<Follower>,
}

/// The replica's own lag.
impl Lag {
    /// Whether the replica has reached its leader's commit index since it was opened, and since its last snapshot.
    #[inline]
    pub(crate) fn has_caught_up(&self) -> bool {
        matches!(self.own, CatchUp::Done)
    }

    /// Called for a leader that has applied an entry of its term, and for a replica that starts to hibernate (Z1).
    pub(super) fn set_caught_up(&mut self) {
        self.own = CatchUp::Done;
    }

    pub(super) fn snapshot_installed(&mut self) {
        self.own = CatchUp::AfterSnapshot;
    }

    /// Records the commit index in a leader's message. Called only until the replica has caught up.
    pub(super) fn hear_leader(&mut self, body: &MessageBody, applied: Index) {
        let (commit, round) = match (body, self.own) {
            (MessageBody::Append { commit, .. }, CatchUp::Applying { round, .. }) => (*commit, round),
            (MessageBody::Append { commit, .. }, _) => (*commit, Round::up_to(*commit)),
            (MessageBody::Heartbeat { commit, .. }, CatchUp::AfterSnapshot) if *commit >= applied => {
                (*commit, Round::up_to(*commit))
            }
            _ => return,
        };
        self.own = CatchUp::Applying { commit, round };
    }

    pub(super) fn follower_tick(&mut self, applied: Index, election_ticks: u32) {
        self.followers.clear();
        let CatchUp::Applying { commit, round } = &mut self.own else {
            return;
        };
        round.ticks = round.ticks.saturating_add(1);
        let has_ended = applied >= round.goal;
        if applied >= *commit || has_ended && round.is_within(QUICK_TIMEOUTS, election_ticks) {
            self.own = CatchUp::Done;
        } else if has_ended {
            *round = Round::up_to(*commit);
        }
    }
}

/// The followers' lag, as their leader sees it.
impl Lag {
    /// Advances each follower's round. `others` are the other members with their stores.
    pub(super) fn leader_tick<R>(
        &mut self,
        raft: &Member<R>,
        others: impl Iterator<Item = (ReplicaId, StoreId)>,
        is_connected: impl Fn(StoreId) -> bool,
        election_ticks: u32,
    ) {
        if std::mem::replace(&mut self.term, raft.term()) != raft.term() {
            self.followers.clear();
        }
        let followers = &mut self.followers;
        followers.retain(|follower| raft.progress(follower.id).is_some());
        for (id, store) in others {
            let Some(progress) = raft.progress(id) else {
                continue;
            };
            let known = followers.iter().position(|follower| follower.id == id);
            let at = known.unwrap_or_else(|| {
                followers.push(Follower {
                    id,
                    round: Round::up_to(raft.commit()),
                    pace: if progress.is_learner {
                        Pace::Behind
                    } else {
                        Pace::Unknown
                    },
                });
                followers.len() - 1
            });
            followers[at].tick(progress, is_connected(store), raft.commit(), election_ticks);
        }
    }

    /// `None` until the leader of `term` has had a tick with this follower.
    pub(super) fn follower(&self, term: Term, id: ReplicaId) -> Option<&Follower> {
        let mut followers = self.followers.iter();
        followers.find(|follower| self.term == term && follower.id == id)
    }
}
