//! The session table, which gives writes exactly-once semantics (rules S; section 6.3 of the Raft thesis).
//!
//! A client that loses its connection or its leader cannot know whether its write was applied. Retrying an `INCR` might
//! increment twice, and not retrying might lose it. So each write carries a session id and a sequence number, and the
//! shard stores its answer. A retry finds that answer, and is not executed again:
//!
//! ```text
//! session 7, seq 1, lowest 1   INCR n   executed; the answer 1 is stored, but the reply is lost
//! session 7, seq 1, lowest 1   INCR n   not executed; replies with the stored 1
//! session 7, seq 2, lowest 2   INCR n   executed; the answer 2 is stored, and that of seq 1 is dropped
//! session 7, seq 1, lowest 1   INCR n   a late duplicate: refused as forgotten
//! ```
//!
//! The caller looks a write up with [`standing`], executes it if it is new, and stores its answer with [`record`].
//! Consecutive writes of one session share an [`OpenSession`] instead, so that its row is decoded and encoded once.
//!
//! # Storage
//!
//! The table is replicated state (S2): only log entries change it, and snapshots contain it. Each session has one row,
//! with `lowest`, the lowest sequence number that its client may still retry, and the stored answers. A large answer,
//! or one of very many, gets a row of its own, so that later writes do not rewrite it. A split gives each answer to the
//! shard that gets its key ([`divide`]), or to both ([`copy`]). A merge joins two tables ([`unite`]).
//!
//! # Bounds
//!
//! The table is bounded in three ways (S3). A client acknowledges answers by raising `lowest`. A session keeps at most
//! [`HELD_MAX`] answers. And the leader proposes to [`expire`] sessions that are too old or too many.
//! If the table has too many bytes, it first proposes to [drop](drop_answers) the [`oversized`] answers: one long reply
//! must not end other sessions, nor the other writes of a session that a node uses for all its clients.
//!
//! A write whose answer may have been dropped is refused as forgotten, and never executed. If the session has a row,
//! `lowest` or an [`Answer::Dropped`] shows this. If not, the opening time in the session's id is compared with `expired_through_ms` of the
//! totals. A session that was opened later cannot have expired, so it is new to this shard, and needs no registration.
//!
//! Codes such as S2 name rules in `docs/internals/rules.md`.

mod oversized;
mod splits;

use bytes::Bytes;
use quorate_proto::{
    Answer, AnswerRow, HeldAnswer, Kept, Op, Outcome, Session, SessionRefusal, SessionRow, SessionTotals,
    SessionWrite, UnknownReason,
};
use quorate_request::{Address, HELD_MAX, opened_ms};
use quorate_storage::engine::{EngineError, View};

pub use self::oversized::{drop_answers, oversized};
pub use self::splits::{copy, divide, unite};
use crate::layout::{Space, answer_key, client_of, malformed, session_key, session_range, totals_key};
use crate::txn::{Order, Txn};

/// How many milliseconds a session's opening time may be ahead of the shard's time, since clocks differ (S1).
pub const FUTURE_MS_MAX: u64 = 300_000;

/// The largest answer that is stored inline in its session's row, and the most answers stored there.
const INLINE_BYTES_MAX: usize = 48;
const INLINE_MAX: usize = 64;

/// The most bytes of session rows that one call of [`forget_through`] removes.
const FORGOTTEN_BYTES_MAX: usize = 32 << 10;

/// Reads the table's totals; all zero if no session has ever written.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn totals(view: &dyn View, space: Space) -> Result<SessionTotals, EngineError> {
    match view.get(&totals_key(space))? {
        Some(bytes) => SessionTotals::decode(&bytes).map_err(|_| malformed("session totals")),
        None => Ok(SessionTotals::default()),
    }
}

/// The result of looking a write up in the session table.
#[derive(Debug)]
pub enum Standing {
    /// The write has not been executed. The caller executes it, and then calls [`record`] with its answer.
    New(OpenSession),
    /// The write was executed before, or must never be. This is its outcome.
    Settled(Outcome),
}

/// Looks up a single write: see [`OpenSession::outcome`].
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn standing(
    get: impl Fn(&[u8]) -> Result<Option<Bytes>, EngineError>,
    space: Space,
    totals: &SessionTotals,
    stamp_ms: u64,
    write: &SessionWrite,
    op: &Op,
) -> Result<Standing, EngineError> {
    let session = OpenSession::load(&get, space, write.session.client)?;
    let outcome = session.outcome(get, space, totals, stamp_ms, write, op)?;
    Ok(outcome.map_or(Standing::New(session), Standing::Settled))
}

/// Stores the answer of a single write: see [`OpenSession::add`].
pub fn record(
    txn: &mut Txn<'_>,
    space: Space,
    totals: &mut SessionTotals,
    mut session: OpenSession,
    write: &SessionWrite,
    address: Option<Address>,
    answer: &Answer,
) {
    session.add(txn, space, totals, write, address, answer);
    session.close(txn, space, totals);
}

/// A session's decoded row. Once an answer is added, the table and its totals are incomplete until
/// [`OpenSession::close`]. The resulting rows do not depend on how many writes lie between two calls of that.
#[derive(Debug, Default)]
pub struct OpenSession {
    client: u128,
    row: SessionRow,
    /// The size of the stored row, with its key; 0 if there is none.
    stored_bytes: u64,
    is_changed: bool,
    /// The last answer that was added, encoded. Kept to reuse the allocation.
    encoded: Vec<u8>,
}

impl OpenSession {
    /// Reads the row of the session `client`. `get` reads an engine key.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read, or the row is damaged.
    pub fn load(
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, EngineError>,
        space: Space,
        client: u128,
    ) -> Result<Self, EngineError> {
        let mut session = Self {
            client,
            ..Self::default()
        };
        if let Some(bytes) = get(&session_key(space, client))? {
            session.row = SessionRow::decode(&bytes).map_err(|_| malformed("session row"))?;
            session.stored_bytes = row_bytes(bytes.len());
        }
        Ok(session)
    }

    /// Whether a write belongs to this session.
    #[must_use]
    #[inline]
    pub fn has(&self, write: &SessionWrite) -> bool {
        self.client == write.session.client
    }

    fn has_row(&self) -> bool {
        self.stored_bytes > 0 || self.is_changed
    }

    /// Looks up a write of this session at the shard's time `stamp_ms` (S4). Returns its outcome if it was executed
    /// before or must never be, and `None` if it is to be executed.
    ///
    /// [`Op::Settle`] asks whether another write with the same session and number has run, so its fingerprint does not
    /// matter. If there is no answer, it runs like a write. Its own answer is then recorded, which keeps the other write
    /// from ever running.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read, or a row is damaged.
    pub fn outcome(
        &self,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, EngineError>,
        space: Space,
        totals: &SessionTotals,
        stamp_ms: u64,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        assert!(self.has(write), "a write is looked up in its own session");
        let (session, row) = (&write.session, &self.row);
        let forgotten = Ok(Some(Outcome::Unknown(UnknownReason::Forgotten)));
        if !self.has_row() {
            let opened_ms = opened_ms(session.client);
            if opened_ms <= totals.expired_through_ms {
                return forgotten;
            }
            if opened_ms > stamp_ms.saturating_add(FUTURE_MS_MAX) {
                return Ok(Some(Outcome::Session(SessionRefusal::FromFuture)));
            }
        }
        if session.seq < row.lowest.max(session.lowest) {
            return forgotten;
        }
        let Ok(at) = find(row, session) else {
            return Ok(None);
        };
        let answer = match &row.held[at].kept {
            Kept::Here(answer) => answer.clone(),
            Kept::OwnRow { .. } => {
                let key = answer_key(space, session.client, session.seq, session.position);
                let bytes = get(&key)?.ok_or_else(|| malformed("session row without its answer"))?;
                AnswerRow::decode(&bytes).map_err(|_| malformed("answer row"))?
            }
        };
        if answer.answer == Answer::Dropped {
            return forgotten;
        }
        let is_status = matches!(op, Op::Settle { .. } | Op::SettleAt(_));
        if answer.answer == Answer::NeverRuns && !is_status {
            return Ok(Some(Outcome::Session(SessionRefusal::NeverRuns)));
        }
        let same = is_status || answer.fingerprint == write.fingerprint;
        Ok(Some(if same {
            Outcome::Done(answer.answer)
        } else {
            Outcome::Session(SessionRefusal::OtherCommand)
        }))
    }

    /// Adds the answer of an executed write (S2), and drops the answers that its client has acknowledged (S3). `address`
    /// is what the write was routed by; it decides which shard keeps the answer after a split.
    pub fn add(
        &mut self,
        txn: &mut Txn<'_>,
        space: Space,
        totals: &mut SessionTotals,
        write: &SessionWrite,
        address: Option<Address>,
        answer: &Answer,
    ) {
        totals.sessions += u64::from(!self.has_row());
        self.is_changed = true;
        let (session, row) = (&write.session, &mut self.row);
        if let Err(at) = find(row, session) {
            let answer = AnswerRow {
                fingerprint: write.fingerprint,
                slot: address
                    .filter(|address| address.key_space().is_none())
                    .map(|address| address.slot()),
                answer: answer.clone(),
            };
            self.encoded.clear();
            self.encoded.reserve(INLINE_BYTES_MAX + answer.answer.bytes());
            answer.encode_into(&mut self.encoded);
            let kept = if self.encoded.len() <= INLINE_BYTES_MAX && row.held.len() < INLINE_MAX {
                Kept::Here(answer)
            } else {
                let key = answer_key(space, session.client, session.seq, session.position);
                let bytes = (key.len() + self.encoded.len()) as u32;
                totals.bytes += u64::from(bytes);
                txn.put(key, std::mem::take(&mut self.encoded));
                Kept::OwnRow { bytes }
            };
            let (seq, position) = (session.seq, session.position);
            row.held.insert(at, HeldAnswer { seq, position, kept });
            totals.answers += 1;
        }
        row.lowest = row.lowest.max(session.lowest);
        if row.held.len() > HELD_MAX {
            row.lowest = row.lowest.max(row.held[0].seq.saturating_add(1));
        }
        let wanted = row.held.partition_point(|held| held.seq < row.lowest);
        for held in row.held.drain(..wanted) {
            drop_answer(txn, space, totals, session.client, &held);
        }
    }

    /// Writes the row, if an answer was added.
    pub fn close(self, txn: &mut Txn<'_>, space: Space, totals: &mut SessionTotals) {
        if self.is_changed {
            let encoded = self.row.encode();
            totals.bytes = totals.bytes + row_bytes(encoded.len()) - self.stored_bytes;
            txn.put(session_key(space, self.client), encoded);
        }
    }
}

fn find(row: &SessionRow, session: &Session) -> Result<usize, usize> {
    let wanted = (session.seq, session.position);
    row.held
        .binary_search_by_key(&wanted, |held| (held.seq, held.position))
}

/// Updates the totals for an answer that was removed from its session's row, and deletes the answer's own row if it has
/// one.
fn drop_answer(txn: &mut Txn<'_>, space: Space, totals: &mut SessionTotals, client: u128, held: &HeldAnswer) {
    totals.answers -= 1;
    if let Kept::OwnRow { bytes } = held.kept {
        totals.bytes -= u64::from(bytes);
        txn.delete(answer_key(space, client, held.seq, held.position));
    }
}

/// Bytes of a session's row, the key included.
fn row_bytes(value: usize) -> u64 {
    (session_key(Space(0), 0).len() + value) as u64
}

/// Bytes of an answer's own row; 0 if it has none.
fn own_row_bytes(held: &HeldAnswer) -> u64 {
    match held.kept {
        Kept::Here(_) => 0,
        Kept::OwnRow { bytes } => bytes.into(),
    }
}

/// Bytes of a session's row, whose value has this length, and of its answers' rows.
fn session_bytes(row: &SessionRow, value: usize) -> u64 {
    row_bytes(value) + row.held.iter().map(own_row_bytes).sum::<u64>()
}

/// Forgets sessions (S3). Returns how many of them had a row; the others were forgotten before.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn expire(
    txn: &mut Txn<'_>,
    space: Space,
    totals: &mut SessionTotals,
    clients: &[u128],
) -> Result<i64, EngineError> {
    let mut forgotten = 0;
    for client in clients {
        let key = session_key(space, *client);
        let Some(bytes) = txn.get(&key)? else { continue };
        let row = SessionRow::decode(&bytes).map_err(|_| malformed("session row"))?;
        for held in &row.held {
            drop_answer(txn, space, totals, *client, held);
        }
        totals.sessions -= 1;
        totals.bytes -= row_bytes(bytes.len());
        totals.expired_through_ms = totals.expired_through_ms.max(opened_ms(*client));
        txn.delete(key);
        forgotten += 1;
    }
    Ok(forgotten)
}

/// Forgets the sessions that were opened up to `through_ms`, whether they have a row or not (B2). The work is bounded, so it
/// returns whether rows of them are left for another call.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn forget_through(
    txn: &mut Txn<'_>,
    space: Space,
    totals: &mut SessionTotals,
    through_ms: u64,
) -> Result<bool, EngineError> {
    totals.expired_through_ms = totals.expired_through_ms.max(through_ms);
    let (start, end) = session_range(space);
    let (mut clients, mut bytes, mut are_left) = (Vec::new(), 0, false);
    for pair in txn.range(&start, &end, Order::Ascending) {
        let (key, row) = pair?;
        let Some(client) = client_of(&key) else { continue };
        let is_old = opened_ms(client) <= through_ms;
        if !is_old || bytes >= FORGOTTEN_BYTES_MAX {
            are_left = is_old;
            break;
        }
        bytes += key.len() + row.len();
        clients.push(client);
    }
    expire(txn, space, totals, &clients)?;
    Ok(are_left)
}

/// The row of the totals.
#[must_use]
pub fn totals_record(space: Space, totals: &SessionTotals) -> (Bytes, Bytes) {
    (totals_key(space).into(), totals.encode().into())
}

/// Stores the totals.
pub fn put_totals(txn: &mut Txn<'_>, space: Space, totals: &SessionTotals) {
    txn.put(totals_key(space), totals.encode());
}

/// A session and its size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Oldest {
    /// Its id.
    pub client: u128,
    /// Bytes of its row and its answers.
    pub bytes: u64,
}

/// The oldest sessions: at most `limit`, with about `answers_max` answers together.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn oldest(
    view: &dyn View,
    space: Space,
    limit: usize,
    answers_max: usize,
) -> Result<Vec<Oldest>, EngineError> {
    let (start, end) = session_range(space);
    let mut found = Vec::new();
    let mut answers = 0;
    for pair in view.scan(&start, &end) {
        let (key, value) = pair?;
        let Some(client) = client_of(&key) else { continue };
        if found.len() >= limit || answers >= answers_max {
            break;
        }
        let row = SessionRow::decode(&value).map_err(|_| malformed("session row"))?;
        answers += row.held.len();
        found.push(Oldest {
            client,
            bytes: session_bytes(&row, value.len()),
        });
    }
    Ok(found)
}

/// Counts the whole table. The totals must be equal to the result. For checks.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn count(view: &dyn View, space: Space) -> Result<SessionTotals, EngineError> {
    let mut counted = SessionTotals {
        expired_through_ms: totals(view, space)?.expired_through_ms,
        ..SessionTotals::default()
    };
    let (mut apart, mut found) = (0, 0);
    let (start, end) = session_range(space);
    for pair in view.scan(&start, &end) {
        let (key, value) = pair?;
        if client_of(&key).is_some() {
            let row = SessionRow::decode(&value).map_err(|_| malformed("session row"))?;
            counted.sessions += 1;
            counted.answers += row.held.len() as u64;
            counted.bytes += (key.len() + value.len()) as u64;
            apart += row
                .held
                .iter()
                .filter(|held| matches!(held.kept, Kept::OwnRow { .. }))
                .count();
        }
    }
    let (start, end) = super::layout::answer_range(space);
    for pair in view.scan(&start, &end) {
        let (key, value) = pair?;
        found += 1;
        counted.bytes += (key.len() + value.len()) as u64;
    }
    if found != apart {
        return Err(malformed(
            "session rows and answer rows that do not fit each other",
        ));
    }
    Ok(counted)
}

/// The fingerprint of a write that every attempt sends in the same bytes (S4).
#[must_use]
pub fn fingerprint(op: &Op) -> u64 {
    let mut bytes = Vec::with_capacity(op.bytes() + 32);
    op.encode(&mut bytes);
    siphasher::sip::SipHasher13::new_with_key(b"quorate/session1").hash(&bytes)
}
