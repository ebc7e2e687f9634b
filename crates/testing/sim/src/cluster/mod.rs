//! The simulated cluster: machines, the processes on them, and the network between them.
//!
//! | file | subject |
//! | --- | --- |
//! | `sim`, `event`, `queue` | shared state: the plan, virtual time, the event queue, randomness, the trace |
//! | `node`, `disks`, `damage`, `clock`, `process`, `worker`, `turn`, `scripts`, `jobs` | a machine and the process on it |
//! | `driver` | runs the production steps of a turn on a simulated worker |
//! | `meter` | the processor time of a worker, if the run simulates that |
//! | `memory` | the check of a process's memory limit |
//! | `network`, `slow_link`, `relaying`, `message`, `filter`, `batch_step` | connections and messages between nodes |
//! | `clients`, `connections`, `sessions` | connections of Redis clients, and the server's sessions at their other end |
//! | `requests`, `translation`, `gathered` | requests as Redis commands, replies as outcomes, and how their writes are found in the logs |
//! | `deadlines` | the check that every request is answered in time |
//! | `upgrades` | rolling upgrades |
//! | `views`, `controller` | accessors for leaders, members and the controller's state |
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

mod batch_step;
mod clients;
mod clock;
mod connections;
mod controller;
mod damage;
mod deadlines;
mod disks;
mod driver;
mod event;
mod filter;
mod gathered;
mod jobs;
mod memory;
mod message;
mod meter;
mod network;
mod node;
mod process;
mod queue;
mod relaying;
mod requests;
mod scripts;
mod sessions;
mod sim;
mod slow_link;
mod translation;
mod turn;
mod upgrades;
mod views;
mod worker;

use quorate_proto::{CircuitBody, PeerMessage, Service, SnapshotState};
use quorate_raft::ReplicaId;
use quorate_storage::ShardId;
use quorate_store::{Bootstrap, Input};
use quorate_transport::Channel;

use crate::violation::Violation;

pub use batch_step::BatchStep;
pub(crate) use clock::{Clock, WALL_START_MS};
use connections::Connections;
pub use damage::FramePart;
pub(crate) use damage::Loss;
pub(crate) use disks::Death;
pub use event::Ticket;
pub(crate) use event::{
    Asker, CallStep, Due, Event, FaultStep, FinalTask, OrderedStep, PlacementStep, QueueStep, Step,
};
pub use filter::{Fate, FilterId, MessageKind, Passing};
pub(crate) use gathered::tag_and_replies;
pub(crate) use network::Network;
pub use network::{LinkFailure, Traffic};
pub(crate) use node::{Node, node_of};
pub(crate) use process::Process;
pub(crate) use requests::CONNECTION_LOST;
use requests::Requests;
pub(crate) use scripts::{CUT_OFF, POLL_ROWS};
pub(crate) use sim::Sim;
pub(crate) use translation::{has_same_commands, is_logged_whole};
pub use turn::Connection;
use turn::Stop;
pub(crate) use turn::{QUIET_CHANNEL, Turn};

/// How many times a removed store starts and is told of its removal before it stays down.
const REMOVED_STARTS_MAX: u64 = 2;

pub(crate) struct Cluster {
    pub(crate) sim: Sim,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) connections: Connections,
    pub(crate) requests: Requests,
    pub(crate) bootstrap: Bootstrap,
    /// Every shard that has been seen and that no merge has ended, in ascending order.
    shards: Vec<u64>,
    /// The shards that merges have ended, in ascending order.
    merged: Vec<ShardId>,
    /// Nodes whose process has ended, until `take_ended` reports them.
    ended: Vec<usize>,
}

impl Cluster {
    /// Schedules the start of all nodes, and the plan's upgrades.
    pub(crate) fn new(sim: Sim, nodes: Vec<Node>, network: Network, bootstrap: Bootstrap) -> Self {
        let mut cluster = Self {
            shards: (0..=u64::from(bootstrap.held_shards())).collect(),
            merged: Vec::new(),
            sim,
            nodes,
            network,
            connections: Connections::default(),
            requests: Requests::default(),
            bootstrap,
            ended: Vec::new(),
        };
        (0..cluster.nodes.len()).for_each(|node| cluster.start_soon(node));
        cluster.schedule_upgrade();
        cluster
    }

    /// Schedules a node's start and its connection attempts.
    fn start_soon(&mut self, node: usize) {
        let after_us = self.sim.rng.below(50_000);
        self.sim.after(after_us, Event::Start { node });
        for other in 0..node {
            self.sim.after(after_us, Event::Connect { a: other, b: node });
        }
    }

    /// Starts a node, unless it is running or must stay down. Returns whether it started.
    pub(crate) fn start(&mut self, node: usize) -> Result<bool, Violation> {
        match self.nodes[node].start(&mut self.sim, &self.bootstrap) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(stop) => return self.stopped(node, stop).map(|()| false),
        }
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let after_us = self.sim.rng.below(30_000);
            let (a, b) = (node.min(other), node.max(other));
            self.sim.after(after_us, Event::Connect { a, b });
        }
        Ok(true)
    }

    /// Delivers a timer or I/O completion to a process.
    pub(crate) fn due(&mut self, node: usize, what: Due) -> Result<(), Violation> {
        let result = self.nodes[node].due(&mut self.sim, what);
        result.or_else(|stop| self.stopped(node, stop))
    }

    /// Delivers an input to a node.
    pub(crate) fn input(&mut self, node: usize, input: Input) {
        self.nodes[node].input(&mut self.sim, input);
    }

    /// Handles a process that stopped by itself. That is a violation unless an injected fault or its removal explains
    /// it.
    pub(crate) fn stopped(&mut self, node: usize, stop: Stop) -> Result<(), Violation> {
        let state = &mut self.nodes[node];
        let violation = |property, detail: String| {
            let detail = format!("node {}: {detail}", node + 1);
            Violation::err(property, detail)
        };
        let broken = |detail| violation("a process stops only for what its disks do", detail);
        match stop {
            Stop::Down => match state.disks.armed.take() {
                Some(how) => self.die(node, how, "stops"),
                None => return broken("its disk is down although nothing took it down".into()),
            },
            Stop::Log(text) | Stop::Engine(text) if state.disks.may_fail => {
                self.sim
                    .record(&[8, node as u64], || format!("n{}: {text}", node + 1));
                let how = Death::any(&mut self.sim.rng);
                self.die(node, how, "stops");
            }
            // The machine was declared lost, so it is expected to be turned away.
            Stop::Gone if state.is_gone => {
                state.held_down = true;
                self.die(node, Death::Kill, "stops");
            }
            // Any other store may be turned away only if an operator removed it.
            Stop::Gone => return self.told_gone(node),
            // The operator puts the engine back, as the error says.
            Stop::ReplicasForgotten => match state.damage.engine_to_put_back() {
                Some(engine) => {
                    state.disks.engine = engine;
                    self.sim.counts.damage.refused_starts += 1;
                    self.die(node, Death::Kill, "cannot tell which replicas it had");
                }
                None => {
                    return broken("it has lost only one list of its replicas, but does not start".into());
                }
            },
            Stop::Log(text) | Stop::Engine(text) | Stop::Broken(text) => return broken(text),
            Stop::Violation(found) => return violation(found.property, found.detail),
            // The log kept asking for more housekeeping: a livelock.
            Stop::Endless(text) => return violation("housekeeping of the log ends", text),
        }
        Ok(())
    }

    /// Handles a process that stopped because it learned that its store was removed (P7). It is restarted once, to test
    /// the refusal again.
    fn told_gone(&mut self, node: usize) -> Result<(), Violation> {
        let state = &mut self.nodes[node];
        if state.service != Some(Service::Removed) {
            let detail = format!("node {} was told that it is removed, but it is not", node + 1);
            return Violation::err("only a removed store is told that it is", detail);
        }
        state.told_removed += 1;
        state.held_down = state.told_removed >= REMOVED_STARTS_MAX || self.sim.is_healing;
        self.sim.counts.placement.told_gone += 1;
        self.die(node, Death::Kill, "is told that its id is gone");
        Ok(())
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, node: usize) {
        if self.nodes[node].is_up() {
            self.die(node, Death::Kill, "is killed");
        }
    }

    /// Ends a process and schedules its restart, which is skipped if the node is held down.
    pub(crate) fn die(&mut self, node: usize, how: Death, why: &str) {
        self.nodes[node].die(&mut self.sim, how, why);
        // A killed process's sockets are closed at once, but peers only notice a power loss by timeout.
        let notice_us = match how {
            Death::Kill => 3_000,
            Death::PowerLoss => 1_000_000,
        };
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.network
                .break_connection(&mut self.sim, node, other, notice_us);
        }
        self.network.forget(node);
        self.lose_clients(node);
        self.ended.push(node);
        let away_us = if self.sim.is_healing {
            50_000
        } else {
            self.sim.plan.down_us_max
        };
        // The distribution favours quick restarts: within a lease, before the peers have noticed.
        let away_us = self.sim.rng.range_log(1_000, away_us.max(2_000));
        self.sim.after(away_us, Event::Start { node });
    }

    /// Ends a process that is shutting down, once it has drained.
    pub(crate) fn end_shutdown(&mut self, node: usize) {
        if self.nodes[node].has_shut_down() {
            self.die(node, Death::Kill, "has shut down");
        }
    }

    /// The nodes whose process has ended since the last call.
    pub(crate) fn take_ended(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.ended)
    }

    /// Ends all faults and begins the liveness phase.
    pub(crate) fn recover(&mut self) {
        self.sim.record(&[12], || "faults end".into());
        self.sim.is_healing = true;
        self.network.recover();
        for node in 0..self.nodes.len() {
            if self.sim.plan.upgrade.is_some() {
                self.upgrade(node);
            }
            if self.nodes[node].is_stopping() {
                self.kill(node);
            }
            self.nodes[node].recover(&mut self.sim);
            self.start_soon(node);
        }
    }
}

/// Connections between the nodes.
impl Cluster {
    /// Tries to connect two nodes, and retries later if the link is blocked.
    pub(crate) fn connect(&mut self, a: usize, b: usize) -> Result<(), Violation> {
        if self.network.is_connected(a, b) || !self.nodes[a].is_up() || !self.nodes[b].is_up() {
            return Ok(()); // a start tries again
        }
        if self.network.is_blocked(a, b) || self.network.is_blocked(b, a) {
            let after_us = self.sim.rng.range(20_000, 200_000);
            self.sim.after(after_us, Event::Connect { a, b });
            return Ok(());
        }
        if !self.handshake(a, b)? {
            return Ok(());
        }
        let number = self.network.connect(a, b);
        self.sim.record(&[7, a as u64, b as u64, number], || {
            format!("n{} and n{} connect", a + 1, b + 1)
        });
        for (side, other) in [(a, b), (b, a)] {
            let after_us = self.sim.rng.range(50, 3_000);
            let life = self.nodes[side].life;
            let opened = Event::Opened {
                side,
                other,
                number,
                life,
            };
            self.sim.after(after_us, opened);
        }
        Ok(())
    }

    /// Simulates the transport's handshake (P7): each store checks the other's incarnation (a random number drawn when
    /// its disk was formatted), and durably records it at first contact. Returns whether both accept.
    fn handshake(&mut self, a: usize, b: usize) -> Result<bool, Violation> {
        for (side, other) in [(a, b), (b, a)] {
            let theirs = self.nodes[other].identity;
            let Node { process, disks, .. } = &mut self.nodes[side];
            let Some(process) = process else {
                return Ok(false);
            };
            match process.knows(theirs, &disks.engine) {
                Ok(true) => continue,
                Ok(false) => self.refused(side, other)?,
                Err(stop) => self.stopped(side, stop)?,
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Stops a process whose identity a peer refused, and keeps it down. Only an *impostor* may be refused: a node with
    /// empty disks under its old id, or one that was declared lost.
    fn refused(&mut self, by: usize, node: usize) -> Result<(), Violation> {
        if !self.nodes[node].is_impostor() {
            let detail = format!("node {} refuses node {}", by + 1, node + 1);
            return Violation::err("a store is known by its incarnation", detail);
        }
        self.nodes[node].held_down = true;
        self.die(node, Death::Kill, "is refused by a peer");
        Ok(())
    }

    /// Tells one side that a connection was established.
    pub(crate) fn opened(&mut self, side: usize, other: usize, number: u64) {
        if self.network.is_current(side, other, number)
            && self.network.open_number(side, other) != Some(number)
        {
            let store = self.nodes[other].identity.store;
            if self.network.opened(side, other, number) {
                self.input(side, Input::PeerDown { store });
            }
            let up = Input::PeerUp {
                store,
                version: self.nodes[side].release.min(self.nodes[other].release),
                timing: Some(self.sim.plan.timing_of(other)),
                holds_upgrades: self.sim.plan.holds_upgrades(other),
            };
            self.input(side, up);
        }
    }

    /// Tells one side that a connection was closed.
    pub(crate) fn closed(&mut self, side: usize, other: usize, number: u64) {
        if self.nodes[side].is_up() && self.network.closed(side, other, number) {
            let store = self.nodes[other].identity.store;
            self.input(side, Input::PeerDown { store });
        }
    }

    /// Sends the messages of a turn (one iteration of a node's event loop) to other nodes, directly or through a
    /// circuit (a connection that a third node relays).
    pub(crate) fn send(&mut self, node: usize, turn: &mut Turn) {
        let Some(Process { relaying, .. }) = &mut self.nodes[node].process else {
            return;
        };
        for (to, channel, message) in relaying.circuits.take_sends() {
            self.network
                .send(&mut self.sim, (node, 0), (node_of(to), channel), message);
        }
        for ((to, message), sender) in turn.sends.drain(..).zip(turn.senders.drain(..)) {
            let Some(sender) = sender else { continue };
            // Only the first worker has circuits and bulk connections.
            let (to, channel, message) = if sender == 0 {
                relaying.route(to, message)
            } else {
                (to, Channel::Raft, message)
            };
            self.network
                .send(&mut self.sim, (node, sender), (node_of(to), channel), message);
        }
        self.network.flush(&mut self.sim, node);
    }

    /// Whether an arriving message is delivered, which needs its connection to be open at the receiver.
    pub(crate) fn arrives(&mut self, from: usize, to: usize, number: u64, message: &PeerMessage) -> bool {
        // A real connection buffers messages until the receiver has accepted it. Dropping them instead is an extra
        // fault. It is not injected for pub/sub messages, for requests in a run without faults, or in the liveness
        // phase.
        let is_kept = match message {
            PeerMessage::PubSub(_) => true,
            PeerMessage::Request(_) => self.sim.plan.faults.is_empty(),
            _ => false,
        };
        if self.sim.is_healing || is_kept {
            self.opened(to, from, number);
        }
        let arrives = self.nodes[to].is_up() && self.network.open_number(to, from) == Some(number);
        if arrives {
            self.sim.counts.messages += 1;
            if let PeerMessage::Circuit(circuit) = message
                && let CircuitBody::Data { message, .. } = &circuit.body
            {
                self.sim.counts.links.relayed += u64::from(node_of(circuit.to) == to && !message.is_empty());
            }
            let is_delivered = matches!(message, PeerMessage::SnapshotReport(report) if report.state == SnapshotState::Delivered);
            self.sim.counts.snapshots_by_followers += u64::from(is_delivered);
        }
        arrives
    }
}

impl Cluster {
    /// A replica of this node that was hit by damage, and is neither rebuilt nor removed from its shard.
    pub(crate) fn damaged_replica(&self, node: usize) -> Option<(ShardId, ReplicaId)> {
        let is_removed = |(shard, replica): (ShardId, ReplicaId)| {
            let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
            let mut descriptors = processes.filter_map(|process| process.store_of(shard).descriptor(shard));
            self.has_ended(shard) || descriptors.any(|of| of.membership.has_removed(replica))
        };
        self.nodes[node].damage.unsound().find(|id| !is_removed(*id))
    }
}
