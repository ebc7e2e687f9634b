//! The key-value workload: its clients, their requests, and the checking of the answers.
//!
//! Half of the clients behave like plain Redis clients: they send each request once, to one node, and sometimes change
//! nodes. The others use Quorate's client library (`commands`), and sometimes resend a write that was already answered
//! (`probes`). All requests go as Redis commands through the server's real sessions (`Cluster::request`).
//!
//! A client sends one request at a time or pipelines several, mostly on one key, with extra bursts around faults. Every
//! shard has keys that are checked online, keys that are only checked at the end (see `checker`), and a key group for
//! collections and transactions (`group`). Shard 0 is flushed now and then, so its keys are only compared between
//! replicas.

mod answers;
mod commands;
mod group;
mod key;
mod library;
mod probes;
mod probing;
mod types;

use std::collections::{BTreeMap, VecDeque};

use quorate_client_core::Machine;
use quorate_proto::ForwardBody;
use quorate_store::{ClientRequest, ReadFrom, RequestId, RouteMode, ShardRoute};

use crate::checker::Recorder;
use crate::cluster::{Asker, FinalTask, Node};
use crate::plan::LoadPlan;
use crate::rng::{Rng, mix};

use key::{Key, Kind, Operation, Use};
use library::Running;
use probes::Probe;

/// The timeout of a request in the liveness phase, in milliseconds.
const LAST_TIMEOUT_MS: u32 = 500;

/// A request that a node has not answered.
#[derive(Debug)]
struct Pending {
    node: usize,
    sender: Sender,
}

#[derive(Debug)]
enum Sender {
    /// A plain Redis client or the liveness phase. The request is sent once.
    Plain { operation: Operation, stream: u64 },
    /// An attempt by the client library for one of its commands.
    Library { command: u64 },
    /// A deliberate resend of a write that was already answered.
    Probe { client: usize, probe: Box<Probe> },
}

#[derive(Debug)]
struct Client {
    /// The client's own random stream, so that removing one client does not change the others.
    rng: Rng,
    node: usize,
    mode: RouteMode,
    /// The key that most requests of the current pipeline use.
    key: usize,
    /// Requests of the pipeline that are not sent yet.
    left: u64,
    /// Whether the pipeline is sent at once, and alternates writes and reads of its key. A session gathers such a pipeline.
    is_dense: bool,
    /// The number of unanswered requests, not counting bursts.
    under_way: u32,
    /// Whether the client uses the client library. Every second client does.
    uses_library: bool,
    machine: Machine,
    /// Writes that the client will resend.
    probes: VecDeque<Probe>,
}

/// Counts of outcomes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcomes {
    /// Writes that were acknowledged.
    pub writes_done: u64,
    /// Reads that were answered.
    pub reads_done: u64,
    /// Requests that were reported as not applied.
    pub refused: u64,
    /// Writes of unknown outcome, those of dead nodes included.
    pub unknown: u64,
    /// Requests that were redirected.
    pub redirected: u64,
    /// Retries of writes under a session, after an attempt without an answer.
    pub repeated: u64,
    /// Deliberate resends of writes whose outcome was already known.
    pub probes: u64,
    /// Writes that a status query reported as never going to run.
    pub settled: u64,
    /// Whole histories for which the linearizability checker's budget did not suffice.
    pub unjudged: u64,
}

impl Outcomes {
    /// Requests that took effect, or may have.
    pub(crate) fn done_or_unknown(&self) -> u64 {
        self.writes_done + self.reads_done + self.unknown
    }

    /// All requests that ended.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.writes_done + self.reads_done + self.refused + self.unknown + self.redirected
    }
}

/// The clients of the key-value workload, and their checkers.
pub(crate) struct Workload {
    plan: LoadPlan,
    stale_reads: bool,
    /// The size of the largest values. Zero if there are no large values.
    value_bytes: u64,
    rng: Rng,
    nodes: usize,
    keys: Vec<Key>,
    clients: Vec<Client>,
    pending: BTreeMap<RequestId, Pending>,
    next_id: u64,
    /// The commands in progress in the client library.
    running: BTreeMap<u64, Running>,
    last_command: u64,
    actions: Vec<Action>,
    next_token: u32,
    outcomes: Outcomes,
    recorder: Recorder,
}

/// The parameters of a request that is about to be generated.
struct Ask {
    asker: Asker,
    node: usize,
    key: usize,
    reads: bool,
    mode: RouteMode,
    timeout_ms: u32,
}

/// An action that the workload needs the event loop to take.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most actions are requests")]
pub(crate) enum Action {
    /// Send a request to a node.
    Issue { node: usize, request: ClientRequest },
    /// Resume a command of the client library at this time, or at once if it has passed.
    Wake { command: u64, at_us: u64 },
    /// A request has ended, so its client may continue.
    Ended { asker: Asker, ok: bool },
}

impl Workload {
    /// `routes` are the initial shards. `stale_reads` is set if clock faults may break leases. `value_bytes` is the
    /// size of the largest values, or zero.
    pub(crate) fn new(
        plan: LoadPlan,
        stale_reads: bool,
        value_bytes: u64,
        mut rng: Rng,
        nodes: usize,
        routes: &[ShardRoute],
    ) -> Self {
        let seed = rng.next_u64();
        let keys = key::keys_of(routes, plan.keys);
        let client = |number: u64| {
            let mut rng = Rng::new(mix(seed, number));
            let node = rng.below(nodes as u64) as usize;
            let mode = if rng.one_in(4) {
                RouteMode::Redirect
            } else {
                RouteMode::Proxy
            };
            Client {
                machine: library::machine(&mut Rng::new(mix(seed, !number)), nodes),
                rng,
                node,
                mode,
                key: 0,
                left: 0,
                is_dense: false,
                under_way: 0,
                uses_library: number % 2 == 1,
                probes: VecDeque::new(),
            }
        };
        let clients = (0..plan.clients).map(client).collect();
        Self {
            plan,
            stale_reads,
            value_bytes,
            rng,
            nodes,
            keys,
            clients,
            pending: BTreeMap::new(),
            next_id: 0,
            running: BTreeMap::new(),
            last_command: 0,
            actions: Vec::new(),
            next_token: 0,
            outcomes: Outcomes::default(),
            recorder: Recorder::new(stale_reads),
        }
    }

    pub(crate) fn clients(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.outcomes
    }

    pub(crate) fn keys(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn think_in_burst_us(&mut self, client: usize, most_us: u64) -> u64 {
        self.clients[client].rng.range_log(10, most_us.max(20))
    }

    /// The final writes of the liveness phase: one on every shard through every node.
    pub(crate) fn last_writes(&self, is_of_cluster: impl Fn(usize) -> bool) -> Vec<FinalTask> {
        let mut tasks = Vec::new();
        let mut shard = None;
        for (key, spec) in self.keys.iter().enumerate() {
            if shard != Some(spec.shard) {
                shard = Some(spec.shard);
                let nodes = (0..self.nodes).filter(|node| is_of_cluster(*node));
                tasks.extend(nodes.map(|node| FinalTask::Write { key, node }));
            }
        }
        tasks
    }

    /// The final reads of the liveness phase: one for every key whose checker needs it.
    pub(crate) fn last_reads(&self) -> Vec<FinalTask> {
        let checked = self
            .keys
            .iter()
            .enumerate()
            .filter(|(_, key)| match &key.history {
                Use::Mixed | Use::Anything => false,
                Use::Group(group) => group.is_served,
                _ => true,
            });
        checked.map(|(key, _)| FinalTask::Read { key }).collect()
    }

    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Sends a client's next request. Returns false if its node is down, after picking another node for the next try.
    pub(crate) fn next(&mut self, now_us: u64, asker: Asker, nodes: &[Node]) -> bool {
        let (Asker::Client(client) | Asker::Burst { client, .. }) = asker else {
            return true;
        };
        let pipelines = matches!(asker, Asker::Client(_));
        let keys = self.keys.len() as u64;
        let state = &mut self.clients[client];
        let rng = &mut state.rng;
        let begins = pipelines && state.left == 0;
        if (begins || !pipelines) && rng.one_in(50) {
            state.node = rng.below(nodes.len() as u64) as usize;
        }
        if !nodes[state.node].is_up() {
            state.node = rng.below(nodes.len() as u64) as usize;
            if !state.uses_library {
                return false;
            }
        }
        if begins && self.send_probe(client, nodes) {
            return true;
        }
        let state = &mut self.clients[client];
        let rng = &mut state.rng;
        let any = rng.below(keys) as usize;
        if begins {
            state.key = any;
            state.left = if rng.one_in(3) { rng.range(2, 10) } else { 1 };
            state.is_dense = state.left >= 5 && !state.uses_library && rng.one_in(2);
        }
        if pipelines {
            state.left -= 1;
            state.under_way += 1;
        }
        let key = match asker {
            Asker::Burst { hot, .. } if rng.one_in(2) => hot,
            Asker::Client(_) if state.is_dense || !rng.one_in(5) => state.key,
            _ => any,
        };
        let ask = Ask {
            asker,
            node: state.node,
            key,
            reads: if pipelines && state.is_dense {
                state.left % 2 == 1
            } else {
                rng.below(100) < self.plan.read_percent
            },
            mode: state.mode,
            timeout_ms: 0,
        };
        let mut rng = rng.fork();
        let timeout_ms = self.timeout_ms(client);
        self.issue(now_us, &mut rng, Ask { timeout_ms, ..ask });
        true
    }

    /// Draws the timeout of a client's next request.
    fn timeout_ms(&mut self, client: usize) -> u32 {
        let (low, high) = (self.plan.timeout_ms_min, self.plan.timeout_ms_max);
        let rng = &mut self.clients[client].rng;
        rng.range(u64::from(low), u64::from(high)) as u32
    }

    /// The stream id of a connection: one client to one node in one mode. Order is only guaranteed within a stream.
    fn stream(&self, client: usize, node: usize, mode: RouteMode) -> u64 {
        (2 * (client * self.nodes + node)) as u64 + u64::from(mode == RouteMode::Redirect)
    }

    /// The delay in microseconds until a client pipelines its next request, if its pipeline has one left.
    pub(crate) fn sends_on_us(&mut self, client: usize) -> Option<u64> {
        let state = &mut self.clients[client];
        if state.left == 0 {
            return None;
        }
        Some(if state.is_dense || state.rng.one_in(2) {
            0
        } else {
            state.rng.below(self.plan.think_us_max)
        })
    }

    /// The indexes of the keys that are key groups.
    pub(crate) fn groups(&self) -> Vec<usize> {
        let is_group = |key: &usize| matches!(self.keys[*key].history, Use::Group(_));
        (0..self.keys.len()).filter(is_group).collect()
    }

    /// The slot of each key.
    pub(crate) fn slots(&self) -> Vec<Option<u16>> {
        self.keys.iter().map(Key::slot).collect()
    }

    /// Records the end of a client's request. If that completes its pipeline, returns its think time in microseconds.
    pub(crate) fn thinks_us(&mut self, client: usize) -> Option<u64> {
        let state = &mut self.clients[client];
        state.under_way -= 1;
        (state.left == 0 && state.under_way == 0).then(|| state.rng.below(self.plan.think_us_max))
    }

    /// Sends a request of the liveness phase.
    pub(crate) fn last(&mut self, now_us: u64, task: FinalTask, nodes: &[Node]) {
        let mut rng = self.rng.fork();
        let (key, node, reads) = match task {
            FinalTask::Write { key, node } => (key, node, false),
            FinalTask::Read { key } => (key, rng.below(self.nodes as u64) as usize, true),
        };
        if !nodes[node].is_up() {
            let asker = Asker::Last(task);
            return self.actions.push(Action::Ended { asker, ok: false });
        }
        let ask = Ask {
            asker: Asker::Last(task),
            node,
            key,
            reads,
            mode: RouteMode::Proxy,
            timeout_ms: LAST_TIMEOUT_MS,
        };
        self.issue(now_us, &mut rng, ask);
    }

    fn issue(&mut self, now_us: u64, rng: &mut Rng, ask: Ask) {
        self.next_token += u32::from(!ask.reads);
        let key = &mut self.keys[ask.key];
        let (kind, body) = match (&key.history, ask.asker) {
            (Use::Group(group), Asker::Last(FinalTask::Read { .. })) => {
                (Kind::OtherRead, ForwardBody::Read(group.read_all(rng)))
            }
            _ => key.command(
                rng,
                ask.reads,
                self.stale_reads,
                self.value_bytes,
                self.next_token,
            ),
        };
        let target = key.target;
        self.next_id += 1;
        let id = RequestId(self.next_id);
        let operation = Operation {
            asker: ask.asker,
            key: ask.key,
            kind,
            begun_us: now_us,
        };
        self.recorder
            .invoked(now_us, client_number(ask.asker), id, target, &body);
        let stream = match ask.asker {
            Asker::Client(client) | Asker::Burst { client, .. } if self.clients[client].uses_library => {
                return self.begin(now_us, client, operation, id, body);
            }
            Asker::Client(client) | Asker::Burst { client, .. } => self.stream(client, ask.node, ask.mode),
            Asker::Last(_) => RequestId::DRIVER_MAX.0 - self.next_id,
        };
        let request = ClientRequest {
            id,
            stream,
            target,
            body,
            session: None,
            mode: ask.mode,
            read_from: ReadFrom::Leader,
            timeout_ms: ask.timeout_ms,
            limit_ms: None,
            client: None,
        };
        self.send(ask.node, request, Sender::Plain { operation, stream });
    }

    fn send(&mut self, node: usize, mut request: ClientRequest, sender: Sender) {
        // Follower reads are checked like all others, because they have the same guarantees.
        if mix(request.stream, request.id.0) % 100 < self.plan.follower_percent {
            request.read_from = ReadFrom::Follower;
        }
        let pending = Pending { node, sender };
        self.pending.insert(request.id, pending);
        self.actions.push(Action::Issue { node, request });
    }
}

/// The client's number in the history. Requests of the liveness phase get numbers that no client has.
fn client_number(asker: Asker) -> u64 {
    const LAST: u64 = 1_000;
    match asker {
        Asker::Client(client) | Asker::Burst { client, .. } => client as u64,
        Asker::Last(FinalTask::Write { node, .. }) => LAST + node as u64,
        Asker::Last(FinalTask::Read { key }) => 2 * LAST + key as u64,
    }
}
