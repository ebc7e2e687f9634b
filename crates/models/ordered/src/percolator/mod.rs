//! Distributed transactions with snapshot isolation, using MVCC and Percolator's two-phase commit. The protocol is that
//! of TiKV and TinyKV, so their clients work unchanged.
//!
//! There is no transaction manager. The client coordinates its own transaction, and all state is stored with the keys.
//! This module is the shard's side: each call is a deterministic function of one shard's rows. Calls may be duplicated,
//! delayed and reordered, so each must be safe to repeat.
//!
//! # Versions and snapshots
//!
//! The controller hands out increasing timestamps. A transaction takes a `start_ts` when it begins and a `commit_ts`
//! when it commits. A write never overwrites a value, but adds a *version* at its `commit_ts`; a delete adds a version
//! without a value. A read at `ts` sees each key's newest version with `commit_ts <= ts`:
//!
//! ```text
//! commit_ts    a      b      c
//!     30       a3            deleted
//!     20              b2                   a read at 25 sees a1, b2, c1
//!     10       a1            c1            a read at 35 sees a3, b2
//! ```
//!
//! Two concurrent transactions cannot both write the same key. They may write different keys based on what they read,
//! so write skew is possible, unless the client also locks the keys that it has read.
//!
//! # Two-phase commit
//!
//! The client buffers its writes, and picks one of the keys as the *primary*. Then:
//!
//! 1. It [prewrites](prewrite) every key, which stores the new value in a *lock* that names the primary. This fails if
//!    another transaction holds a lock on the key, or has ended there since `start_ts`.
//! 2. It takes a `commit_ts` and [commits](commit) the primary, turning that lock into a version. This single write is
//!    the commit point of the whole transaction.
//! 3. It commits the other keys, the *secondaries*. This is only cleanup, which anybody can finish.
//!
//! For example, a transaction with `start_ts` 40 and `commit_ts` 45 moves 3 from `x` to `y`, which may be on different
//! shards. `7@45` is the value 7, committed at 45:
//!
//! ```text
//!                   x (primary)                     y (secondary)
//!                   lock           versions         lock           versions
//! before            -              10@20            -              0@20
//! prewrite x, y     40: put 7      10@20            40: put 3      0@20
//! commit x          -              7@45, 10@20      40: put 3      0@20          <- committed
//! commit y          -              7@45, 10@20      -              3@45, 0@20
//! ```
//!
//! # Recovering from a client's crash
//!
//! Suppose that a read of `y` at 50 meets the lock. It cannot return 0, because the transaction may commit, or have
//! committed, below 50. So the reader asks the primary for the transaction's [status]:
//!
//! - If `x` has a version from that transaction, it has committed. The reader [resolves](resolve) the lock on `y` by
//!   committing it at 45.
//! - If `x` is still locked and the lock's TTL has not expired, the reader waits and retries, or passes the lock (see
//!   below). A live client extends the TTL with heartbeats.
//! - If the lock has expired, the status check rolls `x` back, and the reader then rolls back `y`.
//!
//! Committing and rolling back the primary are both entries in its shard's Raft log, so exactly one of them wins. A
//! [rollback] leaves a *mark* at the key, which refuses a delayed prewrite of the same transaction.
//!
//! A [pessimistic] transaction additionally locks keys as it goes, so that its prewrite cannot conflict.
//!
//! A transaction whose keys are all in one shard needs no locks: it can commit [in one phase](one_phase).
//!
//! # Passing a live transaction
//!
//! A prewrite may give its locks a `min_commit_ts`. The status check of a reader at 50 then raises that of `x` above 50,
//! and the reader repeats its read, ignoring the transaction's locks. A commit of `x` at 45 is refused, and the client
//! takes a new timestamp. Locks without a `min_commit_ts` are never pushed, because their clients would not do so (D1).
//!
//! # Storage layout
//!
//! Percolator has three columns (lock, write and data), so every read seeks among versions. Here, a key's lock and
//! newest version share one row, its *head*. Reading the current value or prewriting is then a point lookup, however
//! long the key's history is (docs/adr/0020).
//!
//! | family | row key | value |
//! | --- | --- | --- |
//! | `Head` | key | the lock, the newest version, and the timestamp bounds of older versions and of marks |
//! | `Lock` | key | the lock's `start_ts`; an index for finding locks in a range |
//! | `Version` | key, `commit_ts` | a version that is no longer the newest |
//! | `Mark` | key, `start_ts` | a rollback, or a commit that cannot be found from the versions |
//! | `Value` | key, `start_ts` | a value of more than 255 bytes; shorter ones are inline |
//! | `SafePoint` | the shard's first key | the shard's safe point |
//!
//! Timestamps in row keys are inverted, so that the newest row sorts first. [`history`] maintains the rows of one key,
//! and `crate::rows` encodes them.
//!
//! # Garbage collection
//!
//! A shard refuses reads and new locks below its [safe point](mod@safe_point). So of the versions before that, only
//! each key's newest can still be seen, and [collect](mod@collect) removes the others, along with old marks. In the
//! first example, a safe point of 35 leaves only `a3` and `b2`.
//!
//! Before any shard collects, all older locks must be resolved on all shards. Otherwise a primary's version could be
//! removed while a secondary is still locked, and a committed transaction would appear to have been rolled back. The
//! collector in `quorate-ordered-shard` drives these steps in order.
//!
//! # Not implemented
//!
//! Async commit, which needs a record of reads; and queues of waiters, so whoever meets a lock backs off and retries.
//! A shard sees only a part of the waits, so deadlocks are left to the controller.
//!
//! Codes such as D1 name rules in `docs/internals/rules.md`.

pub(crate) mod collect;
pub(crate) mod commit;
pub(crate) mod get;
mod history;
pub(crate) mod locks;
pub(crate) mod one_phase;
pub(crate) mod pessimistic;
pub(crate) mod prewrite;
pub(crate) mod resolve;
pub(crate) mod rollback;
pub(crate) mod safe_point;
pub(crate) mod status;

use quorate_proto::ordered::OrderedError;

/// Refuses `u64::MAX`, the timestamp with which readers ask for the newest version. A record with it would conflict
/// with every later write.
fn check_timestamp(ts: u64) -> Result<(), OrderedError> {
    if ts == u64::MAX {
        Err(OrderedError::BadTimestamp)
    } else {
        Ok(())
    }
}
