//! What etcd's clients are promised. The rules know only what the clients were told, and when.
//!
//! A restore and a forced recovery give up acknowledged writes, and with them leases and locks. So the leases of that time
//! are not judged. The rules for revisions hold throughout.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use quorate_model_etcd::messages::etcd::KeyValue;
use quorate_sim::{SECOND, Violation};

use super::stage::TURN_US;

const ONE_MEANING: &str = "a revision has one meaning";

/// A lease by its client's reckoning.
struct Lease {
    until_us: u64,
    is_judged: bool,
}

/// A key that a client counts on for as long as its lease lasts: that of a lock, or one that announces the client.
struct Held {
    lease: i64,
    /// It existed at this revision.
    revision: i64,
}

#[derive(Default)]
pub(super) struct Rules {
    pub(super) now_us: u64,
    violation: Option<Violation>,
    leases: BTreeMap<i64, Lease>,
    is_losing_writes: bool,
    held: BTreeMap<Bytes, Held>,
    /// When each lock was last acquired.
    acquired_us: BTreeMap<Bytes, u64>,
    /// The highest revision of any response.
    pub(super) revision: i64,
    /// All keys, at the revisions at which a client has known them.
    states: BTreeMap<i64, Vec<KeyValue>>,
    /// The revision, the key and the value of single puts.
    versions: Vec<(i64, Bytes, Bytes)>,
    /// How far each watcher has come.
    watchers: BTreeMap<u8, i64>,
}

impl Rules {
    pub(super) fn require(&mut self, holds: bool, property: &'static str, seen: &impl Debug) {
        if !holds {
            let detail = format!("at {} us: {seen:?}", self.now_us);
            self.violation.get_or_insert(Violation { property, detail });
        }
    }

    pub(super) fn verdict(&mut self) -> Result<(), Violation> {
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Says whether writes may be given up from now on.
    pub(super) fn set_losing_writes(&mut self, is_losing_writes: bool) {
        self.is_losing_writes = is_losing_writes;
        self.leases.values_mut().for_each(|lease| lease.is_judged = false);
    }
}

/// Leases and locks.
impl Rules {
    /// Called before the grant is sent.
    pub(super) fn begin_lease(&mut self, id: i64) {
        let lease = Lease {
            until_us: u64::MAX,
            is_judged: !self.is_losing_writes,
        };
        self.leases.insert(id, lease);
    }

    /// Takes the answer to a grant or a renewal. It does not revive a lease that its client has given up.
    pub(super) fn renewed(&mut self, id: i64, ttl: i64) {
        if ttl <= 0 {
            self.found_gone(id, &"a renewal is answered with no TTL");
        } else if self.is_alive(id) {
            // The answer may have left the node a turn ago.
            self.leases.get_mut(&id).unwrap().until_us = self.now_us + ttl as u64 * SECOND - TURN_US;
        }
    }

    pub(super) fn end_lease(&mut self, id: i64) {
        self.leases.remove(&id);
    }

    /// Whether its client still counts on a lease.
    pub(super) fn is_alive(&self, id: i64) -> bool {
        self.leases
            .get(&id)
            .is_some_and(|lease| self.now_us < lease.until_us)
    }

    pub(super) fn is_judged(&self, id: i64) -> bool {
        self.is_alive(id) && self.leases[&id].is_judged
    }

    /// A client is told that its lease has ended.
    pub(super) fn found_gone(&mut self, id: i64, sign: &impl Debug) {
        self.require(
            !self.is_judged(id),
            "a lease lasts for its TTL from the answer",
            &(id, sign),
        );
        self.end_lease(id);
    }

    /// A client counts on a key from now on.
    pub(super) fn hold(&mut self, key: Bytes, lease: i64, revision: i64) {
        self.held.insert(key, Held { lease, revision });
    }

    /// Like [`Self::hold`], for the key of a lock or an election.
    pub(super) fn acquire(&mut self, name: &Bytes, key: Bytes, lease: i64, revision: i64) {
        let is_rival =
            |(other, held): &(&Bytes, &Held)| other.starts_with(name) && self.is_judged(held.lease);
        let rival = self.held.iter().find(is_rival).map(|(other, _)| other.clone());
        let holds = rival.is_none() || !self.is_judged(lease);
        self.require(holds, "a lock has at most one holder", &(&key, rival));
        self.acquired_us.insert(name.clone(), self.now_us);
        self.hold(key, lease, revision);
    }

    pub(super) fn release(&mut self, key: &Bytes) {
        self.held.remove(key);
    }

    /// A watcher has got the event of a deletion.
    pub(super) fn deleted(&mut self, pair: &KeyValue) {
        let held = self.held.get(&pair.key);
        let is_needed =
            held.is_some_and(|held| held.revision < pair.mod_revision && self.is_judged(held.lease));
        self.require(!is_needed, "a holder keeps its key", pair);
    }

    pub(super) fn all_were_acquired_since(&self, since_us: u64) -> bool {
        !self.acquired_us.is_empty() && self.acquired_us.values().all(|at_us| *at_us > since_us)
    }
}

/// Revisions.
impl Rules {
    /// Takes the revision of a linearizable response. `before` is [`Self::revision`] when its request was sent.
    pub(super) fn answered(&mut self, before: i64, revision: i64) {
        self.require(
            revision >= before,
            "the revision never falls",
            &(before, revision),
        );
        self.revision = self.revision.max(revision);
    }

    /// A client knows all keys as of a revision.
    pub(super) fn shows(&mut self, revision: i64, pairs: &[KeyValue]) {
        self.revision = self.revision.max(revision);
        let known = self.states.entry(revision).or_insert_with(|| pairs.to_vec());
        if known != pairs {
            let known = known.clone();
            self.require(false, ONE_MEANING, &(revision, known, pairs));
        }
    }

    /// A client knows that a revision has put this value.
    pub(super) fn was_put(&mut self, revision: i64, key: Bytes, value: Bytes) {
        self.versions.push((revision, key, value));
    }

    pub(super) fn check_versions(&mut self) {
        for version @ (revision, key, value) in &std::mem::take(&mut self.versions) {
            let is_put =
                |pair: &KeyValue| (&pair.mod_revision, &pair.key, &pair.value) == (revision, key, value);
            let holds = self
                .states
                .get(revision)
                .is_none_or(|pairs| pairs.iter().any(is_put));
            self.require(holds, ONE_MEANING, version);
        }
    }

    /// Like [`Self::shows`], for the keys that a watcher keeps.
    pub(super) fn watcher_shows(&mut self, watcher: u8, revision: i64, pairs: &[KeyValue]) {
        self.watchers.insert(watcher, revision);
        self.shows(revision, pairs);
    }

    pub(super) fn all_watchers_have(&self, revision: i64) -> bool {
        !self.watchers.is_empty() && self.watchers.values().all(|reached| *reached >= revision)
    }
}
