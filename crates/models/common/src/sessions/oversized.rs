//! Keeps long answers from pushing other sessions out of the table (S3).
//!
//! A table that is too large forgets its oldest sessions. But one reply can be longer than the whole table may be, and it is
//! usually in a young session, so all others would go first. Therefore a session that takes more than its share of the
//! table loses its longest answers before any session is forgotten. An [`Answer::Dropped`] stays in the place of each, so
//! that its write never runs again.
//!
//! Codes such as S3 name rules in `docs/internals/rules.md`.

use std::cmp::Reverse;

use quorate_proto::{Answer, AnswerId, AnswerRow, Kept, SessionRow, SessionTotals};
use quorate_storage::engine::{EngineError, View};

use super::{OpenSession, own_row_bytes, session_bytes};
use crate::layout::{Space, answer_key, client_of, malformed, session_range};
use crate::txn::Txn;

/// A session's share is this fraction of the table's limit. With a smaller share, the answers in flight of a node's own
/// session would be dropped whenever the table is full of sessions that nobody uses any more.
const SHARES: u64 = 16;

/// The answers that take their sessions beyond their share of a table of `table_bytes_max`. Each comes with its size, and
/// the longest is first. This reads the rows of all sessions.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn oversized(
    view: &dyn View,
    space: Space,
    table_bytes_max: u64,
) -> Result<Vec<(AnswerId, u64)>, EngineError> {
    let ((start, end), mut found) = (session_range(space), Vec::new());
    for pair in view.scan(&start, &end) {
        let (key, value) = pair?;
        let Some(client) = client_of(&key) else { continue };
        let mut row = SessionRow::decode(&value).map_err(|_| malformed("session row"))?;
        let mut excess = session_bytes(&row, value.len()).saturating_sub(table_bytes_max / SHARES);
        row.held.sort_by_key(|held| Reverse(own_row_bytes(held)));
        for held in &row.held {
            let (seq, position, bytes) = (held.seq, held.position, own_row_bytes(held));
            if excess == 0 || bytes == 0 {
                break;
            }
            excess = excess.saturating_sub(bytes);
            found.push((
                AnswerId {
                    client,
                    seq,
                    position,
                },
                bytes,
            ));
        }
    }
    found.sort_by_key(|(_, bytes)| Reverse(*bytes));
    Ok(found)
}

/// Drops answers that have rows of their own. Returns how many the table still had.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn drop_answers(
    txn: &mut Txn<'_>,
    space: Space,
    totals: &mut SessionTotals,
    answers: &[AnswerId],
) -> Result<i64, EngineError> {
    let mut dropped = 0;
    for of_session in answers.chunk_by(|one, next| one.client == next.client) {
        let mut session = OpenSession::load(|key| txn.get(key), space, of_session[0].client)?;
        for id in of_session {
            let all = &mut session.row.held;
            let found = all.binary_search_by_key(&(id.seq, id.position), |held| (held.seq, held.position));
            let Some(held) = found
                .ok()
                .map(|at| &mut all[at])
                .filter(|held| own_row_bytes(held) > 0)
            else {
                continue;
            };
            // The slot is kept, so that a split still gives the answer to the shard that a retry goes to.
            let key = answer_key(space, id.client, id.seq, id.position);
            let bytes = txn
                .get(&key)?
                .ok_or_else(|| malformed("session row without its answer"))?;
            let mut row = AnswerRow::decode(&bytes).map_err(|_| malformed("answer row"))?;
            row.answer = Answer::Dropped;
            totals.bytes -= own_row_bytes(held);
            txn.delete(key);
            (held.kept, session.is_changed) = (Kept::Here(row), true);
            dropped += 1;
        }
        session.close(txn, space, totals);
    }
    Ok(dropped)
}
