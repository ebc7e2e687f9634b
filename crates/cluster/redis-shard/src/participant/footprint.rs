//! Computes the *footprint* of a request at a shard: the locks (on keys, slots or the whole shard) that concern it (C1).
//!
//! Only cross-shard transactions take locks, with `LockSlots`, and write under them, with `Prepare`. An ordinary read or
//! write waits while a lock in its footprint is taken. It conflicts by key if its declared keys are all that it can use.
//! Otherwise, as with a script, it conflicts with every lock in its slots.
//!
//! The databases 1 to 15 are not sharded. Their commands (`RunIn`) all count as being in one slot, `DATABASES_SLOT`.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::cross_shard::locks::{self, LockSet, may_use_undeclared_keys};
use quorate_model_redis::cross_shard::participant::{slot_of_row, slots_of_range};
use quorate_model_redis::scripts::{scripted, scripted_read};
use quorate_model_redis::{self as kv, DATABASES_SLOT};
use quorate_proto::{BackupStep, Lock, LockSlots, Op, Prepare, Query, Run, SessionWrite, Wait, WatchedKey};
use quorate_store::Descriptor;

/// The locks that conflict with a write.
pub(super) fn of_write(op: &Op, session: Option<&SessionWrite>) -> Vec<Lock> {
    let mut footprint = match op {
        Op::Flush | Op::Load { .. } | Op::ForgetSessions { .. } | Op::Split(_) | Op::Merge(_) => {
            vec![Lock::Shard]
        }
        Op::SweepElements { slot, .. } => vec![Lock::Slot(*slot)],
        Op::Run(run) if scripted(op).is_none() => of_run(run),
        Op::Run(_) | Op::RunIn(_) | Op::Convert { database: 1.., .. } => of_slots(kv::slots_of_op(op)),
        op if op.keys().next().is_some() => of_keys(op.keys()),
        op => of_slots(kv::slots_of_op(op)),
    };
    footprint.extend(session.map(|write| locks::of_session(&write.session)));
    footprint
}

/// The locks that conflict with a read.
pub(super) fn of_read(query: &Query) -> Vec<Lock> {
    match query {
        // One read index serves a follower's reads of all slots.
        Query::ReadIndex | Query::Scan { .. } => vec![Lock::Shard],
        Query::ScanIn(scan) if scan.database == 0 => vec![Lock::Shard],
        Query::Backup(backup) if backup.step == BackupStep::Open => vec![Lock::Shard],
        Query::ValidateRead(request) => of_slots(request.slots.iter().copied()),
        // These continue on a snapshot that was taken earlier.
        Query::Backup(_) | Query::Rest(_) => Vec::new(),
        Query::Listing { page, .. } if page.database == 0 => Vec::new(),
        Query::Search(search) if search.listing.is_some() => Vec::new(),
        Query::Search(_) => vec![Lock::Shard],
        // These return no data: a woken client sends its command again.
        Query::Wait(_) | Query::Leave { .. } => Vec::new(),
        Query::Run(run) if scripted_read(query).is_none() => of_run(run),
        Query::Run(_) | Query::RunIn(_) => of_slots(kv::slots_of_query(query)),
        query => match kv::keys_of_query(query) {
            [] => of_slots(kv::slots_of_query(query)),
            keys => of_keys(keys.iter()),
        },
    }
}

/// The locks that conflict with the command of a blocked client.
pub(super) fn of_wait(wait: &Wait) -> Vec<Lock> {
    match wait.database {
        0 => of_run(&wait.run),
        _ => vec![Lock::Slot(DATABASES_SLOT)],
    }
}

fn of_run(run: &Run) -> Vec<Lock> {
    if may_use_undeclared_keys(run) {
        return of_slots(kv::slots_of_run(run));
    }
    of_keys(run.keys.iter().chain(run.watched.iter().map(|(key, _)| key)))
}

fn of_keys<'k>(keys: impl Iterator<Item = &'k Bytes>) -> Vec<Lock> {
    keys.map(|key| locks::of_key(key)).collect()
}

fn of_slots(slots: impl Iterator<Item = u16>) -> Vec<Lock> {
    slots.map(Lock::Slot).collect()
}

pub(super) fn slot_of_watch(watched: &WatchedKey) -> u16 {
    match watched.database {
        0 => kv::slot_of(&watched.key),
        _ => DATABASES_SLOT,
    }
}

/// The locks that a `LockSlots` asks this shard for, each with the slot that it concerns.
pub(super) fn asked_by(lock: &LockSlots, shard: &Descriptor) -> Vec<(u16, Lock)> {
    // A shard that holds only one of the databases 1 to 15 is always locked as a whole. Its clients name slot 0, but the
    // coordinator names the database's own slot, so a lock on either would miss the other.
    if lock.is_whole || lock.opens_view || lock.listing.is_some() || shard.span.database().is_some() {
        return vec![(shard.span.first_slot(), Lock::Shard)];
    }
    let slots = lock.slots.iter().map(|slot| (*slot, Lock::Slot(*slot)));
    let rows = (lock.rows.iter()).filter_map(|row| slot_of_row(row).zip(locks::of_row(row)));
    let ranges = (lock.ranges.iter())
        .filter_map(|range| Some((slots_of_range(range)?.start, locks::of_range(range)?)));
    let sessions = (lock.sessions.iter()).map(|(slot, write)| (*slot, locks::of_session(&write.session)));
    let watched = (lock.watched.iter()).map(|watched| (slot_of_watch(watched), locks::of_watch(watched)));
    (slots.chain(rows).chain(ranges).chain(sessions).chain(watched))
        .filter(|(slot, lock)| *lock == Lock::Shard || shard.has_slot(*slot))
        .collect()
}

/// The part of a `LockSlots` that needs none of the refused locks.
pub(super) fn without(refused: &LockSet, lock: &LockSlots) -> LockSlots {
    let (mut left, is_free) = (lock.clone(), |lock: Option<Lock>| {
        !lock.is_some_and(|lock| refused.contains(lock))
    });
    if !refused.is_empty() {
        left.rows.retain(|row| is_free(locks::of_row(row)));
        left.ranges.retain(|range| is_free(locks::of_range(range)));
        left.sessions
            .retain(|(_, write)| is_free(Some(locks::of_session(&write.session))));
        left.watched
            .retain(|watched| is_free(Some(locks::of_watch(watched))));
    }
    left
}

/// The locks under which a Prepare writes. Recording an exactly-once session's answer counts as a write (C10).
pub(super) fn written_by(prepare: &Prepare) -> impl Iterator<Item = Lock> {
    let rows = prepare.changes.iter().filter_map(|(row, _)| locks::of_row(row));
    let answers = (prepare.answers.iter()).map(|answer| locks::of_session(&answer.write.session));
    rows.chain(answers).chain(prepare.flushes.then_some(Lock::Shard))
}

/// The slots of a Prepare's rows and answers, with repetitions. `None` for a row that belongs to no slot.
pub(super) fn slots_written_by(prepare: &Prepare) -> impl Iterator<Item = Option<u16>> {
    let rows = prepare.changes.iter().map(|(row, _)| slot_of_row(row));
    rows.chain(prepare.answers.iter().map(|answer| Some(answer.slot)))
}
