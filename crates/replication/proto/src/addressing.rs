//! Where a request goes: its address, its slots and the keys that it names.
//!
//! These follow from the request's form alone, so a node can route it without a replica and without its data model.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_request::{Address, DATABASES_SLOT, Unsplittable, slot_of};
use quorate_storage::StoreId;

use crate::{ArchiveQuery, Call, CrossShard, ForwardBody, Manage, Op, OracleQuery, Query, Run, RunIn, Work};

/// The address of a write; `None` for one on the whole shard.
#[inline]
pub fn address_of_op(op: &Op) -> Option<Address> {
    slot_of_op(op).map(Address::from_slot).or_else(|| match op {
        Op::Stage(stage) => Some(stage.at.clone()),
        Op::Prepare(prepare) => Some(prepare.at.clone()),
        Op::Finish(finish) => Some(finish.at.clone()),
        Op::SettleAt(address) | Op::ForgetSessionsAt(address) => Some(address.clone()),
        op => op.call().map(Call::address),
    })
}

/// The address of a read; `None` for one on the whole shard.
#[inline]
pub fn address_of_query(query: &Query) -> Option<Address> {
    slot_of_query(query)
        .map(Address::from_slot)
        .or_else(|| match query {
            Query::LockSlots(lock) => Some(lock.at.clone()),
            Query::Release(release) => Some(release.at.clone()),
            Query::RawBackup { start, .. } | Query::ConfirmMerge(start) => Some(start.clone()),
            Query::InView { call, .. } => Some(call.at.clone()),
            query => query.call().map(Call::address),
        })
}

/// The address of a request; `None` for one on the whole shard.
#[inline]
pub fn address_of_body(body: &ForwardBody) -> Option<Address> {
    match body {
        ForwardBody::Write(op) => address_of_op(op),
        ForwardBody::Read(query) => address_of_query(query),
        ForwardBody::Manage(Manage::SplitAt(border)) => Some(border.clone()),
        ForwardBody::Manage(_) => None,
    }
}

/// The store that is to answer a request from its own replica, if that need not be the leader.
#[inline]
pub fn named_store(body: &ForwardBody) -> Option<StoreId> {
    match body {
        ForwardBody::Read(
            Query::Archive(ArchiveQuery::KeptLog { store, .. } | ArchiveQuery::EndedLog { store, .. })
            | Query::Oracle(OracleQuery::Term(store)),
        ) => Some(*store),
        _ => None,
    }
}

/// The slot whose shard records the answer of a write, if the write goes elsewhere (C10).
#[inline]
pub fn slot_of_answer(body: &ForwardBody) -> Option<u16> {
    match body {
        ForwardBody::Write(Op::CrossShard(cross_shard)) => Some(answer_slot(&cross_shard.work)),
        _ => None,
    }
}

/// Length of the longest key in a request, 0 without any.
#[must_use]
pub fn longest_key(body: &ForwardBody) -> usize {
    match body {
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            request.work.keys().map(Bytes::len).max().unwrap_or(0)
        }
        ForwardBody::Write(op) => op.keys().map(Bytes::len).max().unwrap_or(0),
        ForwardBody::Manage(_) => 0,
        ForwardBody::Read(query) => keys_of_query(query).iter().map(Bytes::len).max().unwrap_or(0),
    }
}

/// The slot that a write was routed by; `None` for one on the whole shard, or on ordered keys.
#[must_use]
pub fn slot_of_op(op: &Op) -> Option<u16> {
    match op {
        Op::RunIn(_) | Op::FlushDatabases | Op::SweepDatabases { .. } => Some(DATABASES_SLOT),
        Op::Sets { last_slot, .. } => Some(*last_slot),
        Op::Load { slot, .. } | Op::ForgetSessions { slot } => Some(*slot),
        Op::SettleAt(address) if address.key_space().is_none() => Some(DATABASES_SLOT),
        Op::Convert { database: 1.., .. } => Some(DATABASES_SLOT),
        Op::Ran(ran) => Some(ran.slot),
        Op::Sweep { .. } | Op::SweepElements { .. } => None,
        op => op.keys().next().map(|key| slot_of(key)),
    }
}

/// The slots of the keys that commands in database 0 name or watch, with repetitions.
pub fn slots_of_run(run: &Run) -> impl Iterator<Item = u16> {
    let watched = run.watched.iter().map(|(key, _)| key);
    run.keys.iter().chain(watched).map(|key| slot_of(key))
}

/// Whether commands in database 0 name or watch keys of more than one slot.
#[inline]
#[must_use]
pub fn has_several_slots(run: &Run) -> bool {
    let mut slots = slots_of_run(run);
    run.keys.len() + run.watched.len() > 1
        && slots.next().is_some_and(|first| slots.any(|slot| slot != first))
}

/// All slots that a write declares, with repetitions. Only [`Op::Run`] and [`Op::Each`] may have others than
/// [`slot_of_op`].
pub fn slots_of_op(op: &Op) -> impl Iterator<Item = u16> {
    let (run, pairs, slot): (_, &[_], _) = match op {
        Op::Run(run) => (Some(&**run), &[], None),
        Op::Each(pairs) => (None, pairs, None),
        op => (None, &[], slot_of_op(op)),
    };
    let each = pairs.iter().map(|(key, _)| slot_of(key));
    (slot.into_iter().chain(each)).chain(run.into_iter().flat_map(slots_of_run))
}

/// Like [`slots_of_op`], for a read.
pub fn slots_of_query(query: &Query) -> impl Iterator<Item = u16> {
    let (run, slot) = match query {
        Query::Run(run) => (Some(run), None),
        query => (None, slot_of_query(query)),
    };
    slot.into_iter().chain(run.into_iter().flat_map(slots_of_run))
}

/// The slot that a read was routed by; `None` for one on the whole shard, or on ordered keys.
#[must_use]
pub fn slot_of_query(query: &Query) -> Option<u16> {
    match query {
        Query::Scan { from, .. } => Some(from.slot),
        Query::ScanIn(scan) | Query::Listing { page: scan, .. } if scan.database == 0 => Some(scan.from.slot),
        Query::RunIn(_) | Query::ScanIn(_) | Query::Listing { .. } => Some(DATABASES_SLOT),
        Query::Rest(rest) => Some(rest.slot),
        Query::Search(search) => Some(search.slot),
        Query::Wait(wait) if wait.database > 0 => Some(DATABASES_SLOT),
        Query::Leave { slot, .. } => Some(*slot),
        Query::Backup(backup) => Some(backup.slot),
        Query::ValidateRead(read) => read.slots.first().copied(),
        query => key_of_query(query).map(|key| slot_of(key)),
    }
}

/// The first key of a read; `None` if it names no key.
pub fn key_of_query(query: &Query) -> Option<&Bytes> {
    keys_of_query(query).first()
}

/// The keys that a read names.
pub fn keys_of_query(query: &Query) -> &[Bytes] {
    match query {
        Query::Get { key }
        | Query::Exists { key }
        | Query::StrLen { key }
        | Query::GetRange { key, .. }
        | Query::Deadline { key } => std::slice::from_ref(key),
        Query::Run(run) | Query::RunIn(RunIn { run, .. }) => &run.keys,
        Query::Wait(wait) => &wait.run.keys,
        Query::OptimisticRead(read) => &read.keys,
        Query::Scan { .. }
        | Query::ScanIn(_)
        | Query::Listing { .. }
        | Query::Search(_)
        | Query::Rest(_)
        | Query::Backup(_)
        | Query::Ordered(_)
        | Query::Opaque(_)
        | Query::RawBackup { .. }
        | Query::InView { .. }
        | Query::Archive(_)
        | Query::Control(_)
        | Query::Timestamps { .. }
        | Query::TxnTimestamps { .. }
        | Query::Oracle(_)
        | Query::LockWait(_)
        | Query::LockSlots(_)
        | Query::Release(_)
        | Query::Decision(_)
        | Query::CrossShard(_)
        | Query::ValidateRead(_)
        | Query::Leave { .. }
        | Query::Replicas { .. }
        | Query::KillScript
        | Query::ReadIndex
        | Query::ConfirmMerge(_)
        | Query::Barrier => &[],
    }
}

/// The slot whose shard stores the transaction's answer for its session.
#[must_use]
pub fn answer_slot(work: &Work) -> u16 {
    match work {
        Work::Run { database: 1.., .. } => DATABASES_SLOT,
        Work::Settle { slot, .. } => *slot,
        _ => work.keys().next().map_or(DATABASES_SLOT, |key| slot_of(key)),
    }
}

/// The request, if it has the form for a coordinator.
#[inline]
#[must_use]
pub fn cross_shard(body: &ForwardBody) -> Option<&CrossShard> {
    match body {
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            Some(request)
        }
        _ => None,
    }
}

/// The slot of the shard or coordinator for which a request on slots has its present form.
#[must_use]
pub fn addressed_slot(body: &ForwardBody) -> u16 {
    let slot = match body {
        ForwardBody::Write(op) => slot_of_op(op),
        ForwardBody::Read(query) => slot_of_query(query),
        ForwardBody::Manage(_) => None,
    };
    let number = cross_shard(body).map_or(0, |request| request.coordinator);
    slot.unwrap_or(Unsplittable::coordinator(number).slot())
}

/// The slots of a write that may have several. `None` if its [address](address_of_op) stands for all of it.
#[inline]
#[must_use]
pub fn several_slots_of(op: &Op) -> Option<impl Iterator<Item = u16>> {
    matches!(op, Op::Run(_) | Op::Each(_)).then(|| slots_of_op(op))
}

/// Like [`several_slots_of`], for a read.
#[inline]
#[must_use]
pub fn several_slots_of_query(query: &Query) -> Option<impl Iterator<Item = u16>> {
    match query {
        Query::Run(run) => Some(slots_of_run(run)),
        _ => None,
    }
}
