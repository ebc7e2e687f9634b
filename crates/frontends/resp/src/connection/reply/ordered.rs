//! Encodes the replies to RAW and TXN commands: plain access and Percolator transactions on sorted keys. A transaction's
//! primary key records its outcome. Refusals that a client must act on, such as a lock that it has to resolve, contain
//! keys, so they are arrays and not error replies.

use quorate_proto::ordered::{Found, LockInfo, LockKind, OrderedAnswer, OrderedError, ScanPage, TxnStatus};

use super::Shape;
use crate::wire::Writer;

pub(crate) fn write(answer: &OrderedAnswer, shape: Shape, writer: &mut Writer<'_>) {
    match answer {
        _ if shape == Shape::Encoded => {
            let (mut answer, mut bytes) = (answer.clone(), Vec::new());
            // The program that makes a backup may be older than the cluster.
            answer.remove_lock_options();
            answer.encode(&mut bytes);
            writer.bulk(&bytes);
        }
        // TXN HEARTBEAT: 1 if the lock lives, 0 if it is gone.
        OrderedAnswer::Status(_) if shape == Shape::Flag => writer.int(1),
        OrderedAnswer::Refused(errors)
            if shape == Shape::Flag && errors[..] == [OrderedError::TxnNotFound] =>
        {
            writer.int(0)
        }
        OrderedAnswer::Done => writer.ok(),
        OrderedAnswer::Refused(errors) => refusal(errors, writer),
        OrderedAnswer::Values(values) if values.len() == 1 => found(&values[0], writer),
        OrderedAnswer::Page(page) => {
            begin_page(page, shape, writer);
            for (key, value) in &page.pairs {
                writer.array(2);
                writer.bulk(key);
                found(value, writer);
            }
        }
        OrderedAnswer::Status(status) => match status {
            TxnStatus::Locked(_) => writer.simple("ALIVE"),
            TxnStatus::Committed(commit_ts) => number(*commit_ts, writer),
            TxnStatus::RolledBack
            | TxnStatus::RolledBackExpired
            | TxnStatus::RolledBackMissing
            | TxnStatus::Forgotten => writer.int(0),
            // STALE lets the client remove only pessimistic locks.
            TxnStatus::PessimisticExpired | TxnStatus::PessimisticMissing => writer.simple("STALE"),
        },
        _ => writer.error(b"ERR internal error: unexpected answer"),
    }
}

/// Writes the part of a page that precedes its pairs: the cursor and the array header.
pub(crate) fn begin_page(page: &ScanPage, shape: Shape, writer: &mut Writer<'_>) {
    writer.array(2);
    match &page.rest {
        Some(rest) if shape == Shape::Descending => writer.bulk(&rest.end),
        Some(rest) => writer.bulk(&rest.start),
        None => writer.null(),
    }
    writer.array(page.pairs.len());
}

fn refusal(errors: &[OrderedError], writer: &mut Writer<'_>) {
    let mut locks = Vec::new();
    for error in errors {
        let code = match error {
            OrderedError::Locked(lock) => {
                locks.push(lock);
                continue;
            }
            OrderedError::OutsideShard { key, .. } => {
                writer.array(2);
                writer.simple("OUTSIDE");
                return writer.bulk(key);
            }
            // TXN STATUS: the TTL has not passed, so the primary's lock may still arrive.
            OrderedError::TxnNotFound => return writer.simple("ALIVE"),
            OrderedError::PrimaryMismatch(_) => return writer.simple("STALE"),
            OrderedError::Conflict { .. } => "CONFLICT",
            OrderedError::LockNotFound { .. } => "ROLLEDBACK",
            OrderedError::Committed { .. } => "COMMITTED",
            OrderedError::TooOld { .. } => "TOOOLD",
            _ => "ERR",
        };
        return writer.error(format!("{code} {error}").as_bytes());
    }
    writer.array(2);
    writer.simple("LOCKED");
    writer.array(locks.len());
    for info in locks {
        lock(info, writer);
    }
}

pub(crate) fn found(found: &Found, writer: &mut Writer<'_>) {
    match found {
        Found::Nothing => writer.null(),
        Found::Value(value) | Found::Version { value, .. } => writer.bulk(value),
        Found::Locked(info) => lock(info, writer),
    }
}

fn lock(lock: &LockInfo, writer: &mut Writer<'_>) {
    writer.array(5);
    writer.bulk(&lock.key);
    writer.bulk(&lock.primary);
    number(lock.start_ts, writer);
    number(lock.ttl_ms, writer);
    let for_update_ts = (lock.kind == LockKind::Pessimistic).then(|| lock.for_update_ts.max(1));
    number(for_update_ts.unwrap_or(0), writer);
}

fn number(number: u64, writer: &mut Writer<'_>) {
    match i64::try_from(number) {
        Ok(number) => writer.int(number),
        Err(_) => writer.bulk_int(number),
    }
}
