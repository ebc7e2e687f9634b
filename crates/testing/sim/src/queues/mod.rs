//! Workload and checkers for Lua scripts, blocking commands, streams and pub/sub (rules X, W and E). The clients have
//! their own random stream, so seeds without them are unaffected.
//!
//! | file | subject |
//! | --- | --- |
//! | `sent` | the commands that were sent, and their outcomes |
//! | `jobs`, `clients` | the operations, and the clients that send them |
//! | `model`, `checker` | the expected replies, and the comparison with the logs |
//! | `messages` | the checker for pub/sub |
//! | `liveness` | the checks of the liveness phase |
//!
//! The rules are listed in `docs/internals/rules.md`.

mod checker;
mod clients;
mod jobs;
mod liveness;
mod messages;
mod model;
mod sent;

use crate::checker::Witness;
use crate::cluster::{Cluster, QueueStep, Turn};
use crate::counts::QueueCounts;
use crate::violation::Violation;

use clients::Clients;
use messages::Messages;
pub use sent::Commands;
pub(crate) use sent::FIRST;
use sent::SentCommands;

pub(crate) struct Queues {
    pub(crate) tickets: SentCommands,
    pub(crate) messages: Messages,
    /// The random clients, if the plan has this workload.
    clients: Option<Clients>,
}

impl Queues {
    pub(crate) fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let plan = cluster.sim.plan.queues;
        Self {
            tickets: SentCommands::default(),
            messages: Messages::default(),
            clients: plan.map(|plan| Clients::new(seed, plan, cluster)),
        }
    }

    pub(crate) fn go_on(&mut self, cluster: &mut Cluster, step: QueueStep) {
        if let Some(clients) = &mut self.clients {
            clients.go_on(cluster, &mut self.tickets, step);
        }
    }

    /// Tells the clients which of their commands have ended.
    pub(crate) fn propagate(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        for ticket in std::mem::take(&mut self.tickets.ended) {
            if let (Some(clients), Some(outcome)) = (&mut self.clients, self.tickets.outcome(ticket)) {
                clients.ended(cluster, ticket, outcome)?;
            }
        }
        Ok(())
    }

    /// Checks the messages that an event-loop turn delivered and sent.
    pub(crate) fn turned(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        turn: &mut Turn,
    ) -> Result<(), Violation> {
        let now_us = cluster.sim.now_us;
        self.messages.listen(now_us, node, turn);
        self.messages.notify(node, &mut turn.notices);
        for published in turn.published.drain(..) {
            cluster.sim.record(&[51, node as u64, published.index.0], || {
                format!("n{} delivers {published:?}", node + 1)
            });
            self.messages.deliver(now_us, node, published)?;
        }
        if turn.stop.is_some() {
            return Ok(());
        }
        if self.clients.is_some() {
            self.messages.turned(now_us, node, &cluster.nodes[node], turn);
        }
        Ok(())
    }

    pub(crate) fn lost(&mut self, node: usize) {
        self.tickets.lost(node);
        self.messages.lost(node);
    }

    /// Runs the final checks on all jobs and messages.
    pub(crate) fn end(&self, witness: &Witness, stale_reads: bool) -> Result<QueueCounts, Violation> {
        let Some(clients) = &self.clients else {
            return Ok(QueueCounts::default());
        };
        let log = witness.logged().map_err(Violation::unreadable)?;
        let (counts, committed) = checker::check(&clients.groups, &clients.jobs, &log, stale_reads)?;
        let (messages, expired) = self.messages.check(&committed)?;
        Ok(QueueCounts {
            messages,
            expired,
            ordered: self.messages.ordered(&committed),
            late: self.messages.late,
            ..counts
        })
    }
}
