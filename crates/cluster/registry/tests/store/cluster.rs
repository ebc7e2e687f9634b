//! A few stores in one thread, without faults. Messages arrive in order, and writes are durable at once.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{
    Answer, CommandError, ControlCommand, ControlQuery, ForwardBody, Heartbeat, Op, Order, Outcome,
    PeerMessage, Request, SetCondition, SetExpiry,
};
use quorate_raft::{HardState, Role};
use quorate_storage::engine::{Durability, Engine as _, ModelDisk, ModelEngine, Pair};
use quorate_storage::log::{LogOp, Recovered, RecoveredShard};
use quorate_storage::{ClusterId, Identity, Incarnation, ShardId, StoreId};
use quorate_store::rsm::{Leadership, Policy, Response, RowChanges, StateMachine};
use quorate_store::{
    Bootstrap, ClientOutcome, ClientRequest, Counters, FIRST, Input, ReadFrom, RequestId, RouteMode, Store,
    StoreOptions, Target, Times,
};

/// The shard with data.
pub(crate) const SHARD: ShardId = ShardId(1);

/// A controller that only has the cluster's version.
#[derive(Default)]
struct Versions {
    stores: Vec<StoreId>,
    in_force: u16,
}

impl StateMachine for Versions {
    fn load(&mut self, _: &[Pair]) -> Result<(), String> {
        Ok(())
    }
    fn version(&self) -> u16 {
        self.in_force.max(1)
    }
    fn version_switch(&self, version_of: &dyn Fn(StoreId) -> Option<u16>) -> Option<ControlCommand> {
        let version = self.stores.iter().map(|store| version_of(*store)).min()??;
        (self.version() < version).then_some(ControlCommand::Switch { version })
    }
    fn apply(&mut self, _: u64, command: &ControlCommand, _: &mut RowChanges) -> Answer {
        match command {
            ControlCommand::Bootstrap(_) => Answer::Ok,
            ControlCommand::Switch { version } => {
                self.in_force = *version;
                Answer::Int((*version).into())
            }
            _ => Answer::Error(CommandError::NotController),
        }
    }
    fn take_heartbeat(&mut self, _: Leadership, _: &Heartbeat) -> Option<u64> {
        None
    }
    fn orders(
        &mut self,
        _: Leadership,
        _: StoreId,
        _: Option<Policy>,
        _: u64,
        _: &mut Counters,
    ) -> Vec<Order> {
        Vec::new()
    }
    fn commands_due(&self, _: Leadership) -> Vec<ControlCommand> {
        Vec::new()
    }
    fn query(&self, _: Leadership, _: &ControlQuery) -> Answer {
        Answer::Error(CommandError::NotController)
    }
    fn timestamps(&mut self, _: Leadership, _: u32) -> Response {
        Response::Answer(Answer::Error(CommandError::NotController))
    }
}

pub(crate) struct Node {
    pub(crate) store: Store,
    pub(crate) disk: ModelDisk,
    durability: Box<dyn Durability>,
    /// All operations that were written to its log.
    pub(crate) log: Vec<LogOp>,
    /// While this is set, nothing is written to its log.
    pub(crate) log_stalls: bool,
    /// Whether jobs stay in the effects.
    pub(crate) holds_jobs: bool,
    /// Responses to the requests of [`Cluster::forward`].
    pub(crate) answers: Vec<Outcome>,
    /// Outcomes for its own clients.
    pub(crate) replies: Vec<ClientOutcome>,
    /// A request whose outcomes are kept here, and not in `replies`.
    pub(crate) observed: Option<(RequestId, Vec<ClientOutcome>)>,
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) times: Times,
    away: BTreeSet<usize>,
    /// The newest protocol version that each store knows.
    pub(crate) versions: Vec<u16>,
    /// Gets each message on its way, and may change it.
    pub(crate) tap: Box<dyn FnMut(&mut PeerMessage)>,
    /// Whether responses reach the stores, and not [`Node::answers`].
    pub(crate) delivers_responses: bool,
    last_request: u64,
}

impl Cluster {
    /// Stores 1 to `count`, with one data shard on all of them.
    pub(crate) fn new(count: u64, options: &StoreOptions) -> Self {
        Self::with_versions(&vec![quorate_proto::CLUSTER_VERSION_MIN; count as usize], options)
    }

    /// A store for each of these protocol versions.
    pub(crate) fn with_versions(versions: &[u16], options: &StoreOptions) -> Self {
        let count = versions.len() as u64;
        let first = Bootstrap {
            cluster: ClusterId(1),
            stores: (1..=count).map(StoreId).collect(),
            shards: 1,
            replicas: count as u8,
            is_merged: false,
        };
        let nodes = (1..=count)
            .map(|id| Node::format(&first, StoreId(id), options))
            .collect();
        let mut cluster = Self {
            nodes,
            times: Times {
                mono_us: 10_000_000,
                wall_ms: 1_700_000_000_000,
            },
            away: BTreeSet::new(),
            versions: versions.to_vec(),
            tap: Box::new(|_| {}),
            delivers_responses: false,
            last_request: 0,
        };
        for from in 0..count as usize {
            cluster.connect(from);
        }
        cluster
    }

    fn connect(&mut self, node: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let version = self.versions[node].min(self.versions[other]);
            for (here, peer) in [(node, other), (other, node)] {
                let up = Input::PeerUp {
                    store: StoreId(peer as u64 + 1),
                    version,
                    timing: None,
                    holds_upgrades: false,
                };
                self.nodes[here].store.handle(self.times, up).unwrap();
            }
        }
        self.run();
    }

    /// Cuts a node off from all others.
    pub(crate) fn cut(&mut self, node: usize) {
        self.away.insert(node);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let store = StoreId(other as u64 + 1);
            self.nodes[node]
                .store
                .handle(self.times, Input::PeerDown { store })
                .unwrap();
            let store = StoreId(node as u64 + 1);
            self.nodes[other]
                .store
                .handle(self.times, Input::PeerDown { store })
                .unwrap();
        }
        self.run();
    }

    pub(crate) fn rejoin(&mut self, node: usize) {
        self.away.remove(&node);
        self.connect(node);
    }

    pub(crate) fn peer(&mut self, node: usize, from: u64, message: PeerMessage) {
        let from = StoreId(from);
        self.nodes[node]
            .store
            .handle(self.times, Input::Peer { from, message })
            .unwrap();
        self.run();
    }

    /// Runs all stores until none has anything to do before the next tick.
    pub(crate) fn run(&mut self) {
        let mut messages: VecDeque<(usize, StoreId, PeerMessage)> = VecDeque::new();
        for _ in 0..100_000 {
            for (at, node) in self.nodes.iter_mut().enumerate() {
                messages.extend(
                    node.turn(self.times)
                        .into_iter()
                        .map(|(to, message)| (at, to, message)),
                );
            }
            let Some((from, to, mut message)) = messages.pop_front() else {
                return;
            };
            let to = to.0 as usize - 1;
            if self.away.contains(&from) || self.away.contains(&to) {
                continue;
            }
            if let PeerMessage::Response(response) = &message
                && !self.delivers_responses
                && !matches!(response.outcome, Outcome::Working(_))
            {
                self.nodes[to].answers.push(response.outcome.clone());
                continue;
            }
            (self.tap)(&mut message);
            let input = Input::Peer {
                from: StoreId(from as u64 + 1),
                message,
            };
            self.nodes[to].store.handle(self.times, input).unwrap();
        }
        panic!("the stores never rest");
    }

    pub(crate) fn tick(&mut self, count: usize) {
        for _ in 0..count {
            self.times.mono_us += 50_000;
            self.times.wall_ms += 50;
            for node in &mut self.nodes {
                node.store.handle(self.times, Input::Tick).unwrap();
            }
            self.run();
        }
    }

    /// Lets ticks pass until `holds` returns true.
    pub(crate) fn wait(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..2_000 {
            if holds(self) {
                return;
            }
            self.tick(1);
        }
        panic!("not in 2000 ticks: {what}");
    }

    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |node: &&Node| {
            node.store
                .status(self.times)
                .iter()
                .any(|s| s.shard == SHARD && s.role == Role::Leader)
        };
        let mut leaders = self.nodes.iter().filter(leads).map(|node| node.store.id());
        leaders
            .next()
            .filter(|_| leaders.next().is_none())
            .map(|id| id.0 as usize - 1)
    }

    pub(crate) fn wait_leader(&mut self) -> usize {
        self.wait("a leader", |cluster| {
            let leader = cluster.leader().filter(|leader| !cluster.away.contains(leader));
            leader.is_some_and(|leader| cluster.nodes[leader].store.routes()[0].leader.is_some())
        });
        self.tick(30);
        self.leader().expect("it was found")
    }

    /// Node `from` forwards a request to node `to`. `change` may change the request before. Returns the response.
    pub(crate) fn forward(
        &mut self,
        from: usize,
        to: usize,
        body: ForwardBody,
        change: impl Fn(&mut Request),
    ) -> Outcome {
        let before = self.nodes[from].answers.len();
        self.send(from, to, body, change);
        self.wait("an answer", |cluster| cluster.nodes[from].answers.len() > before);
        self.nodes[from].answers.pop().expect("it is there")
    }

    /// [`Cluster::forward`], without waiting for the response.
    pub(crate) fn send(&mut self, from: usize, to: usize, body: ForwardBody, change: impl Fn(&mut Request)) {
        self.last_request += 1;
        let epoch = self.nodes[to].store.descriptor(SHARD).expect("a replica").epoch;
        let mut request = Request {
            id: (1 << 60) + self.last_request,
            shard: SHARD,
            epoch,
            timeout_ms: 5_000,
            in_order: false,
            sender: Some(quorate_proto::Sender {
                client: Some(1),
                timeout_ms: 5_000,
                spare_ms: None,
            }),
            session: None,
            body,
        };
        change(&mut request);
        self.peer(to, from as u64 + 1, PeerMessage::Request(request));
    }

    /// A request of a client of the node. The stores run with the next tick.
    pub(crate) fn ask(&mut self, node: usize, stream: u64, body: ForwardBody) {
        self.ask_from(ReadFrom::Leader, node, stream, body);
    }

    /// The same, if other replicas may answer.
    pub(crate) fn ask_from(&mut self, read_from: ReadFrom, node: usize, stream: u64, body: ForwardBody) {
        self.last_request += 1;
        let request = ClientRequest {
            id: RequestId(self.last_request),
            stream,
            target: Target::Shard(SHARD),
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from,
            timeout_ms: 5_000,
            limit_ms: None,
            client: None,
        };
        let store = &mut self.nodes[node].store;
        store.handle(self.times, Input::Client(request)).unwrap();
    }

    pub(crate) fn put(&mut self, from: usize, to: usize, key: &str, value: &str) {
        let outcome = self.forward(from, to, put(key, value), |_| {});
        assert_eq!(outcome, Outcome::Done(Answer::Ok), "{key}");
    }
}

pub(crate) fn put(key: &str, value: &str) -> ForwardBody {
    ForwardBody::Write(Op::Set {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        expiry: SetExpiry::Clear,
        condition: SetCondition::Always,
        get: false,
    })
}

impl Node {
    fn format(first: &Bootstrap, own: StoreId, options: &StoreOptions) -> Self {
        let disk = ModelDisk::new();
        let mut engine = ModelEngine::open(&disk).unwrap();
        assert!(Store::is_unformatted(&engine).unwrap());
        let mut machine = Versions {
            stores: first.stores.clone(),
            in_force: 0,
        };
        first.write(&mut engine, own, &mut machine).unwrap();
        assert!(!Store::is_unformatted(&engine).unwrap());
        let hard_state = HardState {
            term: FIRST.1,
            vote: None,
            commit: FIRST.0,
        };
        let shards = first.descriptors(own).into_iter().map(|descriptor| {
            let shard = RecoveredShard {
                replica: Some(descriptor.replica),
                hard_state,
                base: FIRST,
                ..RecoveredShard::default()
            };
            (descriptor.shard, shard)
        });
        let recovered = Recovered {
            shards: shards.collect(),
            ..Recovered::default()
        };
        let identity = Identity {
            cluster: first.cluster,
            store: own,
            incarnation: Incarnation(u128::from(own.0)),
        };
        let mut durability = engine.durability();
        durability.make_durable().unwrap();
        let options = StoreOptions {
            seed: own.0,
            ..options.clone()
        };
        let parts = vec![(engine, recovered, Box::new(machine) as _)];
        let workers = Store::open(
            identity,
            own.0,
            options,
            (quorate_registry::MODELS, quorate_registry::SERVICES),
            parts,
            Times::default(),
        );
        let store = workers.unwrap().remove(0);
        Self {
            store,
            disk,
            durability,
            log: Vec::new(),
            log_stalls: false,
            holds_jobs: false,
            answers: Vec::new(),
            replies: Vec::new(),
            observed: None,
        }
    }

    /// Runs turns until there is no more work. Returns the messages to send.
    fn turn(&mut self, times: Times) -> Vec<(StoreId, PeerMessage)> {
        let mut sends = Vec::new();
        loop {
            let waiting_reads = self.store.engine().waiting_reads();
            self.store.begin_turn();
            self.store.advance(times).unwrap();
            self.store.apply(times).unwrap();
            assert_eq!(self.store.engine().waiting_reads(), waiting_reads, "J5");
            self.store.validate();
            let effects = self.store.effects();
            for message in effects.panics.drain(..) {
                assert_eq!(message, ModelDisk::INJECTED_PANIC, "a request has panicked");
            }
            sends.append(&mut effects.sends);
            for (id, outcome) in effects.replies.drain(..) {
                match &mut self.observed {
                    Some((observed, outcomes)) if *observed == id => outcomes.push(outcome),
                    _ => self.replies.push(outcome),
                }
            }
            let mut inputs = Vec::new();
            for (token, batch) in effects.log.extract_if(.., |_| !self.log_stalls) {
                self.log.extend(batch.ops);
                inputs.push(Input::LogWritten { token });
            }
            if let Some(up_to) = effects.make_durable.take() {
                self.durability.make_durable().unwrap();
                inputs.push(Input::EngineDurable { up_to });
            }
            let jobs: Vec<_> = effects.jobs.extract_if(.., |_| !self.holds_jobs).collect();
            if inputs.is_empty() && jobs.is_empty() && !self.store.has_work() && !self.store.has_backlog() {
                return sends;
            }
            for job in jobs {
                self.store.job_ended(times, job.run()).unwrap();
            }
            for input in inputs {
                self.store.handle(times, input).unwrap();
            }
        }
    }

    /// The keys of the engine that begin with `prefix`.
    pub(crate) fn keys(&self, prefix: &[u8]) -> Vec<Bytes> {
        let pairs = self.store.engine().scan(prefix, &[]);
        let keys = pairs.map(|pair| pair.unwrap().0);
        keys.take_while(|key| key.starts_with(prefix)).collect()
    }

    /// The number of data pairs in the engine, in all spaces.
    pub(crate) fn data_pairs(&self) -> usize {
        let (start, _) = kv::data_range(kv::Space(0));
        self.keys(&start[..1]).len()
    }

    pub(crate) fn holds(&self) -> bool {
        self.store.descriptor(SHARD).is_some()
    }
}

/// Three stores that have switched to this version.
pub(crate) fn cluster_of(version: u16) -> Cluster {
    let mut cluster = Cluster::with_versions(&[version; 3], &StoreOptions::default());
    cluster.delivers_responses = true;
    cluster.wait("the version", |cluster| {
        cluster.nodes.iter().all(|node| node.store.version() == version)
    });
    cluster
}
