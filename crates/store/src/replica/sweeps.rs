//! Removes expired keys (T3) and old sessions (S3), on the leader, through the log and in bounded batches.
//!
//! A removal cannot be undone, and a clock may be wrong for a moment. So removal goes by [`SteadyClock`], which
//! believes a clock that jumps ahead only after a while. Reads and writes go by the wall clock, and remove the expired
//! keys that they meet. If a clock is a day ahead for a few seconds, only the keys that are used in these seconds are
//! lost, and not all that have a deadline.
//!
//! A search scans the engine, and may have to wait for its sync. So a leader remembers the time until which a search
//! would find nothing.

use quorate_proto::{Feature, Op};
use quorate_request::{HELD_MAX, opened_ms};
use quorate_storage::engine::Engine;

use crate::error::StoreError;
use crate::host::Host;
use crate::io::Times;
use crate::kv::{self, Txn, sessions};
use crate::replica::Replica;
use crate::replica::expiry::NothingDue;
use crate::shards::Shards;

/// Keys that one entry removes (T3).
const SWEEP_MAX: usize = 256;
/// Sessions, and roughly the answers, that one entry removes (S3).
const EXPIRED_SESSIONS_MAX: usize = 1024;
const EXPIRED_ANSWERS_MAX: usize = 2 * HELD_MAX;
/// Milliseconds after which old sessions are searched again in any case. A client chooses the opening time of its
/// session, so a new one may be older than all others.
const SEARCH_AFTER_MS: u64 = 10_000;

/// Whether a replica may propose to remove keys or elements.
fn may_sweep(replica: &Replica) -> bool {
    replica.serves() && replica.raft.transferring_to().is_none()
}

/// T3: proposes to remove expired keys.
pub(crate) fn sweep<E: Engine>(
    host: &mut Host<E>,
    shards: &mut Shards,
    times: Times,
    now_ms: u64,
    at: usize,
) -> Result<(), StoreError> {
    let replica = &shards[at];
    if replica.expiry.is_sweeping || !may_sweep(replica) {
        return Ok(());
    }
    let spaces = replica.descriptor.spaces();
    let now = NothingDue {
        term: replica.raft.term(),
        space: spaces.data,
        // Not the shard's time, which a wrong clock may have driven ahead. Entries judge deadlines by the wall clock.
        until_ms: now_ms,
    };
    if now.is_covered_by(replica.expiry.no_keys_due) {
        return Ok(());
    }
    let after = replica.expiry.swept_through.as_deref();
    let kv::Due { entries: due, more } = kv::due(&host.engine, spaces, now_ms, after, SWEEP_MAX)?;
    if due.is_empty() && more.is_none() {
        let until_ms = kv::first_deadline(&host.engine, spaces.data)?.unwrap_or(u64::MAX);
        shards[at].expiry.no_keys_due = Some(NothingDue { until_ms, ..now });
    }
    // Keys of other shards in the same space are skipped, so the next search continues behind them.
    shards[at].expiry.swept_through = more.filter(|_| spaces.only.is_some());
    if !due.is_empty() {
        shards[at].expiry.is_sweeping = true;
        shards[at].take_sweep(host, times, Op::Sweep { due });
    }
    Ok(())
}

/// Proposes to remove elements of large collections that were deleted, a few with each entry.
pub(crate) fn sweep_elements<E: Engine>(
    host: &mut Host<E>,
    shards: &mut Shards,
    times: Times,
    at: usize,
) -> Result<(), StoreError> {
    let replica = &mut shards[at];
    if replica.expiry.is_sweeping_elements || !may_sweep(replica) {
        return Ok(());
    }
    if !replica.generations.any(&Txn::new(&host.engine))? {
        return Ok(());
    }
    let frontiers = replica.expiry.frontiers.in_term(replica.raft.term());
    for op in kv::element_sweeps(&host.engine, replica.descriptor.spaces(), &mut frontiers.marks)? {
        replica.expiry.is_sweeping_elements = true;
        replica.take_sweep(host, times, op);
    }
    Ok(())
}

/// Proposes to remove what has expired or is gone in the databases from 1 on, a few rows with each entry.
pub(crate) fn sweep_databases<E: Engine>(
    host: &mut Host<E>,
    shards: &mut Shards,
    times: Times,
    now_ms: u64,
    at: usize,
) -> Result<(), StoreError> {
    let replica = &mut shards[at];
    if !replica.descriptor.has_slot(kv::DATABASES_SLOT)
        || !host.knows(Feature::Databases)
        || replica.expiry.is_sweeping_databases
        || !may_sweep(replica)
    {
        return Ok(());
    }
    let space = replica.descriptor.sessions;
    let frontiers = replica.expiry.frontiers.in_term(replica.raft.term());
    let (deadlines, marks) = (&mut frontiers.database_deadlines, &mut frontiers.database_marks);
    if let Some(op) = kv::database_sweep(&host.engine, space, now_ms, deadlines, marks)? {
        replica.expiry.is_sweeping_databases = true;
        replica.take_sweep(host, times, op);
    }
    Ok(())
}

/// S3: proposes to forget sessions that are too old, or the oldest ones if there are too many.
pub(crate) fn expire_sessions<E: Engine>(
    host: &mut Host<E>,
    shards: &mut Shards,
    times: Times,
    now_ms: u64,
    at: usize,
) -> Result<(), StoreError> {
    let replica = &shards[at];
    let totals = &replica.sessions;
    if totals.sessions == 0
        || !replica.serves()
        || replica.expiry.is_forgetting
        || replica.raft.transferring_to().is_some()
    {
        return Ok(());
    }
    let space = replica.descriptor.sessions;
    let young_since_ms = now_ms.saturating_sub(host.options.session_ttl_ms);
    let too_many = totals.sessions.saturating_sub(host.options.sessions_max) as usize;
    let too_large = totals.bytes.saturating_sub(host.options.session_bytes_max);
    let is_old = |client: u128| opened_ms(client) < young_since_ms;
    if too_many == 0 && too_large == 0 {
        let now = NothingDue {
            term: replica.raft.term(),
            space,
            until_ms: now_ms,
        };
        if now.is_covered_by(replica.expiry.no_sessions_due) {
            return Ok(());
        }
        // Usually it is enough to look at the oldest session.
        let oldest = sessions::oldest(&host.engine, space, 1, 1)?;
        let oldest = oldest.first().map(|oldest| oldest.client);
        if !oldest.is_some_and(is_old) {
            let opened_ms = oldest.map_or(now_ms, opened_ms);
            let last_ms = opened_ms.saturating_add(host.options.session_ttl_ms);
            let until_ms = last_ms
                .saturating_add(1)
                .min(now_ms.saturating_add(SEARCH_AFTER_MS));
            shards[at].expiry.no_sessions_due = Some(NothingDue { until_ms, ..now });
            return Ok(());
        }
    }
    let mut clients = Vec::new();
    let mut freed = 0;
    for oldest in sessions::oldest(&host.engine, space, EXPIRED_SESSIONS_MAX, EXPIRED_ANSWERS_MAX)? {
        if clients.len() >= too_many && freed >= too_large && !is_old(oldest.client) {
            break;
        }
        freed += oldest.bytes;
        clients.push(oldest.client);
    }
    if !clients.is_empty() {
        shards[at].expiry.is_forgetting = true;
        shards[at].take_sweep(host, times, Op::ExpireSessions { clients });
    }
    Ok(())
}
