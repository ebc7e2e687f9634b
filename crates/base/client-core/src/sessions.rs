//! Assigns a session and sequence number to each write, for exactly-once execution. Sessions are opened by a node, so a
//! write may have to wait for one.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_request::Identity;

use crate::error::SessionId;

/// The most sessions in use at a time.
const SESSIONS_MAX: usize = 64;

/// The result of asking for a write's identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Assigned {
    /// None: the caller waits until a session is opened or a write ends.
    pub(crate) identity: Option<Identity>,
    /// The caller must open another session; nobody else will.
    pub(crate) must_open: bool,
}

/// The client's sessions. Times may have any origin.
#[derive(Debug)]
pub(crate) struct Sessions {
    sessions: quorate_request::Sessions<()>,
    /// Each blocking write has a session to itself. `lent` has the sessions in use, and `free` the others with their
    /// next number, each with its opening time.
    lent: BTreeMap<u128, u64>,
    free: Vec<(Identity, u64)>,
    is_opening: bool,
    /// Whether the session that is being opened is for blocking writes.
    opens_alone: bool,
    /// The age at which a session gets no more writes.
    reopen_ms: u64,
}

impl Sessions {
    pub(crate) fn new(reopen: Duration) -> Self {
        Self {
            sessions: quorate_request::Sessions::new(SESSIONS_MAX),
            lent: BTreeMap::new(),
            free: Vec::new(),
            is_opening: false,
            opens_alone: false,
            reopen_ms: reopen.as_millis() as u64,
        }
    }

    /// An identity for a new write.
    pub(crate) fn assign(&mut self, now_ms: u64) -> Assigned {
        let identity = self.sessions.assign((), now_ms, self.reopen_ms);
        let must_open = identity.is_none() && !self.is_opening && self.sessions.may_open(());
        self.is_opening |= must_open;
        // Do not wait for the new session if an existing one can take the write.
        let identity = identity.or_else(|| self.sessions.assign_more((), now_ms, self.reopen_ms));
        Assigned { identity, must_open }
    }

    /// An identity for a blocking write, in a session that gets no other write until this one has ended.
    pub(crate) fn assign_alone(&mut self, now_ms: u64) -> Assigned {
        let reopen_ms = self.reopen_ms;
        self.free
            .retain(|(_, opened_ms)| now_ms < opened_ms.saturating_add(reopen_ms));
        let identity = self.free.pop().map(|(write, opened_ms)| {
            self.lent.insert(write.session, opened_ms);
            write
        });
        let must_open = identity.is_none() && !self.is_opening;
        self.is_opening |= must_open;
        self.opens_alone |= must_open;
        Assigned { identity, must_open }
    }

    /// Reports the result of opening a session; `None` if it failed.
    pub(crate) fn opened(&mut self, id: Option<SessionId>, now_ms: u64) {
        self.is_opening = false;
        match (id, std::mem::take(&mut self.opens_alone)) {
            (Some(SessionId(session)), true) => self.free.push((Identity { session, seq: 1 }, now_ms)),
            (Some(SessionId(session)), false) => self.sessions.open((), session, now_ms),
            (None, _) => {}
        }
    }

    /// The lowest sequence number whose answer is still needed, to be sent with `write`.
    pub(crate) fn lowest(&self, write: Identity) -> u64 {
        self.sessions.lowest(write)
    }

    /// Nobody waits for this write any more.
    pub(crate) fn ended(&mut self, write: Identity) {
        if let Some(opened_ms) = self.lent.remove(&write.session) {
            let seq = write.seq + 1;
            self.free.push((Identity { seq, ..write }, opened_ms));
        }
        self.sessions.end(write);
    }

    /// Notes that a write ended with an unknown outcome.
    pub(crate) fn unsettled(&mut self, write: Identity) {
        self.lent.remove(&write.session);
        self.sessions.end_unsettled(write);
    }

    /// Notes that a shard has refused the write's session, as forgotten or as opened in the future.
    pub(crate) fn refused(&mut self, write: Identity) {
        self.lent.remove(&write.session);
        self.sessions.refuse(write);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn one_opens_a_session_for_all_that_wait() {
        let mut sessions = Sessions::new(Duration::from_millis(HOUR_MS));
        let first = sessions.assign(0);
        assert!(first.identity.is_none() && first.must_open);
        assert!(!sessions.assign(0).must_open);
        sessions.opened(None, 0);
        assert!(
            sessions.assign(0).must_open,
            "it could not be opened: the next one tries"
        );
        sessions.opened(Some(SessionId(1)), 0);
        let more = loop {
            let assigned = sessions.assign(0);
            assert_eq!(assigned.identity.map(|write| write.session), Some(1));
            if assigned.must_open {
                break assigned;
            }
        };
        assert!(more.identity.is_some(), "it does not wait for the next session");
        sessions.opened(Some(SessionId(2)), 0);
        assert_eq!(sessions.assign(0).identity.map(|write| write.session), Some(2));
    }

    #[test]
    fn old_sessions_are_replaced() {
        let mut sessions = Sessions::new(Duration::from_millis(HOUR_MS));
        sessions.opened(Some(SessionId(1)), 0);
        let old = sessions.assign(HOUR_MS - 1).identity.unwrap();
        let later = sessions.assign(HOUR_MS);
        assert!(later.identity.is_none() && later.must_open);
        assert_eq!(sessions.lowest(old), old.seq, "what is under way goes on");
    }
}
