//! The oracles: safety invariants that are checked after every step, one per file. Each oracle is told only what
//! changed, so a check costs about as much as the step. `observe` feeds them from the cluster.
//!
//! | property | paper | file |
//! | --- | --- | --- |
//! | one vote per term, remembered | Raft 5.2 | `votes` |
//! | no vote during a rebuild, or right after a start | P3, L2 | `abstention` |
//! | a replica that lacks what it acknowledged is quarantined | P3 | `lost_entries` |
//! | election safety | Raft 5.2 | `election_safety` |
//! | leader append-only | Raft 5.3 | `append_only` |
//! | a leader commits by counting in its own term | Raft 5.4.2 | `commit_rule` |
//! | log matching | Raft 5.3 | `log_matching` |
//! | leader completeness | Raft 5.4 | `leader_completeness` |
//! | state machine safety | Raft 5.4.3 | `state_machine` |
//! | the rows of collections and databases fit together | | `structure` |
//! | each search index equals one that is built anew | | `indexes` |
//! | the counts of keys are those of a scan | | `key_counts` |
//! | a shard's time never goes back | T1 | `shard_time` |
//! | one lease at a time, and none before the term's first entry | rules L | `leases` |
//! | no lease while a split is under way | L3 | `split_lease` |
//! | what was vouched for survives | rules P | `durability` |
//! | every slot is in exactly one shard | | `ranges`, and by each store's routes `coverage` |
//! | all replicas of a merged shard are frozen | F2 | `merges` |
//! | members are who they are said to be | rules M | `members` |
//! | configs are numbered, whole and balanced | | `configs` |
//! | a node gets and stores only what its release knows | G1, G2 | `releases` |
//! | the log stays within its bounds | | `log_bounds` |
//! | the schedulers make no shard less safe | | `tolerance` |
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

mod abstention;
mod append_only;
mod commit_rule;
mod configs;
pub(crate) mod coverage;
mod durability;
mod election_safety;
mod indexes;
mod key_counts;
mod leader_completeness;
mod leases;
pub(crate) mod log_bounds;
mod log_matching;
mod lost_entries;
mod members;
mod merges;
mod mirror;
mod observe;
mod ranges;
mod releases;
mod shard_maps;
mod shard_time;
mod split_lease;
mod state_machine;
mod structure;
mod tolerance;
mod votes;

use quorate_proto::PeerMessage;
use quorate_raft::{Entry, Index, MessageBody, Payload, ReplicaId, Role, Term};
use quorate_storage::ShardId;
use quorate_storage::log::LogOp;
use quorate_store::{Bootstrap, ReplicaStatus, ShardRoute};

use crate::cluster::Cluster;
use crate::violation::Violation;

use abstention::Abstention;
use append_only::AppendOnly;
use commit_rule::check_commit;
use configs::Configs;
use durability::Durable;
use election_safety::ElectionSafety;
use leader_completeness::LeaderCompleteness;
use leases::Leases;
use log_bounds::LogBounds;
use log_matching::LogMatching;
use lost_entries::LostEntries;
use members::Members;
use merges::Merges;
use mirror::{At, Mirror, Mirrors, hash_of};
pub(crate) use ranges::Ranges;
use shard_maps::ShardMaps;
use shard_time::ShardTime;
use split_lease::SplitLease;
use state_machine::StateMachine;
use tolerance::Tolerance;
use votes::Votes;

/// All oracles, and the copies of the logs that they share.
#[derive(Default)]
pub(crate) struct Oracles {
    mirrors: Mirrors,
    votes: Votes,
    abstention: Abstention,
    election_safety: ElectionSafety,
    append_only: AppendOnly,
    log_matching: LogMatching,
    leader_completeness: LeaderCompleteness,
    pub(crate) state_machine: StateMachine,
    shard_time: ShardTime,
    leases: Leases,
    durability: Durable,
    lost_entries: LostEntries,
    log_bounds: LogBounds,
    members: Members,
    merges: Merges,
    pub(crate) configs: Configs,
    pub(crate) ranges: Ranges,
    split_lease: SplitLease,
    pub(crate) tolerance: Tolerance,
    shard_maps: ShardMaps,
}

impl Oracles {
    pub(crate) fn new(bootstrap: &Bootstrap, routes: &[ShardRoute]) -> Self {
        let mut oracles = Self::default();
        oracles.configs.begins(bootstrap);
        for route in routes {
            oracles.ranges.begins(route.shard, 1, &route.span);
        }
        oracles
    }

    /// The highest committed entry that a replica has acknowledged.
    fn acknowledged_and_committed(&self, at: At) -> Index {
        let Some(mirror) = self.mirrors.get(at) else {
            return Index(0);
        };
        let is_committed = |index: &Index| {
            let committed = self.leader_completeness.committed(at.1, *index);
            *index <= mirror.base() || committed.is_some() && committed == mirror.get(*index)
        };
        let mut acknowledged = (0..=self.durability.acknowledged_index(at).0).rev().map(Index);
        acknowledged.find(is_committed).unwrap_or_default()
    }

    /// Checks the log and vote that a process recovered at startup.
    fn found<'a>(
        &mut self,
        at: At,
        status: &ReplicaStatus,
        vote: (Term, Option<ReplicaId>),
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result<(), Violation> {
        self.lost_entries
            .seen(at, status.replica, status.last, status.rebuild.is_some())?;
        let base_term = self
            .leader_completeness
            .committed(at.1, status.log_base)
            .map(|(term, _)| term);
        let found = Mirror::new(status.log_base, base_term, entries);
        if status.rebuild.is_some() {
            // The replica knows that it lost data. Only its future acknowledgements and votes count.
            self.durability.forget(at);
            self.votes.forget(at.1, status.replica);
        } else if let Some(before) = self.mirrors.get(at) {
            self.durability.restarted(at, before, &found)?;
            self.votes.restarted(at.1, status.replica, vote)?;
        }
        self.append_only.restarted(at);
        self.leases.restarted(at);
        for (index, term, hash) in found.iter() {
            self.log_matching
                .stored(at.1, index, term, hash, found.term(index.prev()))?;
        }
        self.mirrors.put(at, found);
        Ok(())
    }

    /// Checks a log operation of an event-loop turn. Called before the turn's [`Oracles::status`].
    pub(crate) fn logged(&mut self, node: usize, op: &LogOp) -> Result<(), Violation> {
        match op {
            LogOp::Append { shard, entries } => {
                let at = (node, *shard);
                let Some(first) = entries.first() else {
                    return Ok(());
                };
                self.split_lease.appended(at, entries);
                let mirror = self.mirrors.entry(at);
                self.append_only.appended(at, first.index, mirror.last());
                self.durability.appended(at, first.index);
                mirror.append(entries);
                for entry in entries {
                    let prev = mirror.term(entry.index.prev());
                    self.log_matching
                        .stored(*shard, entry.index, entry.term, hash_of(entry), prev)?;
                }
            }
            LogOp::Reset { shard, index, term } => {
                let at = (node, *shard);
                self.append_only.reset(at);
                let mirror = self.mirrors.entry(at);
                self.durability.reset(at, mirror, (*index, *term));
                mirror.reset(*index, Some(*term));
            }
            LogOp::Compact { shard, index, term } => {
                self.mirrors.entry((node, *shard)).compact(*index, *term)
            }
            LogOp::Tombstone { shard, replica } => self.members.erased((node, *shard), *replica),
            LogOp::HardState { .. } => {}
        }
        Ok(())
    }

    /// Checks a message that a turn sent. Called before the turn's [`Oracles::logged`], because an acknowledgement
    /// covers entries that were logged in an earlier turn.
    pub(crate) fn sent(&mut self, node: usize, message: &PeerMessage) -> Result<(), Violation> {
        let PeerMessage::Raft(envelope) = message else {
            return Ok(());
        };
        let (shard, message) = (envelope.shard, &envelope.message);
        match message.body {
            MessageBody::VoteResponse { reject: false } => {
                self.votes.cast(shard, message.from, message.term, message.to)
            }
            MessageBody::AppendResponse { index, reject: None } => {
                // A response of an earlier term refers to entries that may have been replaced since.
                if let Some(mirror) = self
                    .mirrors
                    .get((node, shard))
                    .filter(|m| m.seen_term == message.term)
                {
                    self.durability
                        .acknowledged_up_to((node, shard), index.min(mirror.last()));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// For unsafe recovery (docs/adr/0006): a shard that lost its majority continues from this replica's log. Committed
    /// entries that the log lacks are treated as never committed. Returns their indexes.
    pub(crate) fn give_up(&mut self, at: At) -> Vec<Index> {
        let nothing = Mirror::default();
        let log = self.mirrors.get(at).unwrap_or(&nothing);
        let given_up = self.leader_completeness.give_up(at.1, log);
        self.state_machine.forget_contents(at.1);
        if let Some(first) = given_up.first() {
            self.state_machine.give_up(at.1, *first);
            self.shard_time.give_up(at.1);
        }
        given_up
    }

    /// Like [`Oracles::give_up`], for a shard that continues with no entries at all.
    pub(crate) fn give_up_all(&mut self, shard: ShardId) {
        self.leader_completeness.give_up(shard, &Mirror::default());
        self.state_machine.give_up(shard, Index(0));
        self.shard_time.give_up(shard);
    }

    /// Forgets a replica that was erased, or whose creation was undone by a crash.
    pub(crate) fn gone(&mut self, at: At) {
        self.mirrors.remove(at);
        self.durability.forget(at);
        self.append_only.restarted(at);
        self.leases.restarted(at);
        self.election_safety.gone(at);
        self.log_bounds.gone(at);
        self.split_lease.gone(at);
    }

    /// Checks an applied entry. Returns whether this is the first replica to apply it.
    fn applied(&mut self, cluster: &Cluster, at: At, entry: &Entry) -> Result<bool, Violation> {
        if let Payload::ConfChange(change) = &entry.payload {
            let mirrors = &self.mirrors;
            // Disk damage may destroy the state between the proposal of a change and its commit.
            let has_state = |node: usize, replica| {
                let mirror = mirrors.get((node, at.1));
                mirror.is_some_and(|mirror| mirror.last() > Index(0))
                    || cluster.nodes[node].damage.is_unsound(at.1, replica)
            };
            self.members.applied(at.1, entry.index, change, has_state)?;
        }
        let hash = hash_of(entry);
        let is_first = self.state_machine.applied(at, entry.index, entry.term, hash)?;
        self.committed(at, entry.index, entry.term, hash, None)?;
        Ok(is_first)
    }

    fn committed(
        &mut self,
        at: At,
        index: Index,
        term: Term,
        hash: u64,
        in_term: Option<Term>,
    ) -> Result<(), Violation> {
        self.leader_completeness
            .commit(at.1, index, term, hash, in_term)?;
        let in_term = self.leader_completeness.committed_in(at.1, index);
        // The current leaders must have the entry as well.
        for (node, lead_term) in self.election_safety.leading(at.1) {
            if let Some(mirror) = self
                .mirrors
                .get((node, at.1))
                .filter(|_| in_term.is_some_and(|t| lead_term >= t))
            {
                self.leader_completeness
                    .leads((node, at.1), lead_term, mirror, index)?;
            }
        }
        Ok(())
    }

    /// Checks a replica's status after a turn. `before` is its previous status in the same process.
    pub(crate) fn status(
        &mut self,
        node: usize,
        before: Option<&ReplicaStatus>,
        status: &ReplicaStatus,
    ) -> Result<(), Violation> {
        let at = (node, status.shard);
        self.members.seen(at, status.replica)?;
        self.lost_entries
            .seen(at, status.replica, status.last, status.rebuild.is_some())?;
        self.split_lease.seen(at, status)?;
        self.mirrors.entry(at).seen_term = status.term;
        if status.lease {
            Leases::check_begun(at, status.term, self.mirrors.entry(at).term(status.applied))?;
        }
        let leads = status.role == Role::Leader;
        let led = before.is_some_and(|before| before.role == Role::Leader && before.term == status.term);
        self.append_only.ended(at, status.term, leads && led)?;
        if leads && led && before.is_some_and(|before| before.commit < status.commit) {
            let entry_term = self.mirrors.entry(at).term(status.commit);
            check_commit(at, status.term, status.commit, entry_term)?;
        }
        let known = before.map_or(Index(0), |before| before.commit);
        if status.commit > known && !status.installing {
            let mirror = self.mirrors.entry(at);
            let from = known.max(mirror.base()).next();
            let newly: Vec<_> = mirror.range(from, status.commit).collect();
            for (index, term, hash) in newly {
                self.committed(at, index, term, hash, Some(status.term))?;
            }
        }
        if leads && !led {
            // A candidate's vote for itself only counts once it is durable. Winning proves that, but requesting votes
            // does not.
            self.votes
                .cast(status.shard, status.replica, status.term, status.replica)?;
        }
        self.election_safety
            .seen(at, status.replica, status.term, leads)?;
        if leads && !led {
            let newest = self.leader_completeness.newest(status.shard);
            let mirror = self.mirrors.entry(at);
            self.leader_completeness.leads(at, status.term, mirror, newest)?;
        }
        Ok(())
    }

    /// Elections won so far.
    pub(crate) fn elections(&self) -> u64 {
        self.election_safety.count()
    }

    /// Forgets the volatile state of a process that ended.
    pub(crate) fn stopped(&mut self, node: usize) {
        self.election_safety.stopped(node);
        self.leases.stopped(node);
        self.log_bounds.excused(node);
        self.shard_maps.leads(node, None, 0);
    }
}
