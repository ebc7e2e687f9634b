//! The sender's side of exactly-once writes (rules S): a pool of sessions, from which each write gets an id and a
//! sequence number.
//!
//! A shard keeps a session's answers from its oldest write in flight on, and rewrites their list with every write. To
//! keep that list short, each session gets only a few concurrent writes, and then the next session is used. The
//! rotation is round-robin, since the session that was left longest ago is the most likely to have finished its writes.
//! Sequential writes all use one session.
//!
//! Codes such as S1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use crate::{HELD_MAX, Numbers};

/// A session normally gets at most this many numbers, counted from its oldest write in flight.
const SPAN: u64 = 16;
/// The hard limit when all sessions are that busy. It is low enough that a shard never drops an answer that is still
/// needed.
const SPAN_MAX: u64 = HELD_MAX as u64 / 4;
/// How many sessions are tried. If these are all busy, the others probably are too.
const TRIED_MAX: usize = 8;

const RANDOM_BITS: u32 = 80;

/// The id of a session opened at `opened_ms` (48 bits), made unique by 80 of the bits of `random` (S1).
#[must_use]
pub fn session_id(opened_ms: u64, random: u128) -> u128 {
    u128::from(opened_ms) << RANDOM_BITS | random & ((1 << RANDOM_BITS) - 1)
}

/// When a session was opened, in milliseconds since the Unix epoch.
#[must_use]
pub fn opened_ms(session: u128) -> u64 {
    (session >> RANDOM_BITS) as u64
}

/// Only a time thousands of years ahead has this bit.
const RAW: u128 = 1 << 126;

/// The id under which a client uses a session for raw keys. A status query has only this id and a key, so the id must
/// tell the key space.
#[must_use]
pub fn raw_session(session: u128) -> u128 {
    session | RAW
}

/// The inverse of [`raw_session`]; `None` for an id for Redis's keys.
#[must_use]
pub fn session_of_raw(id: u128) -> Option<u128> {
    // Ids begin with the digit 0, or with `a` if they have an owner.
    matches!(id >> 124, 0x4 | 0xe).then_some(id & !RAW)
}

/// A write's identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The session's id.
    pub session: u128,
    /// The write's number in it.
    pub seq: u64,
}

#[derive(Debug)]
struct PooledSession<P> {
    place: P,
    opened_ms: u64,
    numbers: Numbers,
    /// The session gets no more writes.
    is_closed: bool,
}

/// The open sessions of one place, used round-robin.
#[derive(Debug, Default)]
struct Rotation {
    sessions: Vec<u128>,
    /// The index of the session that gets the next write.
    at: usize,
}

/// A process's pool of sessions. `P`, the *place*, says what a session is used for: a node has separate sessions for
/// each shard, and a client uses `()`.
///
/// Invariant: every session is either in its place's rotation, or closed with writes still in flight.
#[derive(Debug)]
pub struct Sessions<P> {
    open_max: usize,
    rotations: BTreeMap<P, Rotation>,
    all: BTreeMap<u128, PooledSession<P>>,
}

impl<P: Copy + Ord> Sessions<P> {
    /// Creates an empty pool. Up to `open_max` sessions are opened for each place before any gets more than the usual
    /// number of writes.
    #[must_use]
    pub fn new(open_max: usize) -> Self {
        Self {
            open_max,
            rotations: BTreeMap::new(),
            all: BTreeMap::new(),
        }
    }

    /// An identity for a write, if a session has capacity for it. Sessions that are `reopen_ms` old get no more writes.
    pub fn assign(&mut self, place: P, now_ms: u64, reopen_ms: u64) -> Option<Identity> {
        while let Some(session) = self.rotations.get(&place)?.current()
            && self
                .all
                .get(&session)
                .is_some_and(|pooled| pooled.is_old(now_ms, reopen_ms))
        {
            self.close(session);
        }
        let rotation = self.rotations.get_mut(&place)?;
        for _ in 0..rotation.sessions.len().min(TRIED_MAX) {
            let session = rotation.current()?;
            if let Some(pooled) = self.all.get_mut(&session)
                && pooled.numbers.span() < SPAN
                && !pooled.is_old(now_ms, reopen_ms)
            {
                let seq = pooled.numbers.begin();
                return Some(Identity { session, seq });
            }
            rotation.at = (rotation.at + 1) % rotation.sessions.len();
        }
        None
    }

    /// Whether another session may be opened when all are busy.
    #[must_use]
    pub fn may_open(&self, place: P) -> bool {
        let rotation = self.rotations.get(&place);
        rotation.is_none_or(|rotation| rotation.sessions.len() < self.open_max)
    }

    /// Like [`Sessions::assign`], for when all sessions are busy: the least busy one gets the write anyway.
    pub fn assign_more(&mut self, place: P, now_ms: u64, reopen_ms: u64) -> Option<Identity> {
        let young = |session: &&u128| {
            let pooled = self.all.get(*session);
            pooled.is_some_and(|pooled| !pooled.is_old(now_ms, reopen_ms))
        };
        let span_of = |session: &&u128| self.all.get(*session).map_or(0, |pooled| pooled.numbers.span());
        let sessions = self.rotations.get(&place)?.sessions.iter();
        let session = *sessions.filter(young).min_by_key(span_of)?;
        let numbers = &mut self.all.get_mut(&session)?.numbers;
        let seq = (numbers.span() < SPAN_MAX).then(|| numbers.begin())?;
        Some(Identity { session, seq })
    }

    /// Adds a newly opened session to the pool.
    pub fn open(&mut self, place: P, session: u128, now_ms: u64) {
        let pooled = PooledSession {
            place,
            opened_ms: now_ms,
            numbers: Numbers::default(),
            is_closed: false,
        };
        if self.all.insert(session, pooled).is_none() {
            let rotation = self.rotations.entry(place).or_default();
            rotation.sessions.insert(rotation.at, session);
        }
    }

    /// The lowest sequence number whose answer is still needed, to be sent with `write`.
    #[must_use]
    pub fn lowest(&self, write: Identity) -> u64 {
        let pooled = self.all.get(&write.session);
        pooled.map_or(write.seq, |pooled| pooled.numbers.lowest(write.seq))
    }

    /// Nobody waits for this write any more.
    pub fn end(&mut self, write: Identity) {
        if let Some(pooled) = self.all.get_mut(&write.session) {
            pooled.numbers.end(write.seq);
            self.forget_ended(write.session);
        }
    }

    /// Ends a write whose outcome is unknown. Its session is closed, so that no later write can acknowledge the answer
    /// before somebody asks for it.
    pub fn end_unsettled(&mut self, write: Identity) {
        if let Some(pooled) = self.all.get_mut(&write.session) {
            pooled.numbers.end_unsettled(write.seq);
            self.close(write.session);
        }
    }

    /// Ends a write and closes its session, which a shard has refused as forgotten or as opened in the future.
    pub fn refuse(&mut self, write: Identity) {
        self.close(write.session);
        self.end(write);
    }

    /// The number of sessions that are open or have writes in flight.
    #[must_use]
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn close(&mut self, session: u128) {
        let Some(pooled) = self.all.get_mut(&session) else {
            return;
        };
        pooled.is_closed = true;
        if let Some(rotation) = self.rotations.get_mut(&pooled.place) {
            rotation.remove(session);
        }
        self.forget_ended(session);
    }

    fn forget_ended(&mut self, session: u128) {
        let pooled = self.all.get(&session);
        if pooled.is_some_and(|pooled| pooled.is_closed && pooled.numbers.is_idle()) {
            self.all.remove(&session);
        }
    }
}

impl<P> PooledSession<P> {
    fn is_old(&self, now_ms: u64, reopen_ms: u64) -> bool {
        self.opened_ms.saturating_add(reopen_ms) <= now_ms
    }
}

impl Rotation {
    fn current(&self) -> Option<u128> {
        self.sessions.get(self.at).copied()
    }

    fn remove(&mut self, session: u128) {
        let Some(at) = self.sessions.iter().position(|other| *other == session) else {
            return;
        };
        self.sessions.remove(at);
        if at < self.at {
            self.at -= 1;
        }
        if self.at >= self.sessions.len() {
            self.at = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Opens sessions as it needs them, without a wait.
    struct Client {
        sessions: Sessions<()>,
        opened: u128,
    }

    impl Client {
        fn new(open_max: usize) -> Self {
            let sessions = Sessions::new(open_max);
            Self { sessions, opened: 0 }
        }

        fn open(&mut self, now_ms: u64) {
            self.opened += 1;
            self.sessions.open((), self.opened, now_ms);
        }

        fn next(&mut self, now_ms: u64) -> Identity {
            if let Some(write) = self.sessions.assign((), now_ms, HOUR_MS) {
                return write;
            }
            if !self.sessions.may_open(()) {
                return self.sessions.assign_more((), now_ms, HOUR_MS).unwrap();
            }
            self.open(now_ms);
            self.sessions.assign((), now_ms, HOUR_MS).unwrap()
        }
    }

    #[test]
    fn ids_hold_the_time_and_what_makes_them_unique() {
        let id = session_id(1000, u128::MAX);
        assert_eq!(opened_ms(id), 1000);
        assert_ne!(id, session_id(1000, 0));
    }

    #[test]
    fn one_after_the_other_uses_one_session_and_acknowledges_what_ended() {
        let mut client = Client::new(64);
        for seq in 1..100 {
            let write = client.next(0);
            assert_eq!((write.session, write.seq), (1, seq));
            assert_eq!(client.sessions.lowest(write), seq);
            client.sessions.end(write);
        }
    }

    #[test]
    fn sessions_take_turns_and_are_given_few_writes_at_a_time() {
        let mut client = Client::new(64);
        let mut under_way = VecDeque::new();
        for n in 0..10_000 {
            if n >= 100 {
                client.sessions.end(under_way.pop_front().unwrap());
            }
            let write = client.next(0);
            assert!(write.seq - client.sessions.lowest(write) < SPAN, "{write:?}");
            under_way.push_back(write);
        }
        assert!(client.sessions.len() <= 9, "{} sessions", client.sessions.len());
    }

    #[test]
    fn a_write_that_does_not_end_holds_up_its_session_and_no_other() {
        let mut client = Client::new(64);
        let stuck = client.next(0);
        for _ in 0..1000 {
            let write = client.next(0);
            assert!(write.session != stuck.session || write.seq - stuck.seq < SPAN);
            client.sessions.end(write);
        }
        assert_eq!(client.sessions.len(), 2);
    }

    #[test]
    fn with_very_many_writes_under_way_sessions_are_given_more() {
        let mut client = Client::new(8);
        for _ in 0..SPAN * 8 + 800 {
            client.next(0);
        }
        assert_eq!(client.sessions.len(), 8);
        let spans = client.sessions.all.values().map(|pooled| pooled.numbers.span());
        assert!(spans.max() <= Some(SPAN + 101));
    }

    #[test]
    fn no_answer_that_is_wanted_is_dropped() {
        let mut client = Client::new(1);
        let oldest = client.next(0);
        for _ in 1..SPAN_MAX {
            let write = client.next(0);
            client.sessions.end(write);
            assert!(write.seq - client.sessions.lowest(write) < SPAN_MAX);
        }
        assert_eq!(
            client.sessions.assign_more((), 0, HOUR_MS),
            None,
            "until the oldest ends"
        );
        client.sessions.end(oldest);
        assert_eq!(client.next(0).seq, SPAN_MAX + 1);
    }

    #[test]
    fn old_refused_and_unsettled_sessions_are_given_no_more() {
        let mut client = Client::new(64);
        let old = client.next(0);
        let [unknown, beside] = [0; 2].map(|_| client.next(HOUR_MS));
        assert_eq!((old.session, unknown.session, beside.session), (1, 2, 2));
        assert_eq!(client.sessions.lowest(old), old.seq, "what is under way goes on");
        client.sessions.end_unsettled(unknown);
        assert_eq!(
            client.sessions.lowest(beside),
            unknown.seq,
            "its answer stays wanted"
        );
        let refused = client.next(HOUR_MS);
        client.sessions.refuse(refused);
        assert_eq!((refused.session, client.next(HOUR_MS).session), (3, 4));
        client.sessions.end(old);
        client.sessions.end(beside);
        assert_eq!(client.sessions.len(), 1, "nothing is kept of sessions that ended");
    }

    #[test]
    fn places_have_sessions_of_their_own() {
        let mut sessions = Sessions::new(8);
        sessions.open('a', 1, 0);
        assert_eq!(sessions.assign('b', 0, HOUR_MS), None);
        sessions.open('b', 2, 0);
        let write = sessions.assign('b', 0, HOUR_MS);
        assert_eq!(write, Some(Identity { session: 2, seq: 1 }));
    }
}
