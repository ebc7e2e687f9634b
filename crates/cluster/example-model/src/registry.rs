//! The registry's state machine. It has three families of rows, each sorted by the client's key, so that a split divides
//! them without copying.
//!
//! | row | value |
//! | --- | --- |
//! | `ENTRIES`, key | the [`Entry`] |
//! | `DEADLINES`, key | the entry's deadline, if it has one |
//! | `REVISIONS`, the shard's first key | the shard's last revision |

use bytes::{Buf, BufMut, Bytes};
use quorate_model_common::Txn;
use quorate_model_common::layout::{HEADER_BYTES, malformed};
use quorate_model_common::txn::Order;
use quorate_proto::{Answer, Call, encode_pair};
use quorate_storage::engine::{EngineError, View};
use quorate_store::plugin::{DataModel, KeyRanges, Leader, ReadAnswer, ShardData};

use crate::calls::{Entry, RegistryCall};
use crate::expiry::Expiry;

const ENTRIES: u8 = 0;
const DEADLINES: u8 = 1;
const REVISIONS: u8 = 2;

/// One log entry removes at most so many keys, and a page of a backup ends after so many bytes.
const EXPIRED_MAX: usize = 1_000;
const PAGE_BYTES: usize = 1 << 20;

pub(crate) struct Registry;

fn row(shard: ShardData<'_>, family: u8, key: &[u8]) -> Vec<u8> {
    [&shard.prefix()[..], &[family], key].concat()
}

fn key_of(row: &[u8]) -> &[u8] {
    &row[HEADER_BYTES + 1..]
}

/// The shard's rows of one family. The last shard of a key space has no end key.
fn range(shard: ShardData<'_>, family: u8) -> (Vec<u8>, Vec<u8>) {
    let end = match shard.span.end_key() {
        [] => row(shard, family + 1, &[]),
        key => row(shard, family, key),
    };
    (row(shard, family, shard.span.start_key()), end)
}

fn number(mut value: Bytes) -> Result<u64, EngineError> {
    value.try_get_u64().map_err(|_| malformed("number of a registry"))
}

fn revision_row(shard: ShardData<'_>) -> Vec<u8> {
    row(shard, REVISIONS, shard.span.start_key())
}

fn last_revision(txn: &Txn<'_>, shard: ShardData<'_>) -> Result<u64, EngineError> {
    txn.get(&revision_row(shard))?.map_or(Ok(0), number)
}

fn set_revision(txn: &mut Txn<'_>, shard: ShardData<'_>, revision: u64) {
    txn.put(revision_row(shard), revision.to_be_bytes().to_vec());
}

/// Removes expired keys, and returns the earliest deadline that is left. It reads all deadlines of the shard; a model for
/// many keys would go on from a cursor.
fn expire(txn: &mut Txn<'_>, shard: ShardData<'_>, now_ms: u64) -> Result<u64, EngineError> {
    let (mut expired, mut next_ms) = (Vec::new(), u64::MAX);
    let (start, end) = range(shard, DEADLINES);
    for pair in txn.range(&start, &end, Order::Ascending) {
        let (row, deadline) = pair?;
        match number(deadline)? {
            deadline_ms if deadline_ms <= now_ms && expired.len() < EXPIRED_MAX => expired.push(row),
            deadline_ms => next_ms = next_ms.min(deadline_ms),
        }
    }
    for deadline_row in expired {
        txn.delete(row(shard, ENTRIES, key_of(&deadline_row)));
        txn.delete(deadline_row);
    }
    Ok(next_ms)
}

impl DataModel for Registry {
    fn apply(
        &self,
        txn: &mut Txn<'_>,
        shard: ShardData<'_>,
        stamp_ms: u64,
        call: Call<'_>,
    ) -> Result<Answer, EngineError> {
        match RegistryCall::decode(call) {
            Some(RegistryCall::Put { key, ttl_ms, value }) => {
                // The time comes from the log entry, so all replicas compute the same deadline.
                let (revision, deadline_ms) =
                    (last_revision(txn, shard)? + 1, stamp_ms.saturating_add(ttl_ms));
                set_revision(txn, shard, revision);
                txn.put(
                    row(shard, ENTRIES, key),
                    Entry {
                        revision,
                        deadline_ms,
                        value,
                    }
                    .encode(),
                );
                match deadline_ms {
                    u64::MAX => txn.delete(row(shard, DEADLINES, key)),
                    _ => txn.put(row(shard, DEADLINES, key), deadline_ms.to_be_bytes().to_vec()),
                }
                Ok(Answer::Int(revision.cast_signed()))
            }
            Some(RegistryCall::Expire) => Ok(Answer::Int(expire(txn, shard, stamp_ms)?.cast_signed())),
            Some(RegistryCall::Get { .. }) | None => Ok(Answer::Nil),
        }
    }

    fn read(&self, view: &dyn View, shard: ShardData<'_>, call: Call<'_>) -> Result<ReadAnswer, EngineError> {
        let Some(RegistryCall::Get { key, unless }) = RegistryCall::decode(call) else {
            return Ok(ReadAnswer::Now(Answer::Nil));
        };
        // A key counts until the log removes it. If reads went by their own clocks, two replicas could disagree.
        let entry = view.get(&row(shard, ENTRIES, key))?;
        let revision = entry.clone().map_or(Ok(0), number)?;
        let answer = entry.map_or(Answer::Nil, Answer::Bulk);
        Ok(if revision == unless {
            ReadAnswer::AtNextChange(answer)
        } else {
            ReadAnswer::Now(answer)
        })
    }

    fn lead(&self) -> Option<Box<dyn Leader>> {
        Some(Box::<Expiry>::default())
    }

    fn ranges(&self, shard: ShardData<'_>) -> KeyRanges {
        [ENTRIES, DEADLINES, REVISIONS]
            .map(|family| range(shard, family))
            .into()
    }

    fn key_of_row(&self, row: &[u8]) -> Option<Vec<u8>> {
        (*row.get(HEADER_BYTES)? <= REVISIONS).then(|| key_of(row).to_vec())
    }

    /// Both halves go on from the same revision, so that of a key never falls.
    fn split(&self, txn: &mut Txn<'_>, left: ShardData<'_>, right: ShardData<'_>) -> Result<(), EngineError> {
        let revision = last_revision(txn, left)?;
        set_revision(txn, right, revision);
        Ok(())
    }

    fn merge(&self, txn: &mut Txn<'_>, left: ShardData<'_>, right: ShardData<'_>) -> Result<(), EngineError> {
        let revision = last_revision(txn, left)?.max(last_revision(txn, right)?);
        txn.delete(revision_row(right));
        set_revision(txn, left, revision);
        Ok(())
    }

    /// A page has keys with their entries. The cursor is the last of these keys and a zero, which is the next possible key.
    fn backup_page(
        &self,
        view: &dyn View,
        shard: ShardData<'_>,
        cursor: &Bytes,
    ) -> Result<(Bytes, Option<Bytes>), EngineError> {
        let (start, end) = range(shard, ENTRIES);
        let mut page = Vec::new();
        for pair in view.scan(&start.max(row(shard, ENTRIES, cursor)), &end) {
            let (row, entry) = pair?;
            encode_pair(&mut page, key_of(&row), &entry);
            if page.len() >= PAGE_BYTES {
                let mut next = key_of(&row).to_vec();
                next.put_u8(0);
                return Ok((page.into(), Some(next.into())));
            }
        }
        Ok((page.into(), None))
    }
}
