//! The clients of a scripted test, with their retry logic. Each client has its own simulated links to the nodes, which
//! delay and may lose requests and answers. Requests go straight to the store, not through a Redis session.

use std::collections::{BTreeMap, BTreeSet};

use quorate_store::{ClientOutcome, ClientRequest, Input, ReadFrom, RequestId};

use super::call::{Call, CallId, ClientId, Ended, Next, Operation, Program, Retry};
use crate::cluster::{CallStep, Cluster, Event, Sim, node_of};
use crate::rng::Rng;
use crate::violation::Violation;

/// The first request id of scripted clients. The key-value workload counts from zero.
pub(crate) const FIRST: u64 = 1 << 62;
/// How much longer than the node's own timeout a client waits for an attempt, in microseconds.
const GRACE_US: u64 = 200_000;
/// The longest pause before a retry, in microseconds.
const PAUSE_US_MAX: u64 = 20_000;

struct Client {
    name: String,
    rng: Rng,
    /// The node to ask, unless a call names one.
    node: usize,
    /// The nodes that the client can reach. Empty means all.
    reach: BTreeSet<usize>,
    program: Option<Box<dyn Program>>,
}

struct CallState {
    call: Call,
    /// Counts attempts. Events of earlier attempts are ignored.
    attempt: u64,
    node: usize,
    until_us: u64,
    /// Whether some attempt may have taken effect.
    is_open: bool,
}

/// A request that a node has not answered.
struct Pending {
    call: CallId,
    attempt: u64,
    node: usize,
}

/// All clients of a scripted test.
#[derive(Default)]
pub(crate) struct Callers {
    clients: Vec<Client>,
    calls: Vec<CallState>,
    history: Vec<Operation>,
    pending: BTreeMap<RequestId, Pending>,
    next_id: u64,
}

impl Callers {
    /// The longest time that the calls in progress may still take.
    pub(crate) fn longest_us(&self, now_us: u64) -> u64 {
        let open = self.history.iter().zip(&self.calls);
        open.filter(|(operation, _)| operation.ended.is_none())
            .map(|(_, call)| call.until_us.saturating_sub(now_us))
            .max()
            .unwrap_or_default()
    }

    /// Stops all programs from making further calls.
    pub(crate) fn stop_programs(&mut self) {
        for client in &mut self.clients {
            client.program = None;
        }
    }

    /// Calls that have not ended.
    pub(crate) fn under_way(&self) -> usize {
        self.history
            .iter()
            .filter(|operation| operation.ended.is_none())
            .count()
    }

    /// Calls so far, in the order in which they began.
    pub(crate) fn history(&self) -> &[Operation] {
        &self.history
    }

    /// Whether all calls and programs have ended.
    pub(super) fn are_done(&self) -> bool {
        self.under_way() == 0 && self.clients.iter().all(|client| client.program.is_none())
    }

    /// Adds a client, and starts its program if it has one.
    pub(super) fn add(
        &mut self,
        cluster: &mut Cluster,
        name: String,
        program: Option<Box<dyn Program>>,
    ) -> ClientId {
        let client = self.clients.len();
        let mut rng = cluster.sim.rng.fork();
        let node = rng.below(cluster.nodes.len() as u64) as usize;
        if program.is_some() {
            cluster.sim.after(0, Event::Call(CallStep::Next { client }));
        }
        self.clients.push(Client {
            name,
            rng,
            node,
            reach: BTreeSet::new(),
            program,
        });
        ClientId(client)
    }

    /// Limits a client to some of the nodes. An empty list removes the limit.
    pub(super) fn limit(&mut self, client: ClientId, nodes: &[usize]) {
        self.clients[client.0].reach = nodes.iter().copied().collect();
    }

    /// Begins a call, which proceeds as virtual time passes.
    pub(super) fn begin(&mut self, sim: &mut Sim, client: ClientId, call: Call) -> CallId {
        let id = CallId(self.calls.len());
        self.history.push(Operation {
            client,
            body: call.body.clone(),
            called_us: sim.now_us,
            ended: None,
            session: call.session,
            open_attempts: 0,
        });
        self.calls.push(CallState {
            attempt: 0,
            node: call.via.unwrap_or(self.clients[client.0].node),
            until_us: sim.now_us + call.within_ms * 1000,
            is_open: false,
            call,
        });
        sim.after(0, Event::Call(CallStep::Attempt { call: id.0 }));
        id
    }

    /// Handles an event of a call.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster, step: CallStep) {
        match step {
            CallStep::Next { client } => self.next_of_program(&mut cluster.sim, client, None),
            CallStep::Attempt { call } => self.attempt(&mut cluster.sim, call),
            CallStep::Arrive { call, attempt } => self.arrive(cluster, call, attempt),
            CallStep::Answer {
                call,
                attempt,
                outcome,
            } if self.is_current(call, attempt) => self.client_hears(cluster, call, *outcome),
            CallStep::Broken {
                call,
                attempt,
                may_be_applied,
            } if self.is_current(call, attempt) => {
                self.attempt_failed(cluster, call, may_be_applied, "the connection broke".into());
            }
            CallStep::TimedOut { call, attempt } if self.is_current(call, attempt) => {
                self.attempt_failed(cluster, call, true, "no answer came in time".into());
            }
            // The client has already given up on this attempt.
            CallStep::Answer { .. } | CallStep::Broken { .. } | CallStep::TimedOut { .. } => {}
        }
    }

    fn is_current(&self, call: usize, attempt: u64) -> bool {
        self.history[call].ended.is_none() && self.calls[call].attempt == attempt
    }

    fn next_of_program(&mut self, sim: &mut Sim, client: usize, ended: Option<&Ended>) {
        let Some(mut program) = self.clients[client].program.take() else {
            return;
        };
        match program.next(sim.now_us, ended) {
            Next::Call(call) => {
                self.begin(sim, ClientId(client), *call);
            }
            Next::Sleep(us) => sim.after(us, Event::Call(CallStep::Next { client })),
            Next::End => return,
        }
        self.clients[client].program = Some(program);
    }

    fn attempt(&mut self, sim: &mut Sim, call: usize) {
        let client = self.history[call].client.0;
        let state = &mut self.calls[call];
        state.attempt += 1;
        let attempt = state.attempt;
        let rng = &mut self.clients[client].rng;
        let wait_us = u64::from(state.call.attempt_ms) * 1000 + GRACE_US;
        let timeout_at = (sim.now_us + wait_us).min(state.until_us);
        sim.at(timeout_at, Event::Call(CallStep::TimedOut { call, attempt }));
        let net = &sim.plan.client_net;
        let delay_us = rng.range(net.delay_us_min, net.delay_us_max);
        if !rng.chance(net.drop_request_ppm) {
            sim.after(delay_us, Event::Call(CallStep::Arrive { call, attempt }));
        }
    }

    fn arrive(&mut self, cluster: &mut Cluster, call: usize, attempt: u64) {
        let client = self.history[call].client.0;
        let state = &self.calls[call];
        let node = state.node;
        let Client { name, reach, .. } = &self.clients[client];
        if !cluster.nodes[node].is_up() || !(reach.is_empty() || reach.contains(&node)) {
            let broken = CallStep::Broken {
                call,
                attempt,
                may_be_applied: false,
            };
            cluster.sim.after(0, Event::Call(broken));
            return;
        }
        let request = ClientRequest {
            id: RequestId(FIRST + self.next_id),
            stream: client as u64,
            target: state.call.target,
            body: state.call.body.clone(),
            session: state.call.session,
            mode: state.call.mode,
            read_from: ReadFrom::Leader,
            timeout_ms: state.call.attempt_ms,
            limit_ms: None,
            client: None,
        };
        self.next_id += 1;
        self.pending.insert(
            request.id,
            Pending {
                call: CallId(call),
                attempt,
                node,
            },
        );
        cluster.sim.record(&[15, node as u64, request.id.0], || {
            format!("{name} asks n{}: {:?}", node + 1, request.body)
        });
        cluster.input(node, Input::Client(request));
    }

    /// Sends a node's answer on its way to the client.
    pub(crate) fn answered(
        &mut self,
        sim: &mut Sim,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let pending = self.pending.remove(&id);
        let Some(pending) = pending.filter(|pending| pending.node == node) else {
            let detail = format!("node {} answers request {} again", node + 1, id.0);
            return Violation::err("every request is answered once", detail);
        };
        let net = &sim.plan.client_net;
        let client = self.history[pending.call.0].client.0;
        let rng = &mut self.clients[client].rng;
        let mut delay_us = rng.range(net.delay_us_min, net.delay_us_max);
        if net.late_answers && !rng.one_in(3) {
            let most = rng.below(2_000_000);
            delay_us += 200_000 + rng.below(most);
        }
        if !rng.chance(net.drop_answer_ppm) {
            let answer = CallStep::Answer {
                call: pending.call.0,
                attempt: pending.attempt,
                outcome: Box::new(outcome.clone()),
            };
            sim.after(delay_us, Event::Call(answer));
        }
        Ok(())
    }

    /// Breaks the client connections of a node that died.
    pub(crate) fn lost(&mut self, sim: &mut Sim, node: usize) {
        self.pending.retain(|_, pending| {
            if pending.node != node {
                return true;
            }
            let broken = CallStep::Broken {
                call: pending.call.0,
                attempt: pending.attempt,
                may_be_applied: true,
            };
            sim.after(100, Event::Call(broken));
            false
        });
    }

    fn client_hears(&mut self, cluster: &mut Cluster, call: usize, outcome: ClientOutcome) {
        match outcome {
            ClientOutcome::Done(answer) => {
                let client = self.history[call].client.0;
                self.clients[client].node = self.calls[call].node;
                self.call_ended(&mut cluster.sim, call, Ended::Done(answer));
            }
            ClientOutcome::Redirect { leader } => {
                self.calls[call].node = node_of(leader);
                self.ask_again(&mut cluster.sim, call, format!("store {leader} leads"));
            }
            ClientOutcome::NotApplied(refusal) => {
                self.attempt_failed(cluster, call, false, refusal.to_string());
            }
            ClientOutcome::Unknown(reason) => self.attempt_failed(cluster, call, true, format!("{reason:?}")),
        }
    }

    /// Handles an attempt without an answer. The retry goes to another node, unless the call names one.
    fn attempt_failed(&mut self, cluster: &mut Cluster, call: usize, may_be_applied: bool, why: String) {
        let client = &mut self.clients[self.history[call].client.0];
        let state = &mut self.calls[call];
        state.is_open |= may_be_applied;
        let stands_alone = may_be_applied && state.call.session.is_none();
        self.history[call].open_attempts += u64::from(stands_alone);
        if state.call.via.is_none() {
            let nodes = cluster.nodes.len();
            let mut others = (1..=nodes).map(|step| (state.node + step) % nodes);
            let next = others.find(|node| client.reach.is_empty() || client.reach.contains(node));
            state.node = next.unwrap_or(state.node);
        }
        self.ask_again(&mut cluster.sim, call, why);
    }

    fn ask_again(&mut self, sim: &mut Sim, call: usize, why: String) {
        let client = &mut self.clients[self.history[call].client.0];
        let state = &mut self.calls[call];
        let pause_us = client.rng.range(1_000, PAUSE_US_MAX);
        let may_retry = match state.call.retry {
            Retry::Never => false,
            Retry::IfRefused => !state.is_open,
            Retry::Always => true,
        };
        if may_retry && sim.now_us + pause_us < state.until_us {
            // Ignore any further events of the attempt that just ended.
            state.attempt += 1;
            sim.after(pause_us, Event::Call(CallStep::Attempt { call }));
        } else if state.is_open {
            self.call_ended(sim, call, Ended::Unknown(why));
        } else {
            self.call_ended(sim, call, Ended::NotApplied(why));
        }
    }

    fn call_ended(&mut self, sim: &mut Sim, call: usize, ended: Ended) {
        let client = self.history[call].client;
        let name = &self.clients[client.0].name;
        let words = [14, call as u64, u64::from(ended.is_done())];
        sim.record(&words, || format!("{name} has {ended:?}"));
        self.history[call].ended = Some((sim.now_us, ended.clone()));
        self.next_of_program(sim, client.0, Some(&ended));
    }
}
