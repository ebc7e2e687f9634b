//! The test harness: a `ClientSession` and a fake store that runs the real Redis state machine, without sockets or
//! Raft.
#![allow(unreachable_pub, reason = "part of a test program")]

pub mod redis;

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use bytes::Bytes;
use quorate_acl::{Digest, SlowHash};
use quorate_model_redis::request::wire::{Marker, gathered_steps};
use quorate_model_redis::watches::{Origin, Watches};
use quorate_model_redis::{self as kv, Read, ReadTime, Space, Txn, watches};
use quorate_proto::{
    Answer, ForwardBody, Op, OptimisticAnswer, Query, ReadVersion, Reply, ReplyWriter, Run, Work,
};
use quorate_raft::{Index, Term};
use quorate_request::{SLOTS, Span};
use quorate_resp::system::{CpuTimes, System};
use quorate_resp::{
    ClientContext, ClientLimits, ClientSession, NodeCommand, NodeStats, NodeView, Numbering, PendingAction,
    StoreInfo, TrackingPendingAction,
};
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine, View, WriteBatch};
use quorate_storage::{ClusterId, ShardId, StoreId};
use quorate_store::{ClientOutcome, ClientRequest, RouteMode, ShardRoute, Target};

const SPACE: Space = Space(1);

/// The state of all shards, in one engine.
pub struct FakeStore {
    engine: ModelEngine,
    routes: Vec<ShardRoute>,
    watches: Watches,
    /// The databases that the next batch may swap.
    swapped: u16,
    writes: u64,
}

impl FakeStore {
    pub fn new(routes: Vec<ShardRoute>) -> Self {
        FakeStore {
            engine: ModelEngine::open(&ModelDisk::new()).unwrap(),
            routes,
            watches: Watches::default(),
            swapped: 0,
            writes: 0,
        }
    }

    fn write(&mut self, batch: WriteBatch) {
        self.writes += 1;
        if self.watches.needs_lookups() {
            let lookups = self.watches.lookups(SPACE, self.swapped);
            self.watches.note_before(lookups.run(&self.engine).unwrap());
        }
        self.swapped = 0;
        self.watches.applied(SPACE, &batch.changes).unwrap();
        self.engine.write(batch).unwrap();
    }

    fn flush(&mut self, slots: Range<u16>) {
        let (start, end) = kv::data_range(SPACE);
        let keys: Vec<Bytes> = self
            .engine
            .scan(&start, &end)
            .map(|pair| pair.unwrap().0)
            .collect();
        let slot_of = |key: &Bytes| u16::from_be_bytes([key[5], key[6]]);
        let held = keys.into_iter().filter(|key| slots.contains(&slot_of(key)));
        let changes = held.map(|key| (key, None)).collect();
        self.write(WriteBatch { changes });
    }

    pub fn answer(&mut self, request: &ClientRequest, wall_ms: u64) -> Answer {
        let with = |body| ClientRequest {
            body,
            ..request.clone()
        };
        if let ForwardBody::Write(op) = &request.body
            && let Some((database, run)) = op.commands()
            && !matches!(op, Op::CrossShard(_))
        {
            if gathered_steps(run).next().is_some() {
                let answer_step = |(marker, commands): (Marker, &[Vec<Bytes>])| {
                    let step = Run {
                        commands: commands.to_vec(),
                        is_transaction: marker.is_transaction,
                        ..run.clone()
                    };
                    self.answer(&with(step.into_body(database, true)), wall_ms)
                };
                return gathered_answer(gathered_steps(run).map(answer_step).collect());
            }
            let is = |name: &[u8]| matches!(&run.commands[..], [words] if words[0].to_ascii_lowercase().starts_with(name));
            if is(b"flushall") || database == 0 && is(b"flushdb") {
                self.flush(0..SLOTS);
                if is(b"flushall") {
                    self.answer(&with(ForwardBody::Write(Op::FlushDatabases)), wall_ms);
                }
                return Answer::Reply(Reply::of(ReplyWriter::ok));
            }
        }
        match &request.body {
            ForwardBody::Manage(_) => Answer::Ok,
            // One engine needs no coordinator.
            ForwardBody::Read(Query::CrossShard(across)) | ForwardBody::Write(Op::CrossShard(across)) => {
                match across.work.clone() {
                    Work::Run { database, run, .. } => {
                        self.answer(&with(run.into_body(database, true)), wall_ms)
                    }
                    Work::Each(pairs) => self.answer(&with(ForwardBody::Write(Op::Each(pairs))), wall_ms),
                    // Its listings read the present state.
                    Work::Moment { .. } => Answer::Ok,
                    Work::Settle { .. } => panic!("{across:?} needs a real store"),
                }
            }
            ForwardBody::Read(Query::OptimisticRead(look)) => {
                let key = look.keys[0].clone();
                let route = self
                    .routes
                    .iter()
                    .find(|route| route.span.slots().contains(&kv::slot_of(&key)));
                let mark = ReadVersion {
                    shard: route.unwrap().shard,
                    term: Term(1),
                    index: Index(self.writes),
                };
                let slots = route.unwrap().span.slots();
                let answer_for = |key: &Bytes| {
                    let key = Some(key.clone()).filter(|key| slots.contains(&kv::slot_of(key)))?;
                    let query = if look.wants_values {
                        Query::Get { key }
                    } else {
                        Query::Exists { key }
                    };
                    Some(self.answer(&with(ForwardBody::Read(query)), wall_ms))
                };
                let answers = look.keys.iter().map(answer_for).collect();
                OptimisticAnswer { mark, answers }.to_answer()
            }
            ForwardBody::Read(Query::ValidateRead(look)) if look.mark.index.0 == self.writes => Answer::Ok,
            ForwardBody::Read(Query::ValidateRead(_)) => Answer::Nil,
            ForwardBody::Read(query) => {
                let time = ReadTime {
                    shard_ms: wall_ms,
                    wall_ms,
                };
                let origin = Origin {
                    state: [self.writes; 4],
                    proposed: 0,
                    now_us: 0,
                };
                match kv::query(&self.engine, SPACE, time, query).unwrap() {
                    Read::Answer(answer) => match watches::asked(query) {
                        Some(asked) => self.watches.watch(asked, &answer, origin),
                        None => answer,
                    },
                    Read::ExpiredByWall { .. } => unreachable!("both times are the same"),
                }
            }
            ForwardBody::Write(Op::Flush) => {
                let Target::Slots { start, end } = request.target else {
                    panic!("flushes name their slots")
                };
                self.flush(start..end);
                Answer::Ok
            }
            ForwardBody::Write(op) => {
                let mut txn = Txn::new(&self.engine);
                let mut op = kv::resolve(op.clone(), wall_ms);
                self.watches.judge(&mut op);
                if let Some(hidden) = watches::Hidden::of(&op) {
                    if let watches::Hidden::Swapped(databases) = hidden {
                        self.swapped = databases;
                    }
                    self.watches.note_hidden(hidden);
                }
                let answer =
                    kv::apply(&mut txn, SPACE, wall_ms, &mut kv::Generations::new(SPACE), &op).unwrap();
                let batch = txn.into_batch();
                self.write(batch);
                answer
            }
        }
    }
}

/// The answer to a gathered pipeline whose steps have these answers.
fn gathered_answer(steps: Vec<Answer>) -> Answer {
    Answer::Reply(Reply::of(|reply| {
        reply.array(1 + steps.len());
        reply.array(0);
        for step in steps {
            let Answer::Reply(step) = step else {
                panic!("{step:?}")
            };
            reply.reply(&step);
        }
    }))
}

/// Three stores; shard 1 + i begins at `starts[i]` and is led by store 1 + i % 3.
pub fn view(starts: &[u16]) -> NodeView {
    let end = |at: usize| starts.get(at + 1).copied().unwrap_or(16384);
    let route = |(at, start): (usize, &u16)| ShardRoute {
        shard: ShardId(1 + at as u64),
        span: Span::from_slots(*start..end(at)),
        leader: Some(StoreId(1 + at as u64 % 3)),
        stores: vec![StoreId(1), StoreId(2), StoreId(3)],
    };
    let store = |id: u64| StoreInfo {
        id: StoreId(id),
        client_host: format!("10.0.0.{id}"),
        client_port: 7000 + id as u16,
        peer_port: 8000 + id as u16,
        http_port: 9000 + id as u16,
        up: true,
        is_relayed: false,
    };
    NodeView {
        store: StoreId(1),
        cluster: ClusterId(0x1234_5678_9abc_def0_0fed_cba9_8765_4321),
        mode_default: RouteMode::Proxy,
        numbering: Numbering::CLUSTER,
        settings: Default::default(),
        routes: starts.iter().enumerate().map(route).collect(),
        stores: (1..=3).map(store).collect(),
        disks: Default::default(),
        regions: Vec::new(),
        leaders: Default::default(),
        answers_cluster_probes: true,
        pause: None,
        stats: NodeStats::default(),
        config: ClientLimits::default(),
        key_events: Default::default(),
        scripts: Default::default(),
        sentinel: quorate_resp::Sentinel::new("mymaster").into(),
        diagnosis: Default::default(),
        cursors: Default::default(),
        secret: 1,
        access: Default::default(),
        version: "0.1.0",
        cluster_version: quorate_proto::CLUSTER_VERSION_MAX,
        system: &FixedSystem,
        pid: 1,
        tcp_port: 7001,
    }
}

/// A session with all that it needs.
pub struct Harness {
    pub view: NodeView,
    pub session: ClientSession,
    pub requests: Vec<ClientRequest>,
    pub node_commands: Vec<NodeCommand>,
    pub wall_ms: u64,
}

impl Harness {
    pub fn new(view: NodeView, id: u32) -> Self {
        let session = ClientSession::new(id, "127.0.0.1:5555".into(), view.mode_default, 1_000);
        Harness {
            view,
            session,
            requests: Vec::new(),
            node_commands: Vec::new(),
            wall_ms: 1_700_000_000_000,
        }
    }

    /// Calls the session with a context.
    pub fn with(&mut self, call: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>)) {
        let mut context = ClientContext {
            fast_path: None,
            node: &self.view,
            wall_ms: self.wall_ms,
            requests: &mut self.requests,
            node_commands: &mut self.node_commands,
        };
        call(&mut self.session, &mut context);
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.session.receive(bytes);
        self.with(ClientSession::process);
        self.go_on();
    }

    /// Sends an inline command.
    pub fn line(&mut self, line: &str) {
        self.send(format!("{line}\r\n").as_bytes());
    }

    pub fn complete(&mut self, request: &ClientRequest, outcome: ClientOutcome) {
        self.with(|session, context| session.complete(request.id, outcome, context));
        self.go_on();
    }

    /// Lets the session go on until it needs something from outside.
    pub fn go_on(&mut self) {
        loop {
            if let Some(pending_action) = self.session.pending_actions().pop() {
                self.run_pending_action(pending_action);
            } else if self.session.paused() || self.session.release_ahead(usize::MAX) {
                self.with(ClientSession::process);
            } else {
                return;
            }
        }
    }

    fn run_pending_action(&mut self, pending_action: PendingAction) {
        match pending_action {
            PendingAction::Login {
                id, user, password, ..
            } => {
                self.with(|session, context| {
                    session.complete_login(id, Some(quick_hash(&user, password)), context)
                });
            }
            PendingAction::Change { id, mut change, .. } => {
                change
                    .rules_mut()
                    .into_iter()
                    .for_each(|rules| rules.hash(quick_hash));
                let before = self.view.access.users.clone();
                let changed = before.changed(&change, id.0, self.wall_ms).map(|mut table| {
                    table.date_rules(&before, self.wall_ms);
                    self.view.access.users = before.decode_next(&table.encode()).unwrap().into();
                    before.users().len().saturating_sub(table.users().len())
                });
                self.session.users_changed(&self.view.access);
                self.with(|session, context| {
                    session.complete_change(id, changed.map_err(|error| error.to_string()), context)
                });
            }
            PendingAction::Log { id, .. } => {
                self.session.complete_pending_action(id, |writer| writer.array(0));
                self.with(ClientSession::process);
            }
            PendingAction::Clients { id, query, .. } => self.with(|session, context| {
                let line = session.answer(&query, context);
                session.complete_clients(id, &query, &line.unwrap_or_default(), context);
            }),
            PendingAction::Totals { id } => {
                self.with(|session, context| session.complete_totals(id, Default::default(), context))
            }
            PendingAction::Audience { id, args } => {
                self.session.complete_pending_action(id, |writer| {
                    quorate_resp::describe_audience(&Default::default(), &args, writer)
                });
                self.with(ClientSession::process);
            }
            PendingAction::KeyEvents { id, events } => {
                self.view.key_events = events;
                self.run_pending_action(PendingAction::Confirm { id });
            }
            PendingAction::Confirm { id }
            | PendingAction::Tracking(TrackingPendingAction::Begin { id, .. }) => {
                self.with(|session, context| session.complete(id, ClientOutcome::Done(Answer::Ok), context));
            }
            PendingAction::Tracking(_) => {}
            PendingAction::Refused { .. } | PendingAction::ResetLog | PendingAction::Subscription { .. } => {}
        }
    }

    /// Takes over the users that another session has changed.
    pub fn follow(&mut self, other: &Harness) {
        self.view.access = other.view.access.clone();
        self.session.users_changed(&self.view.access);
        self.send(b"");
    }

    /// Takes the requests that the session has made.
    pub fn take(&mut self) -> Vec<ClientRequest> {
        std::mem::take(&mut self.requests)
    }

    /// Takes the replies that are ready to be sent.
    pub fn output(&mut self) -> String {
        String::from_utf8_lossy(&self.session.output().split()).into_owned()
    }

    /// Answers requests in order until none is left.
    pub fn settle(&mut self, store: &mut FakeStore) {
        let mut queue = VecDeque::from(self.take());
        while let Some(request) = queue.pop_front() {
            let answer = store.answer(&request, self.wall_ms);
            self.complete(&request, ClientOutcome::Done(answer));
            queue.extend(self.take());
        }
    }

    /// The reply to one inline command.
    pub fn ask(&mut self, store: &mut FakeStore, line: &str) -> String {
        self.line(line);
        self.settle(store);
        self.output()
    }
}

fn quick_hash(user: &[u8], password: Digest) -> SlowHash {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((user, password));
    SlowHash(hash.to_le_bytes().repeat(4).try_into().unwrap())
}

/// Xorshift: the same numbers for the same seed.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % bound as u64) as usize
    }
}

#[derive(Debug)]
struct FixedSystem;

impl System for FixedSystem {
    fn cpu_times(&self) -> (CpuTimes, CpuTimes) {
        Default::default()
    }

    fn peak_memory_bytes(&self) -> u64 {
        1 << 20
    }

    fn total_memory_bytes(&self) -> u64 {
        1 << 30
    }

    fn random_digits(&self, count: usize) -> Option<String> {
        Some("7".repeat(count))
    }
}
