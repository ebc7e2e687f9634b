//! The metrics that the gRPC threads collect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, MutexGuard};
use quorate_resp::histogram::Histogram;
use quorate_tikv::{Ending, Memory, Unknown};

/// Clients choose the names of unknown calls and fields. So only this many are logged, each cut to this length.
const UNKNOWN_NAMES_MAX: usize = 256;
const NAME_CHARS_MAX: usize = 128;

type Durations = BTreeMap<(&'static str, Ending), Histogram>;

#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) connections_open: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) unknown_calls: AtomicU64,
    pub(crate) unknown_fields: AtomicU64,
    pub(crate) memory: Arc<Memory>,
    /// The front end for etcd's clients, if the node has a port for them.
    pub(crate) etcd: OnceLock<Weak<quorate_etcd::Server>>,
    durations: Mutex<Durations>,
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
            durations: Mutex::default(),
            logged_unknown: Mutex::default(),
        }
    }
}

impl Metrics {
    /// The durations of calls, by method and result.
    pub(crate) fn durations(&self) -> MutexGuard<'_, Durations> {
        self.durations.lock()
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
