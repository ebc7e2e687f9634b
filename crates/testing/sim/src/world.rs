//! The simulator's event loop. A [`World`] owns the cluster, the workloads, the fault injector and the oracles. It
//! takes events from one queue in virtual time order and dispatches each to the parts that it concerns.

use quorate_proto::{PeerMessage, Service};
use quorate_storage::{ClusterId, Identity, Incarnation, StoreId};
use quorate_store::{Bootstrap, ClientOutcome, RequestId, ShardRoute};

use crate::archiver::Archiver;
use crate::cluster::{Clock, Cluster, Event, Network, Node, Sim, Turn};
use crate::counts::Counts;
use crate::crowd::Crowd;
use crate::faults::Faults;
use crate::limits::{self, Limits};
use crate::load::Load;
use crate::operators::{self, Operators};
use crate::oracle::Oracles;
use crate::ordered::{self, Ordered};
use crate::plan::{Plan, Schedule};
use crate::queues::{self, Queues};
use crate::rng::Rng;
use crate::script::{self, Callers};
use crate::trace::{Sink, Trace};
use crate::transactions::Transactions;
use crate::violation::Violation;
use crate::workload::{Outcomes, Workload};

/// A simulated cluster with its clients, faults and oracles.
pub struct World {
    pub(crate) cluster: Cluster,
    pub(crate) oracles: Oracles,
    /// The randomly generated key-value clients.
    pub(crate) load: Load,
    /// The clients of a scripted test.
    pub(crate) callers: Callers,
    pub(crate) queues: Queues,
    pub(crate) ordered: Ordered,
    pub(crate) transactions: Transactions,
    limits: Limits,
    pub(crate) crowd: Crowd,
    pub(crate) archiver: Archiver,
    pub(crate) operators: Operators,
    pub(crate) faults: Faults,
    /// The virtual time at which the run stops.
    end_us: u64,
}

impl World {
    /// Creates a cluster with empty disks and schedules the start of its nodes.
    #[must_use]
    pub fn new(seed: u64, plan: Plan, sink: Option<Sink>) -> Self {
        let mut rng = Rng::new(seed);
        let (bootstrap, nodes) = machines(&plan, &mut rng);
        let routes = first_routes(&bootstrap);
        let workload = Workload::new(
            plan.load.clone(),
            plan.lease_reads_may_be_stale(),
            plan.bulk.value_bytes,
            rng.fork(),
            nodes.len(),
            &routes,
        );
        let network = Network::new(plan.net.clone(), rng.fork(), nodes.len());
        let mut faults = Faults::new(rng.fork(), Schedule::new(rng.next_u64()), &workload);
        let oracles = Oracles::new(&bootstrap, &routes);
        let sim = Sim::new(plan, rng, Trace::new(sink));
        let mut cluster = Cluster::new(sim, nodes, network, bootstrap);
        let load = Load::new(workload, &mut cluster.sim);
        let mut operators = Operators::new(seed);
        cluster.sim.after(0, Event::TakeIds);
        operators.placement.plan_growth(&mut cluster);
        operators.users.plan(&mut cluster);
        faults.plan_next(&mut cluster);
        let (queues, ordered) = (Queues::new(seed, &mut cluster), Ordered::new(seed, &mut cluster));
        let mut transactions = Transactions::new(seed, &mut cluster);
        Self {
            queues,
            ordered,
            limits: Limits::new(&mut cluster, &mut transactions),
            transactions,
            crowd: Crowd::new(&mut cluster),
            archiver: Archiver::new(seed, &mut cluster),
            cluster,
            oracles,
            load,
            callers: Callers::default(),
            operators,
            faults,
            end_us: u64::MAX,
        }
    }

    /// Virtual microseconds since the start.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.cluster.sim.now_us
    }

    /// The counters so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut transactions = self.transactions.counts();
        transactions += self.cluster.sim.counts.transactions;
        Counts {
            transactions,
            elections: self.oracles.elections(),
            ordered: self.ordered.counts(),
            limits: self.limits.counts(),
            ..self.cluster.sim.counts
        }
    }

    /// How requests ended so far.
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        let (mut outcomes, more) = (self.load.workload.outcomes(), self.transactions.counts());
        outcomes.writes_done += more.writes;
        outcomes.reads_done += more.reads;
        outcomes.unknown += more.unknown;
        outcomes.unjudged += more.unjudged.min(1);
        outcomes
    }

    /// A hash over everything that happened.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.cluster.sim.trace.digest()
    }

    /// Sets the virtual time at which the run stops.
    pub(crate) fn stop_at(&mut self, until_us: Option<u64>) {
        self.end_us = until_us.unwrap_or(u64::MAX);
    }

    /// Whether the stop time was reached.
    pub(crate) fn is_over(&self) -> bool {
        self.now_us() >= self.end_us
    }

    /// Processes events up to the virtual time `until_us`.
    ///
    /// # Errors
    ///
    /// The first property that does not hold.
    pub fn run_until(&mut self, until_us: u64) -> Result<(), Violation> {
        let until_us = until_us.min(self.end_us);
        loop {
            self.propagate()?;
            match self.cluster.sim.next(until_us) {
                Some(event) => self.happen(event)?,
                None => return Ok(()),
            }
        }
    }

    /// Propagates side effects between the parts: operators' placement choices, finished requests, and the deaths of
    /// processes.
    fn propagate(&mut self) -> Result<(), Violation> {
        for shard in self.operators.shards.changed.drain(..) {
            self.oracles.tolerance.chosen_by_operator(shard);
        }
        for command in self.operators.placement.asked.drain(..) {
            self.oracles.tolerance.asked(&command);
        }
        // Replies come before deaths, because a node may have replied in its last event-loop turn.
        while let Some((node, id, outcome)) = self.cluster.requests.ended.pop_front() {
            self.answered(node, id, &outcome)?;
        }
        for node in self.cluster.take_ended() {
            self.oracles.stopped(node);
            self.callers.lost(&mut self.cluster.sim, node);
            self.operators.lost(node);
            self.queues.lost(node);
            self.ordered.lost(&mut self.cluster, node)?;
            self.transactions.go_on(&mut self.cluster)?;
            self.archiver.go_on(&mut self.cluster)?;
            self.load.lost(&mut self.cluster, node)?;
        }
        self.queues.propagate(&mut self.cluster)
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        let Self {
            cluster,
            oracles,
            operators,
            ..
        } = self;
        match event {
            Event::Turn { node, life }
            | Event::TurnEnds { node, life, .. }
            | Event::Due { node, life, .. }
                if !cluster.nodes[node].is_alive(life) => {}
            Event::Turn { node, .. } => return self.turn(node),
            Event::TurnEnds { node, turn, .. } => {
                cluster.nodes[node].free_worker(&mut cluster.sim, &turn);
                return self.end_turn(node, *turn);
            }
            Event::Due { node, what, .. } => return cluster.due(node, what),
            Event::Deliver {
                from,
                sender,
                to,
                number,
                message,
            } => self.deliver((from, sender), to, number, *message),
            Event::PacketSent { from, to, number } => {
                cluster.network.packet_sent(&mut cluster.sim, from, to, number);
            }
            Event::Start { node } => {
                if cluster.start(node)? {
                    oracles.started(cluster, node)?;
                }
            }
            Event::Upgrade { node } => cluster.upgrade(node),
            Event::RollBack { node } => cluster.roll_back(node),
            Event::FinishUpgrade => cluster.finish_upgrade(),
            Event::Resume { node } => cluster.nodes[node].resume(&mut cluster.sim),
            Event::Freed { node } => cluster.nodes[node].disks.free(cluster.sim.now_us),
            Event::Connect { a, b } => return cluster.connect(a, b),
            Event::Opened {
                side,
                other,
                number,
                life,
            } => {
                if cluster.nodes[side].is_alive(life) {
                    cluster.opened(side, other, number);
                }
            }
            Event::Closed { side, other, number } => cluster.closed(side, other, number),
            Event::Silent { a, b } => cluster.network.break_connection(&mut cluster.sim, a, b, 100_000),
            Event::Unblock { pairs } => {
                for (from, to) in pairs {
                    cluster.network.unblock(from, to);
                }
            }
            Event::Fault(_) if cluster.sim.is_healing => {}
            Event::Fault(step) => self.faults.go_on(cluster, operators, oracles, *step),
            Event::Ask(asker) => self.load.ask(cluster, asker),
            Event::Command { command } => return self.load.go_on(cluster, command),
            Event::Call(step) => self.callers.go_on(cluster, step),
            Event::Queues(step) => self.queues.go_on(cluster, step),
            Event::Ordered(step) => return self.ordered.go_on(cluster, step),
            Event::Transactions => return self.transactions.go_on(cluster),
            Event::Crowd => return self.crowd.go_on(cluster),
            Event::Archiver => return self.archiver.go_on(cluster),
            Event::TakeIds => operators.ids.take(cluster),
            Event::ChangeUsers => operators.users.change(cluster),
            Event::Placement(step) => operators.placement.go_on(cluster, step),
        }
        Ok(())
    }

    /// Delivers a message, unless its connection was closed in the meantime.
    fn deliver(&mut self, (from, sender): (usize, usize), to: usize, number: u64, message: PeerMessage) {
        let cluster = &mut self.cluster;
        if cluster.arrives(from, to, number, &message) {
            if matches!(message, PeerMessage::SnapshotChunk(_)) {
                self.faults.chunk_arrives(cluster, to);
            }
            let from = cluster.nodes[from].identity.store;
            let process = cluster.nodes[to].process.as_ref();
            if let Some(input) = process.and_then(|process| process.input_of(from, sender, message)) {
                cluster.input(to, input);
            }
        }
    }

    /// Runs one turn (one iteration of a node's event loop), and shows its effects to the oracles and the fault
    /// injector.
    fn turn(&mut self, node: usize) -> Result<(), Violation> {
        let cluster = &mut self.cluster;
        let take_unsent = |worker| cluster.network.take_unsent(node, worker);
        let Some(mut turn) = cluster.nodes[node].turn(&mut cluster.sim, take_unsent) else {
            return Ok(());
        };
        if cluster.sim.plan.has_oracles {
            self.oracles
                .turned(cluster, &mut self.load.workload, node, &turn)?;
        }
        self.faults
            .turned(cluster, node, &turn, self.oracles.configs.newest().num);
        self.archiver.logged(node, &turn.log);
        limits::check_entries(&turn.log)?;
        self.queues.turned(cluster, node, &mut turn)?;
        let ended = cluster.nodes[node].hold(&mut cluster.sim, turn);
        ended.map_or(Ok(()), |turn| self.end_turn(node, turn))
    }

    /// Carries out the effects of a turn: its messages, its replies and its I/O.
    fn end_turn(&mut self, node: usize, mut turn: Turn) -> Result<(), Violation> {
        self.cluster.send(node, &mut turn);
        for (id, outcome) in turn.replies.drain(..) {
            self.answered(node, id, &outcome)?;
        }
        let cluster = &mut self.cluster;
        if cluster.reach_clients(&mut turn)? {
            self.transactions.go_on(cluster)?;
            self.archiver.go_on(cluster)?;
        }
        for (drawn, sent) in cluster.requests.seeds.drain(..) {
            self.load.workload.seed_replaced(sent, drawn);
        }
        for (tag, steps) in cluster.requests.tagged.drain(..) {
            self.load.workload.gathered(tag, steps);
        }
        if let Some(stop) = turn.stop {
            return cluster.stopped(node, stop);
        }
        self.operators.users.turned(cluster, node, turn.mono_us)?;
        cluster.nodes[node].end_turn(&mut cluster.sim, &turn);
        if turn.ticked && cluster.sim.plan.has_oracles {
            self.oracles.ticked(cluster, node)?;
        }
        cluster.end_shutdown(node);
        Ok(())
    }

    /// Routes an answer to the workload that owns its request id.
    fn answered(&mut self, node: usize, id: RequestId, outcome: &ClientOutcome) -> Result<(), Violation> {
        let sim = &mut self.cluster.sim;
        let is_done = matches!(outcome, ClientOutcome::Done(_));
        sim.record(&[1, node as u64, id.0, u64::from(is_done)], || {
            let outcome = match outcome {
                ClientOutcome::Done(answer) => format!("{answer:?}"),
                other => format!("{other:?}"),
            };
            format!("n{} answers request {}: {outcome}", node + 1, id.0)
        });
        match id.0 {
            operators::FIRST.. => self.operators.answered(&mut self.cluster, node, id, outcome),
            script::FIRST.. => self.callers.answered(sim, node, id, outcome),
            queues::FIRST.. => self.queues.tickets.answered(node, id, outcome),
            ordered::FIRST.. => self.ordered.answered(&mut self.cluster, id, outcome),
            _ => self.load.answered(&mut self.cluster, node, id, outcome),
        }
    }
}

/// Creates the bootstrap configuration and all machines. Machines that join later get their incarnation when they join.
fn machines(plan: &Plan, rng: &mut Rng) -> (Bootstrap, Vec<Node>) {
    let cluster = ClusterId(u128::from(rng.next_u64()));
    let nodes = (0..plan.nodes + plan.spares).map(|at| {
        let is_first = at < plan.first;
        let identity = Identity {
            cluster,
            store: StoreId(at + 1),
            incarnation: Incarnation(if is_first { rng.next_u64().into() } else { 0 }),
        };
        let service = is_first.then_some(Service::Active);
        let clock = Clock::new(rng, plan.store.clock_drift_max);
        Node::new(at as usize, identity, service, rng.next_u64(), clock)
    });
    let nodes = nodes.collect();
    let bootstrap = Bootstrap {
        cluster,
        stores: (1..=plan.first).map(StoreId).collect(),
        shards: plan.shards,
        replicas: plan.replicas,
        is_merged: plan.is_merged,
    };
    (bootstrap, nodes)
}

/// The initial shards that own slots, with their spans.
fn first_routes(bootstrap: &Bootstrap) -> Vec<ShardRoute> {
    let stores = bootstrap.stores.iter();
    let all = stores.flat_map(|store| bootstrap.descriptors(*store));
    let mut routes: Vec<_> = all
        .filter(|descriptor| !descriptor.span.is_empty())
        .map(|descriptor| ShardRoute {
            shard: descriptor.shard,
            span: descriptor.span.clone(),
            leader: None,
            stores: Vec::new(),
        })
        .collect();
    routes.sort_by_key(|route| route.shard);
    routes.dedup();
    routes
}
