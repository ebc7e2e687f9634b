//! Writes a backup's key-value pairs into one of the key spaces of TiKV's clients, `raw` or `txn`, while clients are
//! using it. The backup holds them in *pieces*.
//!
//! Unlike a full restore (`load`), it neither ends the clients' exactly-once sessions nor refuses reads at old
//! timestamps, and it expects to meet other writers. A key that is to be kept is never overwritten, even if a client
//! creates it during the restore: `raw` uses compare-and-swap for that, and in `txn` such a write is a conflict.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::{Error, Reason};
use quorate_migrate::{Existing, Failure};
use quorate_proto::ordered::{
    Column, Found, KeyRange, OrderedAnswer, OrderedPiece, OrderedRead, OrderedWrite, Scan, VALUE_BYTES_MAX,
};
use tokio::task::JoinSet;

use super::calls::{self, refused};
use super::load::{self, Pair};
use crate::cluster::{Cluster, DEADLINE};

/// The wait after a conflict, which lets the other transaction end.
const CONFLICT_PAUSE: Duration = Duration::from_millis(5);

/// Writes the pairs of a piece. Returns how many it has written; the others were there already.
pub(super) async fn write(
    cluster: &Cluster,
    piece: OrderedPiece,
    existing: Existing,
) -> Result<u64, Failure> {
    match (&piece, existing) {
        (OrderedPiece::RawPairs { column, pairs }, Existing::Keep) => add_raw(cluster, *column, pairs).await,
        (OrderedPiece::RawPairs { pairs, .. }, Existing::Replace) => {
            let count = pairs.len() as u64;
            load::load(cluster, piece).await.map(|()| count)
        }
        (OrderedPiece::TxnPairs(pairs), _) => write_txn(cluster, pairs, existing).await,
        // Raises the timestamp oracle, as the values may contain timestamps.
        (OrderedPiece::Snapshot(_), _) => load::prepare(cluster, &piece).await.map(|()| 0),
        (OrderedPiece::RawShard(_) | OrderedPiece::End { .. }, _) => Ok(0),
        (OrderedPiece::EtcdPage(_), _) => unreachable!("etcd's key space is only restored as a whole"),
    }
}

/// Writes the raw keys that are absent. All calls are in flight together, so that they share the log's syncs.
async fn add_raw(cluster: &Cluster, column: Column, pairs: &[Pair]) -> Result<u64, Failure> {
    let present = present(cluster, pairs, |scan| OrderedRead::RawScan { column, scan }).await?;
    let mut swaps = JoinSet::new();
    for (key, value) in pairs.iter().filter(|(key, _)| !present.contains_key(key)) {
        let swap = OrderedWrite::RawCompareAndSwap {
            column,
            key: key.clone(),
            expected: None,
            value: Some(value.clone()),
            bytes_max: VALUE_BYTES_MAX as u32,
        };
        let cluster = cluster.clone();
        swaps.spawn(async move { calls::write(&cluster, &swap).await });
    }
    let mut written = 0;
    while let Some(ended) = swaps.join_next().await {
        match ended.map_err(|error| Failure::new(error.to_string()))?? {
            OrderedAnswer::Swapped { succeeded, .. } => written += u64::from(succeeded),
            other => return Err(refused(&other)),
        }
    }
    Ok(written)
}

/// Writes pairs in as few transactions as possible. After a conflict the next transaction has half as many keys, so that
/// a few busy keys do not hold up all others.
async fn write_txn(cluster: &Cluster, mut left: &[Pair], existing: Existing) -> Result<u64, Failure> {
    let (mut count, mut written, mut progressed) = (left.len(), 0, Instant::now());
    while !left.is_empty() {
        if let Some(committed) = transact(cluster, &left[..count], existing).await? {
            left = &left[count..];
            (count, written, progressed) = (left.len().min(2 * count), written + committed, Instant::now());
        } else if count > 1 || progressed.elapsed() < cluster.timeout * DEADLINE {
            count = count.div_ceil(2);
            tokio::time::sleep(CONFLICT_PAUSE).await;
        } else {
            let key = left[0].0.escape_ascii();
            return Err(Failure::new(format!(
                "every write of the key \"{key}\" has conflicted with another transaction"
            )));
        }
    }
    Ok(written)
}

/// Runs one transaction. Returns how many keys it has written, or `None` after a conflict.
async fn transact(cluster: &Cluster, pairs: &[Pair], existing: Existing) -> Result<Option<u64>, Failure> {
    let mut txn = cluster.client.txn().begin().await?;
    let ts = txn.start_ts();
    let present = match existing {
        Existing::Keep => present(cluster, pairs, |scan| OrderedRead::Scan { at: ts.into(), scan }).await?,
        Existing::Replace => BTreeMap::new(),
    };
    let mut written = 0;
    for (key, value) in pairs {
        let is_kept = match present.get(key) {
            None | Some(Found::Nothing) => false,
            Some(Found::Value(_) | Found::Version { .. }) => true,
            // The read waits for the lock's transaction, or ends it if it has expired.
            Some(Found::Locked(_)) => txn.get(key).await?.is_some(),
        };
        if !is_kept {
            txn.put(key, value);
            written += 1;
        }
    }
    match txn.commit().await {
        Ok(_) => Ok(Some(written)),
        Err(Error::NotApplied(Reason::Conflict)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Finds the keys of ascending pairs that the cluster has a value or a lock for, without reading the values. Each scan
/// begins at one of the keys, so long runs of other keys between them are skipped.
async fn present(
    cluster: &Cluster,
    mut left: &[Pair],
    read: impl Fn(Scan) -> OrderedRead,
) -> Result<BTreeMap<Bytes, Found>, Failure> {
    let mut present = BTreeMap::new();
    while let [(first, _), ..] = left {
        let scan = Scan {
            keys_only: true,
            ..Scan::new(KeyRange::new(first.clone(), Bytes::new()), left.len() as u32)
        };
        let page = calls::scan(cluster, &read(scan)).await?;
        let is_wanted = |(key, _): &(Bytes, Found)| left.binary_search_by(|pair| pair.0.cmp(key)).is_ok();
        present.extend(page.pairs.into_iter().filter(is_wanted));
        let Some(rest) = page.rest else { break };
        left = &left[left.partition_point(|(key, _)| *key < rest.start)..];
    }
    Ok(present)
}
