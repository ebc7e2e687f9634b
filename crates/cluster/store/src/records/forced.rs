//! The persistent state of a forced recovery, in which one surviving replica becomes the only member of a shard that
//! lost its majority. `repair/recovery.rs` describes the procedure.

use bytes::{Buf, BufMut, Bytes};
use quorate_proto::{MergeState, RUNS_MAX, Recovery};
use quorate_raft::{ConfState, HardState, Index, Term};
use quorate_storage::engine::{EngineError, View};
use quorate_storage::{ShardId, StoreId};

use super::descriptor::{Descriptor, damaged, key_of, members_only};

const MARK_PREFIX: u8 = b'f';
const MARK_FORMAT: u8 = 1;

/// What a replica must remember after it became the only member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Forced {
    /// The replica campaigns in a term above this one.
    pub(crate) term: Term,
    /// Membership changes up to this index are ignored, because they were made for the former members.
    pub(crate) through: Index,
}

impl Forced {
    pub(crate) fn record(self, shard: ShardId) -> (Bytes, Option<Bytes>) {
        let mut out = vec![MARK_FORMAT];
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.through.0);
        (key_of(MARK_PREFIX, shard.0), Some(out.into()))
    }

    /// The batch change that deletes the record.
    pub(crate) fn removed(shard: ShardId) -> (Bytes, Option<Bytes>) {
        (key_of(MARK_PREFIX, shard.0), None)
    }

    pub(crate) fn load(view: &dyn View, shard: ShardId) -> Result<Option<Self>, EngineError> {
        let Some(mut value) = view.get(&key_of(MARK_PREFIX, shard.0))? else {
            return Ok(None);
        };
        if value.len() != 17 || value.get_u8() != MARK_FORMAT {
            return Err(damaged("recovery mark"));
        }
        Ok(Some(Self {
            term: Term(value.get_u64_le()),
            through: Index(value.get_u64_le()),
        }))
    }

    /// Raises a hard state above all terms in which the lost members may have committed something.
    pub(crate) fn raise(self, state: HardState) -> HardState {
        if state.term >= self.term {
            return state;
        }
        HardState {
            term: self.term,
            vote: None,
            ..state
        }
    }
}

/// The descriptor of a replica that becomes the only member.
pub(crate) fn sole_member(before: &Descriptor, own: StoreId, recovery: &Recovery) -> Descriptor {
    let last_replica = recovery.last_replica.max(before.membership.last_replica);
    let mut membership = members_only(vec![(before.replica, own)]);
    membership.last_replica = last_replica.max(before.replica);
    Descriptor {
        conf_state: ConfState {
            voters: vec![before.replica],
            ..ConfState::default()
        },
        membership,
        epoch: recovery.epoch,
        span: before.span.ending_at(recovery.span.end()),
        is_shared: before.is_shared || recovery.span.end() < before.span.end(),
        // The other replicas will never be ready for the merge.
        merge_state: MergeState {
            frozen: None,
            ..before.merge_state.clone()
        },
        ..before.clone()
    }
}

/// Run-length encodes the terms of a log: returns the first `(index, term)` of each term, starting at `from`. Keeps
/// only the newest [`RUNS_MAX`].
pub(crate) fn runs(log: impl DoubleEndedIterator<Item = (Index, Term)>, from: Index) -> Vec<(Index, Term)> {
    let mut runs: Vec<(Index, Term)> = Vec::new();
    for (index, term) in log.rev() {
        let count = runs.len();
        match runs.last_mut() {
            Some(run) if run.1 == term => run.0 = index,
            _ if count == RUNS_MAX => break,
            _ => runs.push((index, term)),
        }
        if index <= from {
            break;
        }
    }
    runs.reverse();
    runs
}

#[cfg(test)]
mod tests {
    use quorate_raft::ReplicaId;

    use super::*;

    #[test]
    fn runs_begin_where_terms_do_from_the_committed_one_on() {
        let log = |terms: &[u64]| {
            let log: Vec<(Index, Term)> = (5..).map(Index).zip(terms.iter().copied().map(Term)).collect();
            log.into_iter()
        };
        let told = |terms: &[u64], from| {
            let found = runs(log(terms), Index(from));
            found
                .into_iter()
                .map(|(index, term)| (index.0, term.0))
                .collect::<Vec<_>>()
        };
        assert_eq!(told(&[2, 2, 2, 4, 4, 7], 6), [(6, 2), (8, 4), (10, 7)]);
        assert_eq!(told(&[2, 2, 2, 4, 4, 7], 9), [(9, 4), (10, 7)]);
        assert_eq!(told(&[2, 2, 2, 4, 4, 7], 10), [(10, 7)]);
        assert_eq!(told(&[2], 5), [(5, 2)], "the base alone");
        let many: Vec<u64> = (1..100).collect();
        assert_eq!(told(&many, 5).len(), RUNS_MAX);
        assert_eq!(told(&many, 5).last(), Some(&(103, 99)));
    }

    #[test]
    fn a_later_term_is_kept_with_its_vote() {
        let forced = Forced {
            term: Term(100),
            through: Index(7),
        };
        let state = |term, vote| HardState {
            term: Term(term),
            vote,
            commit: Index(3),
        };
        assert_eq!(forced.raise(state(4, Some(ReplicaId(2)))), state(100, None));
        let later = state(101, Some(ReplicaId(1)));
        assert_eq!(forced.raise(later), later);
    }
}
