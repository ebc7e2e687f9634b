//! Tracks the commands that the simulator's `queues` workload (scripts, blocking commands and pub/sub) has sent, and
//! their outcomes. Scripted tests use it too. A [`Ticket`] is an index into this table.

use bytes::Bytes;
use quorate_model_redis::scripts::{ScriptCall, ScriptMode};
use quorate_model_redis::{self as kv, DATABASES_SLOT};
use quorate_proto::{Run, Session};
use quorate_redis_shard::Blocked;
use quorate_store::{ClientOutcome, ClientRequest, Input, ReadFrom, RequestId, RouteMode, Target};

use crate::cluster::{CONNECTION_LOST, Cluster, Ticket};
use crate::violation::Violation;

/// The first request id and stream id of this workload. Each workload has its own range of ids, by which answers are
/// routed back to it.
pub(crate) const FIRST: u64 = 1 << 61;
/// The first id of the requests to confirm subscriptions, whose answers the checker of messages looks at.
pub(super) const FIRST_CONFIRM: u64 = FIRST + (1 << 59);

/// A command or a transaction, as it reaches a node.
#[derive(Clone, Debug)]
pub struct Commands {
    /// The connection. Its commands take effect in order.
    pub connection: u64,
    /// The selected database.
    pub database: u8,
    /// The commands. In database 0 the first key decides where they go.
    pub run: Run,
    /// The session and sequence number, if the commands are sent as an exactly-once write (`ONCE`).
    pub session: Option<Session>,
    /// The timeout in milliseconds, unless the command blocks.
    pub timeout_ms: u32,
    /// A hard limit in milliseconds, whereas progress renews `timeout_ms`. Only calls of gRPC and HTTP have one, so
    /// such a request goes straight to the store, without a Redis connection.
    pub limit_ms: Option<u32>,
}

impl Commands {
    /// Builds the internal form of an EVAL command.
    #[must_use]
    pub fn eval(source: &str, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
        let call = ScriptCall {
            caller: &Bytes::new(),
            source: Some(&Bytes::copy_from_slice(source.as_bytes())),
            mode: ScriptMode::Run,
            function: None,
            digest: &quorate_lua::digest(source.as_bytes()),
            keys,
            args,
        };
        call.command()
    }

    fn slot(&self) -> u16 {
        let key = self.run.keys.first().filter(|_| self.database == 0);
        key.map_or(DATABASES_SLOT, |key| kv::slot_of(key))
    }

    /// The timeout of a blocking command in milliseconds; `Some(0)` blocks forever. `None` if the command does not
    /// block, and none does inside a transaction.
    pub(crate) fn blocks_ms(&self) -> Option<u64> {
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

struct Sent {
    node: usize,
    /// The outcome that the client got.
    outcome: Option<ClientOutcome>,
    /// Whether the node has answered. The client may have given up before.
    is_answered: bool,
}

#[derive(Default)]
pub(crate) struct SentCommands {
    /// By ticket.
    sent: Vec<Sent>,
    /// The blocking commands since the last call of [`SentCommands::hang_up_blocked`].
    blocking: Vec<Ticket>,
    /// The commands that have ended, until their clients have been told.
    pub(super) ended: Vec<Ticket>,
}

fn id_of(ticket: Ticket) -> RequestId {
    RequestId(FIRST + ticket.0 as u64)
}

impl SentCommands {
    pub(crate) fn outcome(&self, ticket: Ticket) -> Option<&ClientOutcome> {
        self.sent[ticket.0].outcome.as_ref()
    }

    /// Sends commands on a connection to a node.
    pub(crate) fn send(&mut self, cluster: &mut Cluster, node: usize, commands: Commands) -> Ticket {
        let blocks = commands.blocks_ms().is_some();
        let (ticket, request) = self.begin(cluster, node, commands);
        self.blocking.extend(blocks.then_some(ticket));
        if let Some(request) = request {
            cluster.request(node, request);
        }
        ticket
    }

    /// Like `send`, but bypasses the connection and the Redis protocol: the node's store gets the commands as one
    /// request. They must not block.
    pub(crate) fn send_to_store(&mut self, cluster: &mut Cluster, node: usize, commands: Commands) -> Ticket {
        let (ticket, request) = self.begin(cluster, node, commands);
        if let Some(request) = request {
            cluster.input(node, Input::Client(request));
        }
        ticket
    }

    /// Makes the request, unless the node is down.
    fn begin(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        commands: Commands,
    ) -> (Ticket, Option<ClientRequest>) {
        let ticket = Ticket(self.sent.len());
        self.sent.push(Sent {
            node,
            outcome: None,
            is_answered: false,
        });
        if !cluster.nodes[node].is_up() {
            self.tell(ticket, CONNECTION_LOST);
            return (ticket, None);
        }
        let (id, writes) = (id_of(ticket), commands.writes());
        cluster.sim.record(&[50, node as u64, id.0], || {
            format!("n{} is asked {}: {commands:?}", node + 1, id.0)
        });
        let request = ClientRequest {
            id,
            stream: FIRST + commands.connection,
            target: Target::Slot(commands.slot()),
            body: commands.run.into_body(commands.database, writes),
            session: commands.session.filter(|_| writes),
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: commands.timeout_ms,
            limit_ms: commands.limit_ms,
            client: None,
        };
        (ticket, Some(request))
    }

    /// Sends CLIENT UNBLOCK, which ends a blocking command as if it had timed out.
    pub(super) fn unblock(cluster: &mut Cluster, ticket: Ticket) {
        cluster.unblock(id_of(ticket));
    }

    /// Drops a client's connection without its node noticing, so the node continues with the command.
    pub(crate) fn vanish(&mut self, cluster: &mut Cluster, ticket: Ticket) {
        self.tell(ticket, CONNECTION_LOST);
        cluster.vanish(id_of(ticket));
    }

    /// Closes a client's connection so that its node notices.
    pub(crate) fn hang_up(&mut self, cluster: &mut Cluster, ticket: Ticket) {
        self.tell(ticket, CONNECTION_LOST);
        cluster.hang_up(id_of(ticket));
    }

    /// Closes all connections that are blocked, also those whose clients have vanished.
    pub(super) fn hang_up_blocked(&mut self, cluster: &mut Cluster) {
        for ticket in std::mem::take(&mut self.blocking) {
            self.hang_up(cluster, ticket);
        }
    }

    fn tell(&mut self, ticket: Ticket, outcome: ClientOutcome) {
        if self.outcome(ticket).is_none() {
            self.sent[ticket.0].outcome = Some(outcome);
            self.ended.push(ticket);
        }
    }

    /// Records a node's answer, and checks that it is the first.
    pub(crate) fn answered(
        &mut self,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        if id.0 >= FIRST_CONFIRM {
            return Ok(());
        }
        let ticket = Ticket((id.0 - FIRST) as usize);
        let sent = self.sent.get_mut(ticket.0);
        let Some(sent) = sent.filter(|sent| sent.node == node && !sent.is_answered) else {
            let detail = format!("node {} answers request {} again", node + 1, id.0);
            return Violation::err("every request is answered once", detail);
        };
        sent.is_answered = true;
        self.tell(ticket, outcome.clone());
        Ok(())
    }

    /// Ends the commands of a node that died, with unknown outcomes.
    pub(super) fn lost(&mut self, node: usize) {
        for at in 0..self.sent.len() {
            if self.sent[at].node == node {
                self.tell(Ticket(at), CONNECTION_LOST);
            }
        }
    }
}
