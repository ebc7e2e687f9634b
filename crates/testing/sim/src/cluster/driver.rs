//! Runs a turn (one iteration of the event loop) of a simulated worker. The steps are the production ones of
//! [`quorate_worker`]. This module feeds them the worker's input, records their effects in a [`Turn`] instead of carrying them
//! out, and shows the checkers what passes.
//!
//! Logins, `CLIENT LIST`, `INFO` and `QUORATE` commands about the node need the server, and get no reply here.
//!
//! Codes such as K4 name rules in `docs/internals/rules.md`.

use quorate_proto::{ClientsQuery, ForwardBody, PeerMessage, PubSubMessage, Topic};
use quorate_raft::Entry;
use quorate_redis_shard::{Delivery, Notice, RedisInput, RedisStore as _, Round};
use quorate_resp::{ClientContext, ClientSession, NodeCommand, PendingAction};
use quorate_storage::engine::ModelDisk;
use quorate_store::{ClientOutcome, ClientRequest, Deferred, Input, RequestId, Store, Target, Times};
use quorate_worker::{Clients, Driver, RedirectMessage};

use super::gathered;
use super::sessions::{Arrival, ClientKind, Open, Sessions, note_request};
use super::turn::{Connection, QUIET_CHANNEL, Stop, Turn};
use super::worker::Worker;
use crate::violation::Violation;

/// Iterations after which a loop counts as endless.
pub(super) const ROUNDS_MAX: usize = 1000;

/// Picks reads that are deferred once, as if their answers were too long. Scripted clients and operators have higher
/// ids and are exempt.
fn is_forced_to_defer(id: RequestId) -> bool {
    id.0 < 1 << 61
        && id
            .0
            .is_multiple_of(if Connection::of(id).is_some() { 2 } else { 4 })
}

/// A connection's number is also its id, its place and its CLIENT ID.
fn connection_at(at: usize) -> Connection {
    Connection(at as u32)
}

/// Runs one turn of a worker.
pub(super) fn run(
    worker: &mut Worker,
    sessions: &mut Sessions,
    times: Times,
    turn: &mut Turn,
) -> Result<(), Stop> {
    let before = worker.store.engine().waiting_reads();
    if let Some(meter) = &mut worker.meter {
        meter.begin(&worker.inbox, &worker.arrivals);
    }
    let mut driver = SimDriver {
        worker,
        sessions,
        times,
        turn,
        applies: 0,
        clock_us: 0,
    };
    let result = driver
        .take_input()
        .and_then(|()| quorate_worker::turn(&mut driver));
    let has_work = quorate_worker::has_work(&mut driver);
    worker.is_unfinished = has_work || sessions.is_unfinished();
    turn.coverage += std::mem::take(&mut worker.coverage);
    result?;
    if worker.store.engine().waiting_reads() > before {
        return Err(Stop::Broken("a turn may wait for the engine's disk (J5)".into()));
    }
    if let Some(meter) = &mut worker.meter {
        let busy_us = meter.end(turn, worker.store.counters());
        turn.busy = Some((worker.store.worker().number, busy_us));
    }
    Ok(())
}

/// A worker during one turn.
struct SimDriver<'a> {
    worker: &'a mut Worker,
    sessions: &'a mut Sessions,
    times: Times,
    turn: &'a mut Turn,
    /// How often the store has applied in this turn.
    applies: usize,
    /// Virtual time stands still in a turn, so time slices count the readings of this clock instead.
    clock_us: u64,
}

impl SimDriver<'_> {
    fn take_input(&mut self) -> Result<(), Stop> {
        // Messages from other workers come before client requests (K4).
        while let Some(message) = self.worker.mail.pop_front() {
            self.worker.store.receive(self.times, message)?;
        }
        while let Some(input) = self.worker.inbox.pop_front() {
            self.observe_input(&input);
            self.take(input)?;
        }
        for (token, shards) in self.worker.overtaken.drain(..) {
            self.turn.coverage.log_overtakes += 1;
            self.worker.store.log_overtaken(token, &shards)?;
        }
        self.update_view();
        for message in std::mem::take(&mut self.worker.redirects) {
            quorate_worker::receive_redirect(self, message);
        }
        self.take_arrivals()?;
        for result in self.worker.rounds.ended.drain(..) {
            self.worker.store.round_ended(self.times, result)?;
        }
        for done in self.worker.jobs.ended.drain(..) {
            self.worker.store.job_ended(self.times, done)?;
        }
        self.sessions.clients.resume_replies(self.worker.store.effects());
        Ok(())
    }

    /// Shows an input to the checkers.
    fn observe_input(&mut self, input: &Input) {
        let (turn, deadlines) = (&mut *self.turn, &mut self.worker.deadlines);
        match input {
            Input::PeerUp { store, .. } | Input::RelayedPeerUp { store, .. } => {
                turn.peers.push((*store, true))
            }
            Input::PeerDown { store } => turn.peers.push((*store, false)),
            // A change of members or a split has no deadline.
            Input::Client(request) if !matches!(request.body, ForwardBody::Manage(_)) => {
                let queue = (request.stream, request.target);
                deadlines.taken(request.id, queue, self.times, request.timeout_ms);
                if let Some(limit_ms) = request.limit_ms {
                    deadlines.limit(request.id, self.times.mono_us + 1000 * u64::from(limit_ms));
                }
            }
            Input::Model(_) => match RedisInput::of(input) {
                Some(RedisInput::Subscribers { topic, count }) if topic.name != QUIET_CHANNEL => {
                    turn.subscribers.push(*count)
                }
                Some(RedisInput::Confirm(id)) => turn.confirm = Some(*id),
                _ => {}
            },
            Input::Peer {
                from,
                message: PeerMessage::PubSub(message),
            } if matches!(
                **message,
                PubSubMessage::Subscribers { .. } | PubSubMessage::SubscribersListed
            ) =>
            {
                turn.peers_subscribers.push((*from, (**message).clone()));
            }
            _ => {}
        }
    }

    fn take(&mut self, input: Input) -> Result<(), Stop> {
        match input {
            Input::Tick => {
                // The first worker's samples of commands stand for those of the whole node.
                (self.worker.store).report_traffic(|| self.sessions.view.diagnosis.take_traffic());
                quorate_worker::tick(self, &self.worker.unsent.clone())?;
            }
            Input::Shutdown => {
                // This closes the connections of blocked clients.
                self.sessions.is_stopping = true;
                for at in self.places() {
                    self.with_session(at, |session, _| session.hang_up());
                    quorate_worker::process(self, at)?;
                }
                self.worker.store.handle(self.times, input)?;
            }
            Input::Client(request) if is_forced_to_defer(request.id) && self.worker.store.under_way() > 0 => {
                self.worker.store.read_within(self.times, request, 0)?
            }
            Input::Client(request) if self.worker.takes_fast_path(self.times, &request) => {}
            input => self.worker.store.handle(self.times, input)?,
        }
        Ok(())
    }

    /// Runs the input that sessions still have, and then what clients have sent since the last turn.
    fn take_arrivals(&mut self) -> Result<(), Stop> {
        for connection in self.sessions.touched.clone() {
            if let Some(open) = self.sessions.open.get_mut(&connection)
                && open.can_go_on()
            {
                open.session.release_ahead(usize::MAX);
                quorate_worker::process(self, connection.0 as usize)?;
            }
        }
        while let Some((connection, arrival)) = self.worker.arrivals.pop_front() {
            let at = connection.0 as usize;
            match (arrival, self.sessions.open.get_mut(&connection)) {
                (Arrival::Open(mode, kind), _) => self.sessions.accept(connection, mode, kind, self.times),
                (_, None) => continue,
                (Arrival::Bytes(bytes, limits), Some(open)) => {
                    open.limits = limits;
                    open.session.receive(&bytes);
                    // As with a real socket, one read returns everything that has arrived.
                    if matches!(self.worker.arrivals.front(), Some((next, Arrival::Bytes(..))) if *next == connection)
                    {
                        continue;
                    }
                }
                (Arrival::HangUp, Some(open)) => {
                    open.is_hung_up = true;
                    open.session.hang_up();
                }
                (Arrival::Unblock, Some(_)) => {
                    let query = ClientsQuery::Unblock {
                        client: connection.0.into(),
                        with_error: false,
                    };
                    self.with_session(at, |session, context| _ = session.answer(&query, context));
                }
            }
            quorate_worker::process(self, at)?;
        }
        Ok(())
    }

    /// The connection that has made a request, if it is still open.
    fn origin(&mut self, id: RequestId) -> Option<&mut Open> {
        self.sessions.open.get_mut(&Connection::of(id)?)
    }

    /// Notes that a session waits for an outcome with this id, although the store has got no such request.
    fn expect_outcome(&mut self, id: RequestId, timeout_ms: u32) {
        (self.worker.deadlines).taken(id, (id.0, Target::Slot(0)), self.times, timeout_ms);
    }
}

impl<'a> Driver for SimDriver<'a> {
    type Error = Stop;

    fn store(&mut self) -> &mut Store {
        &mut self.worker.store
    }

    fn clients(&mut self) -> &mut Clients {
        &mut self.sessions.clients
    }

    fn times(&self) -> Times {
        self.times
    }

    fn clock_us(&mut self) -> u64 {
        self.clock_us += 1;
        self.clock_us
    }

    fn update_view(&mut self) {
        self.sessions.update_view(&self.worker.store);
    }

    /// Simulated sessions have only the default user.
    fn follow_users(&mut self) -> Result<(), Stop> {
        Ok(())
    }

    fn places(&self) -> impl Iterator<Item = usize> + use<'a> {
        Vec::from_iter(self.sessions.open.keys().map(|connection| connection.0 as usize)).into_iter()
    }

    fn place_of(&self, connection: u32) -> Option<usize> {
        let is_open = self.sessions.open.contains_key(&Connection(connection));
        is_open.then_some(connection as usize)
    }

    fn place_of_client(&self, client: u64) -> Option<usize> {
        self.place_of(client.try_into().ok()?)
    }

    fn worker_of_connection(&self, connection: u32) -> usize {
        connection as usize % self.worker.store.worker().count
    }

    fn connection_of(id: RequestId) -> Option<u32> {
        Some(Connection::of(id)?.0)
    }

    fn session(&mut self, at: usize) -> Option<&mut ClientSession> {
        Some(&mut self.sessions.open.get_mut(&connection_at(at))?.session)
    }

    fn with_session(&mut self, at: usize, work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>)) {
        let sessions = &mut *self.sessions;
        if let Some(open) = sessions.open.get_mut(&connection_at(at)) {
            sessions.view.config = open.limits;
            (sessions.clients).run(&mut open.session, &sessions.view, self.worker, self.times, work);
            self.message_pushed(at);
        }
    }

    fn message_pushed(&mut self, at: usize) {
        let connection = connection_at(at);
        if let Some(open) = self.sessions.open.get_mut(&connection) {
            open.send_replies(connection, self.turn);
            self.sessions.touched.insert(connection);
        }
    }

    fn flush(&mut self) -> Vec<(u32, Topic)> {
        self.sessions.flush(self.turn)
    }

    fn close_slow_reader(&mut self, at: usize) {
        self.sessions.close(connection_at(at), self.turn);
    }

    fn close_subscribers(&mut self, places: &[usize]) {
        for at in places {
            self.sessions.close(connection_at(*at), self.turn);
        }
    }

    fn send(&mut self) {
        self.turn.sends.append(&mut self.worker.store.effects().sends);
    }

    /// The simulated network does not use them.
    fn update_addresses(&mut self) -> Result<(), Stop> {
        self.worker.store.effects().stores = None;
        Ok(())
    }

    fn write_log(&mut self) -> Result<bool, Stop> {
        self.worker.write_log(self.turn).map(|()| false)
    }

    fn begin_scripts(&mut self) -> Result<(), Stop> {
        let Worker { store, rounds, .. } = self.worker;
        let number = store.worker().number;
        let tasks = store.effects().tasks.drain(..);
        (self.turn.rounds).extend(tasks.map(|task| (number, rounds.begin(Round::from(task)))));
        Ok(())
    }

    fn begin_jobs(&mut self) -> Result<(), Stop> {
        let Worker { store, jobs, .. } = self.worker;
        let number = store.worker().number;
        let begun = store.effects().jobs.drain(..).map(|job| jobs.begin(job));
        self.turn.jobs.extend(begun.map(|job| (number, job)));
        Ok(())
    }

    fn report_panic(&mut self, message: String) -> Result<(), Stop> {
        if message == ModelDisk::INJECTED_PANIC {
            return Ok(());
        }
        Err(Stop::Broken(format!("a request has panicked (O4): {message}")))
    }

    fn answer(&mut self, id: RequestId, outcome: ClientOutcome) -> Result<(), Stop> {
        let has_succeeded = matches!(outcome, ClientOutcome::Done(_));
        let was_awaited = self.worker.deadlines.answered(id, has_succeeded);
        if Connection::of(id).is_none() {
            self.turn.replies.push((id, outcome));
        } else if !was_awaited {
            let detail = format!("request {} is answered again: {outcome:?}", id.0);
            let violation = Violation::new("every request is answered once", detail);
            return Err(Stop::Violation(violation));
        } else if let Some(open) = self.origin(id) {
            let outcome = open.tags.remove(id, outcome);
            self.complete(id, |session, context| session.complete(id, outcome, context));
        }
        Ok(())
    }

    /// A session decides when to resume its read. Any other read is resumed at once.
    fn defer(&mut self, read: Deferred) {
        if self.origin(read.id).is_none() {
            return self.worker.store.resume(read, u32::MAX);
        }
        self.turn.coverage.deferred_reads += 1;
        self.complete(read.id, |session, _| session.defer(read));
    }

    fn submit(&mut self, mut request: ClientRequest, bytes_max: Option<u32>) -> Result<(), Stop> {
        let (id, connection) = (request.id, Connection(ClientSession::connection_of(request.id)));
        if let Some(open) = self.origin(id).filter(|open| open.kind == ClientKind::Requests) {
            if gathered::is_across_slots(&request.body) {
                self.expect_outcome(id, request.timeout_ms);
                self.worker.store.effects().replies.push((id, gathered::REFUSED));
                return Ok(());
            }
            let tagged = open.tags.add(&mut request);
            (self.turn.pipelines).extend(tagged.map(|(tag, run)| (connection, tag, run)));
        }
        note_request(connection, &request, self.turn);
        let Worker { store, deadlines, .. } = self.worker;
        deadlines.taken(
            id,
            (request.stream, request.target),
            self.times,
            request.timeout_ms,
        );
        match bytes_max {
            Some(_) if is_forced_to_defer(id) => store.read_within(self.times, request, 0)?,
            Some(bytes_max) => store.read_within(self.times, request, bytes_max)?,
            None => store.handle(self.times, Input::Client(request))?,
        }
        Ok(())
    }

    fn run_action(&mut self, _: PendingAction) -> Result<(), Stop> {
        Ok(())
    }

    fn run_node_command(&mut self, _: &NodeCommand) -> Result<(), Stop> {
        Ok(())
    }

    fn send_redirect(&mut self, worker: usize, message: RedirectMessage) {
        self.sessions.redirects.push((worker, message));
    }

    fn handle(&mut self, input: Input) -> Result<(), Stop> {
        if let Some(&RedisInput::Confirm(id)) = RedisInput::of(&input) {
            let limits = self.origin(id).map(|open| open.limits).unwrap_or_default();
            self.expect_outcome(id, limits.request_timeout_ms);
        }
        Ok(self.worker.store.handle(self.times, input)?)
    }

    fn apply(&mut self) -> Result<(), Stop> {
        self.applies += 1;
        if self.applies > ROUNDS_MAX {
            return Err(Stop::Broken(format!("a turn does not end: {ROUNDS_MAX} rounds")));
        }
        let store = &mut self.worker.store;
        let mut observe = |shard, entry: &Entry| self.turn.applied.push((shard, entry.clone()));
        store.apply_observed(self.times, &mut observe).map_err(|error| {
            (store.entries_to_apply()).for_each(|(shard, entry)| observe(shard, entry));
            error.into()
        })
    }

    fn observe_notices(&mut self, notices: &[Notice]) {
        self.turn.notices.extend_from_slice(notices);
    }

    /// Other workers may get the messages too. The subscribers without a connection are clients of the last.
    fn observe_messages(&mut self, deliveries: &[Delivery]) {
        let worker = self.worker.store.worker();
        if worker.number + 1 == worker.count {
            let published = deliveries.iter().map(|delivery| delivery.published.clone());
            self.turn.published.extend(published);
        }
    }
}
