//! Backs up `txn`, the ordered key space with transactions, as an MVCC snapshot at one timestamp.
//!
//! Garbage collection may drop the versions that only a snapshot older than the *safe point* could read. So the backup
//! holds the safe point back at its timestamp while it reads (B3).
//!
//! Codes such as B3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_client::Command;
use quorate_migrate::Failure;
use quorate_proto::ordered::{
    CheckStatus, Found, KeyRange, LockInfo, OrderedAnswer, OrderedError, OrderedPiece, OrderedRead,
    OrderedWrite, ReadAt, TxnStatus,
};

use super::calls::{self, backup_step};
use super::{Event, Reading};
use crate::cluster::Cluster;

/// How long the safe point is held back without renewal. This bounds both how long a pipe may stall, and how long a
/// killed backup keeps old versions alive.
const HOLD: Duration = Duration::from_secs(3600);
const RENEW_EVERY: Duration = Duration::from_secs(60);
/// In multiples of `--timeout-ms`: how long a transaction that is committing is waited for.
const LOCK_TIMEOUTS: u32 = 30;

pub(super) async fn read(reading: &mut Reading<'_>) -> Result<(), Failure> {
    let ts = calls::timestamp(reading.cluster).await?;
    let read = read_at(reading, ts).await;
    // If this fails, the hold ends by itself.
    let _ = reading.cluster.ask(&hold(ts, Duration::ZERO)).await;
    read
}

fn hold(ts: u64, time: Duration) -> Command {
    backup_step("HOLD")
        .arg(ts.to_string())
        .arg(time.as_millis().to_string())
}

async fn read_at(reading: &mut Reading<'_>, ts: u64) -> Result<(), Failure> {
    let (renewal, mut renewed) = (hold(ts, HOLD), None::<Instant>);
    reading.pass(&OrderedPiece::Snapshot(ts))?;
    let mut left = Some(KeyRange::default());
    while let Some(range) = left {
        if renewed.is_none_or(|at| at.elapsed() > RENEW_EVERY) {
            // The reply is the current safe point. If it is past `ts`, versions of the snapshot may be gone.
            if calls::number(reading.cluster, &renewal).await? > ts {
                return Err(Failure::new(
                    "the safe point has passed the snapshot of `txn`; try again",
                ));
            }
            renewed = Some(Instant::now());
        }
        // Waits for the rate limit, and renews the hold if that takes long.
        reading.pause(&renewal).await?;
        let (piece, rest) = piece(reading.cluster, ts, range).await?;
        // Writes the piece out and declares it final: at a fixed timestamp, no piece has to be read again.
        reading.pass(&piece)?;
        (reading.sink)(Event::Keep)?;
        left = rest;
    }
    Ok(())
}

/// Reads the first piece of a range, and returns it with the remaining range. A backup may not write values, so it does
/// not resolve the locks that it meets. It looks up their outcomes and tells the shard how to read them.
async fn piece(
    cluster: &Cluster,
    ts: u64,
    range: KeyRange,
) -> Result<(OrderedPiece, Option<KeyRange>), Failure> {
    let mut at = ReadAt::from(ts);
    loop {
        let read = OrderedRead::Scan {
            at: at.clone(),
            scan: OrderedPiece::scan(range.clone()),
        };
        let page = calls::scan(cluster, &read).await?;
        let (mut pairs, mut locks, mut rest) = (Vec::new(), BTreeMap::new(), page.rest);
        // After one round of status checks, end the piece at the next lock, so that `at` stays small.
        let has_asked = at != ts.into();
        for (key, found) in page.pairs {
            match found {
                Found::Value(value) | Found::Version { value, .. } => pairs.push((key, value)),
                Found::Locked(_) if has_asked => {
                    rest = range.starting_at(&key);
                    break;
                }
                Found::Locked(lock) => locks.extend([(lock.start_ts, lock)]),
                Found::Nothing => {}
            }
        }
        if locks.is_empty() {
            return Ok((OrderedPiece::TxnPairs(pairs), rest));
        }
        for (start_ts, lock) in locks {
            match outcome(cluster, &lock).await? {
                Some(commit_ts) if commit_ts <= ts => at.committed.insert(start_ts),
                _ => at.ignored.insert(start_ts),
            };
        }
    }
}

/// Waits until the lock's transaction has ended or expired. Returns its commit timestamp, if it committed.
async fn outcome(cluster: &Cluster, lock: &LockInfo) -> Result<Option<u64>, Failure> {
    let begun = Instant::now();
    while begun.elapsed() < cluster.timeout * LOCK_TIMEOUTS {
        let current_ts = calls::timestamp(cluster).await?;
        let question = OrderedWrite::CheckStatus(CheckStatus {
            primary: lock.primary.clone(),
            start_ts: lock.start_ts,
            current_ts,
            reader_ts: 0,
            rolls_back_missing: lock.has_expired(current_ts),
            met_pessimistic_lock: false,
        });
        match calls::call(cluster, backup_step("STATUS"), |out| question.encode(out)).await? {
            OrderedAnswer::Status(TxnStatus::Committed(commit_ts)) => return Ok(Some(commit_ts)),
            OrderedAnswer::Status(TxnStatus::Locked(_)) => {}
            OrderedAnswer::Status(_) => return Ok(None),
            OrderedAnswer::Refused(errors) if errors == [OrderedError::TxnNotFound] => {}
            other => return Err(calls::refused(&other)),
        }
        tokio::time::sleep(begun.elapsed().min(Duration::from_millis(500))).await;
    }
    Err(Failure::new(format!(
        "transaction {} is still committing after {} s; try again when it has ended, or with a higher --timeout-ms",
        lock.start_ts,
        begun.elapsed().as_secs()
    )))
}
