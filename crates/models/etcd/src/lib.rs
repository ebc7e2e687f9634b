//! etcd's data model: keys with revisions, their history of events, and leases (`docs/adr/0066-etcd.md`).
//!
//! Every call is a pure function of a key space's rows. Nothing here knows of Raft, clocks or gRPC.
//!
//! | module | subject |
//! | --- | --- |
//! | [`messages`] | etcd's requests and responses, and the model's own |
//! | `calls` | the [`Read`]s and [`Write`]s, and how they travel through the store |
//! | `check` | the rules that a request must meet whatever is stored |
//! | `keys` | etcd's notation for ranges of keys |
//! | `rows` | the layout in the engine |
//! | `range`, `txn`, `writer` | reading keys; transactions; the changes of one revision |
//! | `events` | the history that watches read |
//! | `compaction` | forgetting history, and removing its rows in small steps |
//! | `leases` | granting, renewing and expiring leases |
//! | `backup` | the pages of a backup, and restoring them |

mod backup;
mod calls;
mod check;
mod compaction;
mod error;
mod events;
mod keys;
mod leases;
pub mod messages;
mod range;
mod rows;
mod txn;
mod writer;

use quorate_model_common::Txn;
use quorate_proto::Answer;
use quorate_storage::engine::{EngineError, View};

pub use self::backup::{backup_page, check_page};
pub use self::calls::{Read, Write, decode_answer, is_for_leader};
use self::calls::{answer, settle};
pub use self::check::{check_range, check_txn};
pub use self::error::Error;
use self::error::Stop;
pub use self::keys::Keys;
pub use self::leases::{TTL_MIN, granted_ttl};
pub use self::rows::{Rows, name_of_row};
pub use self::txn::Operation;

/// Applies a write. `stamp_ms` is the time of its log entry. A write that is refused changes nothing.
///
/// # Errors
/// If the engine cannot be read, or a row is damaged.
pub fn apply(txn: &mut Txn<'_>, rows: &Rows, stamp_ms: u64, write: &Write) -> Result<Answer, EngineError> {
    let mut state = rows.state(txn)?;
    let (before, savepoint) = (state.clone(), txn.savepoint());
    let answered = match write {
        Write::Clear(step) => backup::clear(txn, rows, &mut state, step).map(answer),
        Write::Load(page) => backup::load(txn, rows, &mut state, page).map(answer),
        Write::Open(step) => backup::open(&mut state, step, stamp_ms).map(answer),
        _ if state.is_restoring => Err(Error::Restoring.into()),
        Write::Txn(request) => txn::write(txn, rows, &mut state, request).map(answer),
        Write::Compact(request) => compaction::compact(&mut state, request.revision).map(answer),
        Write::Sweep(_) => compaction::sweep(txn, rows, &mut state).map(answer),
        Write::Grant(call) => leases::grant(txn, rows, &state, call).map(answer),
        Write::Renew(call) => leases::renew(txn, rows, &state, call).map(answer),
        Write::Revoke(revoke) => leases::revoke(txn, rows, &mut state, revoke).map(answer),
        Write::Expire(expire) => leases::expire(txn, rows, &mut state, expire).map(answer),
    };
    if answered.is_err() {
        txn.roll_back(savepoint);
    } else if state != before {
        assert!(
            before.revision <= state.revision && state.compacted <= state.revision,
            "revisions never fall, and compaction never passes them: {before:?}, then {state:?}"
        );
        rows.put_state(txn, &state);
    }
    txn.release();
    settle(answered)
}

/// Answers a read. The flag says that the reader waits for a write, and that there has been none.
///
/// # Errors
/// As [`apply`].
pub fn read(view: &dyn View, rows: &Rows, read: &Read) -> Result<(Answer, bool), EngineError> {
    let state = rows.state(view)?;
    let answered: Result<Answer, Stop> = match read {
        Read::State(_) => Ok(answer(state.clone())),
        _ if state.is_restoring => Err(Error::Restoring.into()),
        Read::Range(query) => range::page(view, rows, &state, query).map(answer),
        Read::Txn(request) => txn::read(view, rows, &state, request).map(answer),
        Read::Events(query) => events::page(view, rows, &state, query).map(answer),
        Read::Lease(call) | Read::KeepAlive(call) => leases::status(view, rows, &state, call).map(answer),
        Read::Leases(query) => leases::page(view, rows, &state, query.from_id).map(answer),
    };
    let waits = matches!(read, Read::Events(query) if query.follows && query.revision > state.revision);
    Ok((settle(answered)?, waits))
}
