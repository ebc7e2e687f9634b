//! What the coprocessor calls of a node share: threads, memory and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use quorate_coprocessor::{Error as EvaluationError, Limit};
use tokio::sync::Semaphore;

use super::Failure;
use crate::errors::Error;

/// The plans, groups, top rows and statistics of all calls get a quarter of the node's memory, within these bounds. The
/// lower one is enough for the largest call, which would otherwise be refused and repeated for ever.
const MEMORY_BYTES_MIN: usize = Limit::Memory.max() / 2 * 3;
const MEMORY_BYTES_MAX: usize = 3 * Limit::Memory.max();
/// A call that needs no more is not charged, so large queries cannot cause the refusal of ordinary ones.
const FREE_BYTES: usize = 64 << 10;
/// The labels of [`Pool::errors`].
const CAUSES: [&str; 5] = ["sql", "request", "data", "limit", "busy"];

/// The threads and the memory with which a node evaluates SQL.
#[derive(Debug)]
pub struct Pool {
    /// One permit for each thread that may evaluate. The threads are those that tokio keeps for blocking work.
    threads: Arc<Semaphore>,
    memory_bytes: Arc<AtomicUsize>,
    memory_bytes_max: usize,
    rows: AtomicU64,
    errors: [AtomicU64; CAUSES.len()],
}

impl Pool {
    /// Half of the cores are left to the reactors. With at least two threads, one slow row delays no other call.
    pub(crate) fn new(usable_bytes: u64) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            threads: Arc::new(Semaphore::new((cores / 2).max(2))),
            memory_bytes: Arc::default(),
            memory_bytes_max: (usable_bytes / 4).clamp(MEMORY_BYTES_MIN as u64, MEMORY_BYTES_MAX as u64)
                as usize,
            rows: AtomicU64::new(0),
            errors: Default::default(),
        }
    }

    /// The memory that the calls under way are charged for.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Relaxed)
    }

    /// The rows and index entries that have been read for evaluation.
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.rows.load(Relaxed)
    }

    /// The evaluations that have failed, by cause.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CAUSES
            .into_iter()
            .zip(self.errors.iter().map(|count| count.load(Relaxed)))
    }

    pub(super) fn count_rows(&self, rows: usize) {
        self.rows.fetch_add(rows as u64, Relaxed);
    }

    pub(super) fn count(&self, failure: &Failure) {
        let [sql, request, data, limit, busy] = &self.errors;
        let count = match failure {
            Failure::Read(_) => return,
            Failure::Evaluation(EvaluationError::Sql { .. }) => sql,
            Failure::Evaluation(EvaluationError::Request(_)) => request,
            Failure::Evaluation(EvaluationError::Data(_)) => data,
            Failure::Evaluation(EvaluationError::TooLarge(_)) => limit,
            Failure::Busy => busy,
        };
        count.fetch_add(1, Relaxed);
    }

    /// Runs work on a thread, in the order of arrival. The permit goes with the work, which a cancelled call leaves behind.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        let interrupted = |error| Error::invalid(format!("the evaluation was interrupted: {error}"));
        thread.await.map_err(interrupted)?
    }

    pub(super) fn reservation(&self) -> Reservation {
        Reservation {
            pool_bytes: Arc::clone(&self.memory_bytes),
            pool_bytes_max: self.memory_bytes_max,
            bytes: 0,
        }
    }
}

/// A call's share of the pool's memory, until this is dropped.
pub(super) struct Reservation {
    pool_bytes: Arc<AtomicUsize>,
    pool_bytes_max: usize,
    bytes: usize,
}

impl Reservation {
    /// Fails instead of waiting, because calls that wait for each other's memory could all wait for ever.
    pub(super) fn grow_to(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes <= self.bytes.max(FREE_BYTES) {
            return Ok(());
        }
        let more = bytes.next_multiple_of(FREE_BYTES) - self.bytes;
        let add = |used: usize| Some(used + more).filter(|&used| used <= self.pool_bytes_max);
        self.pool_bytes
            .try_update(Relaxed, Relaxed, add)
            .map_err(|_| Failure::Busy)?;
        self.bytes += more;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_memory_is_used_up_only_small_calls_go_on() {
        let pool = Pool::new(u64::MAX);
        let [mut large, mut other] = [pool.reservation(), pool.reservation()];
        assert!(large.grow_to(MEMORY_BYTES_MAX).is_ok());
        assert!(other.grow_to(FREE_BYTES).is_ok());
        assert!(matches!(other.grow_to(FREE_BYTES + 1), Err(Failure::Busy)));
        drop(large);
        assert!(other.grow_to(FREE_BYTES + 1).is_ok());
        drop(other);
        assert_eq!(pool.memory_bytes(), 0);
    }

    #[test]
    fn a_small_container_has_memory_for_one_large_call() {
        let pool = Pool::new(512 << 20);
        let [mut first, mut second] = [pool.reservation(), pool.reservation()];
        assert!(first.grow_to(Limit::Memory.max()).is_ok());
        assert!(matches!(second.grow_to(Limit::Memory.max()), Err(Failure::Busy)));
    }
}
