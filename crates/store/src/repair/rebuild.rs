//! Rebuilds a quarantined replica from its peers, under its own id (P3, docs/adr/0004).
//!
//! If the log is damaged below a synced offset, it may have lost entries that the replica acknowledged, and votes that
//! it gave. If the engine has lost what it had made durable, it has a gap that the log does not fill. The replica does
//! not vote, campaign or acknowledge until that cannot do harm any more:
//!
//! 1. It asks every other voter for its term. Let `lost_term` be the highest one, its own included. The replica's votes
//!    and acknowledgements can only count in terms up to `lost_term`, now and later.
//! 2. It makes `lost_term` durable in the engine. Then it starts its log over behind what the engine has applied, in
//!    term `lost_term + 1` and without a vote. Leaders of older terms can no longer count it.
//! 3. It follows leaders of newer terms, and acknowledges their entries. They were elected without it, so they have
//!    everything that was ever committed. Once it has applied an entry of a term above `lost_term`, and its engine has
//!    made that durable, its log has all of that too. The mark is removed, and the replica votes again.
//!
//! A replica that only the log knows, an orphan, has no voters to ask. But a sound log has its term, and that is
//! `lost_term`. It is created again without any state, and begins at step 2.

use std::collections::BTreeMap;
use std::fmt;

use quorate_member::first_records;
use quorate_proto::{PeerMessage, TermAnswer, TermQuery};
use quorate_raft::{Entry, Payload, ReplicaId, Term};
use quorate_storage::StoreId;
use quorate_storage::engine::Engine;

use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::records::marks::{fresh_state, load_mark, mark_record};
use crate::replica::Replica;
use crate::replica::consensus::new_core;
use crate::replica::stage::{Stage, Untrusted, VotersTerm};
use crate::shards::Shards;

/// Ticks between two questions to a voter that has not answered.
const ASK_TICKS: u64 = 3;

/// How far a quarantined replica has been rebuilt, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RebuildStatus {
    /// The other voters are not a quorum, so they cannot know everything that this replica may have lost.
    Impossible,
    /// It waits for the replicas on these stores to report their terms. If they are needed for a quorum, replicas that
    /// are quarantined themselves count as missing.
    WaitingFor(Vec<StoreId>),
    /// It is starting its log over.
    StartingOver,
    /// It follows leaders. It will vote again once it has applied an entry of a term above `lost_term`.
    CatchingUp {
        /// The highest term in which it may have lost something.
        lost_term: Term,
    },
}

impl fmt::Display for RebuildStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RebuildStatus::Impossible => f.write_str(
                "its data is damaged and the other replicas are no quorum that it could be rebuilt from; restore \
                 the shard from a backup",
            ),
            RebuildStatus::WaitingFor(stores) => {
                let stores: Vec<String> = stores.iter().map(ToString::to_string).collect();
                let list = stores.join(", ");
                write!(f, "its data is damaged; waiting for sound replicas on stores {list} to answer")
            }
            RebuildStatus::StartingOver => f.write_str("its data is damaged; starting its log over"),
            RebuildStatus::CatchingUp { lost_term } => write!(
                f,
                "its data was damaged; catching up, votes again after an entry of a term above {lost_term}"
            ),
        }
    }
}

/// The stage of a replica when its store is opened. `mark` is the highest term in which it may have lost something, if
/// an earlier process has begun to rebuild it.
pub(crate) fn at_open(is_damaged: bool, mark: Option<Term>, term: Term) -> (Stage, Option<Untrusted>) {
    match mark {
        // Otherwise the log was not started over, and only seems to be sound this time.
        Some(lost_term) if !is_damaged && term > lost_term => {
            (Stage::Serving, Some(Untrusted::since(lost_term)))
        }
        None if !is_damaged => (Stage::Serving, None),
        _ => (Stage::Asking(BTreeMap::new()), None),
    }
}

fn other_voters(replica: &Replica) -> impl Iterator<Item = ReplicaId> + '_ {
    let conf_state = &replica.descriptor().conf_state;
    let own = replica.descriptor().replica;
    let voters = conf_state.voters.iter().chain(&conf_state.voters_outgoing);
    voters.copied().filter(move |id| *id != own)
}

impl Replica {
    /// Whether its log has a membership change that it has not applied. Then there may be voters that it does not know,
    /// and they may have decided something.
    fn has_unapplied_change(&self) -> bool {
        let newer = |entry: &&Entry| entry.index > self.applied().index;
        let mut unapplied = self.raft.log().iter().filter(newer);
        unapplied.any(|entry| matches!(entry.payload, Payload::ConfChange(_)))
    }

    /// How far it has been rebuilt; `None` if its data is sound.
    pub(crate) fn rebuild_status(&self) -> Option<RebuildStatus> {
        let voters = match (self.stage(), self.untrusted()) {
            (Stage::Asking(voters), _) => voters,
            (Stage::StartingOver, _) => return Some(RebuildStatus::StartingOver),
            (_, Some(Untrusted { lost_term, .. })) => return Some(RebuildStatus::CatchingUp { lost_term }),
            (_, None) => return None,
        };
        let own = self.descriptor().replica;
        if !self.raft.is_quorum(&|id| id != own) {
            return Some(RebuildStatus::Impossible);
        }
        let missing = other_voters(self)
            .filter(|id| voters.get(id).is_none_or(|voter| !voter.is_sound))
            .filter_map(|id| self.descriptor().store_of(id));
        Some(RebuildStatus::WaitingFor(missing.collect()))
    }
}

/// The tick of a replica that is being rebuilt. It replaces the tick of the core, which could only campaign.
pub(crate) fn tick<E: Engine>(host: &mut Host<E>, shards: &mut Shards, at: usize) -> Result<(), StoreError> {
    let replica = &mut shards[at];
    if matches!(replica.stage(), Stage::Asking(_)) {
        if (host.ticks() + at as u64).is_multiple_of(ASK_TICKS) {
            ask_terms(host, replica);
        }
        if replica.earlier_mark.is_under_way() && replica.backlog.is_empty() {
            mark_if_answered(host, shards, at)?;
        }
        return Ok(());
    }
    if replica.notice_caught_up() {
        // The mark goes only once that is durable. Otherwise a power loss could bring it back, and the replica would
        // not vote although others count it as sound.
        let next = Next::Trust(replica.descriptor().replica);
        let last = host.engine.last_batch();
        host.durability
            .after_batch(last, replica.descriptor().shard, next);
    }
    Ok(())
}

fn ask_terms<E: Engine>(host: &mut Host<E>, replica: &Replica) {
    let Stage::Asking(voters) = replica.stage() else {
        return;
    };
    let missing = other_voters(replica).filter(|id| voters.get(id).is_none_or(|voter| !voter.is_sound));
    for to in missing {
        if let Some(store) = replica.descriptor().store_of(to) {
            let query = TermQuery {
                shard: replica.descriptor().shard,
                from: replica.descriptor().replica,
                to,
                process: host.process.number(),
            };
            host.send((store, PeerMessage::TermQuery(query)));
        }
    }
}

/// Answers a quarantined replica that asks for the term of the one here. `None` if the two do not agree about the
/// members.
pub(crate) fn answer_term(shards: &Shards, from: StoreId, query: TermQuery) -> Option<PeerMessage> {
    let replica = shards.get(query.shard)?;
    let descriptor = replica.descriptor();
    if query.to != descriptor.replica || descriptor.store_of(query.from) != Some(from) {
        return None;
    }
    Some(PeerMessage::TermAnswer(TermAnswer {
        shard: query.shard,
        from: query.to,
        to: query.from,
        process: query.process,
        term: replica.raft.term(),
        conf_ver: descriptor.epoch.conf_ver,
        is_sound: !matches!(replica.stage(), Stage::Asking(_) | Stage::StartingOver)
            && !replica.has_unapplied_change(),
    }))
}

/// Takes another voter's answer. After the last one it writes the mark, and the log can be started over.
pub(crate) fn term_answer<E: Engine>(
    host: &mut Host<E>,
    shards: &mut Shards,
    from: StoreId,
    answer: TermAnswer,
) -> Result<(), StoreError> {
    let Some(at) = shards.find(answer.shard) else {
        return Ok(());
    };
    let replica = &mut shards[at];
    let is_ours = answer.process == host.process.number()
        && answer.to == replica.descriptor().replica
        && replica.descriptor().store_of(answer.from) == Some(from)
        // With other members there may be other voters, whose terms would have to count too.
        && answer.conf_ver == replica.descriptor().epoch.conf_ver;
    // A2: the log starts over behind the applied entries, so none may be on its way. The voter is asked again.
    if !is_ours || !replica.backlog.is_empty() {
        return Ok(());
    }
    let (term, is_sound) = (answer.term, answer.is_sound);
    replica.note_voters_term(answer.from, VotersTerm { term, is_sound });
    mark_if_answered(host, shards, at)
}

/// Writes the mark once the voters have told their terms.
fn mark_if_answered<E: Engine>(host: &mut Host<E>, shards: &mut Shards, at: usize) -> Result<(), StoreError> {
    let replica = &shards[at];
    let Stage::Asking(voters) = replica.stage() else {
        return Ok(());
    };
    let is_complete = other_voters(replica).all(|id| voters.contains_key(&id));
    let is_sound = |id: ReplicaId| voters.get(&id).is_some_and(|voter| voter.is_sound);
    if !is_complete || !replica.raft.is_quorum(&is_sound) {
        return Ok(());
    }
    let shard = replica.descriptor().shard;
    let told = voters
        .values()
        .map(|voter| voter.term)
        .fold(replica.raft.term(), Term::max);
    let replica = &mut shards[at];
    let Some(earlier) = replica
        .earlier_mark
        .run(host, move |rows| load_mark(rows, shard))?
    else {
        return Ok(());
    };
    let lost_term = told.max(earlier.unwrap_or_default());
    let batch = host.write(vec![mark_record(shard, Some(lost_term))])?;
    let next = Next::StartLogOver(replica.descriptor().replica, lost_term);
    shards[at].start_over();
    host.durability.after_batch(batch, shard, next);
    Ok(())
}

/// The mark is durable: starts the log over behind what the engine has applied.
pub(crate) fn start_log_over<E: Engine>(host: &mut Host<E>, replica: &Replica, lost_term: Term) {
    let descriptor = replica.descriptor();
    let base = (replica.applied().index, replica.applied().term);
    let state = fresh_state(lost_term, replica.applied().index);
    let records = first_records(descriptor.shard, descriptor.replica, base, state);
    let next = Next::Follow(descriptor.replica, lost_term);
    host.log_and_then(records, descriptor.shard, next);
}

/// The log has been started over: the replica begins to follow leaders.
pub(crate) fn follow<E: Engine>(
    host: &mut Host<E>,
    shards: &mut Shards,
    at: usize,
    lost_term: Term,
) -> Result<(), StoreError> {
    let old = &shards[at];
    let state = fresh_state(lost_term, old.applied().index);
    let base = (old.applied().index, old.applied().term);
    let raft = new_core(
        &host.options,
        old.descriptor(),
        old.applied(),
        state,
        base,
        Vec::new(),
    )?;
    let replica = Replica::new(raft, old.descriptor().clone(), old.applied(), old.sessions());
    let untrusted = Some(Untrusted::since(lost_term));
    shards.replace(at, replica.beginning(Stage::Serving, untrusted, None));
    shards[at].mark_dirty(host);
    Ok(())
}

/// The replica has caught up, durably: removes the mark, so that it votes again.
pub(crate) fn trust<E: Engine>(host: &mut Host<E>, replica: &mut Replica) -> Result<(), StoreError> {
    host.write(vec![mark_record(replica.descriptor().shard, None)])?;
    replica.vote_again();
    host.counters.replicas_rebuilt += 1;
    Ok(())
}
