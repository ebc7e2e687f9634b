//! etcd's data model: keys with revisions, their history of events, and leases (`docs/adr/0066-etcd.md`).
//!
//! Every call is a pure function of a key space's rows. Nothing here knows of Raft, clocks or gRPC.
//!
//! | module | subject |
//! | --- | --- |
//! | [`messages`] | etcd's requests and responses, and the model's own |
//! | `calls` | the [`Read`]s and [`Write`]s, and how they travel through the store |
//! | `name`, `lifecycle`, `quota` | naming key spaces; creating and deleting them; limiting their size |
//! | `check` | the rules that a request must meet whatever is stored |
//! | `keys` | etcd's notation for ranges of keys |
//! | `rows` | the layout in the engine |
//! | `range`, `txn`, `writer` | reading keys; transactions; the changes of one revision |
//! | `events` | the history that watches read |
//! | `compaction` | forgetting history, and removing its rows in small steps |
//! | `retention` | compacting automatically |
//! | `usage` | the sizes of prefixes |
//! | `leases` | granting, renewing and expiring leases |
//! | `backup` | the pages of a backup, and restoring them |
//! | `revisions` | raising the revision after a restore or a forced recovery |
//! | `import` | taking over the keys, events and leases of a running etcd |

mod backup;
mod calls;
mod check;
mod compaction;
mod error;
mod events;
mod import;
mod keys;
mod leases;
mod lifecycle;
pub mod messages;
mod name;
mod quota;
mod range;
mod retention;
mod revisions;
mod rows;
mod txn;
mod usage;
mod writer;

use quorate_model_common::Txn;
use quorate_proto::Answer;
use quorate_storage::engine::{EngineError, View};

pub use self::backup::{backup_page, check_page};
use self::calls::settle;
pub use self::calls::{Read, Write, answer, decode_answer, id_of, is_for_leader, may_make_revision};
pub use self::check::{check_range, check_txn};
pub use self::error::Error;
use self::error::Stop;
pub use self::keys::Keys;
pub use self::leases::{GRACE_MS, TTL_MIN, granted_ttl};
use self::messages::inner::State;
pub use self::name::Name;
pub use self::retention::MARKS_PER_AGE;
pub use self::rows::{Rows, name_of_row};
pub use self::txn::Operation;
pub use self::usage::{Usage, prefix_of};

/// Applies a write. `id` is the [id that its call names](id_of), and `stamp_ms` the time of its log entry. A write that is
/// refused changes nothing.
///
/// # Errors
/// If the engine cannot be read, or a row is damaged.
pub fn apply(
    txn: &mut Txn<'_>,
    rows: &Rows,
    id: Option<u64>,
    stamp_ms: u64,
    write: &Write,
) -> Result<Answer, EngineError> {
    // No call keeps more of what it reads than a page or its response, which have limits of their own.
    txn.set_holds_reads(false);
    let savepoint = txn.savepoint();
    let answered = change(txn, rows, id, stamp_ms, write);
    if answered.is_err() {
        txn.roll_back(savepoint);
    }
    txn.release();
    settle(answered)
}

fn change(
    txn: &mut Txn<'_>,
    rows: &Rows,
    id: Option<u64>,
    stamp_ms: u64,
    write: &Write,
) -> Result<Answer, Stop> {
    if let Write::Create(create) = write {
        return lifecycle::create(txn, rows, create).map(answer);
    }
    let mut state = state_with_id(txn, rows, id)?;
    let before = state.clone();
    let answered = match write {
        Write::Create(_) => unreachable!("a creation needs no state"),
        Write::Purge(_) if !state.is_deleted => return Ok(answer(state)),
        Write::Delete(_) | Write::Purge(_) => return lifecycle::delete(txn, rows, state).map(answer),
        _ if state.is_deleted => Err(Error::UnknownKeySpace.into()),
        Write::SetQuota(quota) => {
            state.set_quota(quota);
            Ok(answer(state.clone()))
        }
        Write::SetRetention(set) => {
            state.retention.clone_from(&set.retention);
            Ok(answer(state.clone()))
        }
        Write::Recover(recoveries) => Ok(answer(revisions::recover(&mut state, recoveries, stamp_ms))),
        Write::Import(step) => import::step(txn, rows, &mut state, step).map(answer),
        Write::Clear(step) => backup::clear(txn, rows, &mut state, step).map(answer),
        Write::Load(page) => backup::load(txn, rows, &mut state, page).map(answer),
        Write::Open(step) => backup::open(&mut state, step, stamp_ms).map(answer),
        _ if state.is_restoring => Err(Error::Restoring.into()),
        Write::Txn(request) => txn::write(txn, rows, &mut state, request).map(answer),
        Write::Compact(request) => compaction::compact(&mut state, request.revision).map(answer),
        Write::Sweep(_) => compaction::sweep(txn, rows, &mut state).map(answer),
        Write::Retain(call) => retention::retain(txn, rows, &mut state, call).map(answer),
        Write::Grant(call) => leases::grant(txn, rows, &mut state, call).map(answer),
        Write::Renew(call) => leases::renew(txn, rows, &state, call).map(answer),
        Write::Revoke(revoke) => leases::revoke(txn, rows, &mut state, revoke).map(answer),
        Write::Expire(expire) => leases::expire(txn, rows, &mut state, expire).map(answer),
    }?;
    retention::make_room(txn, rows, &mut state)?;
    if state != before {
        // No client has seen the revisions of an unfinished import.
        assert!(
            (before.revision <= state.revision || before.import.is_some())
                && state.compacted <= state.revision,
            "revisions never fall, and compaction never passes them: {before:?}, then {state:?}"
        );
        rows.put_state(txn, &state);
    }
    Ok(answered)
}

/// Answers a read. The flag says that the reader waits for a write, and that there has been none.
///
/// # Errors
/// As [`apply`].
pub fn read(
    view: &dyn View,
    rows: &Rows,
    id: Option<u64>,
    read: &Read,
) -> Result<(Answer, bool), EngineError> {
    let mut waits = false;
    let answered = state_with_id(view, rows, id).and_then(|state| {
        waits = !state.is_deleted
            && matches!(read, Read::Events(query) if query.follows && query.revision > state.revision);
        let is_of_import =
            matches!(read, Read::Range(query) if query.reads_import) && state.imported_revision().is_some();
        match read {
            Read::State(_) => Ok(answer(state)),
            _ if state.is_deleted => Err(Error::UnknownKeySpace.into()),
            _ if state.is_restoring && !is_of_import => Err(Error::Restoring.into()),
            Read::Range(query) => range::page(view, rows, &state, query).map(answer),
            Read::Txn(request) => txn::read(view, rows, &state, request).map(answer),
            Read::Events(query) => events::page(view, rows, &state, query).map(answer),
            Read::Lease(call) | Read::KeepAlive(call) => leases::status(view, rows, &state, call).map(answer),
            Read::Leases(query) => leases::page(view, rows, &state, query.from_id).map(answer),
            Read::Usage(query) => usage::page(view, rows, &state, query).map(answer),
        }
    });
    Ok((settle(answered)?, waits))
}

/// An id ends with the deletion of its key space. Calls without one also find a key space that is being purged.
fn state_with_id(view: &dyn View, rows: &Rows, id: Option<u64>) -> Result<State, Stop> {
    let is_meant = |state: &State| id.is_none_or(|id| id == state.id && !state.is_deleted);
    Ok(rows.state(view)?.filter(is_meant).ok_or(Error::UnknownKeySpace)?)
}
