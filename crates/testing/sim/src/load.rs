//! Connects the simulator's key-value workload to its event loop: schedules each client's next request and delivers
//! the answers.
//!
//! Clients send random requests until the faults end (`is_healing`). In the *liveness phase* after that, only *final
//! tasks* are sent: reads and writes that are retried until they succeed.

use quorate_store::{ClientOutcome, ClientRequest, RequestId};

use crate::cluster::{Asker, Cluster, Event, FinalTask, Sim};
use crate::violation::Violation;
use crate::workload::{Action, Workload};

pub(crate) struct Load {
    pub(crate) workload: Workload,
    /// The number of unfinished tasks of the liveness phase.
    tasks: usize,
}

impl Load {
    /// Schedules each client's first request within 200 virtual milliseconds.
    pub(crate) fn new(workload: Workload, sim: &mut Sim) -> Self {
        for client in 0..workload.clients() {
            let after_us = sim.rng.below(200_000);
            sim.after(after_us, Event::Ask(Asker::Client(client)));
        }
        Self { workload, tasks: 0 }
    }

    /// Sends a client's next request, or tries again later if the chosen nodes are down.
    pub(crate) fn ask(&mut self, cluster: &mut Cluster, asker: Asker) {
        if let Asker::Last(task) = asker {
            return self.last(cluster, task);
        }
        if cluster.sim.is_healing {
            return;
        }
        // Some runs have periods in which the regular clients are silent, so that shards become idle.
        if let Asker::Client(_) = asker
            && let Some(left_us) = cluster.sim.plan.idle_left_us(cluster.sim.now_us)
        {
            return ask_later(&mut cluster.sim, left_us, asker);
        }
        if !self.workload.next(cluster.sim.now_us, asker, &cluster.nodes) {
            let after_us = cluster.sim.rng.range(1_000, 20_000);
            return ask_later(&mut cluster.sim, after_us, asker);
        }
        self.act(cluster);
        if let Asker::Client(client) = asker
            && let Some(after_us) = self.workload.sends_on_us(client)
        {
            ask_later(&mut cluster.sim, after_us, asker);
        }
    }

    /// Schedules the final reads or writes of the liveness phase.
    pub(crate) fn begin(&mut self, sim: &mut Sim, tasks: Vec<FinalTask>) {
        self.tasks = tasks.len();
        for task in tasks {
            let after_us = sim.rng.below(10_000);
            sim.after(after_us, Event::Ask(Asker::Last(task)));
        }
    }

    pub(crate) fn tasks_left(&self) -> usize {
        self.tasks
    }

    /// Sends the request for a task of the liveness phase, or postpones it if its node is down.
    fn last(&mut self, cluster: &mut Cluster, task: FinalTask) {
        if let FinalTask::Write { node, .. } = task
            && !cluster.nodes[node].is_up()
        {
            return cluster.sim.after(5_000, Event::Ask(Asker::Last(task)));
        }
        self.workload.last(cluster.sim.now_us, task, &cluster.nodes);
        self.act(cluster);
    }

    /// Resumes a command that runs through the client library's retry logic.
    pub(crate) fn go_on(&mut self, cluster: &mut Cluster, command: u64) -> Result<(), Violation> {
        self.workload.go_on(cluster.sim.now_us, command, &cluster.nodes)?;
        self.act(cluster);
        Ok(())
    }

    /// Carries out the workload's pending actions.
    fn act(&mut self, cluster: &mut Cluster) {
        for action in self.workload.take_actions() {
            match action {
                Action::Issue { node, request } => issue(cluster, node, request),
                Action::Wake { command, at_us } => {
                    let at_us = at_us.max(cluster.sim.now_us);
                    cluster.sim.at(at_us, Event::Command { command });
                }
                Action::Ended { asker, ok } => self.ended(&mut cluster.sim, asker, ok),
            }
        }
    }

    /// Schedules what follows a finished request: the client's next request, or a retry of a failed final task.
    fn ended(&mut self, sim: &mut Sim, asker: Asker, ok: bool) {
        match asker {
            Asker::Client(client) => {
                if let Some(after_us) = self.workload.thinks_us(client) {
                    ask_later(sim, after_us, asker);
                }
            }
            Asker::Burst { client, .. } => {
                let most_us = sim.plan.store.election_timeout_us() / 4;
                let after_us = self.workload.think_in_burst_us(client, most_us);
                ask_later(sim, after_us, asker);
            }
            Asker::Last(_) if ok => self.tasks -= 1,
            Asker::Last(_) => ask_later(sim, 10_000, asker),
        }
    }

    pub(crate) fn answered(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        self.workload.answered(cluster.sim.now_us, node, id, outcome)?;
        self.act(cluster);
        Ok(())
    }

    /// Tells the workload that a node died with requests in flight.
    pub(crate) fn lost(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
        self.workload.lost(node)?;
        self.act(cluster);
        Ok(())
    }
}

fn ask_later(sim: &mut Sim, after_us: u64, asker: Asker) {
    let next = match asker {
        Asker::Burst { left: 0, .. } => return,
        Asker::Burst { client, hot, left } => Asker::Burst {
            client,
            hot,
            left: left - 1,
        },
        Asker::Client(_) | Asker::Last(_) => asker,
    };
    sim.after(after_us, Event::Ask(next));
}

/// Records a request in the trace and hands it to its node.
fn issue(cluster: &mut Cluster, node: usize, request: ClientRequest) {
    cluster.sim.record(&[10, node as u64, request.id.0], || {
        let (id, target, body) = (request.id.0, &request.target, &request.body);
        format!("n{} is asked {id}: {target:?} {body:?}", node + 1)
    });
    cluster.request(node, request);
}
