//! The clients: what they ask, what they are told, and the judgement of both.
//!
//! Half of the clients are those of Redis: each asks one node, sends a request once, and changes nodes when it likes or
//! must. The others are applications with Quorate's own client (see `commands`). Now and then they send a write again
//! although it was answered (see `probes`). Both kinds send their requests as Redis commands to the server's real sessions
//! (see `Cluster::request`).
//!
//! A client sends one request and waits for its answer, or pipelines several, mostly on one key; more of them about
//! when a fault strikes. Every shard has keys of each kind that can be judged as it grows (see `judge`); some keys get
//! commands of other kinds, which are judged at the end only (see `record`). On shard 0, which is flushed now and then,
//! effects are compared between the replicas only. Every shard also has a group of keys for collections and transactions
//! (see `group`).

mod answers;
mod commands;
mod group;
mod key;
mod probes;
mod probing;
mod shipped;
mod types;

use std::collections::{BTreeMap, VecDeque};

use quorate_client_core::Machine;
use quorate_proto::ForwardBody;
use quorate_store::{ClientRequest, ReadFrom, RequestId, RouteMode, ShardRoute};

use crate::cluster::{Asker, LastTask, Node};
use crate::judge::Recorder;
use crate::plan::LoadPlan;
use crate::rng::{Rng, mix};

use key::{Key, Kind, Operation, Use};
use probes::Probe;
use shipped::Running;

/// Milliseconds that a request of the last phase may take.
const LAST_TIMEOUT_MS: u32 = 500;

/// A request that a node has not answered.
#[derive(Debug)]
struct Pending {
    node: usize,
    sender: Sender,
}

#[derive(Debug)]
enum Sender {
    /// A client of Redis, or the last phase: it is sent once.
    Plain { operation: Operation, stream: u64 },
    /// Quorate's client, for one of its commands.
    Shipped { command: u64 },
    /// A client that sends once more what was answered.
    Probe { client: usize, probe: Box<Probe> },
}

#[derive(Debug)]
struct Client {
    /// What it draws moves no other client.
    rng: Rng,
    node: usize,
    mode: RouteMode,
    /// What it pipelines is mostly on this key.
    key: usize,
    /// Requests of the pipeline that are not sent yet.
    left: u64,
    /// Requests that are not answered, but for those of bursts.
    under_way: u32,
    /// Every other client is Quorate's own.
    is_shipped: bool,
    machine: Machine,
    /// What it sends once more.
    probes: VecDeque<Probe>,
}

/// Counts of outcomes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outcomes {
    /// Writes that were acknowledged.
    pub writes_done: u64,
    /// Reads that were answered.
    pub reads_done: u64,
    /// Requests that were said not to be applied.
    pub refused: u64,
    /// Writes of unknown outcome, those of dead nodes included.
    pub unknown: u64,
    /// Requests sent elsewhere.
    pub redirected: u64,
    /// Writes sent again under their session until their outcome was known.
    pub repeated: u64,
    /// Writes sent again under their session although it was.
    pub probes: u64,
    /// Writes of which a status told that they never run.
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

/// All clients.
pub(crate) struct Workload {
    plan: LoadPlan,
    stale_reads: bool,
    /// The largest values; zero: none are large.
    value_bytes: u64,
    rng: Rng,
    nodes: usize,
    keys: Vec<Key>,
    clients: Vec<Client>,
    pending: BTreeMap<RequestId, Pending>,
    next_id: u64,
    /// Commands of Quorate's clients.
    running: BTreeMap<u64, Running>,
    last_command: u64,
    todo: Vec<Todo>,
    next_token: u32,
    outcomes: Outcomes,
    recorder: Recorder,
}

/// A request to be.
struct Ask {
    asker: Asker,
    node: usize,
    key: usize,
    reads: bool,
    mode: RouteMode,
    timeout_ms: u32,
}

/// What follows for the surroundings of the clients.
#[derive(Debug)]
pub(crate) enum Todo {
    /// A request reaches its node.
    Issue { node: usize, request: ClientRequest },
    /// A command of Quorate's client goes on then, or now if that is over.
    Wake { command: u64, at_us: u64 },
    /// A request has ended.
    Ended { asker: Asker, ok: bool },
}

impl Workload {
    /// `routes`: the shards and their slots. `stale_reads`: clocks may leave the bound that leases count on, so
    /// reads may be stale. `value_bytes`: the largest values, if some are large.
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
                machine: shipped::machine(&mut Rng::new(mix(seed, !number)), nodes),
                rng,
                node,
                mode,
                key: 0,
                left: 0,
                under_way: 0,
                is_shipped: number % 2 == 1,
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
            todo: Vec::new(),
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

    /// The tasks of the last phase: a write on every shard through every node.
    pub(crate) fn last_writes(&self, is_of_cluster: impl Fn(usize) -> bool) -> Vec<LastTask> {
        let mut tasks = Vec::new();
        let mut shard = None;
        for (key, spec) in self.keys.iter().enumerate() {
            if shard != Some(spec.shard) {
                shard = Some(spec.shard);
                let nodes = (0..self.nodes).filter(|node| is_of_cluster(*node));
                tasks.extend(nodes.map(|node| LastTask::Write { key, node }));
            }
        }
        tasks
    }

    /// The tasks of the last phase: a read of every key that is judged by it.
    pub(crate) fn last_reads(&self) -> Vec<LastTask> {
        let judged = self
            .keys
            .iter()
            .enumerate()
            .filter(|(_, key)| match &key.history {
                Use::Mixed | Use::Anything => false,
                Use::Group(group) => group.is_served,
                _ => true,
            });
        judged.map(|(key, _)| LastTask::Read { key }).collect()
    }

    /// What the clients' surroundings have to do now.
    pub(crate) fn take_todo(&mut self) -> Vec<Todo> {
        std::mem::take(&mut self.todo)
    }

    /// A client asks for something. Returns false if its node is down, and then it looks for another one.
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
            if !state.is_shipped {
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
        }
        if pipelines {
            state.left -= 1;
            state.under_way += 1;
        }
        let key = match asker {
            Asker::Burst { hot, .. } if rng.one_in(2) => hot,
            Asker::Client(_) if !rng.one_in(5) => state.key,
            _ => any,
        };
        let ask = Ask {
            asker,
            node: state.node,
            key,
            reads: rng.below(100) < self.plan.read_percent,
            mode: state.mode,
            timeout_ms: 0,
        };
        let mut rng = rng.fork();
        let timeout_ms = self.timeout_ms(client);
        self.issue(now_us, &mut rng, Ask { timeout_ms, ..ask });
        true
    }

    /// How long a node may take for a client's next request.
    fn timeout_ms(&mut self, client: usize) -> u32 {
        let (low, high) = (self.plan.timeout_ms_min, self.plan.timeout_ms_max);
        let rng = &mut self.clients[client].rng;
        rng.range(u64::from(low), u64::from(high)) as u32
    }

    /// Order is promised on one connection: to one node, in one mode.
    fn stream(&self, client: usize, node: usize, mode: RouteMode) -> u64 {
        (2 * (client * self.nodes + node)) as u64 + u64::from(mode == RouteMode::Redirect)
    }

    /// When a client that has just sent a request sends the next one without waiting for the answer, if so:
    /// microseconds from now.
    pub(crate) fn sends_on_us(&mut self, client: usize) -> Option<u64> {
        let state = &mut self.clients[client];
        if state.left == 0 {
            return None;
        }
        Some(if state.rng.one_in(2) {
            0
        } else {
            state.rng.below(self.plan.think_us_max)
        })
    }

    /// The keys that stand for groups.
    pub(crate) fn groups(&self) -> Vec<usize> {
        let is_group = |key: &usize| matches!(self.keys[*key].history, Use::Group(_));
        (0..self.keys.len()).filter(is_group).collect()
    }

    /// The slot of each key.
    pub(crate) fn slots(&self) -> Vec<Option<u16>> {
        self.keys.iter().map(Key::slot).collect()
    }

    /// A client's request has ended; when it begins something new, if so: microseconds from now.
    pub(crate) fn thinks_us(&mut self, client: usize) -> Option<u64> {
        let state = &mut self.clients[client];
        state.under_way -= 1;
        (state.left == 0 && state.under_way == 0).then(|| state.rng.below(self.plan.think_us_max))
    }

    /// A request of the last phase.
    pub(crate) fn last(&mut self, now_us: u64, task: LastTask, nodes: &[Node]) {
        let mut rng = self.rng.fork();
        let (key, node, reads) = match task {
            LastTask::Write { key, node } => (key, node, false),
            LastTask::Read { key } => (key, rng.below(self.nodes as u64) as usize, true),
        };
        if !nodes[node].is_up() {
            let asker = Asker::Last(task);
            return self.todo.push(Todo::Ended { asker, ok: false });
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
            (Use::Group(group), Asker::Last(LastTask::Read { .. })) => {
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
            Asker::Client(client) | Asker::Burst { client, .. } if self.clients[client].is_shipped => {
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
        };
        self.send(ask.node, request, Sender::Plain { operation, stream });
    }

    fn send(&mut self, node: usize, mut request: ClientRequest, sender: Sender) {
        // It is judged like any other: clients are promised the same.
        if mix(request.stream, request.id.0) % 100 < self.plan.follower_percent {
            request.read_from = ReadFrom::Follower;
        }
        let pending = Pending { node, sender };
        self.pending.insert(request.id, pending);
        self.todo.push(Todo::Issue { node, request });
    }
}

/// In a history. Those who ask in the last phase get numbers that no client has.
fn client_number(asker: Asker) -> u64 {
    const LAST: u64 = 1_000;
    match asker {
        Asker::Client(client) | Asker::Burst { client, .. } => client as u64,
        Asker::Last(LastTask::Write { node, .. }) => LAST + node as u64,
        Asker::Last(LastTask::Read { key }) => 2 * LAST + key as u64,
    }
}
