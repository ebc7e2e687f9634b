//! Properties of a request that the store needs for routing, exactly-once sessions and admission. They follow from the
//! request alone, so no replica is needed.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{ArchiveQuery, Call, Command, Feature, ForwardBody, Manage, Op, OracleQuery, Query};
use quorate_request::{Address, KeySpace};
use quorate_storage::StoreId;
use siphasher::sip::SipHasher13;

use super::unsplittables;
use crate::api::Target;
use crate::records::descriptor::Descriptor;

impl Target {
    /// The target of a call on ordered keys, or of a split at such a key.
    #[must_use]
    pub fn of_ordered(body: &ForwardBody) -> Self {
        let address = address_of_body(body);
        let key = address.as_ref().and_then(Address::key);
        Self::Key {
            space: address
                .as_ref()
                .and_then(Address::key_space)
                .unwrap_or(KeySpace::Raw),
            ordering_queue: key.map_or(0, |key| SipHasher13::new().hash(key)),
        }
    }
}

/// Whether a read needs a quorum even under a leader lease. Transactions and MVCC garbage collection write data based
/// on these answers, and stored data must never depend on clocks.
#[inline]
pub(crate) fn needs_quorum(query: &Query) -> bool {
    match query {
        Query::TxnTimestamps { .. } => true,
        Query::Release(release) => release.batch_writes,
        query => query.call().is_some_and(Call::needs_quorum),
    }
}

/// The address of a write; `None` for one on the whole shard.
#[inline]
pub(crate) fn address_of_op(op: &Op) -> Option<Address> {
    kv::address_of_op(op).or_else(|| match op {
        Op::Prepare(prepare) => Some(prepare.at.clone()),
        Op::Finish(finish) => Some(finish.at.clone()),
        Op::SettleAt(address) | Op::ForgetSessionsAt(address) => Some(address.clone()),
        op => op.call().map(Call::address),
    })
}

/// The address of a read; `None` for one on the whole shard.
#[inline]
pub(crate) fn address_of_query(query: &Query) -> Option<Address> {
    kv::address_of_query(query).or_else(|| match query {
        Query::LockSlots(lock) => Some(lock.at.clone()),
        Query::Release(release) => Some(release.at.clone()),
        Query::RawBackup { start, .. } => Some(start.clone()),
        query => query.call().map(Call::address),
    })
}

/// An address of a write that a split has given to another shard, if there is one. The write then does not run (C15).
#[inline]
pub(crate) fn moved_address_of_op(shard: &Descriptor, op: &Op) -> Option<Address> {
    match op {
        Op::Run(_) | Op::Each(_) => moved_slot(shard, kv::slots_of_op(op)),
        op => (address_of_op(op).filter(|address| !shard.has(address)))
            .or_else(|| shard.gave_away(|| unsplittables::of_op(op))),
    }
}

/// Like [`moved_address_of_op`], for a read.
#[inline]
pub(crate) fn moved_address(shard: &Descriptor, query: &Query) -> Option<Address> {
    match query {
        Query::Run(run) => moved_slot(shard, kv::slots_of_run(run)),
        query => (address_of_query(query).filter(|address| !shard.has(address)))
            .or_else(|| shard.gave_away(|| unsplittables::of_query(query))),
    }
}

#[inline]
fn moved_slot(shard: &Descriptor, mut slots: impl Iterator<Item = u16>) -> Option<Address> {
    let moved = slots.find(|slot| !shard.has_slot(*slot));
    moved.map(Address::from_slot)
}

/// The slot by which a read is routed, if it has one.
pub(crate) fn slot_of_query(query: &Query) -> Option<u16> {
    kv::slot_of_query(query)
}

/// The address of a request; `None` for one on the whole shard.
#[inline]
pub(crate) fn address_of_body(body: &ForwardBody) -> Option<Address> {
    match body {
        ForwardBody::Write(op) => address_of_op(op),
        ForwardBody::Read(query) => address_of_query(query),
        ForwardBody::Manage(Manage::SplitAt(border)) => Some(border.clone()),
        ForwardBody::Manage(_) => None,
    }
}

/// The store that is to answer a request from its own replica, if that need not be the leader.
#[inline]
pub(crate) fn named_store(body: &ForwardBody) -> Option<StoreId> {
    match body {
        ForwardBody::Read(
            Query::Archive(
                ArchiveQuery::LogAt { store, .. }
                | ArchiveQuery::KeptLog { store, .. }
                | ArchiveQuery::EndedLog { store, .. },
            )
            | Query::Oracle(OracleQuery::Term(store)),
        ) => Some(*store),
        _ => None,
    }
}

/// Whether a request has a key that is too long for the engine.
#[inline]
pub(crate) fn has_too_long_key(body: &ForwardBody) -> bool {
    kv::longest_key(body) > quorate_proto::limits::current().key
}

/// Whether a write needs a session even if its leader is local, because it may be sent back without its operation.
#[inline]
pub(crate) fn needs_session(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Write(op) if matches!(op, Op::CrossShard(_)) || kv::scripts::scripted(op).is_some())
}

/// Whether a write bypasses the session table. These are harmless to repeat, and some change the table themselves,
/// which would interfere with recording their own answer.
#[inline]
pub(crate) fn is_never_recorded(op: &Op) -> bool {
    matches!(op, Op::ForgetSessions { .. } | Op::ForgetSessionsAt(_)) || is_step_of_batch(op)
}

/// Whether a write is a step of the two-phase commit, which the coordinator retries itself.
#[inline]
pub(crate) fn is_step_of_batch(op: &Op) -> bool {
    matches!(op, Op::Prepare(_) | Op::Finish(_))
}

/// The slot whose shard records the answer of a write, if the write goes elsewhere (C10).
#[inline]
pub(crate) fn slot_of_answer(body: &ForwardBody) -> Option<u16> {
    match body {
        ForwardBody::Write(Op::CrossShard(cross_shard)) => {
            Some(kv::cross_shard::answer_slot(&cross_shard.work))
        }
        _ => None,
    }
}

/// Whether a request is a read that can be deferred if its answer is too long.
#[inline]
pub(crate) fn may_be_limited(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Read(query) if !matches!(query, Query::Rest(_) | Query::Listing { .. } | Query::Backup(_) | Query::RawBackup { .. } | Query::Archive(_) | Query::TxnTimestamps { .. }))
}

/// A hash that the repeats of a write share (S4).
#[inline]
pub(crate) fn fingerprint(op: &Op) -> u64 {
    kv::sessions::fingerprint(op)
}

/// Builds the request that asks whether a write has been applied. `None` for a write on the whole shard.
pub(crate) fn question_about(op: &Op) -> Option<Op> {
    if let (Op::RunIn(_), Some(space)) = (op, unsplittables::of_op(op)) {
        return Some(Op::SettleAt(space.address()));
    }
    let key = match op {
        // The question must reach the same shard. Databases from 1 on are stored at the slot of the empty key, whatever
        // their keys are called.
        Op::RunIn(_) | Op::FlushDatabases => Some(Bytes::new()),
        Op::CrossShard(cross_shard) => return kv::cross_shard::question_about(cross_shard),
        op if op.call().is_some() => return address_of_op(op).map(Op::SettleAt),
        // It has an answer for each key.
        Op::Each(_) => return None,
        op => op.keys().next().cloned(),
    };
    key.map(|key| Op::Settle { key })
}

/// Whether a write cannot be retried from its log entry, because that has verdicts in place of its watches' marks (V3).
#[inline]
pub(crate) fn has_watches(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Write(op) if !op.watched().is_empty())
}

/// The feature that the cluster version must have before this request is accepted.
#[inline]
pub(crate) fn feature_of(body: &ForwardBody) -> Option<Feature> {
    let in_database =
        |run| std::cmp::max_by_key(kv::commands::feature_of(run), Feature::Databases, |of| of.since());
    match body {
        ForwardBody::Write(Op::Run(run)) => Some(kv::commands::feature_of(run)),
        ForwardBody::Read(Query::Run(run)) => Some(kv::commands::feature_of(run)),
        ForwardBody::Write(Op::RunIn(run_in)) => Some(in_database(&run_in.run)),
        ForwardBody::Read(Query::RunIn(run_in)) => Some(in_database(&run_in.run)),
        ForwardBody::Write(op) => op.feature(),
        ForwardBody::Read(query) => query.feature(),
        ForwardBody::Manage(Manage::SplitAt(_)) => Some(Feature::OrderedKeys),
        ForwardBody::Manage(Manage::SplitByLoad) => Some(Feature::ScheduledSplits),
        ForwardBody::Manage(Manage::ReleaseStart) => Some(Feature::TrafficReports),
        ForwardBody::Manage(Manage::Merge { .. }) => Some(Feature::Merges),
        ForwardBody::Manage(_) => None,
    }
}

/// Whether a full store accepts this write. After log GC, such writes leave the disk hardly fuller than it was.
/// Scripts pass, and are checked again once they have run.
pub(crate) fn frees_space(op: &Op) -> bool {
    match op {
        Op::Delete { .. }
        | Op::GetDelete { .. }
        | Op::Flush
        | Op::Sweep { .. }
        | Op::SweepElements { .. }
        | Op::FlushDatabases
        | Op::SweepDatabases { .. }
        | Op::ExpireSessions { .. }
        | Op::DropAnswers(_)
        | Op::ForgetSessions { .. }
        | Op::ForgetSessionsAt(_)
        | Op::Split(_) | Op::Merge(_)
        | Op::CountKeys
        | Op::Noop
        // Small, and without it a write that was sent twice could not be told why it is refused.
        | Op::Settle { .. }
        | Op::SettleAt(_)
        // These are small, and something that frees space may wait for them.
        | Op::Control(_) => true,
        Op::Ordered(_) | Op::Opaque(_) => op.call().is_some_and(Call::frees_space),
        Op::Prepare(prepare) => prepare.frees_space,
        // Refusing these would leave slots locked, even against deletes.
        Op::Finish(_) | Op::Decide(_) => true,
        // Locked slots or withheld answers wait for these.
        Op::DecideAndPublish { .. } | Op::Overdue(_) => true,
        // The shards that the transaction writes make their own check.
        Op::CrossShard(_) => true,
        Op::Each(pairs) => pairs.iter().all(|(_, value)| value.is_none()),
        Op::Run(run) => kv::commands::frees_space(&run.commands),
        Op::RunIn(run_in) => kv::commands::frees_space(&run_in.run.commands),
        // A deadline is small, and frees space later.
        Op::Expire { .. } | Op::GetExpire { .. } | Op::Persist { .. } => true,
        Op::Set { .. }
        | Op::Sets { .. }
        | Op::Append { .. }
        | Op::SetRange { .. }
        | Op::Increment { .. }
        | Op::IncrementFloat { .. }
        | Op::SetAllIfAbsent { .. }
        | Op::CompareAndSet { .. }
        | Op::ConversionProgress { .. }
        | Op::Convert { .. }
        | Op::MoveDatabase { .. }
        | Op::Ran(_)
        | Op::Load { .. } => false,
    }
}

/// Whether a write names keys, rather than being meant for its shard as a whole.
pub(crate) fn is_on_keys(op: &Op) -> bool {
    op.keys().next().is_some() || op.call().is_some()
}

/// A rough measure of the work of applying a write that may share a log entry; 1 for a SET. `None` for a write that
/// needs its own entry: one on the whole shard, or one so large that sharing would gain nothing.
#[inline(always)]
pub(crate) fn weight_in_shared_entry(op: &Op) -> Option<usize> {
    const BYTES_MAX: usize = 8 << 10;
    const COMMAND: usize = 4;
    let weight = match (op, op.commands()) {
        // These answer with a stored value of any size, and the answers of an entry are all in memory at once.
        (Op::GetExpire { .. } | Op::GetDelete { .. } | Op::Set { get: true, .. }, _) => 4 * COMMAND,
        (Op::Set { .. }, _) => 1,
        (Op::Each(pairs), _) => pairs.len(),
        (Op::Ran(_), _) => COMMAND,
        _ if op.call().is_some() => COMMAND,
        _ if !is_on_keys(op) => return None,
        (_, Some((_, run))) => COMMAND * run.commands.len(),
        (_, None) => 1,
    };
    (op.bytes() <= BYTES_MAX).then_some(weight)
}

/// Adds commands for prefetching. Together they read the rows that `command` will, and they can be dry-run in parallel
/// on any state.
pub(crate) fn add_prefetches(command: Command, prefetches: &mut Vec<Command>) {
    let of_op = |op| Command::new(command.stamp_ms, None, op);
    // PERSIST reads what an overwrite does. DEL would also update the counts of keys.
    let of_key = |key: &Bytes| of_op(Op::Persist { key: key.clone() });
    match &command.op {
        Op::Sets { sets, .. } => {
            prefetches.extend(sets.iter().map(|set| of_key(&sets.bytes().slice_ref(set.key))))
        }
        Op::Sweep { due } => {
            prefetches.extend(due.iter().map(|(_, key)| of_op(Op::Delete { key: key.clone() })))
        }
        op @ (Op::Run(_) | Op::Each(_) | Op::SetAllIfAbsent { .. }) => {
            prefetches.push(command.clone());
            prefetches.extend(op.keys().skip(1).map(of_key));
        }
        op if is_on_keys(op) => prefetches.push(command),
        _ => {}
    }
}
