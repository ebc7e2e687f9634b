//! Workload and checker for cross-shard transactions. The clients are async programs that speak RESP, and the checker
//! only uses their replies.
//!
//! | file | subject |
//! | --- | --- |
//! | `commands`, `draw` | the commands, and their generator |
//! | `programs`, `client`, `harness` | the client programs, their Redis client, and their shared state |
//! | `model`, `serial` | the reference model, and the checker for strict serializability |
//! | `locks`, `leader_clock` | the check that keys expire by the right clock |

mod client;
mod commands;
mod draw;
mod harness;
mod leader_clock;
mod locks;
mod model;
mod programs;
mod serial;

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use quorate_proto::CLUSTER_VERSION_MAX;

use crate::cluster::{Cluster, Connection, Event};
use crate::counts::TransactionCounts;
use crate::violation::Violation;
pub(crate) use commands::text;
pub(crate) use harness::{Action, Harness};

struct Program {
    future: Pin<Box<dyn Future<Output = Result<(), Violation>>>>,
    connection: Option<Connection>,
    /// The program resumes when it has this many replies, or at `until_us`.
    awaited: Option<usize>,
    until_us: u64,
}

impl Program {
    /// Whether the program has all the replies that it waits for, or will get no more.
    fn is_answered(&self, cluster: &Cluster) -> bool {
        let connections = &cluster.connections;
        let open = self
            .connection
            .filter(|connection| connections.is_open(*connection));
        self.awaited
            .is_some_and(|count| open.is_none_or(|open| connections.replies(open).count() >= count))
    }
}

/// An executor for the client programs, also for those of the workload `limits`.
pub(crate) struct Transactions {
    harness: Harness,
    /// The programs that have not ended.
    programs: Vec<Program>,
    /// Whether all members were once seen with the newest cluster version.
    has_switched: bool,
}

impl Transactions {
    pub(crate) fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let harness = Harness::new(seed, &cluster.sim.plan);
        let mut all = Self {
            harness: harness.clone(),
            programs: Vec::new(),
            has_switched: false,
        };
        for _ in 0..harness.plan.writers {
            all.begin(cluster, programs::writer(harness.clone()));
        }
        if harness.plan.writers > 0 {
            all.begin(cluster, programs::reader(harness.clone()));
            all.begin(cluster, programs::reader(harness.clone()));
            all.begin(cluster, programs::indexer(harness.clone()));
            all.begin(cluster, locks::lock_holder(harness.clone()));
            all.begin(cluster, programs::operator(harness));
        }
        all
    }

    pub(crate) fn harness(&self) -> Harness {
        self.harness.clone()
    }

    /// Starts a program, which waits only through the [`Harness`].
    pub(crate) fn begin(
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

    /// Starts the program that reads all keys and checks the history. The other programs must have ended.
    pub(crate) fn begin_final_check(&mut self, cluster: &mut Cluster) {
        self.begin(cluster, programs::last(self.harness.clone()));
    }

    /// Describes the clients that have not ended, if any.
    pub(crate) fn lacks(&self) -> Option<String> {
        let connections = Vec::from_iter(self.programs.iter().map(|program| program.connection));
        (!connections.is_empty()).then(|| format!("the clients on {connections:?} have not ended"))
    }

    pub(crate) fn counts(&self) -> TransactionCounts {
        self.harness.shared().counts
    }

    /// Runs the programs until all of them wait.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        while let Some(at) = self
            .programs
            .iter()
            .position(|program| program.until_us <= cluster.sim.now_us || program.is_answered(cluster))
        {
            self.resume(cluster, at)?;
        }
        Ok(())
    }

    fn resume(&mut self, cluster: &mut Cluster, at: usize) -> Result<(), Violation> {
        let (program, now_us) = (&mut self.programs[at], cluster.sim.now_us);
        let replies = program
            .connection
            .map(|connection| cluster.connections.take_replies(connection))
            .unwrap_or_default();
        // The node does not notice that the client timed out, and continues with the command.
        if program.awaited.take().is_some_and(|count| replies.len() < count) {
            program.connection = None;
        }
        {
            let mut shared = self.harness.shared();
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
        let action = self.harness.shared().action.take();
        let waits_us = match action {
            Some(Action::Sleep { us }) => Some(us),
            Some(Action::ReadClock { slot }) => {
                self.harness.shared().leader_clock = leader_clock::LeaderClock::read(cluster, slot);
                Some(0)
            }
            Some(action @ (Action::Connect | Action::ConnectAtNewestVersion)) => {
                if let Some(old) = program.connection {
                    cluster.close_connection(old);
                }
                let node = self.harness.below(cluster.nodes.len() as u64) as usize;
                let is_newest =
                    |node: usize| cluster.nodes[node].cluster_version() == Some(CLUSTER_VERSION_MAX);
                let may_connect = matches!(action, Action::Connect) || {
                    self.has_switched |= cluster.members().into_iter().all(is_newest);
                    self.has_switched && is_newest(node)
                };
                program.connection = may_connect.then(|| cluster.open_connection(node)).flatten();
                Some(0)
            }
            Some(Action::Ask { lines, timeout_us }) => {
                program.awaited = Some(lines.len());
                if let Some(connection) = program.connection {
                    cluster.send_commands(connection, &lines);
                }
                timeout_us
            }
            None => unreachable!("a program only waits through `Harness::wait`"),
        };
        program.until_us = waits_us.map_or(u64::MAX, |us| now_us + us);
        if let Some(us) = waits_us {
            cluster.sim.after(us, Event::Transactions);
        }
        Ok(())
    }
}
