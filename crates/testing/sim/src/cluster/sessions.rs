//! The server side of client connections. Each has a production [`ClientSession`], which runs within its worker's
//! event-loop turn and may call the store's fast path, as in the server's reactor. Only the socket is simulated.

use std::collections::{BTreeMap, VecDeque};

use quorate_client_core::resp::decode;
use quorate_proto::{ClientsQuery, ForwardBody, KeySpace, Op, Query, Traffic};
use quorate_redis_shard::{Delivery, Notice, RedisInput, RedisStore as _};
use quorate_resp::system::{CpuTimes, System};
use quorate_resp::{
    ClientContext, ClientLimits, ClientSession, Message, NodeView, Numbering, Sentinel, StoreInfo,
};
use quorate_storage::{Identity, StoreId};
use quorate_store::{
    ClientOutcome, ClientRequest, Deferred, FastPath, RequestId, RouteMode, ShardRoute, Store, Times,
};

use super::gathered::{self, Tags};
use super::listeners::{Listeners, Push};
use super::turn::{Connection, Stop, Turn};

/// Calls of [`ClientSession::process`] in a row after which a session counts as stuck in a loop.
const CALLS_MAX: usize = 100_000;

/// What a session needs of its worker.
pub(super) trait Driver: FastPath + 'static {
    fn store(&mut self) -> &mut Store;
    /// Hands a request to the store. A read whose answer exceeds `room` bytes is deferred (backpressure).
    fn submit(&mut self, times: Times, request: ClientRequest, room: Option<u32>) -> Result<(), Stop>;
    /// Announces that a session waits for an outcome with this id, although it has submitted no such request.
    fn expect_outcome(&mut self, times: Times, id: RequestId, timeout_ms: u32);
}

/// What the client of a connection works with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientKind {
    /// Requests and their outcomes, whose writes the checkers look for in the logs.
    Requests,
    /// Commands, and decoded replies of RESP2.
    Replies,
    /// Commands, and the bytes that the server sends.
    Bytes,
}

/// What a client does to its connection.
#[derive(Debug)]
pub(super) enum Arrival {
    Open(RouteMode, ClientKind),
    /// Whole commands, and the settings under which they run.
    Bytes(Vec<u8>, ClientLimits),
    HangUp,
    /// Another client has sent `CLIENT UNBLOCK` for this connection.
    Unblock,
}

struct Open {
    session: ClientSession,
    kind: ClientKind,
    tags: Tags,
    limits: ClientLimits,
    /// The beginning of a reply that the session writes in slices.
    partial: Vec<u8>,
    is_hung_up: bool,
}

/// The client connections of one worker.
#[derive(Default)]
pub(super) struct Sessions {
    pub(super) arrivals: VecDeque<(Connection, Arrival)>,
    open: BTreeMap<Connection, Open>,
    listeners: Listeners,
    /// `None` only in the placeholder that a worker holds while its sessions run.
    view: Option<Box<NodeView>>,
    routes_version: Option<u64>,
    is_stopping: bool,
}

impl Sessions {
    /// `machines` is the number of stores that the cluster may ever have, and `secret` differs for each process.
    pub(super) fn new(identity: Identity, machines: u64, secret: u64) -> Self {
        Self {
            view: Some(Box::new(view_of(identity, machines, secret))),
            ..Self::default()
        }
    }

    /// The commands that were sampled since the last call. The first worker's stand for those of the whole node.
    pub(super) fn take_traffic(&self) -> Traffic {
        self.view
            .as_ref()
            .map(|view| view.diagnosis.take_traffic())
            .unwrap_or_default()
    }

    /// Runs what clients have sent since the last turn.
    pub(super) fn take_arrivals(
        &mut self,
        driver: &mut impl Driver,
        times: Times,
        turn: &mut Turn,
    ) -> Result<(), Stop> {
        while let Some((connection, arrival)) = self.arrivals.pop_front() {
            if let Arrival::Open(mode, kind) = arrival {
                self.accept(connection, mode, kind, times);
            }
            let Some(open) = self.open.get_mut(&connection) else {
                continue;
            };
            match &arrival {
                Arrival::Bytes(bytes, limits) => {
                    open.limits = *limits;
                    open.session.receive(bytes);
                    // As with a real socket, one read returns everything that has arrived.
                    if matches!(self.arrivals.front(), Some((next, Arrival::Bytes(..))) if *next == connection)
                    {
                        continue;
                    }
                }
                Arrival::HangUp => {
                    open.is_hung_up = true;
                    open.session.hang_up();
                }
                Arrival::Open(..) | Arrival::Unblock => {}
            }
            self.run(driver, connection, times, turn, |session, context| {
                if matches!(arrival, Arrival::Unblock) {
                    let query = ClientsQuery::Unblock {
                        client: connection.0.into(),
                        with_error: false,
                    };
                    session.answer(&query, context);
                }
                session.process(context);
            })?;
        }
        Ok(())
    }

    fn accept(&mut self, connection: Connection, mode: RouteMode, kind: ClientKind, times: Times) {
        let mut session = ClientSession::new(connection.0, String::new(), mode, times.wall_ms)
            .with_number(connection.0.into());
        if self.is_stopping {
            session.hang_up();
        }
        let open = Open {
            session,
            kind,
            tags: Tags::default(),
            limits: ClientLimits::default(),
            partial: Vec::new(),
            is_hung_up: false,
        };
        self.open.insert(connection, open);
    }

    /// Begins the node's shutdown, which closes the connections of blocked clients.
    pub(super) fn stop(
        &mut self,
        driver: &mut impl Driver,
        times: Times,
        turn: &mut Turn,
    ) -> Result<(), Stop> {
        self.is_stopping = true;
        for connection in Vec::from_iter(self.open.keys().copied()) {
            self.run(driver, connection, times, turn, |session, context| {
                session.hang_up();
                session.process(context);
            })?;
        }
        Ok(())
    }

    /// Delivers the outcome of a request to its session.
    pub(super) fn complete(
        &mut self,
        driver: &mut impl Driver,
        times: Times,
        turn: &mut Turn,
        (connection, id): (Connection, RequestId),
        outcome: ClientOutcome,
    ) -> Result<(), Stop> {
        let Some(open) = self.open.get_mut(&connection) else {
            return Ok(());
        };
        let outcome = open.tags.remove(id, outcome);
        self.run(driver, connection, times, turn, |session, context| {
            session.complete(id, outcome, context)
        })
    }

    /// Pushes invalidations and messages to their clients. Notices go first, so that no subscriber gets a message that
    /// follows a gap.
    pub(super) fn deliver(
        &mut self,
        driver: &mut impl Driver,
        times: Times,
        turn: &mut Turn,
        (notices, published): (&[Notice], &[Delivery]),
    ) -> Result<(), Stop> {
        if self.listeners.is_empty() {
            return Ok(());
        }
        let (events, mut pushes) = (driver.store().key_events(), Vec::new());
        for notice in notices {
            self.listeners.notify(notice, &mut pushes);
        }
        for entry in published {
            self.listeners.publish(entry, events, &mut pushes);
        }
        for (connection, push) in pushes {
            let mut stays_open = true;
            self.run(driver, connection, times, turn, |session, context| {
                stays_open = match &push {
                    Push::Message {
                        topic,
                        channel,
                        payload,
                        until_ms,
                    } => session.deliver(Message {
                        topic,
                        channel,
                        payload,
                        until_ms: *until_ms,
                    }),
                    Push::Invalidation(key) => {
                        session.invalidate(key.as_ref().map(std::slice::from_ref), &context.node.access)
                    }
                    Push::Disconnection => false,
                };
            })?;
            if !stays_open && self.open.remove(&connection).is_some() {
                turn.closed.push(connection);
            }
        }
        Ok(())
    }

    /// Hands a deferred read to its session, which decides when to resume it. A read without a session is resumed at
    /// once.
    pub(super) fn defer(
        &mut self,
        driver: &mut impl Driver,
        times: Times,
        turn: &mut Turn,
        read: Deferred,
    ) -> Result<(), Stop> {
        let Some(connection) = Connection::of(read.id).filter(|of| self.open.contains_key(of)) else {
            driver.store().resume(read, u32::MAX);
            return Ok(());
        };
        turn.coverage.deferred_reads += 1;
        self.run(driver, connection, times, turn, |session, _| session.defer(read))
    }

    /// Calls `work` on a session, then runs the session until it waits for the store or the client.
    fn run(
        &mut self,
        driver: &mut impl Driver,
        connection: Connection,
        times: Times,
        turn: &mut Turn,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) -> Result<(), Stop> {
        let (Some(open), Some(view)) = (self.open.get_mut(&connection), self.view.as_deref_mut()) else {
            return Ok(());
        };
        let store = driver.store();
        if self.routes_version.replace(store.routes_version()) != Some(store.routes_version()) {
            (view.routes, view.regions) = (store.routes(), store.unsplittable_routes());
            let regions = KeySpace::ALL.map(|space| store.regions(space));
            view.regions
                .extend(regions.iter().flatten().map(ShardRoute::from));
            view.scripts = store.code_cache().clone();
        }
        // Only an archiver's commands need to know which stores are connected.
        if store.copies().archive.is_some() {
            for info in &mut view.stores {
                info.up = info.id == store.id() || store.link(info.id).is_some();
            }
        }
        view.cluster_version = store.version();
        view.key_events = store.key_events();
        view.config = open.limits;
        open.session.set_time(times.mono_us);
        let mut work = Some(work);
        for _ in 0..CALLS_MAX {
            let mut requests = Vec::new();
            let mut context = ClientContext {
                fast_path: Some(&mut *driver),
                node: view,
                wall_ms: times.wall_ms,
                requests: &mut requests,
                node_commands: &mut Vec::new(),
            };
            match work.take() {
                Some(work) => work(&mut open.session, &mut context),
                None => open.session.process(&mut context),
            }
            open.send_replies(connection, turn);
            while let Some((read, bytes_max)) = open.session.resume() {
                driver.store().resume(read, bytes_max);
            }
            for request in requests {
                open.submit(driver, connection, times, turn, request)?;
            }
            let session = &mut open.session;
            let actions = session.pending_actions().drain(..);
            for input in actions.flat_map(|action| self.listeners.act(connection, action)) {
                if let Some(&RedisInput::Confirm(id)) = RedisInput::of(&input) {
                    driver.expect_outcome(times, id, open.limits.request_timeout_ms);
                }
                driver.store().handle(times, input)?;
            }
            if session.paused()
                || session.release_ahead(usize::MAX)
                || session.has_work() && session.can_run()
            {
                continue;
            }
            if session.closing() || open.is_hung_up && session.has_answered() {
                self.open.remove(&connection);
                turn.closed.push(connection);
            }
            return Ok(());
        }
        Err(Stop::Broken(format!(
            "the session of {connection:?} does not come to an end"
        )))
    }
}

impl Open {
    fn submit(
        &mut self,
        driver: &mut impl Driver,
        connection: Connection,
        times: Times,
        turn: &mut Turn,
        mut request: ClientRequest,
    ) -> Result<(), Stop> {
        if self.kind == ClientKind::Requests {
            if gathered::is_across_slots(&request.body) {
                driver.expect_outcome(times, request.id, request.timeout_ms);
                driver
                    .store()
                    .effects()
                    .replies
                    .push((request.id, gathered::REFUSED));
                return Ok(());
            }
            let tagged = self.tags.add(&mut request);
            turn.pipelines
                .extend(tagged.map(|(tag, run)| (connection, tag, run)));
        }
        let is_read = matches!(request.body, ForwardBody::Read(_));
        let room = is_read
            .then(|| self.session.answer_limit_for(request.id))
            .flatten();
        note_request(connection, &request, turn);
        driver.submit(times, request, room)
    }

    /// Decodes the session's output. The simulated client reads it at once.
    fn send_replies(&mut self, connection: Connection, turn: &mut Turn) {
        self.partial.extend_from_slice(&self.session.output().split());
        if self.kind == ClientKind::Bytes {
            return turn.output.push((connection, std::mem::take(&mut self.partial)));
        }
        let mut at = 0;
        while let Some((reply, length)) =
            decode(&self.partial[at..]).unwrap_or_else(|error| panic!("{error}"))
        {
            at += length;
            turn.received.push((connection, reply));
        }
        turn.reply_bytes += at as u64;
        self.partial.drain(..at);
    }
}

/// Counts a session's request, and keeps the commands of a write, by which it is found in the log later.
fn note_request(connection: Connection, request: &ClientRequest, turn: &mut Turn) {
    turn.coverage.session_requests += 1;
    match &request.body {
        body if gathered::is_across_slots(body) => turn.coverage.gathered_across_slots += 1,
        ForwardBody::Write(op) if op.commands().is_some_and(|(_, run)| gathered::is_gathered(run)) => {
            turn.coverage.gathered_in_slot += 1;
        }
        ForwardBody::Write(Op::Run(run)) => turn.runs.push((connection, (**run).clone())),
        ForwardBody::Write(Op::RunIn(run_in)) => {
            turn.coverage.writes_in_databases += 1;
            turn.runs.push((connection, run_in.run.clone()));
        }
        ForwardBody::Read(Query::Wait(_)) => turn.coverage.waits += 1,
        _ => {}
    }
}

fn view_of(identity: Identity, machines: u64, secret: u64) -> NodeView {
    // The port in a redirect is the id of the store.
    let store_info = |id: u64| StoreInfo {
        id: StoreId(id),
        client_host: format!("n{id}"),
        client_port: id as u16,
        peer_port: 0,
        http_port: 0,
        up: true,
        is_relayed: false,
    };
    NodeView {
        store: identity.store,
        cluster: identity.cluster,
        mode_default: RouteMode::Proxy,
        numbering: Numbering::CLUSTER,
        routes: Vec::new(),
        regions: Vec::new(),
        leaders: Default::default(),
        answers_cluster_probes: true,
        pause: None,
        stores: (1..=machines).map(store_info).collect(),
        disks: Default::default(),
        stats: Default::default(),
        config: ClientLimits::default(),
        settings: Default::default(),
        access: Default::default(),
        key_events: Default::default(),
        scripts: Default::default(),
        sentinel: Sentinel::new("").into(),
        diagnosis: Default::default(),
        secret: identity.incarnation.0 ^ u128::from(secret),
        version: "",
        cluster_version: 0,
        system: &NoSystem,
        pid: 0,
        tcp_port: 0,
    }
}

#[derive(Debug)]
struct NoSystem;

impl System for NoSystem {
    fn cpu_times(&self) -> (CpuTimes, CpuTimes) {
        Default::default()
    }

    fn peak_memory_bytes(&self) -> u64 {
        0
    }

    fn total_memory_bytes(&self) -> u64 {
        0
    }

    fn random_digits(&self, _count: usize) -> Option<String> {
        None
    }
}
