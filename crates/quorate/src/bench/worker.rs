//! One thread of the load generator, with many clients.
//!
//! A client sends its next batch of commands when the last reply to the previous batch has arrived. One event loop
//! serves all clients of the thread, so a command costs little more than its system calls: a few microseconds without
//! pipelining.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mio::{Events, Poll, Token};
use quorate_linearizability::History;
use quorate_random::SplitMix64;
use quorate_request::{Numbers, session_id};
use quorate_resolver::{Lookup, SLOW};

use super::conn::{Conn, Op};
use super::history::Recorder;
use super::plan::{Kind, Phase, Plan, Work, digits};
use super::stats::Stats;
use super::types::{Operands, Type};
use crate::client::resp::{self, Reply};
use crate::client::slots::{SlotMap, parse_moved};

/// How long a client pauses after an error, so that it does not flood a server that has problems.
const BACKOFF: Duration = Duration::from_millis(5);
/// How often timeouts are checked.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A client, its connections and its current batch.
struct Client {
    rng: SplitMix64,
    /// For each node, an index into the worker's connections.
    conns: Vec<Option<usize>>,
    /// The number of replies that are missing.
    outstanding: usize,
    /// Operations to repeat in the next batch.
    again: Vec<Op>,
    /// Whether an operation of the current batch failed.
    failed: bool,
    /// The endpoint for keys whose node is not known.
    home: usize,
    /// Used for exactly-once writes (ONCE).
    session: Session,
}

/// A client's session. It has one batch under way.
struct Session {
    id: String,
    numbers: Numbers,
}

impl Session {
    fn open(rng: &mut SplitMix64) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let random = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
        let id = session_id(since.as_millis() as u64, random);
        Self {
            id: format!("{id:032x}"),
            numbers: Numbers::default(),
        }
    }

    /// Encodes a write under the next number.
    fn encode(&mut self, out: &mut Vec<u8>, words: &[&[u8]]) {
        let seq = self.numbers.begin();
        let (seq, lowest) = (seq.to_string(), self.numbers.lowest(seq).to_string());
        let once = [
            b"ONCE",
            self.id.as_bytes(),
            seq.as_bytes(),
            b"ACK",
            lowest.as_bytes(),
        ];
        resp::encode(out, &[&once[..], words].concat());
    }
}

pub(super) struct Worker {
    plan: Arc<Plan>,
    poll: Poll,
    clients: Vec<Client>,
    conns: Vec<Option<Box<Conn>>>,
    free: Vec<usize>,
    map: SlotMap,
    /// The resolved address of each node.
    resolved: Vec<Option<SocketAddr>>,
    /// Clients that pause after an error, with the time when the pause ends. All pauses are equally long, so the list
    /// is in order.
    paused: VecDeque<(Instant, usize)>,
    /// The number of clients that still have operations in this phase.
    active: usize,
    value: Vec<u8>,
    stats: Stats,
    recorder: Option<Recorder>,
}

impl Worker {
    /// Creates the worker for the clients `thread`, `thread + threads`, …. `map` begins with the endpoints, in order.
    pub(super) fn new(plan: Arc<Plan>, thread: usize, map: SlotMap) -> io::Result<Self> {
        // The sessions of two runs must differ, even with the same seed.
        let random_seed = RandomState::new().hash_one(thread);
        let clients = (thread..plan.clients)
            .step_by(plan.threads)
            .map(|id| Client {
                rng: SplitMix64::new(plan.seed ^ (id as u64 + 1).wrapping_mul(0xD6E8_FEB8_6659_FD93)),
                session: Session::open(&mut SplitMix64::new(random_seed.wrapping_add(id as u64))),
                conns: Vec::new(),
                outstanding: 0,
                again: Vec::new(),
                failed: false,
                home: id % plan.endpoints.len(),
            })
            .collect();
        let value = vec![0; plan.value_size];
        let recorder = plan.history.map(|_| Recorder::new(plan.epoch));
        Ok(Self {
            plan,
            poll: Poll::new()?,
            clients,
            conns: Vec::new(),
            free: Vec::new(),
            map,
            resolved: Vec::new(),
            paused: VecDeque::new(),
            active: 0,
            value,
            stats: Stats::new(),
            recorder,
        })
    }

    /// Runs all phases. Returns the counts of the measured phase, and the history of all phases.
    pub(super) fn run(mut self) -> (Stats, Option<History>) {
        let plan = self.plan.clone();
        self.connect_to_leaders();
        for phase in &plan.phases {
            plan.gate.wait();
            self.phase(phase);
        }
        (self.stats, self.recorder.map(Recorder::finish))
    }

    /// Opens all connections before the load starts. A handshake or login blocks the whole thread, which would
    /// otherwise count as latency for all its clients.
    fn connect_to_leaders(&mut self) {
        if self.map.node_of(&self.plan.key(0)).is_none() {
            return;
        }
        for node in 0..self.map.addrs().len() {
            // A failure comes again, and is counted, when a command needs the node.
            let _ = (0..self.clients.len()).try_for_each(|client| self.connection(client, node).map(drop));
        }
    }

    fn phase(&mut self, phase: &Phase) {
        self.active = self.clients.len();
        let begin = phase.begin();
        for client in 0..self.clients.len() {
            self.next_batch(phase, client, begin);
        }
        let mut events = Events::with_capacity(1024);
        let mut check_at = begin + TIMEOUT_CHECK_INTERVAL;
        while self.active > 0 {
            let wake = self.paused.front().map_or(check_at, |(at, _)| check_at.min(*at));
            if let Err(error) = self
                .poll
                .poll(&mut events, Some(wake.saturating_duration_since(Instant::now())))
            {
                if error.kind() != io::ErrorKind::Interrupted {
                    self.stats.error(&format!("waiting for events: {error}"), 1);
                    std::thread::sleep(BACKOFF);
                }
                continue;
            }
            for event in &events {
                self.serve(phase, event.token().0, event.is_writable());
            }
            let now = Instant::now();
            while let Some(&(_, client)) = self.paused.front().filter(|(at, _)| *at <= now) {
                self.paused.pop_front();
                self.next_batch(phase, client, now);
            }
            if now >= check_at {
                check_at = now + TIMEOUT_CHECK_INTERVAL;
                self.check_timeouts(phase, now);
            }
        }
    }

    /// Handles an event of a connection.
    fn serve(&mut self, phase: &Phase, index: usize, writable: bool) {
        let Some(mut conn) = self.conns.get_mut(index).and_then(Option::take) else {
            return; // closed by an earlier event of the same round
        };
        let client = conn.client;
        // A connection can have events while its client has no batch under way, because it is idle or pauses.
        let waiting = self.clients[client].outstanding > 0;
        match self.exchange(phase, &mut conn, writable) {
            Ok(()) => self.conns[index] = Some(conn),
            Err(error) => self.lost(phase, index, *conn, &error),
        }
        if waiting && self.clients[client].outstanding == 0 {
            self.batch_done(phase, client);
        }
    }

    fn exchange(&mut self, phase: &Phase, conn: &mut Conn, writable: bool) -> io::Result<()> {
        if writable {
            conn.flush()?;
        }
        loop {
            let more = conn.read()?;
            let now = Instant::now();
            while let Some((op, reply)) = conn.next_reply()? {
                self.answered(phase, conn, op, reply, now);
            }
            if !more {
                return Ok(());
            }
        }
    }

    fn answered(&mut self, phase: &Phase, conn: &Conn, op: Op, reply: Reply, now: Instant) {
        let client = &mut self.clients[conn.client];
        client.outstanding -= 1;
        let counts = phase.measured && phase.deadline().is_none_or(|end| now <= end);
        if let Reply::Error(error) = &reply
            && let Some((slot, addr)) = parse_moved(error)
        {
            self.stats.redirects += u64::from(counts);
            let from = self.map.addrs()[conn.node].clone();
            self.map.moved(slot, addr, &from);
            client.again.push(op);
            return;
        }
        if let (Some(recorder), Some(id)) = (&mut self.recorder, op.recorded) {
            recorder.ended(id, &reply, now);
        }
        if let Reply::Error(error) = &reply {
            client.failed = true;
            if counts {
                self.stats.error(error, 1);
            }
            if phase.work == Work::Fill {
                client.again.push(op);
            }
            return;
        }
        phase.done.fetch_add(1, Ordering::Relaxed);
        if counts {
            let ns = now.saturating_duration_since(op.start).as_nanos() as u64;
            self.stats.latency_ns.saturating_record(ns.max(1));
            match op.kind {
                Kind::Read => {
                    self.stats.reads += 1;
                    self.stats.misses += u64::from(reply == Reply::Nil);
                }
                Kind::Write => self.stats.writes += 1,
                Kind::Ping => {}
            }
        }
    }

    /// All replies to a client's batch have come.
    fn batch_done(&mut self, phase: &Phase, client: usize) {
        let now = Instant::now();
        if std::mem::take(&mut self.clients[client].failed) {
            self.paused.push_back((now + BACKOFF, client));
        } else {
            self.next_batch(phase, client, now);
        }
    }

    fn next_batch(&mut self, phase: &Phase, client: usize, now: Instant) {
        let mut touched: Vec<usize> = Vec::new();
        self.clients[client].session.numbers.end_all();
        let batch = if phase.work == Work::Connect {
            1
        } else {
            self.plan.pipeline
        };
        let mut sent = 0;
        while sent < batch {
            let Some(op) = self.next_op(phase, client, now) else {
                break;
            };
            let node = match op.kind {
                Kind::Ping => self.clients[client].home,
                Kind::Read | Kind::Write => self
                    .map
                    .node_of(&self.plan.key(op.place))
                    .unwrap_or(self.clients[client].home),
            };
            sent += 1;
            self.clients[client].outstanding += 1;
            match self.connection(client, node) {
                Ok(index) => {
                    self.encode(phase.work, index, client, op, now);
                    if !touched.contains(&index) {
                        touched.push(index);
                    }
                }
                Err(error) => {
                    self.clients[client].outstanding -= 1;
                    self.fail(phase, client, node, &error, &[op]);
                }
            }
        }
        for index in touched {
            if let Some(mut conn) = self.conns[index].take() {
                match conn.flush() {
                    Ok(()) => self.conns[index] = Some(conn),
                    Err(error) => self.lost(phase, index, *conn, &error),
                }
            }
        }
        if self.clients[client].outstanding > 0 {
            return;
        }
        if sent == 0 {
            self.active -= 1;
        } else {
            self.batch_done_after_failure(client, now);
        }
    }

    /// No command of the batch could be sent.
    fn batch_done_after_failure(&mut self, client: usize, now: Instant) {
        self.clients[client].failed = false;
        self.paused.push_back((now + BACKOFF, client));
    }

    fn next_op(&mut self, phase: &Phase, client: usize, now: Instant) -> Option<Op> {
        if self.plan.stop.load(Ordering::Relaxed) {
            return None;
        }
        let state = &mut self.clients[client];
        if let Some(op) = state.again.pop() {
            return Some(op);
        }
        let n = phase.take(now)?;
        let (kind, place) = match phase.work {
            Work::Connect => (Kind::Ping, 0),
            Work::Fill => (Kind::Write, n),
            Work::Mix => {
                let kind = if state.rng.unit() < self.plan.read_share {
                    Kind::Read
                } else {
                    Kind::Write
                };
                (kind, state.rng.scaled(self.plan.places))
            }
        };
        Some(Op {
            kind,
            place,
            start: now,
            recorded: None,
        })
    }

    fn encode(&mut self, work: Work, index: usize, client: usize, mut op: Op, now: Instant) {
        let Some(conn) = &mut self.conns[index] else {
            return;
        };
        let key = self.plan.key(op.place);
        match (op.kind, &mut self.recorder) {
            (Kind::Ping, _) => resp::encode(&mut conn.out, &[b"PING"]),
            (Kind::Read | Kind::Write, Some(recorder)) => {
                let rng = &mut self.clients[client].rng;
                // A command that is repeated after MOVED is still the same operation.
                let id = match op.recorded {
                    Some(id) => id,
                    None => recorder.invoke(client, (op.place, &key), op.kind, rng, op.start),
                };
                op.recorded = Some(id);
                recorder.encode(&mut conn.out, id);
            }
            (kind, None) => {
                let Client { rng, session, .. } = &mut self.clients[client];
                let key_type = self.plan.key_type;
                if kind == Kind::Write {
                    // Values that compress well would make the server look faster.
                    rng.fill(&mut self.value);
                }
                let random = if key_type == Type::String {
                    0
                } else {
                    rng.next_u64() >> 32
                };
                let operands = Operands {
                    key: &key,
                    element: &self.plan.element(op.place),
                    value: &self.value,
                    score: &digits(random),
                };
                let may_remove = work == Work::Mix && random % 2 == 1;
                if kind == Kind::Read {
                    key_type.read(&operands, |words| resp::encode(&mut conn.out, words));
                } else if self.plan.once {
                    key_type.write(&operands, may_remove, |words| {
                        session.encode(&mut conn.out, words)
                    });
                } else {
                    key_type.write(&operands, may_remove, |words| resp::encode(&mut conn.out, words));
                }
            }
        }
        conn.sent_at = now;
        conn.in_flight.push_back(op);
    }

    /// The client's connection to the node. Opens one if necessary.
    fn connection(&mut self, client: usize, node: usize) -> io::Result<usize> {
        let conns = &mut self.clients[client].conns;
        if conns.len() <= node {
            conns.resize(node + 1, None);
        }
        if let Some(index) = conns[node] {
            return Ok(index);
        }
        if self.resolved.len() <= node {
            self.resolved.resize(node + 1, None);
        }
        let addr = match self.resolved[node] {
            Some(addr) => addr,
            None => {
                // The wait stops all clients of this thread. The endpoints have resolved before the run, but a node that
                // the cluster has named may be gone.
                let is_endpoint = node < self.plan.endpoints.len();
                let limit = if is_endpoint { self.plan.timeout } else { SLOW };
                let addr = Lookup::begin(&self.map.addrs()[node]).wait(limit)?[0];
                *self.resolved[node].insert(addr)
            }
        };
        let stream = super::conn::connect(
            addr,
            &self.plan.common.at(&self.map.addrs()[node]),
            self.plan.timeout,
        )?;
        let index = self.free.pop().unwrap_or_else(|| {
            self.conns.push(None);
            self.conns.len() - 1
        });
        match Conn::open(self.poll.registry(), Token(index), stream, client, node) {
            Ok(conn) => {
                self.conns[index] = Some(Box::new(conn));
                self.clients[client].conns[node] = Some(index);
                Ok(index)
            }
            Err(error) => {
                self.free.push(index);
                Err(error)
            }
        }
    }

    /// A connection broke. The operations on it have failed.
    fn lost(&mut self, phase: &Phase, index: usize, conn: Conn, error: &io::Error) {
        let (client, node) = (conn.client, conn.node);
        self.clients[client].conns[node] = None;
        self.free.push(index);
        let ops: Vec<Op> = conn.in_flight.into_iter().collect();
        self.clients[client].outstanding -= ops.len();
        self.fail(phase, client, node, error, &ops);
    }

    fn fail(&mut self, phase: &Phase, client: usize, node: usize, error: &io::Error, ops: &[Op]) {
        let state = &mut self.clients[client];
        state.failed = true;
        if state.home == node {
            state.home = (state.home + 1) % self.plan.endpoints.len();
        }
        self.map.forget(node);
        if phase.measured {
            let text = match error.kind() {
                io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
                _ => error.to_string(),
            };
            self.stats.error(&text, ops.len() as u64);
        }
        if phase.work == Work::Fill {
            self.clients[client].again.extend_from_slice(ops);
        }
    }

    fn check_timeouts(&mut self, phase: &Phase, now: Instant) {
        for index in 0..self.conns.len() {
            let late = |conn: &mut Box<Conn>| {
                !conn.in_flight.is_empty() && now.saturating_duration_since(conn.sent_at) > self.plan.timeout
            };
            let Some(conn) = self.conns[index].take_if(late) else {
                continue;
            };
            let client = conn.client;
            let text = format!("no answer within {} ms", self.plan.timeout.as_millis());
            self.lost(
                phase,
                index,
                *conn,
                &io::Error::new(io::ErrorKind::TimedOut, text),
            );
            if self.clients[client].outstanding == 0 {
                self.batch_done(phase, client);
            }
        }
    }
}
