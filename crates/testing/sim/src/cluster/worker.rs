//! One worker of a simulated process: its store, its Raft log and its client sessions, driven as the server's reactor
//! drives them.
//!
//! A turn (one iteration of the event loop) takes the pending inputs, then advances Raft, sends, applies and replies
//! until nothing is left to do. Log batches go through the server's queue: small ones are written at once, a large one
//! in steps between syncs. Syncs of the log and the engine complete in later events.
//!
//! Codes such as K4 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_member::{Durable, LogQueue};
use quorate_proto::{Answer, ForwardBody, PeerMessage, PubSubMessage, Query, Unsent};
use quorate_raft::Entry;
use quorate_redis_shard::{RedisInput, RedisStore as _, Round};
use quorate_storage::disk::{PrefixedDisk, SimDisk};
use quorate_storage::engine::{BatchSeq, ModelDisk};
use quorate_storage::log::RaftLog;
use quorate_storage::{ShardId, StoreId};
use quorate_store::{
    ClientOutcome, ClientRequest, FastPath, Input, LogToken, ReadFrom, RequestId, Store, Target, Times,
    WorkerMessage,
};

use super::deadlines::Deadlines;
use super::jobs::Jobs;
use super::meter::Meter;
use super::scripts::Rounds;
use super::sessions::{Driver, Sessions};
use super::turn::{Connection, QUIET_CHANNEL, Stop, Turn};
use crate::counts::Coverage;
use crate::violation::Violation;

/// Iterations within one turn after which the store counts as stuck in a loop.
pub(super) const ROUNDS_MAX: usize = 1000;
/// The limit for consecutive steps of log housekeeping that do not make the log smaller.
const MAINTAIN_STEPS: usize = 3_000;

/// Picks reads that are deferred once, as if their answers were too long. Scripted clients and operators have higher
/// ids and are exempt.
fn is_forced_to_defer(id: RequestId) -> bool {
    id.0 < 1 << 61
        && id
            .0
            .is_multiple_of(if Connection::of(id).is_some() { 2 } else { 4 })
}

pub(crate) struct Worker {
    pub(crate) store: Store,
    log: RaftLog<PrefixedDisk<SimDisk>>,
    queue: LogQueue,
    /// What the sync in progress will make durable.
    syncing: Option<Vec<Durable>>,
    /// Steps of a large batch to be written after that sync. The number grows, so that a large batch on small segments
    /// does not take hundreds of syncs.
    steps: u64,
    /// Batches that became durable before an older one, until the next turn.
    overtaken: Vec<(LogToken, Vec<ShardId>)>,
    pub(super) inbox: VecDeque<Input>,
    pub(super) mail: VecDeque<WorkerMessage>,
    pub(super) sessions: Sessions,
    pub(super) deadlines: Deadlines,
    /// Its messages that were waiting for a moving link when the latest tick became due, each with its store.
    pub(crate) unsent: Vec<(StoreId, Unsent)>,
    /// Coverage counts since the last turn.
    coverage: Coverage,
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
        sessions: Sessions,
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
            sessions,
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
            || !self.sessions.arrivals.is_empty()
            || !self.rounds.ended.is_empty()
            || !self.jobs.ended.is_empty()
            || self.store.has_work()
    }

    /// Whether it is still paying for its last turn.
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

    /// The named clients of scripted scenarios have no connection. Two in three of their requests are offered to the fast
    /// path, so that the scenarios cover both paths.
    fn takes_fast_path(&mut self, times: Times, request: &ClientRequest) -> bool {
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

    pub(super) fn work(&mut self, times: Times, turn: &mut Turn) -> Result<(), Stop> {
        let before = self.store.engine().waiting_reads();
        if let Some(meter) = &mut self.meter {
            meter.begin(&self.inbox, &self.sessions.arrivals);
        }
        // The sessions borrow the rest of the worker while they run.
        let mut sessions = std::mem::take(&mut self.sessions);
        let result = self.run_store(&mut sessions, times, turn);
        self.sessions = sessions;
        turn.coverage += std::mem::take(&mut self.coverage);
        result?;
        if self.store.engine().waiting_reads() > before {
            return Err(Stop::Broken("a turn may wait for the engine's disk (J5)".into()));
        }
        if let Some(meter) = &mut self.meter {
            turn.busy = Some((self.store.worker().number, meter.end(turn, self.store.counters())));
        }
        Ok(())
    }

    fn run_store(&mut self, sessions: &mut Sessions, times: Times, turn: &mut Turn) -> Result<(), Stop> {
        // Messages from other workers come before client requests (K4).
        while let Some(message) = self.mail.pop_front() {
            self.store.receive(times, message)?;
        }
        while let Some(input) = self.inbox.pop_front() {
            match input {
                Input::PeerUp { store, .. } | Input::RelayedPeerUp { store, .. } => {
                    turn.peers.push((store, true))
                }
                Input::PeerDown { store } => turn.peers.push((store, false)),
                Input::Tick => {
                    self.store.report_traffic(|| sessions.take_traffic());
                    for (to, unsent) in &self.unsent {
                        self.store.still_sending(times, *to, *unsent);
                    }
                }
                Input::Shutdown => sessions.stop(self, times, turn)?,
                // A change of members or a split has no deadline.
                Input::Client(ref request) if !matches!(request.body, ForwardBody::Manage(_)) => {
                    self.deadlines.taken(
                        request.id,
                        (request.stream, request.target),
                        times,
                        request.timeout_ms,
                    );
                    if let Some(limit_ms) = request.limit_ms {
                        self.deadlines
                            .limit(request.id, times.mono_us + 1000 * u64::from(limit_ms));
                    }
                }
                Input::Model(_) => match RedisInput::of(&input) {
                    Some(RedisInput::Subscribers { topic, count }) if topic.name != QUIET_CHANNEL => {
                        turn.subscribers.push(*count)
                    }
                    Some(RedisInput::Confirm(id)) => turn.confirm = Some(*id),
                    _ => {}
                },
                Input::Peer {
                    from,
                    message: PeerMessage::PubSub(ref message),
                } if matches!(
                    **message,
                    PubSubMessage::Subscribers { .. } | PubSubMessage::SubscribersListed
                ) =>
                {
                    turn.peers_subscribers.push((from, (**message).clone()));
                }
                _ => {}
            }
            match input {
                Input::Client(request) if is_forced_to_defer(request.id) && self.store.under_way() > 0 => {
                    self.store.read_within(times, request, 0)?
                }
                Input::Client(request) if self.takes_fast_path(times, &request) => {}
                input => self.store.handle(times, input)?,
            }
        }
        for (token, shards) in self.overtaken.drain(..) {
            turn.coverage.log_overtakes += 1;
            self.store.log_overtaken(token, &shards)?;
        }
        sessions.take_arrivals(self, times, turn)?;
        for result in self.rounds.ended.drain(..) {
            self.store.round_ended(times, result)?;
        }
        for done in self.jobs.ended.drain(..) {
            self.store.job_ended(times, done)?;
        }
        for _ in 0..ROUNDS_MAX {
            // Like the server, advance only if the store reports work. Work that it fails to report is then delayed
            // until a tick.
            if self.store.has_work() {
                self.advance_and_apply(times, turn)?;
            }
            self.reply(sessions, times, turn)?;
            self.take_effects(turn)?;
            if !self.store.has_work() {
                return Ok(());
            }
        }
        Err(Stop::Broken(format!("a turn does not end: {ROUNDS_MAX} rounds")))
    }

    fn advance_and_apply(&mut self, times: Times, turn: &mut Turn) -> Result<(), Stop> {
        self.store.advance(times)?;
        turn.sends.append(&mut self.store.effects().sends);
        let mut observe = |shard, entry: &Entry| turn.applied.push((shard, entry.clone()));
        self.store.apply_observed(times, &mut observe).map_err(|error| {
            self.store
                .entries_to_apply()
                .for_each(|(shard, entry)| observe(shard, entry));
            error.into()
        })
    }

    /// Delivers the store's answers. Sessions then continue, and may get further answers at once.
    fn reply(&mut self, sessions: &mut Sessions, times: Times, turn: &mut Turn) -> Result<(), Stop> {
        for _ in 0..ROUNDS_MAX {
            self.deliver(sessions, times, turn)?;
            let effects = self.store.effects();
            if effects.deferred.is_empty() && effects.replies.is_empty() {
                return Ok(());
            }
            // Deferred reads come first, because their replies may be among the ones below.
            for read in std::mem::take(&mut effects.deferred) {
                sessions.defer(self, times, turn, read)?;
            }
            for (id, outcome) in std::mem::take(&mut self.store.effects().replies) {
                let has_succeeded = matches!(outcome, ClientOutcome::Done(_));
                match (self.deadlines.answered(id, has_succeeded), Connection::of(id)) {
                    (_, None) => turn.replies.push((id, outcome)),
                    (true, Some(connection)) => {
                        sessions.complete(self, times, turn, (connection, id), outcome)?
                    }
                    (false, Some(_)) => {
                        let detail = format!("request {} is answered again: {outcome:?}", id.0);
                        return Err(Stop::Violation(Violation::new(
                            "every request is answered once",
                            detail,
                        )));
                    }
                }
            }
        }
        Err(Stop::Broken(format!("replies do not end: {ROUNDS_MAX} rounds")))
    }

    /// Delivers the store's notices and messages. As in the server, they go before the answers.
    fn deliver(&mut self, sessions: &mut Sessions, times: Times, turn: &mut Turn) -> Result<(), Stop> {
        let worker = self.store.worker();
        loop {
            let notices = std::mem::take(&mut self.store.for_clients().notices);
            let published = std::mem::take(&mut self.store.for_clients().published);
            if notices.is_empty() && published.is_empty() {
                return Ok(());
            }
            sessions.deliver(self, times, turn, (&notices, &published))?;
            turn.notices.extend(notices);
            // Other workers may get the messages too. The subscribers without a connection are clients of the last.
            if worker.number + 1 == worker.count {
                turn.published
                    .extend(published.into_iter().map(|delivery| delivery.published));
            }
        }
    }

    fn take_effects(&mut self, turn: &mut Turn) -> Result<(), Stop> {
        let worker = self.store.worker();
        let effects = self.store.effects();
        if let Some(message) = effects
            .panics
            .drain(..)
            .find(|message| message != ModelDisk::INJECTED_PANIC)
        {
            return Err(Stop::Broken(format!("a request has panicked (O4): {message}")));
        }
        turn.sends.append(&mut effects.sends);
        let rounds = effects.tasks.drain(..).map(Round::from);
        turn.rounds
            .extend(rounds.map(|round| (worker.number, self.rounds.begin(round))));
        let jobs = effects.jobs.drain(..);
        turn.jobs
            .extend(jobs.map(|job| (worker.number, self.jobs.begin(job))));
        // The simulated network does not use the stores' addresses.
        effects.stores = None;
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

impl Driver for Worker {
    fn store(&mut self) -> &mut Store {
        &mut self.store
    }

    fn expect_outcome(&mut self, times: Times, id: RequestId, timeout_ms: u32) {
        self.deadlines
            .taken(id, (id.0, Target::Slot(0)), times, timeout_ms);
    }

    fn submit(&mut self, times: Times, request: ClientRequest, room: Option<u32>) -> Result<(), Stop> {
        self.deadlines.taken(
            request.id,
            (request.stream, request.target),
            times,
            request.timeout_ms,
        );
        match room {
            Some(_) if is_forced_to_defer(request.id) => self.store.read_within(times, request, 0)?,
            Some(bytes_max) => self.store.read_within(times, request, bytes_max)?,
            None => self.store.handle(times, Input::Client(request))?,
        }
        Ok(())
    }
}
