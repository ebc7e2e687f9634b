//! Scripts, blocking commands, streams and messages (rules X, W and E). Their clients draw from randomness of their own, so a
//! seed without them is not changed.
//!
//! | file | subject |
//! | --- | --- |
//! | `tickets` | what was sent, and how it has ended |
//! | `jobs`, `clients` | what is asked, and by whom |
//! | `model`, `judge` | what jobs must reply |
//! | `messages` | what is delivered and sent |
//! | `last` | what must hold once the cluster is well |

mod clients;
mod jobs;
mod judge;
mod last;
mod messages;
mod model;
mod tickets;

use crate::cluster::{Cluster, QueueStep, Turn};
use crate::counts::QueueCounts;
use crate::judge::Witness;
use crate::violation::Violation;

use clients::Clients;
use messages::Messages;
pub use tickets::Commands;
pub(crate) use tickets::FIRST;
use tickets::Tickets;

pub(crate) struct Queues {
    pub(crate) tickets: Tickets,
    pub(crate) messages: Messages,
    /// Those of the seed.
    clients: Option<Clients>,
}

impl Queues {
    pub(crate) fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let plan = cluster.sim.plan.queues;
        Self {
            tickets: Tickets::default(),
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
    pub(crate) fn hand_on(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        for ticket in std::mem::take(&mut self.tickets.ended) {
            if let (Some(clients), Some(outcome)) = (&mut self.clients, self.tickets.outcome(ticket)) {
                clients.ended(cluster, ticket, outcome)?;
            }
        }
        Ok(())
    }

    /// A process had a turn.
    pub(crate) fn turned(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        turn: &mut Turn,
    ) -> Result<(), Violation> {
        let now_us = cluster.sim.now_us;
        self.messages.listen(now_us, node, &cluster.nodes[node], turn);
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

    /// A node died.
    pub(crate) fn lost(&mut self, node: usize) {
        self.tickets.lost(node);
        self.messages.lost(node);
    }

    /// Judges all jobs and messages.
    pub(crate) fn end(&self, witness: &Witness, stale_reads: bool) -> Result<QueueCounts, Violation> {
        let Some(clients) = &self.clients else {
            return Ok(QueueCounts::default());
        };
        let log = witness.logged().map_err(Violation::unreadable)?;
        let (counts, committed) = judge::judge(&clients.places, &clients.jobs, &log, stale_reads)?;
        let (messages, expired) = self.messages.judge(&committed)?;
        Ok(QueueCounts {
            messages,
            expired,
            ordered: self.messages.ordered(&committed),
            late: self.messages.late,
            ..counts
        })
    }
}
