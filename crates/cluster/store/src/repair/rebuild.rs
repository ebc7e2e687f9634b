//! Rebuilds a quarantined replica from its peers, keeping its replica id (P3, docs/adr/0004).
//!
//! A log that is damaged below a synced offset may have lost acknowledged entries and votes. An engine that lost durable
//! data has a gap that the log cannot fill. Such a replica could vote twice in a term, or help to elect a leader that lacks
//! a committed entry. So it is *quarantined*: it does not vote, campaign or acknowledge until that is safe again.
//!
//! 1. It asks every other voter for its term. Let `lost_term` be the highest, including its own. Whatever the replica
//!    has forgotten can only matter in terms up to `lost_term`.
//! 2. It makes `lost_term` durable in the engine, in a record called the *mark*, which keeps the quarantine across
//!    restarts. It then resets its log to the engine's applied position, in term `lost_term + 1` and without a vote.
//!    Leaders of older terms can no longer count it towards a quorum.
//! 3. It follows leaders of newer terms and acknowledges their entries. They were elected without it, so they have
//!    every committed entry. Once it has durably applied an entry of a term above `lost_term`, so does the replica. The
//!    mark is removed, and the replica votes again.
//!
//! "Every other voter" refers to the newest membership that any peer reports, since the replica may have missed or lost
//! membership changes. A replica that only the log knows (an orphan) is first recreated without state, and then starts
//! at step 1.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_member::first_records;
use quorate_proto::{PeerMessage, TermAnswer, TermQuery};
use quorate_raft::{Entry, Payload, ReplicaId, Term};
use quorate_storage::StoreId;

use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::records::marks::{fresh_state, load_mark, mark_record};
use crate::replica::Replica;
use crate::replica::consensus::new_core;
use crate::replica::stage::{Stage, Untrusted, VotersTerm};
use crate::replica::steps::ReplicaAt;
use crate::shards::Shards;
use crate::shards::shard_map::ask_about_shard;

/// Ticks between two questions to a voter that has not answered.
const ASK_TICKS: u64 = 3;

/// How far a quarantined replica has been rebuilt, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RebuildStatus {
    /// The other voters do not form a quorum, so they may not have everything that this replica has lost.
    Impossible,
    /// The replica is waiting for the voters on these stores to report their terms. Voters that are quarantined
    /// themselves count as missing if they are needed for a quorum.
    WaitingFor(Vec<StoreId>),
    /// The replica is resetting its log.
    StartingOver,
    /// The replica is following a leader. It votes again once it has applied an entry of a term above `lost_term`.
    CatchingUp {
        /// The highest term in which it may have lost something.
        lost_term: Term,
    },
}

impl fmt::Display for RebuildStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RebuildStatus::Impossible => f.write_str(
                "its data is damaged and too few other replicas exist to rebuild it; restore \
                 the shard from a backup",
            ),
            RebuildStatus::WaitingFor(stores) => {
                let stores: Vec<String> = stores.iter().map(ToString::to_string).collect();
                let list = stores.join(", ");
                write!(
                    f,
                    "its data is damaged; waiting for healthy replicas on stores {list} to answer"
                )
            }
            RebuildStatus::StartingOver => f.write_str("its data is damaged; resetting its log"),
            RebuildStatus::CatchingUp { lost_term } => write!(
                f,
                "its data was damaged; catching up, and will vote again after applying an entry of a term above {lost_term}"
            ),
        }
    }
}

/// The stage in which a replica starts when its store is opened. `mark` is the stored `lost_term`, if an earlier
/// process began a rebuild.
pub(crate) fn at_open(is_damaged: bool, mark: Option<Term>, term: Term) -> (Stage, Option<Untrusted>) {
    match mark {
        // A term above the mark proves that the log was reset. Without that, the damaged log may only appear intact
        // this time.
        Some(lost_term) if !is_damaged && term > lost_term => {
            (Stage::Serving, Some(Untrusted::since(lost_term)))
        }
        None if !is_damaged => (Stage::Serving, None),
        _ => (Stage::Asking(BTreeMap::new()), None),
    }
}

/// The voters of a shard, by the newest membership that a quarantined replica knows.
struct Voters {
    /// The version of that membership. It rises with each change of members.
    conf_ver: u64,
    /// A quorum is a majority of each of these sets. Empty if the replica knows no membership.
    sets: Vec<Vec<ReplicaAt>>,
    own: ReplicaId,
}

impl Voters {
    fn of(replica: &Replica) -> Self {
        let descriptor = replica.descriptor();
        let (conf_ver, mut sets) = match replica.newer_membership() {
            // A report does not say how far a change has progressed. So assume that both the old and the wanted set
            // vote, provided that all their replicas are members.
            Some((conf_ver, reported)) => {
                let may_vote =
                    |set: &&Vec<ReplicaAt>| set.iter().all(|place| reported.members.contains(place));
                let sets = [&reported.before, &reported.wanted].into_iter().filter(may_vote);
                (*conf_ver, sets.cloned().collect::<Vec<_>>())
            }
            None => {
                let conf = &descriptor.conf_state;
                let places = |ids: &Vec<ReplicaId>| -> Vec<ReplicaAt> {
                    let members = descriptor.membership.members.iter().copied();
                    members.filter(|(id, _)| ids.contains(id)).collect()
                };
                let sets = [&conf.voters, &conf.voters_outgoing].map(places);
                (descriptor.epoch.conf_ver, sets.to_vec())
            }
        };
        sets.retain(|set| !set.is_empty());
        Self {
            conf_ver,
            sets,
            own: descriptor.replica,
        }
    }

    fn others(&self) -> BTreeSet<ReplicaAt> {
        let all = self.sets.iter().flatten().copied();
        all.filter(|(id, _)| *id != self.own).collect()
    }

    fn is_quorum(&self, counts: impl Fn(ReplicaId) -> bool) -> bool {
        let is_majority =
            |set: &Vec<ReplicaAt>| 2 * set.iter().filter(|(id, _)| counts(*id)).count() > set.len();
        !self.sets.is_empty() && self.sets.iter().all(is_majority)
    }

    /// Whether a voter has answered that its own state is intact, and that it has applied this membership.
    fn is_sound(&self, answers: &Answers, id: ReplicaId) -> bool {
        let answer = answers.get(&id);
        answer.is_some_and(|answer| answer.is_sound && answer.conf_ver == self.conf_ver)
    }

    /// The other voters for which `is_sound` does not hold yet.
    fn missing<'a>(&'a self, answers: &'a Answers) -> impl Iterator<Item = ReplicaAt> + 'a {
        let others = self.others().into_iter();
        others.filter(move |(id, _)| !self.is_sound(answers, *id))
    }

    /// Whether the answers cover every term in which the replica may have voted or acknowledged.
    fn have_answered(&self, answers: &Answers) -> bool {
        // A newer membership may have other voters, whose terms would have to count too.
        let has_answered =
            |(id, _): &ReplicaAt| answers.get(id).is_some_and(|of| of.conf_ver <= self.conf_ver);
        self.others().iter().all(has_answered) && self.is_quorum(|id| self.is_sound(answers, id))
    }
}

type Answers = BTreeMap<ReplicaId, VotersTerm>;

impl Replica {
    /// Whether the log contains an unapplied membership change. If so, there may be voters that this replica does not
    /// know of, and they may have committed entries.
    fn has_unapplied_change(&self) -> bool {
        let newer = |entry: &&Entry| entry.index > self.applied().index;
        let mut unapplied = self.raft.log().iter().filter(newer);
        unapplied.any(|entry| matches!(entry.payload, Payload::ConfChange(_)))
    }

    /// The progress of this replica's rebuild; `None` if its data is intact.
    pub(crate) fn rebuild_status(&self) -> Option<RebuildStatus> {
        let answers = match (self.stage(), self.untrusted()) {
            (Stage::Asking(answers), _) => answers,
            (Stage::StartingOver, _) => return Some(RebuildStatus::StartingOver),
            (_, Some(Untrusted { lost_term, .. })) => return Some(RebuildStatus::CatchingUp { lost_term }),
            (_, None) => return None,
        };
        let voters = Voters::of(self);
        Some(if voters.sets.is_empty() {
            RebuildStatus::WaitingFor(self.stores_to_ask())
        } else if voters.is_quorum(|id| id != voters.own) {
            RebuildStatus::WaitingFor(voters.missing(answers).map(|(_, store)| store).collect())
        } else {
            RebuildStatus::Impossible
        })
    }
}

/// Ticks a replica that is being rebuilt. Replaces the Raft core's tick, which could start a campaign.
pub(crate) fn tick(host: &mut Host, shards: &mut Shards, replica_index: usize) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    if matches!(replica.stage(), Stage::Asking(_)) {
        if (host.ticks() + replica_index as u64).is_multiple_of(ASK_TICKS) {
            ask_terms(host, replica);
        }
        // The answers so far may have become sufficient, because the replica may have learned the members since.
        if replica.backlog.is_empty() {
            mark_if_answered(host, shards, replica_index)?;
        }
        return Ok(());
    }
    if replica.notice_caught_up() {
        // Remove the mark only once the applied entries are durable. Otherwise a power loss could bring the mark back,
        // and the replica would refuse to vote while the others count on it.
        let next = Next::Trust(replica.descriptor().replica);
        let last = host.engine.last_batch();
        host.durability
            .after_batch(last, replica.descriptor().shard, next);
    }
    Ok(())
}

/// Asks the voters for their terms, and every store that may hold the shard for its members.
fn ask_terms(host: &mut Host, replica: &Replica) {
    let Stage::Asking(answers) = replica.stage() else {
        return;
    };
    let shard = replica.descriptor().shard;
    ask_about_shard(host, replica);
    for (to, store) in Voters::of(replica).missing(answers) {
        let query = TermQuery {
            shard,
            from: replica.descriptor().replica,
            to,
            // A random number for this run of the process. The answer repeats it, so that a delayed answer to a query
            // from before a restart is ignored: its term may be older than what the replica has lost since.
            process: host.process.number(),
        };
        host.send((store, PeerMessage::TermQuery(query)));
    }
}

/// Answers a quarantined replica's query for the local replica's term. Returns `None` if either is not a member.
///
/// The local replica need not know the asking one: it may be lagging, or have lost its own state.
pub(crate) fn answer_term(shards: &Shards, from: StoreId, query: TermQuery) -> Option<PeerMessage> {
    let replica = shards.get(query.shard)?;
    let descriptor = replica.descriptor();
    if query.to != descriptor.replica
        || descriptor.membership.has_removed(query.from)
        || replica.address_of(query.from).is_some_and(|store| store != from)
    {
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

/// Handles another voter's answer. After the last answer, writes the mark so that the log can be reset.
pub(crate) fn term_answer(
    host: &mut Host,
    shards: &mut Shards,
    from: StoreId,
    answer: TermAnswer,
) -> Result<(), StoreError> {
    let Some(replica_index) = shards.find(answer.shard) else {
        return Ok(());
    };
    let replica = &mut shards[replica_index];
    let is_ours = answer.process == host.process.number()
        && answer.to == replica.descriptor().replica
        && replica.address_of(answer.from) == Some(from);
    // The log is reset to the applied position, so no entries may be waiting to be applied (A2). An ignored answer is
    // requested again.
    if !is_ours || !replica.backlog.is_empty() {
        return Ok(());
    }
    let told = VotersTerm {
        term: answer.term,
        conf_ver: answer.conf_ver,
        is_sound: answer.is_sound,
    };
    replica.note_voters_term(answer.from, told);
    mark_if_answered(host, shards, replica_index)
}

/// Writes the mark once the voters have reported their terms.
fn mark_if_answered(host: &mut Host, shards: &mut Shards, replica_index: usize) -> Result<(), StoreError> {
    let replica = &shards[replica_index];
    let Stage::Asking(answers) = replica.stage() else {
        return Ok(());
    };
    if !Voters::of(replica).have_answered(answers) {
        return Ok(());
    }
    let shard = replica.descriptor().shard;
    let highest_term = answers
        .values()
        .map(|voter| voter.term)
        .fold(replica.raft.term(), Term::max);
    let replica = &mut shards[replica_index];
    // An interrupted rebuild may have left a mark, which must not be lowered. Reading it may take a background job:
    // `None` means that the read is still pending, and a later tick polls it again. `earlier` is `None` if there is no mark.
    let Some(earlier) = replica
        .earlier_mark
        .run(host, move |rows| load_mark(rows, shard))?
    else {
        return Ok(());
    };
    let lost_term = highest_term.max(earlier.unwrap_or_default());
    let batch = host.write(vec![mark_record(shard, Some(lost_term))])?;
    let next = Next::StartLogOver(replica.descriptor().replica, lost_term);
    shards[replica_index].start_over();
    host.durability.after_batch(batch, shard, next);
    Ok(())
}

/// Step 2, once the mark is durable: resets the log to the engine's applied position.
pub(crate) fn start_log_over(host: &mut Host, replica: &Replica, lost_term: Term) {
    let descriptor = replica.descriptor();
    let base = (replica.applied().index, replica.applied().term);
    let state = fresh_state(lost_term, replica.applied().index);
    let records = first_records(descriptor.shard, descriptor.replica, base, state);
    let next = Next::Follow(descriptor.replica, lost_term);
    host.log_and_then(records, descriptor.shard, next);
}

/// Step 3, once the log reset is durable: restarts the Raft core as a follower that does not vote.
pub(crate) fn follow(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    lost_term: Term,
) -> Result<(), StoreError> {
    let old = &shards[replica_index];
    let (descriptor, applied) = (old.descriptor(), old.applied());
    let state = fresh_state(lost_term, applied.index);
    let base = (applied.index, applied.term);
    let raft = new_core(&host.options, descriptor, applied, state, base, Vec::new())?;
    let replica = Replica::new(host.models, raft, descriptor.clone(), applied, old.sessions());
    let untrusted = Some(Untrusted::since(lost_term));
    let forced = old.recovery().forced;
    shards.replace(
        replica_index,
        replica.starting_in(Stage::Serving, untrusted, forced),
    );
    shards[replica_index].mark_dirty(host);
    Ok(())
}

/// Ends the rebuild once the replica has durably caught up: removes the mark, so that it votes again.
pub(crate) fn trust(host: &mut Host, replica: &mut Replica) -> Result<(), StoreError> {
    host.write(vec![mark_record(replica.descriptor().shard, None)])?;
    replica.vote_again();
    host.counters.replicas_rebuilt += 1;
    Ok(())
}
