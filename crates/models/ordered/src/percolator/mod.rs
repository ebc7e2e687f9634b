//! Percolator's transactions, as TinyKV and TiKV have them.
//!
//! A client reads at its start timestamp. It [prewrites](prewrite) its keys, takes a second timestamp and [commits](commit) its
//! primary key, which decides the transaction. Whoever meets one of its locks asks that key for the [status], and
//! [resolves](resolve) the lock. Every call may arrive twice, and behind later ones.
//!
//! Left out are one-phase and async commit, which need a record of reads, and waiting for locks, which clients do.

pub(crate) mod collect;
pub(crate) mod commit;
pub(crate) mod get;
mod history;
pub(crate) mod locks;
pub(crate) mod pessimistic;
pub(crate) mod prewrite;
pub(crate) mod resolve;
pub(crate) mod rollback;
pub(crate) mod safe_point;
pub(crate) mod status;

use quorate_proto::ordered::OrderedError;

/// Refuses the timestamp by which readers ask for the newest. A record with it would conflict with every later write.
fn check_timestamp(ts: u64) -> Result<(), OrderedError> {
    if ts == u64::MAX {
        Err(OrderedError::BadTimestamp)
    } else {
        Ok(())
    }
}
