//! Workload and checks for overload (rules A6 to A11 and O5 in `docs/internals/rules.md`).
//!
//! Each connection of the *crowd* sends one long pipeline of costly commands. Meanwhile a *neighbor* on each node sets and
//! gets other keys, one at a time. Without faults, no command may fail, and no neighbor may wait for the crowd's backlog.
//! With faults or without, the writes of a connection keep their order.

mod commands;

use std::collections::VecDeque;

use quorate_client_core::resp::Reply;

use crate::cluster::{Cluster, Connection, Event};
use crate::plan::{CrowdPlan, Fault};
use crate::violation::Violation;
use commands::{Words, words};

/// How often the clients look for their replies.
const STEP_US: u64 = 5_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// The connection with this number in the plan.
    Heavy(usize),
    Neighbor,
}

struct Client {
    role: Role,
    node: usize,
    connection: Option<Connection>,
    /// Whether its first write has succeeded. Until all have, the cluster is still starting.
    is_ready: bool,
    /// The commands without a reply, and when they were sent.
    awaited: VecDeque<Words>,
    sent_us: u64,
    /// The last reply to its `INCR`, or the number of a neighbor's commands.
    count: i64,
}

#[derive(Default)]
pub(crate) struct Crowd {
    /// The clients that have not ended.
    clients: Vec<Client>,
    has_begun: bool,
}

impl Crowd {
    pub(crate) fn new(cluster: &mut Cluster) -> Self {
        let Some(plan) = &cluster.sim.plan.crowd else {
            return Self::default();
        };
        let nodes = cluster.sim.plan.nodes as usize;
        // The connections of one hash tag are spread over the nodes.
        let heavy = (0..plan.connections.len()).map(|number| (Role::Heavy(number), number / 2 % nodes));
        let clients = heavy.chain((0..nodes).map(|node| (Role::Neighbor, node)));
        let clients = Vec::from_iter(clients.map(|(role, node)| Client {
            role,
            node,
            connection: None,
            is_ready: false,
            awaited: VecDeque::new(),
            sent_us: 0,
            count: 0,
        }));
        cluster.sim.after(0, Event::Crowd);
        Self {
            clients,
            has_begun: false,
        }
    }

    /// Describes the clients that have not ended, if any.
    pub(crate) fn lacks(&self) -> Option<String> {
        let left = self
            .clients
            .iter()
            .map(|client| (client.connection, client.awaited.len()));
        (!self.clients.is_empty()).then(|| format!("connections await replies: {:?}", Vec::from_iter(left)))
    }

    pub(crate) fn go_on(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let plan = cluster
            .sim
            .plan
            .crowd
            .clone()
            .expect("only a crowd has its event");
        for client in &mut self.clients {
            client.take_replies(cluster, &plan, self.has_begun)?;
        }
        let begins = !self.has_begun && self.clients.iter().all(|client| client.is_ready);
        self.has_begun |= begins;
        let is_loaded = (self.clients.iter()).any(|client| client.role != Role::Neighbor);
        self.clients.retain_mut(|client| {
            let commands = match client.role {
                _ if !client.awaited.is_empty() || client.is_ready && !self.has_begun => return true,
                Role::Heavy(number) if !client.is_ready => vec![commands::preparation(&plan, number)],
                Role::Heavy(number) if begins => commands::pipeline(&plan, number),
                Role::Neighbor if is_loaded => vec![client.next_as_neighbor()],
                Role::Heavy(_) | Role::Neighbor => return false,
            };
            client.send(cluster, commands);
            true
        });
        if !self.clients.is_empty() {
            cluster.sim.after(STEP_US, Event::Crowd);
        }
        Ok(())
    }
}

impl Client {
    fn next_as_neighbor(&mut self) -> Words {
        self.count += 1;
        let key = self.count / 2 % 16;
        match self.count % 2 {
            0 => words(&format!("get neighbor{key}")),
            _ => words(&format!("set neighbor{key} 1")),
        }
    }

    fn send(&mut self, cluster: &mut Cluster, commands: Vec<Words>) {
        self.connection = self.connection.or_else(|| cluster.open_connection(self.node));
        if let Some(connection) = self.connection {
            cluster.send_commands(connection, &commands);
            (self.awaited, self.sent_us) = (commands.into(), cluster.sim.now_us);
        }
    }

    fn take_replies(
        &mut self,
        cluster: &mut Cluster,
        plan: &CrowdPlan,
        has_begun: bool,
    ) -> Result<(), Violation> {
        let Some(connection) = self.connection else {
            return Ok(());
        };
        let is_faultless = cluster.sim.plan.is_only_overloaded();
        for (at_us, reply) in cluster.connections.take_replies(connection) {
            let command = self.awaited.pop_front().expect("each command has one reply");
            let waited_ms = (at_us - self.sent_us) / 1000;
            let detail = || {
                format!(
                    "{connection:?} gets {reply:?} for {} after {waited_ms} ms",
                    command[0]
                )
            };
            match reply {
                Reply::Error(_) if has_begun && is_faultless => {
                    return Violation::err("without faults, no command fails because of load", detail());
                }
                Reply::Error(_) => continue,
                Reply::Int(count) if command[0] == "incr" => {
                    if count <= self.count || is_faultless && count != self.count + 1 {
                        return Violation::err("the writes of a pipeline keep their order", detail());
                    }
                    self.count = count;
                }
                _ => self.is_ready = true,
            }
            if has_begun && is_faultless && waited_ms > plan.timeout_ms.into() {
                // The child of a split serves nobody before its first election.
                if self.role == Role::Neighbor && !cluster.sim.plan.uses(Fault::Split) {
                    return Violation::err(
                        "a client that asks little does not wait for the backlog of others",
                        detail(),
                    );
                }
                cluster.sim.counts.coverage.long_waits += 1;
            }
        }
        if !cluster.connections.is_open(connection) {
            if is_faultless {
                return Violation::err(
                    "without faults, no connection is closed",
                    format!("{connection:?}"),
                );
            }
            (self.connection, self.awaited) = (None, VecDeque::new());
        }
        Ok(())
    }
}
