//! A write-back cache over a shard's table of exactly-once sessions (see [`sessions`]).
//!
//! A session's answers share one row, and a node forwards many writes of one session in a row. So the row is decoded when
//! the session is first used, and encoded only when the session leaves the cache. The resulting rows do not depend on
//! when that happens.

use quorate_model_common::sessions::OpenSession;
use quorate_model_common::{Space, Txn, sessions};
use quorate_proto::{Answer, AnswerId, Op, Outcome, SessionTotals, SessionWrite};
use quorate_request::Address;
use quorate_storage::engine::EngineError;

/// All methods must be given the same transaction.
pub(super) struct SessionTable {
    space: Space,
    totals: SessionTotals,
    /// The session that was used last.
    current: Option<OpenSession>,
    /// The other cached sessions, at most `earlier_max`.
    earlier: Vec<OpenSession>,
    pub(super) earlier_max: usize,
}

impl SessionTable {
    #[inline]
    pub(super) fn new(space: Space, totals: SessionTotals) -> Self {
        Self {
            space,
            totals,
            current: None,
            earlier: Vec::new(),
            earlier_max: 0,
        }
    }

    /// The outcome of a write that must not run, such as a repeat; `None` if it is new. See [`OpenSession::outcome`].
    #[inline]
    pub(super) fn outcome(
        &mut self,
        txn: &mut Txn<'_>,
        stamp_ms: u64,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        let space = self.space;
        let (session, totals) = self.open(txn, write)?;
        session.outcome(|key| txn.get(key), space, totals, stamp_ms, write, op)
    }

    /// Stores the answer of a write. Reads no row if the write has just been looked up.
    #[inline]
    pub(super) fn record(
        &mut self,
        txn: &mut Txn<'_>,
        write: &SessionWrite,
        address: Option<Address>,
        answer: &Answer,
    ) -> Result<(), EngineError> {
        let space = self.space;
        let (session, totals) = self.open(txn, write)?;
        session.add(txn, space, totals, write, address, answer);
        Ok(())
    }

    /// See [`sessions::expire`].
    pub(super) fn expire(&mut self, txn: &mut Txn<'_>, clients: &[u128]) -> Result<i64, EngineError> {
        let (space, totals) = self.uncached(txn);
        sessions::expire(txn, space, totals, clients)
    }

    /// See [`sessions::drop_answers`].
    pub(super) fn drop_answers(
        &mut self,
        txn: &mut Txn<'_>,
        answers: &[AnswerId],
    ) -> Result<i64, EngineError> {
        let (space, totals) = self.uncached(txn);
        sessions::drop_answers(txn, space, totals, answers)
    }

    /// See [`sessions::forget_through`].
    pub(super) fn forget_through(&mut self, txn: &mut Txn<'_>, through_ms: u64) -> Result<bool, EngineError> {
        let (space, totals) = self.uncached(txn);
        sessions::forget_through(txn, space, totals, through_ms)
    }

    /// Writes the cached sessions, and returns the table's totals.
    #[inline]
    pub(super) fn finish(&mut self, txn: &mut Txn<'_>) -> SessionTotals {
        self.write_back(txn);
        self.totals
    }

    /// Empties the cache, for an operation that works on the table's rows.
    fn uncached(&mut self, txn: &mut Txn<'_>) -> (Space, &mut SessionTotals) {
        self.write_back(txn);
        (self.space, &mut self.totals)
    }

    #[inline]
    fn write_back(&mut self, txn: &mut Txn<'_>) {
        while let Some(session) = self.current.take().or_else(|| self.earlier.pop()) {
            session.close(txn, self.space, &mut self.totals);
        }
    }

    #[inline]
    fn open(
        &mut self,
        txn: &mut Txn<'_>,
        write: &SessionWrite,
    ) -> Result<(&mut OpenSession, &mut SessionTotals), EngineError> {
        if !self.current.as_ref().is_some_and(|session| session.has(write)) {
            self.switch_to(txn, write)?;
        }
        let session = self.current.as_mut().expect("the write's session is open");
        Ok((session, &mut self.totals))
    }

    fn switch_to(&mut self, txn: &mut Txn<'_>, write: &SessionWrite) -> Result<(), EngineError> {
        match self.current.take() {
            Some(last) if self.earlier.len() < self.earlier_max => self.earlier.push(last),
            Some(last) => last.close(txn, self.space, &mut self.totals),
            None => {}
        }
        self.current = Some(match self.earlier.iter().position(|session| session.has(write)) {
            Some(position) => self.earlier.swap_remove(position),
            None => OpenSession::load(|key| txn.get(key), self.space, write.session.client)?,
        });
        Ok(())
    }
}
