//! Simulated applications that use `quorate-client`. The library's state machine makes all decisions, so its retries,
//! redirects and sessions are tested under faults.
//!
//! For about half of the writes that end with an unknown outcome, the application then queries the write's status, as
//! the library's documentation advises.

use quorate_client_core::resp::Reply;
use quorate_client_core::{
    AttemptEnd, BackgroundCall, Command, Effect, Error, Mode, Moment, Once, Route, SessionId, Step,
};
use quorate_proto::{Answer, ForwardBody, Op, UnknownReason, Unsplittable};
use quorate_request::session_id;
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, Refusal, RequestId, RouteMode};

use super::key::Operation;
use super::library::{DEADLINE_MS, Goal, Running, State, Wanted, micros, node_at, outcome_of, session};
use super::probes::{Expected, SESSION, database_of, has_slot};
use super::{Action, Sender, Workload};
use crate::cluster::Node;
use crate::violation::Violation;

impl Workload {
    /// Begins a command through the client library. `id` identifies it in the recorded history.
    pub(super) fn begin(
        &mut self,
        now_us: u64,
        client: usize,
        operation: Operation,
        id: RequestId,
        body: ForwardBody,
    ) {
        let effect = match body {
            ForwardBody::Write(_) => Effect::Once,
            ForwardBody::Read(_) | ForwardBody::Manage(_) => Effect::Read,
        };
        let wanted = Wanted { operation, id, body };
        self.run(now_us, client, effect, Goal::Operation(wanted));
    }

    fn run(&mut self, now_us: u64, client: usize, effect: Effect, goal: Goal) {
        let slot = match &goal {
            Goal::Operation(wanted) | Goal::Status(wanted, _) => self.keys[wanted.operation.key].slot(),
            Goal::BackgroundCall(_) => None,
        };
        self.last_command += 1;
        let number = self.last_command;
        let state = &mut self.clients[client];
        let deadline_us = now_us + state.rng.range_log(DEADLINE_MS.0, DEADLINE_MS.1) * 1000;
        let running = Running {
            number,
            client,
            command: state
                .machine
                .begin(effect, slot, Moment::from_micros(deadline_us)),
            goal,
            slot,
            deadline_us,
            state: State::Sleeps,
            until_us: now_us,
            attempts: 0,
            said: None,
        };
        self.running.insert(number, running);
        self.wake(number, now_us);
    }

    fn wake(&mut self, command: u64, at_us: u64) {
        self.actions.push(Action::Wake { command, at_us });
    }

    /// The longest time that the running commands may still take, including a status query afterwards.
    pub(crate) fn longest_us(&self, now_us: u64) -> u64 {
        let left = |running: &Running| running.deadline_us.saturating_sub(now_us);
        let longest = self.running.values().map(left).max();
        longest.map_or(0, |longest_us| longest_us + DEADLINE_MS.1 * 1000)
    }

    /// Resumes a command after a timer or an answer.
    pub(crate) fn go_on(&mut self, now_us: u64, number: u64, nodes: &[Node]) -> Result<(), Violation> {
        let Some(mut running) = self.running.remove(&number) else {
            return Ok(());
        };
        if !running.is_due(now_us) {
            self.running.insert(number, running);
            return Ok(());
        }
        let client = running.client;
        if let Some((end, route)) = running.take_end(now_us) {
            self.attempt_ended(now_us, &mut running, end, route);
        }
        match self.advance(now_us, &mut running, nodes) {
            Some(result) => self.command_ended(now_us, running, result)?,
            None => {
                self.wake(number, running.until_us);
                self.running.insert(number, running);
            }
        }
        for background_call in self.clients[client].machine.take_background_calls() {
            self.run(
                now_us,
                client,
                Effect::Read,
                Goal::BackgroundCall(background_call),
            );
        }
        Ok(())
    }

    fn attempt_ended(&mut self, now_us: u64, running: &mut Running, end: AttemptEnd, route: Route) {
        let machine = &mut self.clients[running.client].machine;
        machine.attempt_ended(&mut running.command, end, route, Moment::from_micros(now_us));
    }

    /// Steps the library's state machine until the command must wait or has ended.
    fn advance(
        &mut self,
        now_us: u64,
        running: &mut Running,
        nodes: &[Node],
    ) -> Option<Result<Reply, Error>> {
        loop {
            let machine = &mut self.clients[running.client].machine;
            let (until, state) = match machine.next(&mut running.command, Moment::from_micros(now_us)) {
                Step::End(result) => return Some(result),
                Step::Sleep(until) => (until, State::Sleeps),
                Step::AwaitSession(until) => (until, State::AwaitsSession),
                Step::Send { route, until, once } => match self.attempt(now_us, running, &route, once, nodes)
                {
                    Ok(attempt) => {
                        let breaks_at = self.breaks_at(now_us, running.client).filter(|at| *at < until);
                        let state = State::Sent {
                            attempt,
                            route,
                            since_us: now_us,
                            breaks: breaks_at.is_some(),
                        };
                        (breaks_at.unwrap_or(until), state)
                    }
                    Err(end) => {
                        self.attempt_ended(now_us, running, end, route);
                        continue;
                    }
                },
            };
            running.until_us = micros(until);
            running.state = state;
            return None;
        }
    }

    /// Decides whether and when the connection of a new attempt breaks.
    fn breaks_at(&mut self, now_us: u64, client: usize) -> Option<Moment> {
        let rng = &mut self.clients[client].rng;
        let breaks = rng.chance(self.plan.break_ppm);
        breaks.then(|| Moment::from_micros(now_us + rng.range_log(10, 500_000)))
    }

    /// Sends one attempt to a node. `Err` means that the attempt ended immediately.
    fn attempt(
        &mut self,
        now_us: u64,
        running: &mut Running,
        route: &Route,
        once: Option<Once>,
        nodes: &[Node],
    ) -> Result<RequestId, AttemptEnd> {
        let Some(node) = node_at(&route.addr).filter(|node| nodes[*node].is_up()) else {
            return Err(AttemptEnd::NotSent("the node is down".to_owned()));
        };
        running.attempts += 1;
        self.next_id += 1;
        let id = RequestId(self.next_id);
        let (wanted, body, session) = match &running.goal {
            // A paused node does not reply.
            Goal::BackgroundCall(_) if nodes[node].is_paused(now_us) => return Ok(id),
            Goal::BackgroundCall(background_call) => {
                let reply = self.told_by_node(now_us, running.client, *background_call, &nodes[node]);
                return Err(AttemptEnd::Reply(reply));
            }
            Goal::Operation(wanted) => {
                let session = once.map(|once| session(once.write, once.lowest));
                (wanted, wanted.body.clone(), session)
            }
            Goal::Status(wanted, write) => {
                let key = self.keys[wanted.operation.key].settled();
                let question = match database_of(&wanted.body) {
                    Some(database) => Op::SettleAt(Unsplittable::Database(database).address()),
                    None => Op::Settle { key },
                };
                (wanted, ForwardBody::Write(question), Some(session(*write, 0)))
            }
        };
        if running.attempts > 1 && session.is_some() {
            self.outcomes.repeated += 1;
        }
        let mode = match route.mode {
            Mode::Direct => RouteMode::Redirect,
            Mode::Proxy => RouteMode::Proxy,
        };
        let request = ClientRequest {
            id,
            stream: self.stream(running.client, node, mode),
            target: self.keys[wanted.operation.key].target,
            body,
            session,
            mode,
            read_from: ReadFrom::Leader,
            timeout_ms: self.timeout_ms(running.client),
            limit_ms: None,
            client: None,
        };
        let command = running.number;
        self.send(node, request, Sender::Library { command });
        Ok(id)
    }

    /// Simulates a node's reply to one of the library's own calls, which do not reach the store.
    fn told_by_node(
        &mut self,
        now_us: u64,
        client: usize,
        background_call: BackgroundCall,
        node: &Node,
    ) -> Reply {
        match background_call {
            BackgroundCall::OpenSession => {
                let rng = &mut self.clients[client].rng;
                let random = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
                let id = session_id(node.clock.times(now_us).wall_ms, random);
                Reply::Bulk(SessionId(id).to_string().into_bytes())
            }
            BackgroundCall::ReadMap => {
                let routes = node
                    .process
                    .iter()
                    .flat_map(|process| process.last().store.routes());
                let led = routes.filter_map(|route| {
                    let port = route.leader?.0 as i64;
                    let host = Reply::Bulk(format!("n{port}").into_bytes());
                    Some(Reply::Array(vec![
                        Reply::Int(route.span.first_slot().into()),
                        Reply::Int(i64::from(route.span.last_slot())),
                        Reply::Array(vec![host, Reply::Int(port)]),
                    ]))
                });
                Reply::Array(led.collect())
            }
        }
    }

    /// Handles the answer to an attempt. `None` means that the node died.
    pub(super) fn answer_arrives(&mut self, command: u64, id: RequestId, outcome: Option<&ClientOutcome>) {
        // The command may have ended without this answer.
        let running = self.running.get_mut(&command);
        if running.is_some_and(|running| running.attempt_ended(id, outcome)) {
            self.wake(command, 0);
        }
    }

    fn command_ended(
        &mut self,
        now_us: u64,
        running: Running,
        result: Result<Reply, Error>,
    ) -> Result<(), Violation> {
        let Running {
            client,
            command,
            said,
            ..
        } = running;
        match running.goal {
            Goal::BackgroundCall(background_call) => {
                let now = Moment::from_micros(now_us);
                let machine = &mut self.clients[client].machine;
                machine.background_call_ended(background_call, &command, result.ok().as_ref(), now);
                self.sessions_changed(client);
                Ok(())
            }
            Goal::Operation(wanted) => {
                let outcome = outcome_of(&result, said);
                self.operation_ended(now_us, client, command, wanted, &outcome)
            }
            Goal::Status(wanted, write) => {
                let outcome = match outcome_of(&result, said) {
                    ClientOutcome::Done(Answer::NeverRuns) => {
                        self.outcomes.settled += 1;
                        if self.clients[client].rng.one_in(2) && has_slot(&wanted.body) {
                            self.plan_probe(client, &wanted, write, Expected::Settled, None);
                        }
                        ClientOutcome::NotApplied(Refusal::NeverRuns)
                    }
                    ClientOutcome::Done(answer) => ClientOutcome::Done(answer),
                    _ => ClientOutcome::Unknown(UnknownReason::Timeout),
                };
                self.application_told(now_us, &wanted, &outcome)
            }
        }
    }

    fn operation_ended(
        &mut self,
        now_us: u64,
        client: usize,
        mut command: Command,
        wanted: Wanted,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let state = &mut self.clients[client];
        let once = state.machine.once(&command);
        if let ClientOutcome::NotApplied(refusal @ (Refusal::OtherCommand | Refusal::NeverRuns)) = outcome {
            let detail = format!(
                "{:?} under {once:?}, which no other write has: {refusal}",
                wanted.body
            );
            return Violation::err(SESSION, detail);
        }
        match (outcome, once) {
            (ClientOutcome::Unknown(_), Some(once)) if state.rng.one_in(2) => {
                self.release(client, &mut command);
                self.run(now_us, client, Effect::Read, Goal::Status(wanted, once.write));
                return Ok(());
            }
            (ClientOutcome::Done(answer), Some(once)) => {
                match Expected::draw(&mut state.rng, answer, &wanted.body, once) {
                    // Keep the command until the probe is done, so that its answer is not acknowledged.
                    Some(expected) => {
                        self.plan_probe(client, &wanted, once.write, expected, Some(command));
                    }
                    None => self.release(client, &mut command),
                }
            }
            _ => self.release(client, &mut command),
        }
        self.application_told(now_us, &wanted, outcome)
    }

    fn application_told(
        &mut self,
        now_us: u64,
        wanted: &Wanted,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        self.recorder.answered(now_us, wanted.id, outcome);
        let ok = self.check(now_us, &wanted.operation, outcome)?;
        let asker = wanted.operation.asker;
        self.actions.push(Action::Ended { asker, ok });
        Ok(())
    }

    /// Tells the library that the application is done with a command.
    pub(super) fn release(&mut self, client: usize, command: &mut Command) {
        if self.clients[client].machine.release(command) {
            self.sessions_changed(client);
        }
    }

    /// Wakes the client's commands that wait for a session.
    fn sessions_changed(&mut self, client: usize) {
        let waits =
            |running: &Running| running.client == client && matches!(running.state, State::AwaitsSession);
        let waiting = self.running.iter().filter(|(_, running)| waits(running));
        let waiting: Vec<u64> = waiting.map(|(number, _)| *number).collect();
        for number in waiting {
            self.wake(number, 0);
        }
    }
}
