//! The exactly-once sessions that a node opens on behalf of clients that have none (S6). They deduplicate forwarded
//! writes, which makes them safe to retry (O2). Each shard has a pool of sessions, which are replaced periodically.
//!
//! Codes such as S6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;
use std::hash::Hasher;

use quorate_proto::Session;
use quorate_request::{Identity, Sessions, session_id};
use quorate_storage::ShardId;
use siphasher::sip128::{Hasher128, SipHasher13};

/// The most sessions that are in use for one shard at a time.
const SESSIONS_MAX: usize = 256;

/// A gateway's sessions.
#[derive(Debug)]
pub(crate) struct OwnSessions {
    /// The seed of session ids, unique to this process.
    seed: [u64; 3],
    /// How many sessions were opened. With `seed`, it makes each id unique.
    opened: u64,
    sessions: Sessions<ShardId>,
    /// Shards that refused a session as coming from the future, because this store's clock is ahead of theirs. A session's
    /// id holds the time at which it was opened (S1), so theirs are opened by the shard's own time.
    behind: BTreeSet<ShardId>,
}

impl OwnSessions {
    pub(crate) fn new(seed: [u64; 3]) -> Self {
        Self {
            seed,
            opened: 0,
            sessions: Sessions::new(SESSIONS_MAX),
            behind: BTreeSet::new(),
        }
    }

    /// Assigns a session and sequence number to a write, for a shard whose own time is at least `shard_ms`. A session
    /// is replaced when it is `reopen_ms` old.
    pub(crate) fn assign(&mut self, shard: ShardId, wall_ms: u64, shard_ms: u64, reopen_ms: u64) -> Session {
        let now_ms = if self.behind.contains(&shard) {
            shard_ms
        } else {
            wall_ms.max(shard_ms)
        };
        let write = loop {
            if let Some(write) = self.sessions.assign(shard, now_ms, reopen_ms) {
                break write;
            }
            if !self.sessions.may_open(shard)
                && let Some(write) = self.sessions.assign_more(shard, now_ms, reopen_ms)
            {
                break write;
            }
            let session = self.new_id(now_ms);
            self.sessions.open(shard, session, now_ms);
        };
        Session {
            client: write.session,
            seq: write.seq,
            lowest: self.sessions.lowest(write),
            position: 0,
        }
    }

    fn new_id(&mut self, now_ms: u64) -> u128 {
        self.opened += 1;
        let mut hasher = SipHasher13::new_with_key(b"quorate/gateway1");
        for word in self.seed.into_iter().chain([self.opened]) {
            hasher.write_u64(word);
        }
        session_id(now_ms, hasher.finish128().as_u128())
    }

    /// The lowest sequence number of the session that is still in flight. The shard may drop the answers below it.
    pub(crate) fn lowest(&self, session: &Session) -> u64 {
        self.sessions.lowest(identity(session))
    }

    /// Records that a write has completed, so that its answer is no longer needed.
    pub(crate) fn ended(&mut self, session: &Session) {
        self.sessions.end(identity(session));
    }

    /// Retires a session that the shard has forgotten, or refused as coming from the future. The write certainly did
    /// not run.
    pub(crate) fn refused(&mut self, shard: ShardId, session: &Session, from_future: bool) {
        if from_future {
            self.behind.insert(shard);
        }
        self.sessions.refuse(identity(session));
    }
}

fn identity(session: &Session) -> Identity {
    Identity {
        session: session.client,
        seq: session.seq,
    }
}

#[cfg(test)]
mod tests {
    use quorate_request::opened_ms;

    use super::*;

    const SHARD: ShardId = ShardId(1);

    #[test]
    fn sessions_are_opened_anew_when_old_full_or_refused_and_are_all_different() {
        let mut own = OwnSessions::new([1, 2, 3]);
        let first = own.assign(SHARD, 1000, 0, 60);
        assert_eq!(opened_ms(first.client), 1000);
        let other_shard = own.assign(ShardId(2), 1000, 0, 60);
        let old = own.assign(SHARD, 1060, 0, 60);
        own.refused(SHARD, &old, false);
        let refused = own.assign(SHARD, 1060, 0, 60);
        let full = loop {
            let next = own.assign(SHARD, 1060, 0, 60);
            if next.client != refused.client {
                break next;
            }
        };
        own.refused(SHARD, &full, true);
        let behind = own.assign(SHARD, 9000, 1055, 60);
        assert_eq!(opened_ms(behind.client), 1055, "by the shard's time");
        let all = [first, other_shard, old, refused, full, behind].map(|session| session.client);
        assert_eq!(BTreeSet::from(all).len(), all.len());
        let other_process = OwnSessions::new([1, 2, 4]).assign(SHARD, 1000, 0, 60);
        assert!(!all.contains(&other_process.client));
    }

    #[test]
    fn with_very_many_writes_under_way_a_gateway_opens_no_further_sessions() {
        let mut own = OwnSessions::new([1, 2, 3]);
        for _ in 0..20 * SESSIONS_MAX {
            own.assign(SHARD, 1000, 0, 60);
        }
        assert_eq!(own.sessions.len(), SESSIONS_MAX);
    }
}
