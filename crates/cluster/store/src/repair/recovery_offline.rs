//! Forced recovery on the files of a stopped store. It lets a shard that has lost its majority for good continue with one
//! replica, which may lose acknowledged writes. It is needed when the controller (the shard that manages the cluster) has
//! itself lost its majority, and so cannot order the online recovery of `recovery` (docs/adr/0006).
//!
//! Only the engine is changed, in one batch. The next start finds the recovery mark (`Forced`) there, which has the term
//! above which the replica campaigns; the log needs no change.

use quorate_proto::{Epoch, RECOVERY_STRIDE, Recovery, UnsplittableSet};
use quorate_raft::{Entry, Index, Payload, ReplicaId, Term};
use quorate_storage::engine::{View, WriteBatch};
use quorate_storage::{ShardId, StoreId};

use crate::model::Models;
use crate::model::databases::give_up;
use crate::records::forced::{Forced, runs, sole_member};
use crate::repair::inspect::ShardReport;
use crate::repair::recovery::forcing_batch;

/// The Raft state of a stopped replica, used to choose the best survivor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The replica.
    pub replica: ReplicaId,
    /// The voters, as far as it has applied.
    pub voters: Vec<(ReplicaId, StoreId)>,
    /// The shard's epoch (the counts of its changes of members and of range), as far as it has applied.
    pub epoch: Epoch,
    /// Its term.
    pub term: Term,
    /// The index up to which the engine has applied entries.
    pub applied: Index,
    /// The highest index that is known to be committed.
    pub commit: Index,
    /// The last entry of its log.
    pub last: (Index, Term),
    /// The first index of each term in the log, from `commit` on.
    runs: Vec<(Index, Term)>,
}

impl Standing {
    /// Extracts the state from a report.
    ///
    /// # Errors
    /// The reason why the shard cannot continue with this replica.
    pub fn of(report: &ShardReport) -> Result<Self, &'static str> {
        let state = report
            .state
            .as_ref()
            .ok_or("it is missing from the state engine")?;
        let log = report.log.as_ref().ok_or("its log is lost")?;
        if log.quarantined || state.rebuilt_from.is_some() {
            return Err("its log was damaged");
        }
        let (descriptor, applied) = (&state.descriptor, state.applied);
        if applied.index == Index(0) {
            return Err("it never received the shard's data");
        }
        if log.base.0 > applied.index {
            return Err("its state engine has lost durable data");
        }
        let is_unapplied_split = |entry: &Entry| {
            entry.index > applied.index
                && matches!(&entry.payload, Payload::Normal(data) if quorate_proto::is_split(data))
        };
        // The forced configuration would invalidate the split. If another replica has applied it, the child's slots
        // would belong to two shards.
        if log.entries.iter().any(is_unapplied_split) {
            return Err("its log holds a split that its engine has not applied");
        }
        let entries = log.entries.iter().map(|entry| (entry.index, entry.term));
        let all = std::iter::once(log.base).chain(entries);
        let own_end = log
            .entries
            .last()
            .map_or(log.base, |entry| (entry.index, entry.term));
        // If a snapshot was installed but the log not yet reset, the log ends before the applied position.
        let last = own_end.max((applied.index, applied.term));
        let commit = log.hard_state.commit.max(applied.index).min(last.0);
        let voters = descriptor.conf_state.voters.iter();
        Ok(Self {
            replica: descriptor.replica,
            voters: voters
                .filter_map(|id| descriptor.store_of(*id).map(|store| (*id, store)))
                .collect(),
            epoch: descriptor.epoch,
            term: log.hard_state.term.max(applied.term),
            applied: applied.index,
            commit,
            last,
            runs: runs(all.collect::<Vec<_>>().into_iter(), commit),
        })
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let run = self.runs.iter().rev().find(|(first, _)| *first <= index);
        run.filter(|_| index <= self.last.0).map(|(_, term)| *term)
    }
}

/// Chooses the replica to continue with: the one with the most up-to-date log, among those that contain every entry
/// known to be committed. Returns its position in `standings`, or `None` if no log qualifies.
#[must_use]
pub fn best(standings: &[Standing]) -> Option<usize> {
    let most = standings.iter().max_by_key(|of| of.commit)?;
    let term = most.term_at(most.commit);
    let has_history =
        |of: &Standing| of.commit == most.commit || term.is_some() && of.term_at(most.commit) == term;
    let mut sound: Vec<usize> = (0..standings.len())
        .filter(|at| has_history(&standings[*at]))
        .collect();
    sound.sort_by_key(|at| {
        let of = &standings[*at];
        (of.last.1, of.last.0, std::cmp::Reverse(of.replica))
    });
    sound.pop()
}

/// The batch that makes a replica the only member, with an epoch, a term and replica ids above all that any of `others`
/// knows. The caller makes it durable. Doing it again raises them further, and does no harm. `view` is the replica's
/// engine, and `dedicated` is what [`own_shards`] finds in all directories.
///
/// # Errors
/// As [`Standing::of`], or the engine cannot be read.
pub fn force(
    models: Models,
    view: &dyn View,
    report: &ShardReport,
    own: StoreId,
    others: &[Standing],
    dedicated: UnsplittableSet,
) -> Result<WriteBatch, &'static str> {
    let standing = Standing::of(report)?;
    let state = report
        .state
        .as_ref()
        .ok_or("it is missing from the state engine")?;
    let descriptor = &state.descriptor;
    let all = || others.iter().chain([&standing]);
    // The stride is more than the lost replicas can have added unseen.
    let most = |of: &dyn Fn(&Standing) -> u64| all().map(of).max().unwrap_or_default() + RECOVERY_STRIDE;
    let recovery = Recovery {
        shard: report.shard,
        replica: descriptor.replica,
        store: own,
        span: descriptor.span.clone(),
        epoch: Epoch {
            conf_ver: most(&|of| of.epoch.conf_ver),
            version: most(&|of| of.epoch.version),
        },
        term: Term(most(&|of| of.term.0)),
        last_replica: ReplicaId(most(&|of| {
            let ids = of.voters.iter().map(|(id, _)| id.0);
            ids.chain([of.replica.0]).max().unwrap_or_default()
        })),
        left: None,
    };
    let forced = Forced {
        term: recovery.term,
        through: standing.last.0,
    };
    let mut descriptor = sole_member(descriptor, own, &recovery);
    let given_up = give_up(models, view, &descriptor, dedicated).map_err(|_| "its rows cannot be read")?;
    Ok(forcing_batch(&mut descriptor, forced, given_up))
}

/// The key spaces that are never divided, such as Redis's databases 1 to 15, and have a shard of their own among these
/// replicas.
pub fn own_shards<'a>(reports: impl Iterator<Item = &'a ShardReport>) -> UnsplittableSet {
    let unsplittables = reports.filter_map(|report| report.state.as_ref()?.descriptor.span.as_unsplittable());
    unsplittables.fold(UnsplittableSet::NONE, UnsplittableSet::with)
}

/// The shards that have voters on other stores.
pub fn with_remote_voters(reports: &[ShardReport], own: StoreId) -> impl Iterator<Item = ShardId> + '_ {
    let is_short = move |report: &&ShardReport| {
        let state = report.state.as_ref();
        state.is_some_and(|state| {
            let voters = &state.descriptor.conf_state.voters;
            voters
                .iter()
                .any(|id| state.descriptor.store_of(*id) != Some(own))
        })
    };
    reports.iter().filter(is_short).map(|report| report.shard)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(replica: u64, commit: u64, log: &[u64]) -> Standing {
        let entries: Vec<(Index, Term)> = (1..).map(Index).zip(log.iter().copied().map(Term)).collect();
        let last = entries[entries.len() - 1];
        Standing {
            replica: ReplicaId(replica),
            voters: Vec::new(),
            epoch: Epoch::default(),
            term: last.1,
            applied: Index(commit),
            commit: Index(commit),
            last,
            runs: runs(entries.into_iter(), Index(commit)),
        }
    }

    #[test]
    fn the_most_advanced_that_has_what_is_committed_goes_on() {
        let behind = standing(1, 3, &[1, 1, 1]);
        let ahead = standing(2, 2, &[1, 1, 1, 2, 2]);
        assert_eq!(
            best(&[behind.clone(), ahead]),
            Some(1),
            "a longer log of a later term"
        );
        // Replica 2 was partitioned in term 4. It has its own entry at an index where the leader of term 5 committed
        // one of term 3.
        let cut_off = standing(2, 1, &[1, 4, 4]);
        let committed = standing(1, 2, &[1, 3]);
        assert_eq!(
            best(&[cut_off, committed]),
            Some(1),
            "the committed entry is not in the other"
        );
        assert_eq!(best(&[]), None);
        assert_eq!(
            best(&[behind.clone(), standing(2, 3, &[1, 1, 1])]),
            Some(0),
            "the lower id of equals"
        );
    }
}
