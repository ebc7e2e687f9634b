//! Limits for unauthenticated connections: those that have not finished the TLS handshake or have not logged in.
//!
//! Anybody can open such connections, so they must neither keep other clients out nor delay the reactor.

use mio::Registry;
use quorate_resp::Access;

use super::{Connection, Connections};

/// The most reads per event-loop turn that may work on a TLS handshake. Each takes up to a millisecond.
pub(super) const HANDSHAKES_PER_TURN: usize = 16;
const HANDSHAKE_US_MAX: u64 = 10_000_000;

impl Connection {
    pub(super) fn is_unauthenticated(&self) -> bool {
        self.socket.awaits_handshake() || !self.session.is_logged_in()
    }
}

impl Connections {
    /// Closes the oldest unauthenticated connection, to free capacity for a new one. Returns whether there was one.
    pub(crate) fn evict_unauthenticated(&mut self, registry: &Registry) -> bool {
        while let Some((_, (at, _))) = self.newcomers.pop_first() {
            if self
                .get(at)
                .is_some_and(|connection| connection.is_unauthenticated() && !connection.refused)
            {
                self.close(at, registry);
                return true;
            }
        }
        false
    }

    /// Stops tracking the connections that have authenticated, and closes those whose handshake has timed out.
    pub(super) fn check_newcomers(&mut self, now_us: u64, registry: &Registry) {
        let mut late = Vec::new();
        self.newcomers.retain(|_, (at, since_us)| {
            let Some(connection) = &self.places[*at] else {
                return false;
            };
            if now_us >= *since_us.get_or_insert(now_us) + HANDSHAKE_US_MAX
                && connection.socket.awaits_handshake()
            {
                late.push(*at);
            }
            connection.is_unauthenticated()
        });
        for at in late {
            self.handshake_failed(at, &"timed out");
            self.close(at, registry);
        }
    }

    pub(super) fn handshake_failed(&mut self, at: usize, why: &dyn std::fmt::Display) {
        self.handshakes_failed += 1;
        let times = self.handshakes_failed;
        if let Some(connection) = self.get(at).filter(|_| crate::should_log(times)) {
            tracing::warn!(client = connection.session.peer(), %why, times, "client handshake failed");
        }
    }

    /// Tells all sessions that the users have changed, and resumes the sessions that were waiting for that.
    pub(crate) fn users_changed(&mut self, access: &Access) {
        self.resume_if(|session| session.users_changed(access));
    }

    /// Calls `has_work` on every session, and queues those for which it returns true.
    pub(crate) fn resume_if(&mut self, mut has_work: impl FnMut(&mut quorate_resp::ClientSession) -> bool) {
        for at in 0..self.places.len() {
            if self
                .get(at)
                .is_some_and(|connection| has_work(&mut connection.session))
            {
                self.queue(at);
            }
        }
    }

    pub(crate) fn close_all(&mut self, registry: &Registry) {
        (0..self.places.len()).for_each(|at| self.close(at, registry));
    }
}
