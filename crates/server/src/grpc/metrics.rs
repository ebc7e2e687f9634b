//! The metrics that the gRPC threads collect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, MutexGuard};
use quorate_etcd::{Ended, ending};
use quorate_model_etcd::Name;
use quorate_resp::histogram::Histogram;
use quorate_resp::latency::{ACCESSES, Access, Latencies};
use quorate_tikv::{Effect, Ending, Memory, Unknown};

use crate::health::KeySpaceLoad;

/// Clients choose the names of unknown calls and fields. So only this many are logged, each cut to this length.
const UNKNOWN_NAMES_MAX: usize = 256;
const NAME_CHARS_MAX: usize = 128;

/// The calls that have ended since the node's start.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    pub(crate) total: u64,
    /// Their durations, by method and result.
    pub(crate) durations: BTreeMap<(&'static str, Ending), Histogram>,
    /// Their durations by protocol and by read or write, for the histograms that they share with Redis's commands.
    pub(crate) latencies: Latencies,
    pub(crate) key_spaces: BTreeMap<Name, KeySpaceCalls>,
}

/// The calls of the clients of one of etcd's key spaces.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeySpaceCalls {
    /// Their durations, by method and by the number of gRPC's status.
    pub(crate) durations: BTreeMap<(&'static str, i32), Histogram>,
    by_access: [u64; ACCESSES.len()],
    /// The number of calls that failed, without those refused for a mistake of the client.
    errors: u64,
    pub(crate) failed_writes: u64,
}

fn access(effect: Effect) -> Access {
    match effect {
        Effect::Read => Access::Read,
        Effect::Write => Access::Write,
        Effect::Other => Access::Other,
    }
}

impl Calls {
    pub(crate) fn count(
        &mut self,
        protocol: &str,
        (method, effect): (&'static str, Effect),
        ending: Ending,
        took_us: u64,
    ) {
        self.total += 1;
        self.durations
            .entry((method, ending))
            .or_default()
            .record(took_us, 1);
        self.latencies.record(protocol, access(effect), took_us);
    }

    /// Returns the call's number among all.
    pub(super) fn count_etcd(&mut self, call: &Ended<'_>, took_us: u64) -> u64 {
        let ending = ending(call.code);
        self.count("etcd", (call.method, call.effect), ending, took_us);
        if let Some(name) = call.key_space {
            let own = self.key_spaces.entry(name.clone()).or_default();
            own.durations
                .entry((call.method, call.code as i32))
                .or_default()
                .record(took_us, 1);
            own.by_access[access(call.effect) as usize] += 1;
            own.errors += u64::from(ending == Ending::Failed);
            own.failed_writes += u64::from(ending == Ending::Failed && call.effect == Effect::Write);
        }
        self.total
    }
}

#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) connections_open: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) unknown_calls: AtomicU64,
    pub(crate) unknown_fields: AtomicU64,
    pub(crate) memory: Arc<Memory>,
    /// The front end for etcd's clients, if the node has a port for them.
    pub(crate) etcd: OnceLock<Weak<quorate_etcd::Server>>,
    calls: Mutex<Calls>,
    logged_unknown: Mutex<BTreeSet<String>>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            connections_open: AtomicU64::default(),
            connections_refused: AtomicU64::default(),
            unknown_calls: AtomicU64::default(),
            unknown_fields: AtomicU64::default(),
            memory: Arc::new(Memory::new(crate::memory::usable_bytes())),
            etcd: OnceLock::new(),
            calls: Mutex::default(),
            logged_unknown: Mutex::default(),
        }
    }
}

impl Metrics {
    pub(crate) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock()
    }

    pub(crate) fn etcd_front_end(&self) -> Option<Arc<quorate_etcd::Server>> {
        self.etcd.get()?.upgrade()
    }

    /// The load of each of etcd's key spaces that has had clients here. The counts of deleted ones are dropped.
    pub(crate) fn etcd_loads(&self) -> BTreeMap<Name, KeySpaceLoad> {
        let clients = self
            .etcd_front_end()
            .map(|server| server.clients())
            .unwrap_or_default();
        let mut calls = self.calls();
        calls.key_spaces.retain(|name, _| clients.contains_key(name));
        let load = |(name, open): (Name, quorate_etcd::Clients)| {
            let counted = calls.key_spaces.get(&name);
            let load = KeySpaceLoad {
                calls: counted.map(|it| it.by_access).unwrap_or_default(),
                errors: counted.map_or(0, |it| it.errors),
                connections: open.connections as u64,
                watches: open.watches as u64,
            };
            (name, load)
        };
        clients.into_iter().map(load).collect()
    }

    /// Counts an unknown call or field, and logs its name the first time.
    pub(super) fn count_unknown(&self, kind: Unknown, name: &str, client: SocketAddr) {
        let (counter, text) = match kind {
            Unknown::Call => (&self.unknown_calls, "unknown gRPC call refused"),
            Unknown::Field => (
                &self.unknown_fields,
                "unknown gRPC field ignored; check whether the client depends on it",
            ),
        };
        counter.fetch_add(1, Relaxed);
        let name = String::from_iter(name.chars().take(NAME_CHARS_MAX));
        let mut logged = self.logged_unknown.lock();
        if logged.len() < UNKNOWN_NAMES_MAX && logged.insert(name.clone()) {
            tracing::warn!(name, %client, "{text}");
        }
    }
}
