//! Runs the SQL evaluation of one `Coprocessor` call on a thread pool, in *slices* of a few milliseconds, so that calls share
//! the threads. After each slice its output goes to the *spool*, which keeps the response in memory or a temporary file.

use std::time::{Duration, Instant};

use quorate_coprocessor::Evaluation;
use quorate_proto::ordered::Found;

use super::Failure;
use super::pool::{Pool, Reservation};
use crate::errors::{Error, locked};
use crate::pages::{Pairs, Part};
use crate::reply::Spool;

/// A slice ends with the first row that exceeds this time, or this much output.
const SLICE: Duration = Duration::from_millis(5);
const SLICE_BYTES: usize = 256 << 10;
/// The memory for a range or a key that waits to be read.
const PART_BYTES: usize = size_of::<Part>() + 32;
/// An evaluation with more memory takes too long to free on the gRPC thread.
const QUICKLY_FREED_BYTES: usize = 1 << 20;

pub(super) struct Job {
    /// `None` while a thread has the state, and after the evaluation has failed.
    state: Option<Box<State>>,
    rows_wanted: u64,
}

struct State {
    evaluation: Evaluation,
    /// What is left of the current page.
    pairs: <Pairs as IntoIterator>::IntoIter,
    /// The part of the answer that is not in the spool yet.
    answer: Vec<u8>,
    parts_bytes: usize,
    memory: Reservation,
}

/// A bounded piece of work. It returns whether it was the last of its kind.
type Step = fn(&mut State) -> Result<bool, Failure>;

impl Job {
    pub(super) fn new(evaluation: Evaluation, parts: &[Part], memory: Reservation) -> Result<Self, Failure> {
        let mut state = Box::new(State {
            evaluation,
            pairs: Default::default(),
            answer: Vec::new(),
            parts_bytes: parts.len() * PART_BYTES,
            memory,
        });
        state.reserve()?;
        Ok(Self {
            rows_wanted: state.evaluation.rows_wanted(),
            state: Some(state),
        })
    }

    /// The most further pairs that can affect the answer.
    pub(super) fn rows_wanted(&self) -> u64 {
        self.rows_wanted
    }

    /// Evaluates a page. A lock in it ends the call, and the client repeats all of it once the lock is resolved.
    pub(super) async fn push(&mut self, page: Pairs, pool: &Pool, spool: &mut Spool) -> Result<(), Failure> {
        let Some(state) = self.state.as_mut().filter(|_| !page.is_empty()) else {
            return Ok(());
        };
        pool.count_rows(page.len());
        state.pairs = page.into_iter();
        self.repeat(State::push_pair, pool, spool).await
    }

    /// Writes the part of the answer that had to wait for the last page.
    pub(super) async fn finish(mut self, pool: &Pool, spool: &mut Spool) -> Result<(), Failure> {
        self.repeat(
            |state| Ok(state.evaluation.finish(&mut state.answer)?),
            pool,
            spool,
        )
        .await
    }

    async fn repeat(&mut self, step: Step, pool: &Pool, spool: &mut Spool) -> Result<(), Failure> {
        loop {
            let mut state = self.state.take().expect("a job is not used after it has failed");
            let (is_done, state) = pool.run(move || Ok((state.run_slice(step)?, state))).await?;
            let state = self.state.insert(state);
            self.rows_wanted = state.evaluation.rows_wanted();
            spool
                .write(&std::mem::take(&mut state.answer))
                .await
                .map_err(Error::from)?;
            if is_done {
                return Ok(());
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(state) = self.state.take()
            && state.evaluation.memory_bytes() > QUICKLY_FREED_BYTES
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(state));
        }
    }
}

impl State {
    /// Repeats a step for one slice, and returns whether it is done.
    fn run_slice(&mut self, step: Step) -> Result<bool, Failure> {
        let began = Instant::now();
        loop {
            let is_done = step(self)?;
            self.reserve()?;
            if is_done || self.answer.len() >= SLICE_BYTES || began.elapsed() >= SLICE {
                return Ok(is_done);
            }
        }
    }

    fn push_pair(&mut self) -> Result<bool, Failure> {
        // A lock beyond a satisfied limit is not in the way.
        match self.pairs.next().filter(|_| self.evaluation.rows_wanted() > 0) {
            None => return Ok(true),
            Some((key, Found::Value(value) | Found::Version { value, .. })) => {
                self.evaluation.push(&key, &value, &mut self.answer)?
            }
            Some((_, Found::Locked(lock))) => return Err(Error::Keys(vec![*locked(*lock)]).into()),
            Some((_, Found::Nothing)) => {}
        }
        Ok(false)
    }

    fn reserve(&mut self) -> Result<(), Failure> {
        self.memory
            .grow_to(self.evaluation.memory_bytes() + self.parts_bytes)
    }
}
