//! The [`World`] methods with which a scripted test injects faults into nodes, disks, clocks and the network. A fault
//! lasts for the given time, or until the test undoes it.
//!
//! Codes such as H1 name rules in `docs/internals/rules.md`.

use quorate_proto::PeerMessage;
use quorate_storage::ShardId;
use quorate_store::Input;

use crate::cluster::{Death, Event, Fate, FilterId, FramePart, LinkFailure, Loss, Passing};
use crate::violation::Violation;
use crate::world::World;

/// Nodes.
impl World {
    /// Kills a node's process (`kill -9`); it stays down until [`World::start_node`].
    pub fn crash(&mut self, node: usize) {
        self.cluster.nodes[node].held_down = true;
        self.cluster.kill(node);
    }

    /// Takes a node's power: what its disks had not synced may be gone, in whole or in part. It stays down until
    /// [`World::start_node`].
    pub fn crash_power(&mut self, node: usize) {
        self.cluster.nodes[node].held_down = true;
        self.faults.power_loss(&mut self.cluster, node);
    }

    /// Starts a node that is down.
    pub fn start_node(&mut self, node: usize) {
        self.cluster.nodes[node].held_down = false;
        self.cluster.sim.after(0, Event::Start { node });
    }

    /// Shuts a node down gracefully. It transfers its leaderships, stops and stays down.
    pub fn shut_down(&mut self, node: usize) {
        self.cluster.nodes[node].held_down = true;
        self.cluster.nodes[node].shut_down(&mut self.cluster.sim);
    }

    /// Asks the leader of a shard to hand its leadership to a node, at every tick until that node leads. Returns
    /// how long it took.
    ///
    /// # Errors
    ///
    /// The first property that does not hold; a node that does not get to lead is one.
    pub fn transfer_leader(&mut self, shard: u64, to: usize) -> Result<u64, Violation> {
        let plan = &self.cluster.sim.plan;
        let (began_us, tick_us) = (self.now_us(), plan.store.tick_us);
        let within_us = plan.store.election_timeout_us() * 20;
        while self.followed_leader(shard) != Some(to) {
            if self.now_us() >= began_us + within_us {
                let detail = format!(
                    "node {} not within {within_us} us; {}",
                    to + 1,
                    self.cluster.standing()
                );
                return Violation::err("leadership goes where it is sent", detail);
            }
            self.ask_transfer(shard, to);
            self.run_for(tick_us)?;
        }
        Ok(self.now_us() - began_us)
    }

    /// Asks the leader of a shard, once, to hand its leadership to a node.
    pub fn ask_transfer(&mut self, shard: u64, to: usize) {
        if let Some(leader) = self.followed_leader(shard) {
            let to = self.cluster.nodes[to].identity.store;
            let shard = ShardId(shard);
            self.cluster.input(leader, Input::TransferLeader { shard, to });
        }
    }

    /// Kills every node; they stay down.
    pub fn crash_all(&mut self) {
        (0..self.cluster.nodes.len()).for_each(|node| self.crash(node));
    }

    /// Starts every node that is down.
    pub fn start_all(&mut self) {
        (0..self.cluster.nodes.len()).for_each(|node| self.start_node(node));
    }

    /// Lets a process die in the `nth` of its log operations from now, and with it the machine's power if `power`
    /// says so. It stays down.
    pub fn die_in_log(&mut self, node: usize, nth: u64, power: bool) {
        let state = &mut self.cluster.nodes[node];
        state.held_down = true;
        state.disks.log.crash_at(nth);
        state.disks.armed = Some(if power { Death::PowerLoss } else { Death::Kill });
    }

    /// Pauses a process for a while. Its clocks keep running.
    pub fn pause(&mut self, node: usize, for_us: u64) {
        self.cluster.nodes[node].pause(&mut self.cluster.sim, for_us);
    }

    /// Runs `scene` while no node ticks. Clocks, network, disks and threads keep running, so anything that does not
    /// finish meanwhile is waiting for a timer.
    pub fn without_ticks<T>(&mut self, scene: impl FnOnce(&mut Self) -> T) -> T {
        let mut planned = Vec::new();
        for node in &mut self.cluster.nodes {
            let process = node.process.as_mut();
            planned.push(process.map(|process| std::mem::replace(&mut process.next_tick_us, u64::MAX)));
        }
        let result = scene(self);
        for (node, planned_us) in self.cluster.nodes.iter_mut().zip(planned) {
            if let (Some(process), Some(planned_us)) = (&mut node.process, planned_us) {
                process.next_tick_us = planned_us;
                node.plan_tick(&mut self.cluster.sim, 0);
            }
        }
        result
    }

    /// Power fails on every node at this instant; they come back by themselves.
    pub fn power_loss_everywhere(&mut self) {
        self.faults.power_loss_everywhere(&mut self.cluster);
    }
}

/// Disks.
impl World {
    /// Multiplies the duration of a node's syncs by `factor` for a while.
    pub fn slow_disk(&mut self, node: usize, factor: u64, for_us: u64) {
        self.cluster.nodes[node].disks.slow = (factor, self.now_us() + for_us);
    }

    /// Adds `delay_us` to each sync of a node's log for a while.
    pub fn delay_syncs(&mut self, node: usize, delay_us: u64, for_us: u64) {
        self.cluster.nodes[node].disks.delay = (delay_us, self.now_us() + for_us);
    }

    /// Makes lookups of keys with this suffix panic on all nodes. Unlike other panics in a request, these fail no
    /// check.
    pub fn panic_at_reads_of(&mut self, ending: Option<&'static [u8]>) {
        for node in &self.cluster.nodes {
            node.disks.engine.panic_at_reads_of(ending);
        }
    }

    /// No sync completes for a while.
    pub fn stall_disk(&mut self, node: usize, for_us: u64) {
        self.cluster.nodes[node].disks.stalled_until_us = self.now_us() + for_us;
    }

    /// Stops a node and flips bits in synced records of its log. Returns false, and does nothing, if the damaged
    /// replicas of some shard would not be a minority.
    pub fn rot(&mut self, node: usize) -> bool {
        self.faults.damage(&mut self.cluster, node, Loss::Bits)
    }

    /// Stops a node and flips a bit in each synced frame of a shard. Returns whether it did, like [`World::rot`].
    pub fn rot_frames(&mut self, node: usize, shard: u64, part: FramePart) -> bool {
        let loss = Loss::Frames(ShardId(shard), part);
        self.faults.damage(&mut self.cluster, node, loss)
    }

    /// Stops a node and erases its engine. Returns whether it did, like [`World::rot`].
    pub fn lose_engine(&mut self, node: usize) -> bool {
        self.faults.damage(&mut self.cluster, node, Loss::Engine)
    }

    /// Stops a node and erases its log. Returns whether it did, like [`World::rot`].
    pub fn lose_log(&mut self, node: usize) -> bool {
        self.faults.damage(&mut self.cluster, node, Loss::Log)
    }

    /// Stops a node and erases the log of the worker that has a shard. Returns whether it did, like [`World::rot`].
    pub fn lose_log_of(&mut self, node: usize, shard: u64) -> bool {
        self.faults
            .damage(&mut self.cluster, node, Loss::LogFiles(Some(ShardId(shard))))
    }

    /// Replaces the disks of a stopped node with empty ones. The node then starts under its old id with a new
    /// incarnation.
    pub fn mount_empty_disks(&mut self, node: usize) {
        let seed = self.cluster.sim.rng.next_u64();
        self.cluster.nodes[node].mount_empty_disks(seed);
    }

    /// Puts a node's own disks back while it is down.
    pub fn mount_own_disks(&mut self, node: usize) {
        self.cluster.nodes[node].mount_own_disks();
    }

    /// Leaves `bytes` of free space for new files (H1). `u64::MAX` removes the limit.
    pub fn set_space_left(&mut self, node: usize, bytes: u64) {
        self.cluster.nodes[node].disks.set_space_left(bytes);
    }
}

/// Clocks.
impl World {
    /// Pauses a node's process and clocks, as when a host suspends a virtual machine. The node cannot detect the pause.
    pub fn freeze_machine(&mut self, node: usize, for_us: u64) {
        self.cluster.nodes[node].pause_machine(&mut self.cluster.sim, for_us);
    }

    /// All wall clocks show the true time from now on. At the start they differ by up to 200 ms, and drift.
    pub fn set_clocks_right(&mut self) {
        for node in 0..self.cluster.nodes.len() {
            self.cluster.nodes[node].clock.settle(self.cluster.sim.now_us);
            self.set_clock_rate(node, 0);
        }
    }

    /// Sets a node's wall clock forward or back.
    pub fn jump_wall_clock(&mut self, node: usize, by_ms: i64) {
        self.cluster.nodes[node].clock.jump(by_ms);
    }

    /// Makes a node's clocks run `ppm` parts per million faster than true time. Leases rely on two clocks differing by
    /// at most [`quorate_store::StoreOptions::clock_drift_max`].
    pub fn set_clock_rate(&mut self, node: usize, ppm: i64) {
        let node = &mut self.cluster.nodes[node];
        node.clock.set_rate(self.cluster.sim.now_us, ppm);
        node.plan_tick(&mut self.cluster.sim, 0);
    }
}

/// The network between nodes.
impl World {
    /// Cuts one direction: what `from` sends to `to` is lost, also if it goes through a third node.
    pub fn cut_one_way(&mut self, from: usize, to: usize) {
        self.cluster.network.cut(from, to, true);
    }

    /// Cuts the link between two nodes, in both directions. Their connection breaks.
    pub fn cut(&mut self, a: usize, b: usize) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
        self.cluster
            .network
            .break_connection(&mut self.cluster.sim, a, b, 100_000);
    }

    /// Cuts the direct link between two nodes until [`World::mend_link`], even through [`World::heal_and_check`]. They may
    /// still reach each other through a third. Only one link can be cut in this way.
    pub fn sever_link(&mut self, from: usize, to: usize, how: LinkFailure) {
        self.cluster.network.sever(&mut self.cluster.sim, from, to, how);
    }

    /// Ends [`World::sever_link`].
    pub fn mend_link(&mut self) {
        self.cluster.network.mend();
    }

    /// Gives one direction its own bandwidth, which outlasts [`World::heal_and_check`].
    pub fn limit_link(&mut self, from: usize, to: usize, bytes_per_ms: u64) {
        self.cluster.network.limit(from, to, bytes_per_ms);
    }

    /// Lets a node's jobs take `factor` times the plan's [price of a row](crate::Plan::row_us).
    pub fn slow_jobs(&mut self, node: usize, factor: u64) {
        self.cluster.nodes[node].job_factor = factor;
    }

    /// Sets whether a node's engine reports that a read hangs. [`World::slow_jobs`] holds up the job that waits for it.
    pub fn hang_read(&mut self, node: usize, is_hanging: bool) {
        self.cluster.nodes[node].disks.engine.set_read_hanging(is_hanging);
    }

    /// Adds `by_us` to each flush that a node's engine begins from now on. Unlike a slow disk, it makes progress all the time.
    pub fn lengthen_flushes(&mut self, node: usize, by_us: u64) {
        self.cluster.nodes[node].disks.flush_us = by_us;
    }

    /// Restores the link between two nodes.
    pub fn heal(&mut self, a: usize, b: usize) {
        self.cluster.network.cut(a, b, false);
        self.cluster.network.cut(b, a, false);
    }

    /// Restores every link.
    pub fn heal_network(&mut self) {
        for a in 0..self.cluster.nodes.len() {
            for b in 0..a {
                self.heal(a, b);
            }
        }
    }

    /// Partitions the nodes into `sets`. A node that is in no set is isolated. Links within a set are restored.
    pub fn partition(&mut self, sets: &[&[usize]]) {
        let set_of = |node: usize| sets.iter().position(|set| set.contains(&node));
        for a in 0..self.cluster.nodes.len() {
            for b in 0..a {
                if set_of(a).is_some() && set_of(a) == set_of(b) {
                    self.heal(a, b);
                } else {
                    self.cut(a, b);
                }
            }
        }
    }

    /// Cuts a node off from all others.
    pub fn isolate(&mut self, node: usize) {
        for other in (0..self.cluster.nodes.len()).filter(|other| *other != node) {
            self.cut(node, other);
        }
    }

    /// Restores a node's links to all others.
    pub fn rejoin(&mut self, node: usize) {
        for other in (0..self.cluster.nodes.len()).filter(|other| *other != node) {
            self.heal(node, other);
        }
    }

    /// Cuts the link between two nodes for as long as given; most of what is sent on it is lost, some arrives
    /// late.
    pub fn cut_link(&mut self, a: usize, b: usize, for_us: u64) {
        let pairs = vec![(a, b), (b, a)];
        for (from, to) in &pairs {
            self.cluster.network.block(*from, *to);
        }
        self.cluster.sim.after(for_us, Event::Unblock { pairs });
    }

    /// Makes all nodes announce this cluster version on new connections, like nodes of an older release.
    pub fn set_release(&mut self, version: u16) {
        self.cluster
            .nodes
            .iter_mut()
            .for_each(|node| node.set_release(version));
    }

    /// Kills a node, and starts it with a release.
    pub fn restart_with_release(&mut self, node: usize, version: u16) {
        self.crash(node);
        self.cluster.nodes[node].set_release(version);
        self.start_node(node);
    }

    /// Asks a node once to finish a held upgrade. Returns what prevents that, if the node leads the controller.
    pub fn ask_to_finish_upgrade(&mut self, node: usize) -> Option<quorate_store::UpgradeObstacles> {
        self.cluster.input(node, Input::FinishUpgrade);
        self.cluster.nodes[node]
            .process
            .as_ref()?
            .first()
            .upgrade_obstacles()
    }

    /// Delivers a message to a node as if another node had sent it.
    pub fn forge(&mut self, from: usize, to: usize, message: PeerMessage) {
        let from = self.cluster.nodes[from].identity.store;
        self.cluster.input(to, Input::Peer { from, message });
    }

    /// Adds a filter for all messages between nodes, after the existing filters.
    pub fn filter(&mut self, filter: impl FnMut(&Passing<'_>) -> Fate + 'static) -> FilterId {
        self.cluster.network.filters.add(filter)
    }

    /// Removes a filter.
    pub fn unfilter(&mut self, id: FilterId) {
        self.cluster.network.filters.remove(id);
    }
}
