//! Divides a write that has more keys than a shard takes in one log entry. The Rust and Python clients send all keys of
//! a region in one call.
//!
//! The parts are applied in order, but not atomically. That is safe for these writes:
//!
//! - Raw puts and deletes. Clients divide their batches by region themselves, so no program can rely on atomicity.
//! - Rollbacks of pessimistic locks, and resolving the locks of a decided transaction. Each key stands alone.
//! - Commits and rollbacks, if the primary key is in the first part. It decides the transaction, so no other key may be
//!   committed or rolled back before it has been.
//!
//! Prewrites and pessimistic locks are not divided: a client that is refused assumes that the call has locked nothing.

use bytes::Bytes;
use quorate_proto::ordered::{BATCH_KEYS_MAX, Found, OrderedAnswer, OrderedWrite, ReadAt};

use super::{Scope, partly_done};
use crate::errors::Error;
use crate::pages::{Pages, Part, Source};

impl Scope<'_> {
    pub(super) async fn write_in_parts(&self, mut write: OrderedWrite) -> Result<OrderedAnswer, Error> {
        if let OrderedWrite::Commit { start_ts, keys, .. } | OrderedWrite::Rollback { start_ts, keys } =
            &mut write
            && let Some(primary) = self.find_primary(*start_ts, keys).await?
            && let Some(at) = keys.iter().position(|key| *key == primary)
        {
            keys.swap(0, at);
        }
        let parts = divide(write);
        for part in &parts {
            part.check().map_err(|error| Error::invalid(error.to_string()))?;
        }
        let mut answer = None;
        for part in parts {
            answer = Some(match self.write_whole(part).await {
                Err(error) if answer.is_some() => return Err(partly_done("keys", error)),
                done => done?,
            });
        }
        Ok(answer.expect("a write has at least one part"))
    }

    /// The transaction's primary key, according to its locks on these keys. If none of its locks there would change a
    /// value, the order of the keys does not matter.
    async fn find_primary(&self, start_ts: u64, keys: &[Bytes]) -> Result<Option<Bytes>, Error> {
        // A read at `u64::MAX` would ignore some locks.
        let source = Source::Txn(ReadAt::from(u64::MAX - 1));
        let mut pages = Pages::new(self, source, keys.iter().cloned().map(Part::Key));
        while let Some(pairs) = pages.next(u32::MAX).await? {
            for (_, found) in pairs {
                if let Found::Locked(lock) = found
                    && lock.start_ts == start_ts
                {
                    return Ok(Some(lock.primary));
                }
            }
        }
        Ok(None)
    }
}

/// The parts of a write, in order. A write that must not be divided is its own only part.
fn divide(mut write: OrderedWrite) -> Vec<OrderedWrite> {
    if let OrderedWrite::RawWrite { column, changes } = &write {
        let part = |changes: &[_]| OrderedWrite::RawWrite {
            column: *column,
            changes: changes.to_vec(),
        };
        return changes.chunks(BATCH_KEYS_MAX).map(part).collect();
    }
    let Some(keys) = divisible_keys(&mut write).map(std::mem::take) else {
        return vec![write];
    };
    let part = |keys: &[Bytes]| {
        let mut part = write.clone();
        *divisible_keys(&mut part).expect("a part is of the same kind") = keys.to_vec();
        part
    };
    keys.chunks(BATCH_KEYS_MAX).map(part).collect()
}

fn divisible_keys(write: &mut OrderedWrite) -> Option<&mut Vec<Bytes>> {
    match write {
        OrderedWrite::Commit { keys, .. }
        | OrderedWrite::Rollback { keys, .. }
        | OrderedWrite::ResolveKeys { keys, .. }
        | OrderedWrite::PessimisticRollback { keys, .. } => Some(keys),
        _ => None,
    }
}
