//! Clients whose transactions span shards. They speak RESP, and are judged by their replies alone.
//!
//! | file | subject |
//! | --- | --- |
//! | `connections` | the server's part |
//! | `commands`, `draw` | what is sent |
//! | `programs`, `client`, `desk` | who sends it, and how |
//! | `model`, `serial` | what clients are promised |

mod client;
mod commands;
mod connections;
mod desk;
mod draw;
mod model;
mod programs;
mod serial;

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use quorate_store::{ClientOutcome, RequestId};

use crate::cluster::{Cluster, Event};
use crate::counts::TransactionCounts;
use crate::violation::Violation;
pub(crate) use commands::text;
pub use connections::Connection;
use connections::Connections;
pub(crate) use connections::FIRST;
use desk::{Desk, Wish};

struct Program {
    future: Pin<Box<dyn Future<Output = Result<(), Violation>>>>,
    connection: Option<Connection>,
    /// It goes on when it has so many replies, or at that time.
    awaited: Option<usize>,
    until_us: u64,
}

/// Runs the clients' programs.
pub(crate) struct Transactions {
    pub(crate) connections: Connections,
    desk: Desk,
    /// Those that have not ended.
    programs: Vec<Program>,
}

impl Transactions {
    pub(crate) fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let desk = Desk::new(seed, cluster.sim.plan.transactions.unwrap_or_default());
        let mut all = Self {
            connections: Connections::default(),
            desk: desk.clone(),
            programs: Vec::new(),
        };
        for _ in 0..desk.plan.writers {
            all.begin(cluster, programs::writer(desk.clone()));
        }
        if desk.plan.writers > 0 {
            all.begin(cluster, programs::reader(desk.clone()));
            all.begin(cluster, programs::reader(desk.clone()));
            all.begin(cluster, programs::operator(desk));
        }
        all
    }

    fn begin(
        &mut self,
        cluster: &mut Cluster,
        future: impl Future<Output = Result<(), Violation>> + 'static,
    ) {
        self.programs.push(Program {
            future: Box::pin(future),
            connection: None,
            awaited: None,
            until_us: 0,
        });
        cluster.sim.after(0, Event::Transactions);
    }

    /// Reads all keys and judges what was seen. The other programs must have ended.
    pub(crate) fn begin_last(&mut self, cluster: &mut Cluster) {
        self.begin(cluster, programs::last(self.desk.clone()));
    }

    /// The clients that have not ended, if there are any.
    pub(crate) fn lacks(&self) -> Option<String> {
        let connections = Vec::from_iter(self.programs.iter().map(|program| program.connection));
        (!connections.is_empty()).then(|| format!("the clients on {connections:?} have not ended"))
    }

    pub(crate) fn counts(&self) -> TransactionCounts {
        self.desk.shared().counts
    }

    /// Runs the programs until all of them wait.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        while let Some(at) = self
            .programs
            .iter()
            .position(|program| program.until_us <= cluster.sim.now_us || self.is_answered(program))
        {
            self.resume(cluster, at)?;
        }
        Ok(())
    }

    fn is_answered(&self, program: &Program) -> bool {
        let open = program
            .connection
            .filter(|connection| self.connections.is_open(*connection));
        program
            .awaited
            .is_some_and(|count| open.is_none_or(|open| self.connections.replies(open).count() >= count))
    }

    fn resume(&mut self, cluster: &mut Cluster, at: usize) -> Result<(), Violation> {
        let (program, now_us) = (&mut self.programs[at], cluster.sim.now_us);
        let replies = program
            .connection
            .and_then(|connection| self.connections.replies.remove(&connection))
            .unwrap_or_default();
        // The node does not notice that the client has lost its patience, and goes on with the command.
        if program.awaited.take().is_some_and(|count| replies.len() < count) {
            program.connection = None;
        }
        {
            let mut shared = self.desk.shared();
            (shared.now_us, shared.is_healing, shared.replies) =
                (now_us, cluster.sim.is_healing, Some(replies));
        }
        if let Poll::Ready(result) = program
            .future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            self.programs.remove(at);
            return result;
        }
        let wish = self.desk.shared().wish.take();
        let waits_us = match wish {
            Some(Wish::Sleep { us }) => Some(us),
            Some(Wish::Connect) => {
                if let Some(old) = program.connection {
                    self.connections.close(old);
                }
                let node = self.desk.below(cluster.nodes.len() as u64) as usize;
                program.connection = self.connections.connect(cluster, node);
                Some(0)
            }
            Some(Wish::Ask { lines, patience_us }) => {
                program.awaited = Some(lines.len());
                if let Some(connection) = program.connection {
                    self.connections.send(cluster, connection, &lines);
                }
                patience_us
            }
            None => unreachable!("a program waits only at its desk"),
        };
        program.until_us = waits_us.map_or(u64::MAX, |us| now_us + us);
        if let Some(us) = waits_us {
            cluster.sim.after(us, Event::Transactions);
        }
        Ok(())
    }

    /// A node answers a request.
    pub(crate) fn answered(
        &mut self,
        cluster: &mut Cluster,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        self.connections.answered(cluster, id, outcome);
        self.go_on(cluster)
    }

    /// A node died.
    pub(crate) fn lost(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
        self.connections.lost(node);
        self.go_on(cluster)
    }
}
