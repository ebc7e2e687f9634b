//! What a server does for its connections: it makes requests of their commands, and keeps those that block (rules W).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{ForwardBody, Run, Session, UnknownReason, Wait};
use quorate_store::kv::scripts::{ScriptCall, ScriptMode};
use quorate_store::kv::{self, DATABASES_SLOT};
use quorate_store::{
    Blocked, BlockedStep, ClientOutcome, ClientRequest, Input, ReadFrom, RequestId, RouteMode, Target,
};

use crate::cluster::{Cluster, Ticket, WALL_START_MS};
use crate::violation::Violation;

/// These requests are counted from here, and so are their streams.
pub(crate) const FIRST: u64 = 1 << 61;

/// A command or a transaction, as it reaches a node.
#[derive(Clone, Debug)]
pub struct Commands {
    /// The connection. Its commands take effect in order.
    pub connection: u64,
    /// The selected database.
    pub database: u8,
    /// The commands. In database 0 the first key decides where they go.
    pub run: Run,
    /// Their identity under ONCE.
    pub session: Option<Session>,
    /// Milliseconds that a request may take, unless it waits.
    pub timeout_ms: u32,
}

impl Commands {
    /// The command that stands for EVAL.
    #[must_use]
    pub fn eval(source: &str, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
        let call = ScriptCall {
            caller: &Bytes::new(),
            source: Some(&Bytes::copy_from_slice(source.as_bytes())),
            mode: ScriptMode::Run,
            function: None,
            digest: &quorate_script::digest(source.as_bytes()),
            keys,
            args,
        };
        call.command()
    }

    fn slot(&self) -> u16 {
        let key = self.run.keys.first().filter(|_| self.database == 0);
        key.map_or(DATABASES_SLOT, |key| kv::slot_of(key))
    }

    /// Milliseconds for which it blocks, 0 for ever.
    pub(super) fn blocks_ms(&self) -> Option<u64> {
        let command = self.run.commands.first().filter(|_| !self.run.is_transaction);
        Blocked::timeout_ms(command?)
    }

    fn writes(&self) -> bool {
        let writes = |args: &Vec<Bytes>| {
            ScriptCall::of(args).is_some() || kv::commands::find(&args[0]).is_some_and(|spec| spec.writes)
        };
        self.run.commands.iter().any(writes)
    }
}

struct Open {
    node: usize,
    commands: Commands,
    blocked: Option<Blocked>,
    is_hung_up: bool,
}

/// A request that a node has not answered.
struct Pending {
    node: usize,
    /// None: nobody waits for the answer.
    ticket: Option<Ticket>,
    timeout_ms: u32,
    /// By the node's clock, once it took the request.
    deadline_us: Option<u64>,
}

/// The connections of all nodes.
#[derive(Default)]
pub(crate) struct Connections {
    open: BTreeMap<Ticket, Open>,
    /// By ticket.
    outcomes: Vec<Option<ClientOutcome>>,
    pending: BTreeMap<RequestId, Pending>,
    requests: u64,
    /// The commands that have ended, until their clients have been told.
    pub(super) ended: Vec<Ticket>,
}

/// What a client knows whose connection is gone.
const CUT: ClientOutcome = ClientOutcome::Unknown(UnknownReason::ConnectionLost);

fn mono_us(cluster: &Cluster, node: usize) -> u64 {
    cluster.nodes[node].clock.times(cluster.sim.now_us).mono_us
}

impl Connections {
    pub(crate) fn outcome(&self, ticket: Ticket) -> Option<&ClientOutcome> {
        self.outcomes[ticket.0].as_ref()
    }

    /// The commands that are blocked, on one node or on all.
    pub(super) fn blocked(&self, on: Option<usize>) -> Vec<Ticket> {
        let is_there = |open: &Open| open.blocked.is_some() && on.is_none_or(|node| node == open.node);
        let found = self.open.iter().filter(|(_, open)| is_there(open));
        found.map(|(ticket, _)| *ticket).collect()
    }

    /// Commands reach a node.
    pub(crate) fn send(&mut self, cluster: &mut Cluster, node: usize, commands: Commands) -> Ticket {
        let ticket = Ticket(self.outcomes.len());
        self.outcomes.push(None);
        let (blocked, step) = match commands.blocks_ms() {
            Some(timeout_ms) => {
                let wait = Wait {
                    database: commands.database,
                    run: commands.run.clone(),
                    // True time, so that the order of the line is known whatever the clocks do.
                    since_ms: WALL_START_MS as u64 + cluster.sim.now_us / 1000,
                    session: commands.session,
                };
                let (blocked, step) =
                    Blocked::begin(wait, commands.slot(), timeout_ms, mono_us(cluster, node));
                (Some(blocked), step)
            }
            None => {
                let step = BlockedStep::Ask {
                    body: commands
                        .run
                        .clone()
                        .into_body(commands.database, commands.writes()),
                    session: commands.session.filter(|_| commands.writes()),
                    timeout_ms: None,
                };
                (None, step)
            }
        };
        let open = Open {
            node,
            commands,
            blocked,
            is_hung_up: false,
        };
        self.open.insert(ticket, open);
        if cluster.nodes[node].is_up() {
            self.take_step(cluster, ticket, step);
        } else {
            self.end(ticket, CUT);
        }
        ticket
    }

    fn take_step(&mut self, cluster: &mut Cluster, ticket: Ticket, step: BlockedStep) {
        let Some(open) = self.open.get(&ticket) else {
            return;
        };
        match step {
            BlockedStep::End { outcome, .. } => self.end(ticket, outcome),
            // W2
            BlockedStep::Ask { .. } if open.is_hung_up => self.desert(cluster, ticket),
            BlockedStep::Ask {
                body,
                session,
                timeout_ms,
            } => {
                let timeout_ms = timeout_ms.unwrap_or(open.commands.timeout_ms);
                let id = self.ask(cluster, ticket, body, session, timeout_ms);
                self.pending
                    .entry(id)
                    .and_modify(|pending| pending.ticket = Some(ticket));
            }
        }
    }

    fn ask(
        &mut self,
        cluster: &mut Cluster,
        ticket: Ticket,
        body: ForwardBody,
        session: Option<Session>,
        timeout_ms: u32,
    ) -> RequestId {
        let Open { node, commands, .. } = &self.open[&ticket];
        self.requests += 1;
        let id = RequestId(FIRST + self.requests);
        cluster.sim.record(&[50, *node as u64, id.0], || {
            let connection = commands.connection;
            format!(
                "connection {connection} asks n{}, request {}: {body:?} {session:?}",
                node + 1,
                id.0
            )
        });
        let request = ClientRequest {
            id,
            stream: FIRST + commands.connection,
            target: Target::Slot(commands.slot()),
            body,
            session,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms,
        };
        let pending = Pending {
            node: *node,
            ticket: None,
            timeout_ms,
            deadline_us: None,
        };
        self.pending.insert(id, pending);
        cluster.input(*node, Input::Client(request));
        id
    }

    /// CLIENT UNBLOCK: a wait ends as if its time were over.
    pub(crate) fn unblock(&mut self, cluster: &mut Cluster, ticket: Ticket) {
        if let Some(open) = self.open.get_mut(&ticket)
            && let Some(blocked) = open.blocked.as_mut().filter(|blocked| !blocked.is_taking())
        {
            let (body, timeout_ms) = (blocked.leave(), open.commands.timeout_ms);
            self.ask(cluster, ticket, body, None, timeout_ms);
        }
    }

    /// A client's connection is gone, and its node does not notice: it goes on with the command.
    pub(crate) fn vanish(&mut self, ticket: Ticket) {
        self.tell(ticket, CUT);
    }

    /// A client's connection is gone, and its node knows.
    pub(crate) fn hang_up(&mut self, cluster: &mut Cluster, ticket: Ticket) {
        self.tell(ticket, CUT);
        if let Some(open) = self.open.get_mut(&ticket) {
            open.is_hung_up = true;
            if open.blocked.as_ref().is_some_and(|blocked| !blocked.is_taking()) {
                self.desert(cluster, ticket);
            }
        }
    }

    fn desert(&mut self, cluster: &mut Cluster, ticket: Ticket) {
        self.unblock(cluster, ticket);
        self.end(ticket, CUT);
    }

    fn end(&mut self, ticket: Ticket, outcome: ClientOutcome) {
        self.open.remove(&ticket);
        self.tell(ticket, outcome);
    }

    fn tell(&mut self, ticket: Ticket, outcome: ClientOutcome) {
        if self.outcomes[ticket.0].is_none() {
            self.outcomes[ticket.0] = Some(outcome);
            self.ended.push(ticket);
        }
    }

    /// A node takes a request now, by its own clock.
    pub(crate) fn taken(&mut self, id: RequestId, mono_us: u64) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.deadline_us = Some(mono_us + u64::from(pending.timeout_ms) * 1000);
        }
    }

    /// A tick passed on a node: whatever was due a tick before must have been answered.
    pub(crate) fn ticked(&self, node: usize, mono_us: u64, tick_us: u64) -> Result<(), Violation> {
        let hangs = |pending: &Pending| {
            pending.node == node && pending.deadline_us.is_some_and(|due| due + tick_us < mono_us)
        };
        self.pending
            .iter()
            .find(|(_, pending)| hangs(pending))
            .map_or(Ok(()), |(id, _)| {
                let detail = format!("node {} has not answered request {}", node + 1, id.0);
                Err(Violation::new(
                    "every request is answered by its deadline",
                    detail,
                ))
            })
    }

    /// A node answers a request.
    pub(super) fn answered(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let Some(Pending { ticket, .. }) = self.pending.remove(&id).filter(|pending| pending.node == node)
        else {
            let detail = format!("node {} answers request {} again", node + 1, id.0);
            return Err(Violation::new("every request is answered once", detail));
        };
        let Some((ticket, open)) = ticket.and_then(|ticket| Some((ticket, self.open.get_mut(&ticket)?)))
        else {
            return Ok(());
        };
        match &mut open.blocked {
            Some(blocked) => {
                let step = blocked.take(outcome.clone(), mono_us(cluster, node));
                self.take_step(cluster, ticket, step);
            }
            None => self.end(ticket, outcome.clone()),
        }
        Ok(())
    }

    /// A node died, and its connections with it.
    pub(super) fn lost(&mut self, node: usize) {
        self.pending.retain(|_, pending| pending.node != node);
        let lost = self.open.iter().filter(|(_, open)| open.node == node);
        for ticket in lost.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.end(ticket, CUT);
        }
    }
}
