//! Finds the slot that a request is routed by, and the keys that it names.

use bytes::Bytes;
use quorate_proto::{ForwardBody, Op, Query, Run, RunIn};
use quorate_request::Address;

use crate::layout::{DATABASES_SLOT, slot_of};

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

/// The slot that a write was routed by; `None` for one on the whole shard.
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

/// The address that a write was routed by; `None` for one on the whole shard.
#[inline]
#[must_use]
pub fn address_of_op(op: &Op) -> Option<Address> {
    slot_of_op(op).map(Address::from_slot)
}

/// The address that a read was routed by; `None` for one on the whole shard.
#[inline]
#[must_use]
pub fn address_of_query(query: &Query) -> Option<Address> {
    slot_of_query(query).map(Address::from_slot)
}

/// The address that a request was routed by; `None` for one on the whole shard.
#[must_use]
pub fn address_of_body(body: &ForwardBody) -> Option<Address> {
    match body {
        ForwardBody::Write(op) => address_of_op(op),
        ForwardBody::Read(query) => address_of_query(query),
        ForwardBody::Manage(_) => None,
    }
}

/// The slot that a read was routed by; `None` for one on the whole shard.
#[must_use]
pub fn slot_of_query(query: &Query) -> Option<u16> {
    match query {
        Query::Scan { from, .. } => Some(from.slot),
        Query::ScanIn(scan) | Query::Listing { page: scan, .. } if scan.database == 0 => Some(scan.from.slot),
        Query::RunIn(_) | Query::ScanIn(_) | Query::Listing { .. } => Some(DATABASES_SLOT),
        Query::Rest(rest) => Some(rest.slot),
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
        | Query::Rest(_)
        | Query::Backup(_)
        | Query::Ordered(_)
        | Query::Opaque(_)
        | Query::RawBackup { .. }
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
        | Query::Barrier => &[],
    }
}
