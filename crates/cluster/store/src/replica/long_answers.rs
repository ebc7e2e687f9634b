//! Keeps the answers of one log entry from filling the memory (A14).
//!
//! Thirty pops may share an entry, and each may return 64 MiB. They take effect together, so none can be answered before the last
//! has run. The job that applies them therefore writes all but the first few answers to disk. Afterwards the store reads them back
//! one by one, and the shard applies nothing further until they are sent.
//!
//! Codes such as A14 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_model_common::txn::Spilling;
use quorate_proto::{Answer, Outcome, UnknownReason, decode_answer, encode_answer};
use quorate_storage::engine::{EngineError, Spill};
use quorate_storage::{ShardId, claims};

use crate::host::Host;
use crate::pending::deadline::Deadline;
use crate::pending::jobs::{Awaited, JobKind, Wake};
use crate::pending::waiters::Waiter;
use crate::pending::waiting::Timeouts;

/// An answer is long from this part (1/n) of the size at which a job spills. An entry has at most 128 answers.
const LONG_PART: usize = 128;

/// The long answers of one job.
pub(super) struct LongAnswers {
    spilling: Spilling,
    has_waiters: bool,
    in_memory: usize,
    on_disk: u64,
    spill: Option<Arc<Mutex<Spill>>>,
}

/// An answer on disk.
pub(crate) struct SpilledAnswer {
    spill: Arc<Mutex<Spill>>,
    key: Bytes,
    bytes: usize,
}

impl LongAnswers {
    pub(super) fn new(spilling: Spilling, has_waiters: bool) -> Self {
        Self {
            spilling,
            has_waiters,
            in_memory: 0,
            on_disk: 0,
            spill: None,
        }
    }

    /// Takes a command's answer out of its outcome, if it is long and the job already holds enough.
    pub(super) fn take(&mut self, outcome: &mut Outcome) -> Result<Option<Box<SpilledAnswer>>, EngineError> {
        let Outcome::Done(answer) = outcome else {
            return Ok(None);
        };
        let (bytes, bytes_max) = (answer.bytes(), self.spilling.from_bytes);
        if bytes <= bytes_max / LONG_PART {
            return Ok(None);
        }
        if self.has_waiters && (self.in_memory == 0 || self.in_memory + bytes <= bytes_max) {
            self.in_memory += bytes;
            claims::retain(bytes as u64);
            return Ok(None);
        }
        let answer = std::mem::replace(answer, Answer::Ok);
        if !self.has_waiters {
            return Ok(None);
        }
        let spill = match &self.spill {
            Some(spill) => Arc::clone(spill),
            None => Arc::new(Mutex::new(Spill::new(&self.spilling.temporaries)?)),
        };
        let (key, mut value) = (Bytes::from(format!("answer {}", self.on_disk)), Vec::new());
        encode_answer(&mut value, &answer);
        drop(answer);
        spill.lock().change(key.clone(), Some(value.into()))?;
        (self.on_disk, self.spill) = (self.on_disk + 1, Some(Arc::clone(&spill)));
        Ok(Some(Box::new(SpilledAnswer { spill, key, bytes })))
    }
}

impl SpilledAnswer {
    fn read(&self) -> Result<Answer, EngineError> {
        let _ = claims::held(self.bytes as u64);
        let value = self.spill.lock().get(&self.key)?.flatten().unwrap_or_default();
        decode_answer(&value).map_err(|error| EngineError {
            action: "reading a spilled answer",
            reason: error.to_string(),
        })
    }
}

/// Whom an answer is for.
pub(crate) type Recipient = (ShardId, Waiter, Deadline);

/// The writes of a worker that are applied, and whose answers are still on disk.
#[derive(Default)]
pub(crate) struct SpilledAnswers {
    waiting: VecDeque<(Recipient, Option<SpilledAnswer>)>,
    /// The job that reads the first one.
    job: Option<Awaited<Result<Answer, EngineError>>>,
}

impl SpilledAnswers {
    #[inline]
    pub(crate) fn has(&self, shard: ShardId) -> bool {
        self.waiting.iter().any(|((of, ..), _)| *of == shard)
    }

    #[cold]
    pub(crate) fn add(&mut self, host: &mut Host, to: Recipient, answer: SpilledAnswer) {
        self.waiting.push_back((to, Some(answer)));
        self.read_next(host);
    }

    /// Takes the answer that the job has read, and begins to read the next.
    pub(crate) fn take(&mut self, host: &mut Host) -> Result<Option<(Recipient, Answer)>, EngineError> {
        let answer = self.job.take().and_then(|job| job.take()).transpose()?;
        let first = self.waiting.pop_front().map(|(to, _)| to);
        self.read_next(host);
        Ok(first.zip(answer))
    }

    /// Renews the deadlines while the disk makes progress, and ends the writes whose time is over (O5). Their answers are still
    /// read, and then dropped.
    pub(crate) fn tick(&mut self, host: &mut Host, timeouts: Timeouts) {
        for ((_, waiter, deadline), _) in &mut self.waiting {
            host.renew(waiter, deadline, timeouts.running_us, timeouts.now_us);
            if timeouts.has_passed(*deadline) {
                *deadline = Deadline::NEVER;
                let waiter = std::mem::replace(waiter, Waiter::None);
                host.answer(waiter, Outcome::Unknown(UnknownReason::Timeout));
            }
        }
    }

    fn read_next(&mut self, host: &mut Host) {
        // The job takes the last reference to the spill, so that the reactor does not remove its files.
        if let Some(answer) = self.waiting.front_mut().and_then(|(_, answer)| answer.take()) {
            self.job = Some(host.begin_job(JobKind::Apply, Wake::SpilledAnswer, move || answer.read()));
        }
    }
}
