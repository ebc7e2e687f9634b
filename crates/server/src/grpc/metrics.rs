//! The metrics that the gRPC threads collect.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_grpc::{Ending, Memory};
use quorate_resp::histogram::Histogram;

type Durations = BTreeMap<(&'static str, Ending), Histogram>;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) connections_open: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) memory: Arc<Memory>,
    durations: Mutex<Durations>,
}

impl Metrics {
    /// The durations of calls, by method and result.
    pub(crate) fn durations(&self) -> MutexGuard<'_, Durations> {
        self.durations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
