//! What becomes of the *session table* when its shard splits or merges. The table stores the answers of exactly-once
//! writes by client and sequence number, under a key prefix, its `Space`. A retry must find its answer in whichever shard
//! has its key by then.
//!
//! Codes such as S2 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{AnswerRow, Kept, SessionRow, SessionTotals};
use quorate_request::opened_ms;
use quorate_storage::engine::{EngineError, View};

use super::{row_bytes, totals};
use crate::layout::{
    ANSWER, HEADER_BYTES, SESSION, Space, answer_key, client_of, malformed, prefix_of, range_of, session_key,
    session_range,
};
use crate::txn::Txn;

/// Divides the table in `from` for a split at `slot` (S2, S5). Answers to writes on slots from there on move to a new
/// table in the empty space `to`, whose totals are returned. Both tables have every session, because both must refuse
/// numbers that it has acknowledged, and both know which sessions were forgotten (S3). The transaction must not have
/// changes of `from`.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn divide(
    txn: &mut Txn<'_>,
    view: &dyn View,
    (from, to): (Space, Space),
    totals: &mut SessionTotals,
    slot: u16,
) -> Result<SessionTotals, EngineError> {
    let mut theirs = SessionTotals {
        expired_through_ms: totals.expired_through_ms,
        ..SessionTotals::default()
    };
    let (start, end) = session_range(from);
    for pair in view.scan(&start, &end) {
        let (key, value) = pair?;
        let Some(client) = client_of(&key) else { continue };
        let mut kept = SessionRow::decode(&value).map_err(|_| malformed("session row"))?;
        let mut given = SessionRow {
            lowest: kept.lowest,
            held: Vec::new(),
        };
        let all = std::mem::take(&mut kept.held);
        for held in all {
            let apart = match &held.kept {
                Kept::Here(_) => None,
                Kept::OwnRow { .. } => {
                    let key = answer_key(from, client, held.seq, held.position);
                    let bytes = view
                        .get(&key)?
                        .ok_or_else(|| malformed("session row without its answer"))?;
                    Some((key, bytes))
                }
            };
            let routed_by = match (&held.kept, &apart) {
                (Kept::OwnRow { .. }, Some((_, bytes))) => {
                    AnswerRow::decode(bytes)
                        .map_err(|_| malformed("answer row"))?
                        .slot
                }
                (Kept::Here(answer), _) => answer.slot,
                (Kept::OwnRow { .. }, None) => None,
            };
            // The answer to a write on the whole shard stays with the parent, because a retry is sent there.
            if routed_by.is_none_or(|of| of < slot) {
                kept.held.push(held);
                continue;
            }
            totals.answers -= 1;
            theirs.answers += 1;
            if let Some((key, bytes)) = apart {
                let size = (key.len() + bytes.len()) as u64;
                totals.bytes -= size;
                theirs.bytes += size;
                txn.delete(key);
                txn.put(answer_key(to, client, held.seq, held.position), bytes);
            }
            given.held.push(held);
        }
        if !given.held.is_empty() {
            let encoded = kept.encode();
            totals.bytes = totals.bytes + row_bytes(encoded.len()) - row_bytes(value.len());
            txn.put(key, encoded);
        }
        let encoded = given.encode();
        theirs.sessions += 1;
        theirs.bytes += row_bytes(encoded.len());
        txn.put(session_key(to, client), encoded);
    }
    Ok(theirs)
}

/// Copies the table in `from` to the empty space `to`, for the split of an ordered shard. Its answers do not record their
/// keys, which may be long, so both shards keep all of them. The transaction must not have changes of `from`.
///
/// # Errors
///
/// If the engine cannot be read.
pub fn copy(txn: &mut Txn<'_>, view: &dyn View, (from, to): (Space, Space)) -> Result<(), EngineError> {
    for kind in [SESSION, ANSWER] {
        let (start, end) = range_of(kind, from);
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            txn.put([&prefix_of(kind, to), &key[HEADER_BYTES..]].concat(), value);
        }
    }
    Ok(())
}

/// Adds the table in `from` to the one in `into`, for a merge (F5). Returns the new totals, which the caller stores. The
/// transaction must not have changes of either table.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn unite(
    txn: &mut Txn<'_>,
    view: &dyn View,
    (into, from): (Space, Space),
) -> Result<SessionTotals, EngineError> {
    let spaces = [into, from];
    let mut sessions: BTreeMap<u128, [Option<SessionRow>; 2]> = BTreeMap::new();
    let mut expired_ms = [0; 2];
    for (side, space) in spaces.into_iter().enumerate() {
        expired_ms[side] = totals(view, space)?.expired_through_ms;
        let (start, end) = session_range(space);
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            let Some(client) = client_of(&key) else { continue };
            let row = SessionRow::decode(&value).map_err(|_| malformed("session row"))?;
            sessions.entry(client).or_default()[side] = Some(row);
        }
    }

    let mut united = SessionTotals {
        expired_through_ms: expired_ms[0].max(expired_ms[1]),
        ..SessionTotals::default()
    };
    for (client, rows) in sessions {
        // If one shard may have expired the session, the merged table must not have it either. Otherwise the writes that
        // ran in that shard would look new, and could run again.
        let is_forgotten = (0..2).any(|side| rows[side].is_none() && opened_ms(client) <= expired_ms[side]);
        let lowest = rows.iter().flatten().map(|row| row.lowest).max().unwrap_or(0);
        let mut held = BTreeMap::new();
        for (space, row) in spaces.into_iter().zip(rows) {
            for answer in row.into_iter().flat_map(|row| row.held) {
                let place = (answer.seq, answer.position);
                // Both halves of an ordered shard have the answers from before its split.
                let is_kept = !is_forgotten && answer.seq >= lowest && !held.contains_key(&place);
                if let Kept::OwnRow { bytes } = answer.kept {
                    let key_in = |space| answer_key(space, client, answer.seq, answer.position);
                    united.bytes += u64::from(bytes) * u64::from(is_kept);
                    if is_kept && space == from {
                        let value = view.get(&key_in(from))?;
                        txn.put(
                            key_in(into),
                            value.ok_or_else(|| malformed("session row without its answer"))?,
                        );
                    } else if !is_kept && space == into {
                        txn.delete(key_in(into));
                    }
                }
                held.extend(is_kept.then_some((place, answer)));
            }
        }
        if is_forgotten {
            txn.delete(session_key(into, client));
            continue;
        }
        united.sessions += 1;
        united.answers += held.len() as u64;
        let held = held.into_values().collect();
        let encoded = SessionRow { lowest, held }.encode();
        united.bytes += row_bytes(encoded.len());
        txn.put(session_key(into, client), encoded);
    }
    Ok(united)
}
