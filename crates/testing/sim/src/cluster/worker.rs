//! One worker (event-loop thread) of a simulated process: its store, its Raft log, and the input that waits for its next
//! turn (iteration of the event loop), which `driver` runs.
//!
//! Log batches go through the server's queue: small ones are written at once, a large one in steps between syncs. Syncs of
//! the log and the engine complete in later events.

use std::borrow::{Borrow, BorrowMut};
use std::collections::VecDeque;

use quorate_member::{Durable, LogQueue};
use quorate_proto::{Answer, ForwardBody, Query, Unsent};
use quorate_storage::disk::{PrefixedDisk, SimDisk};
use quorate_storage::engine::BatchSeq;
use quorate_storage::log::RaftLog;
use quorate_storage::{ShardId, StoreId};
use quorate_store::{
    ClientOutcome, ClientRequest, FastPath, Input, LogToken, ReadFrom, RequestId, Store, Target, Times,
    WorkerMessage,
};
use quorate_worker::RedirectMessage;

use super::deadlines::Deadlines;
use super::jobs::Jobs;
use super::meter::Meter;
use super::scripts::Rounds;
use super::sessions::Arrival;
use super::turn::{Connection, Stop, Turn};
use crate::counts::Coverage;

/// The limit for consecutive steps of log housekeeping that do not make the log smaller.
const MAINTAIN_STEPS: usize = 3_000;

pub(crate) struct Worker {
    pub(crate) store: Store,
    log: RaftLog<PrefixedDisk<SimDisk>>,
    queue: LogQueue,
    /// What the sync in progress will make durable.
    syncing: Option<Vec<Durable>>,
    /// Steps of a large batch to be written after that sync. The number grows, so that a large batch on small segments
    /// does not take hundreds of syncs.
    steps: u64,
    /// Log batches that became durable before an older, larger one. The next turn tells the store.
    pub(super) overtaken: Vec<(LogToken, Vec<ShardId>)>,
    /// Inputs for the store: messages of peers, requests, and completed I/O.
    pub(super) inbox: VecDeque<Input>,
    /// Messages from the process's other workers.
    pub(super) mail: VecDeque<WorkerMessage>,
    pub(super) redirects: Vec<RedirectMessage>,
    /// What clients have done to their connections.
    pub(super) arrivals: VecDeque<(Connection, Arrival)>,
    /// Whether its last turn has left work for another.
    pub(super) is_unfinished: bool,
    pub(super) deadlines: Deadlines,
    /// Its messages that were queued on a slow but working link when the latest tick became due, each with its store.
    pub(crate) unsent: Vec<(StoreId, Unsent)>,
    /// Coverage counts since the last turn.
    pub(super) coverage: Coverage,
    pub(super) rounds: Rounds,
    pub(super) jobs: Jobs,
    /// The worker is descheduled until this monotonic time.
    pub(super) descheduled_until_us: u64,
    /// `None` if work takes no time.
    pub(crate) meter: Option<Meter>,
}

impl Worker {
    pub(super) fn new(
        store: Store,
        log: RaftLog<PrefixedDisk<SimDisk>>,
        queue: LogQueue,
        meter: Option<Meter>,
    ) -> Self {
        Self {
            store,
            log,
            queue,
            syncing: None,
            steps: 1,
            overtaken: Vec::new(),
            inbox: VecDeque::new(),
            mail: VecDeque::new(),
            redirects: Vec::new(),
            arrivals: VecDeque::new(),
            is_unfinished: false,
            deadlines: Deadlines::default(),
            unsent: Vec::new(),
            coverage: Coverage::default(),
            rounds: Rounds::default(),
            jobs: Jobs::default(),
            descheduled_until_us: 0,
            meter,
        }
    }

    pub(super) fn has_work(&self) -> bool {
        self.has_mail()
            || !self.inbox.is_empty()
            || !self.overtaken.is_empty()
            || !self.redirects.is_empty()
            || !self.arrivals.is_empty()
            || self.is_unfinished
            || !self.rounds.ended.is_empty()
            || !self.jobs.ended.is_empty()
            || self.store.has_work()
    }

    /// Whether the simulated processor time of its last turn is still passing.
    pub(super) fn is_busy(&self) -> bool {
        self.meter.as_ref().is_some_and(|meter| meter.is_busy)
    }

    pub(super) fn is_runnable(&self, now_us: u64) -> bool {
        match &self.meter {
            // The server does not sleep while it has a backlog, so it pays for those turns too.
            Some(meter) => !meter.is_busy && (self.has_work() || self.store.has_backlog()),
            None => self.has_work() && self.descheduled_until_us <= now_us,
        }
    }

    pub(crate) fn has_mail(&self) -> bool {
        !self.mail.is_empty()
    }

    /// Offers a request to the *fast path*, a direct call of the shard's leader on this worker that skips routing. Returns
    /// whether it was taken. This is for the clients of scripted tests, which have no connection. Every third request is
    /// not offered, so that the tests cover both paths.
    pub(super) fn takes_fast_path(&mut self, times: Times, request: &ClientRequest) -> bool {
        let &ClientRequest {
            id,
            stream,
            target: Target::Slot(slot),
            session: None,
            limit_ms: None,
            read_from: ReadFrom::Leader,
            ..
        } = request
        else {
            return false;
        };
        match &request.body {
            _ if id.0.is_multiple_of(3) => false,
            ForwardBody::Write(_) => self.store.write(
                times,
                id,
                stream,
                slot,
                &mut request.body.clone(),
                request.timeout_ms,
            ),
            ForwardBody::Read(query) => {
                let Some(answer) = self.store.read(times, stream, slot, query) else {
                    return false;
                };
                self.store
                    .effects()
                    .replies
                    .push((id, ClientOutcome::Done(answer)));
                true
            }
            ForwardBody::Manage(_) => false,
        }
    }

    /// Writes the store's log batches, and asks for their sync and for the engine's flush.
    pub(super) fn write_log(&mut self, turn: &mut Turn) -> Result<(), Stop> {
        let (worker, effects) = (self.store.worker(), self.store.effects());
        turn.make_durable
            .extend(effects.make_durable.take().map(|up_to| (worker.number, up_to)));
        for write in std::mem::take(&mut effects.log) {
            turn.log.extend_from_slice(&write.1.ops);
            self.queue.write(&mut self.log, write)?;
            if self.syncing.is_none() {
                self.syncing = Some(Vec::new());
                turn.begin_sync.push(worker.number);
            }
        }
        // A sync that begins in this turn covers all of the turn's writes.
        if let Some(syncing) = self
            .syncing
            .as_mut()
            .filter(|_| turn.begin_sync.contains(&worker.number))
        {
            syncing.extend(self.queue.take_written());
        }
        Ok(())
    }

    /// Completes the log sync in progress. Returns whether another one begins.
    pub(super) fn synced(&mut self, took_us: u64) -> Result<bool, Stop> {
        let Some(durable) = self.syncing.take() else {
            return Ok(false);
        };
        self.log.sync()?;
        self.store.log_synced(took_us);
        let mut newest = None;
        for durable in durable {
            match durable {
                Durable::UpTo(token) => newest = Some(token),
                Durable::Ahead(token, shards) => self.overtaken.push((token, shards)),
            }
        }
        self.inbox.extend(newest.map(|token| Input::LogWritten { token }));
        self.write_steps()?;
        let written = self.queue.take_written();
        self.syncing = (!written.is_empty() || self.queue.is_busy()).then_some(written);
        Ok(self.syncing.is_some())
    }

    /// Writes the next steps of the large batch, if there is one.
    fn write_steps(&mut self) -> Result<(), Stop> {
        for _ in 0..self.steps {
            if !self.queue.is_busy() || self.queue.step(&mut self.log)? {
                self.steps = 1;
                return Ok(());
            }
        }
        self.steps *= 4;
        Ok(())
    }

    /// Completes a request to make the engine durable.
    pub(super) fn made_durable(&mut self, up_to: BatchSeq) -> Result<(), Stop> {
        self.store.engine().durability().make_durable()?;
        self.inbox.push_back(Input::EngineDurable { up_to });
        Ok(())
    }

    /// Housekeeping of the log. As in the server, it waits while a large batch is written.
    pub(super) fn maintain(&mut self) -> Result<(), Stop> {
        // A log of large entries may have a thousand segments to free, so only steps without progress count.
        let mut bytes = u64::MAX;
        loop {
            for _ in 0..MAINTAIN_STEPS {
                if self.queue.is_busy() || !self.log.maintain()? {
                    return Ok(());
                }
            }
            let before = std::mem::replace(&mut bytes, self.log.bytes_on_disk());
            if bytes >= before {
                return Err(Stop::Endless(format!(
                    "{MAINTAIN_STEPS} steps have freed nothing"
                )));
            }
        }
    }
}

/// Forwards to the store's fast path, counts its uses, and tracks each write's deadline.
impl FastPath for Worker {
    fn read(&mut self, times: Times, stream: u64, slot: u16, query: &Query) -> Option<Answer> {
        let answer = self.store.read(times, stream, slot, query)?;
        self.coverage.fast_reads += 1;
        Some(answer)
    }

    fn read_together(&mut self, times: Times, stream: u64, reads: &[(u16, Query)]) -> Option<Vec<Answer>> {
        let answers = self.store.read_together(times, stream, reads)?;
        self.coverage.fast_reads += 1;
        Some(answers)
    }

    fn write(
        &mut self,
        times: Times,
        id: RequestId,
        stream: u64,
        slot: u16,
        body: &mut ForwardBody,
        timeout_ms: u32,
    ) -> bool {
        let is_taken = self.store.write(times, id, stream, slot, body, timeout_ms);
        if is_taken {
            self.coverage.fast_writes += 1;
            self.deadlines
                .taken(id, (stream, Target::Slot(slot)), times, timeout_ms);
        }
        is_taken
    }

    fn is_crowded(&self) -> bool {
        self.store.is_crowded()
    }
}

impl Borrow<Store> for Worker {
    fn borrow(&self) -> &Store {
        &self.store
    }
}

impl BorrowMut<Store> for Worker {
    fn borrow_mut(&mut self) -> &mut Store {
        &mut self.store
    }
}
