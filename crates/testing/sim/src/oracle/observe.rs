//! Feeds the *oracles*, the simulator's checks of safety invariants: with the effects of every turn (one iteration of a
//! node's event loop), and with occasional full scans of a replica. `World` calls `started`, `turned` and `ticked`.
//!
//! The *controller* is shard 0, and its *configs* are the numbered versions of the desired placement. A *mirror* is the
//! oracles' copy of a replica's log. A process is *settled* when no message is under way between its worker threads.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use quorate_proto::{Commands, Op, PeerMessage, Service, Unsplittable};
use quorate_raft::{Entry, Index, Payload, Role};
use quorate_storage::ShardId;
use quorate_storage::log::LogOp;
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, ReplicaStatus, replicas_wanted};

use super::configs::decides;
use super::leases::{Leases, Standing};
use super::mirror::hash_of;
use super::{Oracles, coverage, indexes, key_counts, log_bounds, releases, structure};
use crate::cluster::{Cluster, Process, Turn, node_of};
use crate::plan::{Fault, Plan};
use crate::violation::Violation;
use crate::workload::Workload;

/// Ticks within which log compaction must make progress, not counting disk latency.
const GC_TICKS_MAX: u64 = 40;

impl Oracles {
    /// Checks what a process recovered at startup.
    pub(crate) fn started(&mut self, cluster: &Cluster, node: usize) -> Result<(), Violation> {
        let state = &cluster.nodes[node];
        // An impostor (a process with an empty disk that claims an existing store's id) holds none of the observed
        // replicas.
        let Some(process) = state.process.as_ref().filter(|_| !state.is_impostor()) else {
            return Ok(());
        };
        if let Some((shard, replica)) = state.damage.erased.first() {
            let detail = format!(
                "shard {shard}: replica {replica} on node {} may vote although its log was lost",
                node + 1
            );
            return Violation::err("a damaged replica is quarantined", detail);
        }
        releases::check_rows(cluster, node)?;
        let (times, options) = (
            state.clock.times(cluster.sim.now_us),
            cluster.sim.plan.store_of(node),
        );
        if options.leases {
            self.abstention
                .started(node, state.alone_since_us + options.election_timeout_us());
        }
        for at in self.mirrors.shards(node) {
            let index = self.acknowledged_and_committed(at);
            self.lost_entries.restarted(at, index);
        }
        for (shard, replica) in &process.known_only_to_logs {
            self.members.survived((node, *shard), *replica);
        }
        let found = process.status(times);
        for replica in &found {
            let shard = replica.shard;
            let vote = process.store_of(shard).vote(shard).unwrap_or_default();
            self.found(
                (node, shard),
                replica,
                vote,
                process.store_of(shard).log_entries(shard),
            )?;
        }
        for at in self.mirrors.shards(node) {
            if found.iter().all(|replica| replica.shard != at.1) {
                self.gone(at);
            }
        }
        Ok(())
    }

    /// Checks the effects of a turn, and tells `workload` which entries were applied.
    pub(crate) fn turned(
        &mut self,
        cluster: &mut Cluster,
        workload: &mut Workload,
        node: usize,
        turn: &Turn,
    ) -> Result<(), Violation> {
        let state = &cluster.nodes[node];
        if state.is_impostor() {
            return check_impostor(node, turn);
        }
        for (_, message) in &turn.sends {
            self.sent(node, message)?;
        }
        for op in &turn.log {
            self.logged(node, op)?;
        }
        if let Some(process) = &state.process {
            check_leaving(process, node, &turn.log)?;
        }
        releases::check(cluster, node, turn)?;
        let decided = self.entries_applied(cluster, workload, node, turn)?;
        if turn.stop.is_some() {
            // The process died in this turn. The controller's state is checked when another replica applies the entry.
            self.configs.missed = decided.or(self.configs.missed);
            return self.check_abstention(cluster, node, turn);
        }
        if decided.is_some() {
            self.configs.missed = None;
            self.check_decided(cluster, node)?;
        }
        self.replicas_changed(cluster, workload, node, turn)?;
        self.check_abstention(cluster, node, turn)
    }

    /// Checks the votes sent in a turn. A rebuild only begins when a process or replica is created, so a replica that
    /// is rebuilding after the turn was rebuilding throughout.
    fn check_abstention(&mut self, cluster: &Cluster, node: usize, turn: &Turn) -> Result<(), Violation> {
        for (_, message) in &turn.sends {
            let PeerMessage::Raft(envelope) = message else {
                continue;
            };
            let (shard, message) = (envelope.shard, &envelope.message);
            let is_rebuilt = || {
                turn.stop.is_none()
                    && cluster
                        .replica(node, shard.0)
                        .is_some_and(|replica| replica.rebuild.is_some())
            };
            let between = (message.from, message.to, message.term);
            self.abstention
                .sent((node, shard), between, &message.body, turn.mono_us, is_rebuilt)?;
        }
        Ok(())
    }

    /// Checks the entries applied in a turn. Returns the index of the last one that may have changed the controller's
    /// configs.
    fn entries_applied(
        &mut self,
        cluster: &mut Cluster,
        workload: &mut Workload,
        node: usize,
        turn: &Turn,
    ) -> Result<Option<Index>, Violation> {
        let mut decided = None;
        for (shard, entry) in &turn.applied {
            cluster.sim.counts.applied += 1;
            // `is_first`: no replica has applied this entry before.
            let is_first = self.applied(cluster, (node, *shard), entry)?;
            if is_first
                && let Payload::Normal(data) = &entry.payload
                && let Some(Ok(command)) = Commands::decode(data).next()
            {
                match &command.op {
                    Op::MoveDatabase { .. } => cluster.sim.counts.coverage.steps_of_moves += 1,
                    Op::Split(split) if Unsplittable::at(split.border.slot()).is_some() => {
                        cluster.sim.counts.coverage.database_splits += 1
                    }
                    _ => {}
                }
                self.shard_time.applied(*shard, command.stamp_ms, || {
                    let (applied, _) = cluster.nodes[node]
                        .process
                        .as_ref()?
                        .store_of(*shard)
                        .digest(*shard)
                        .ok()??;
                    (applied.index >= entry.index).then_some(applied.stamp_ms)
                })?;
            }
            // The workload's checkers ignore shard 0, which is flushed now and then. Cross-shard transactions are
            // checked without the logs.
            if is_first && *shard != CONTROLLER && cluster.sim.plan.transactions.is_none() {
                workload.applied(cluster.sim.now_us, *shard, entry);
            }
            if (is_first || self.configs.missed == Some(entry.index)) && decides(*shard, entry) {
                decided = Some(entry.index);
            }
            // The leader may have answered before it stepped down or died in this turn.
            let before = cluster.replica(node, shard.0);
            if before.is_some_and(|replica| replica.role == Role::Leader) {
                workload.led(cluster.sim.now_us, *shard, entry.index);
            }
        }
        Ok(decided)
    }

    /// Checks the replicas of a node that a turn has changed.
    fn replicas_changed(
        &mut self,
        cluster: &mut Cluster,
        workload: &mut Workload,
        node: usize,
        turn: &Turn,
    ) -> Result<(), Violation> {
        let state = &mut cluster.nodes[node];
        let times = state.clock.times(cluster.sim.now_us);
        let Some(process) = &state.process else {
            return Ok(());
        };
        process.stores().for_each(|store| store.validate());
        let (before, now) = (std::mem::take(&mut state.status), process.status(times));
        let damage = state.damage.seen(&now, &mut cluster.sim.counts.damage);
        damage.map_err(|what| {
            let detail = format!("node {}: {what}", node + 1);
            Violation::new("only a damaged replica is quarantined", detail)
        })?;
        if turn.used_lease {
            Leases::check_used(node, before.iter().chain(&now).map(standing))?;
        }
        for earlier in &before {
            if same_replica(&now, earlier).is_none() {
                self.gone((node, earlier.shard));
            }
        }
        // Most turns leave most replicas as they were, and then there is nothing to check.
        let is_idle = turn.log.is_empty() && turn.applied.is_empty();
        let pairs = now
            .iter()
            .map(|replica| (same_replica(&before, replica), replica));
        let changed: Vec<_> = pairs
            .filter(|(before, replica)| !is_idle || *before != Some(replica))
            .collect();
        let sim = &mut cluster.sim;
        let mut words = vec![2, node as u64];
        for (before, replica) in &changed {
            self.status(node, *before, replica)?;
            if before.is_none_or(|before| before.conf_ver != replica.conf_ver) {
                self.check_tolerance(&sim.plan, process, replica.shard, replica.conf_ver)?;
            }
            if replica.role == Role::Leader {
                workload.led(sim.now_us, replica.shard, replica.applied);
            }
            words.extend([
                replica.shard.0,
                replica.term.0,
                replica.role as u64,
                replica.commit.0,
                replica.applied.0,
                replica.last.0,
            ]);
            if before.is_none_or(|before| (before.role, before.term) != (replica.role, replica.term)) {
                sim.record(&[3, node as u64, replica.shard.0], || {
                    let (shard, role, term) = (replica.shard, replica.role, replica.term);
                    let lease = if replica.lease { " (lease)" } else { "" };
                    format!("n{} s{shard} is {role:?} in term {term}{lease}", node + 1)
                });
            }
            let installs = replica.installing && before.is_some_and(|before| !before.installing);
            sim.counts.snapshots += u64::from(installs);
            let was_frozen = before.is_some_and(|before| before.frozen);
            sim.counts.coverage.merge_rollbacks += u64::from(was_frozen && !replica.frozen);
        }
        sim.record(&words, || {
            let shards = now.iter().map(|s| {
                format!(
                    "s{} {:?}@{} applied={} commit={} last={}",
                    s.shard, s.role, s.term, s.applied, s.commit, s.last
                )
            });
            format!("n{} turn: {}", node + 1, shards.collect::<Vec<_>>().join("; "))
        });
        // While the process is not settled, the new shard of a split may be on its way to another worker.
        if process.is_settled() {
            for replica in &now {
                self.ranges.seen(node, replica)?;
            }
            // A snapshot may show the parent of a split before the sending node has reported the child.
            let mut processes = cluster.nodes.iter().filter_map(|node| node.process.as_ref());
            if processes.all(|process| process.is_settled()) {
                self.ranges.check()?;
            }
        }
        let mut leads = now.iter().filter(|replica| replica.role == Role::Leader);
        let leads = leads.find(|replica| replica.shard == CONTROLLER);
        self.shard_maps
            .leads(node, leads.map(|replica| replica.term), times.mono_us);
        for (_, replica) in &changed {
            self.check_lease(cluster, (node, replica.shard), standing(replica))?;
        }
        self.merges.seen(&cluster.nodes[node], &self.ranges, &now)?;
        cluster.shards_ended(self.ranges.ended());
        cluster.has_replicas(node, now);
        Ok(())
    }

    /// Checks a shard's fault tolerance after its members changed. Only runs in which the cluster grows are checked,
    /// and no joint configurations.
    fn check_tolerance(
        &mut self,
        plan: &Plan,
        process: &Process,
        shard: ShardId,
        conf_ver: u64,
    ) -> Result<(), Violation> {
        let descriptor = process.store_of(shard).descriptor(shard).filter(|_| plan.grows());
        let Some(of) = descriptor.filter(|of| of.conf_state.voters_outgoing.is_empty()) else {
            return Ok(());
        };
        let voters = of.conf_state.voters.iter();
        let voters = voters.filter_map(|replica| of.store_of(*replica)).collect();
        let full = replicas_wanted(shard, plan.replicas);
        self.tolerance.seen(shard, conf_ver, voters, full.into())
    }

    /// Checks the leases that may conflict with a replica's new state, each on its own node's clock. Unchanged replicas
    /// need no check, because a replica only gains a lease or leadership in a turn of its own.
    fn check_lease(
        &mut self,
        cluster: &Cluster,
        at: (usize, ShardId),
        stands: Standing,
    ) -> Result<(), Violation> {
        if cluster.sim.plan.lease_reads_may_be_stale() {
            return Ok(());
        }
        for other in self.leases.stands(at, stands) {
            let node = &cluster.nodes[other];
            let Some(process) = &node.process else {
                continue;
            };
            let replicas = process.status(node.clock.times(cluster.sim.now_us));
            if let Some(theirs) = replicas.iter().find(|replica| replica.shard == at.1) {
                Leases::check(at.1, (at.0, stands), (other, standing(theirs)))?;
            }
        }
        Ok(())
    }

    /// Checks the controller's state on a node that has just applied a command.
    pub(crate) fn check_decided(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
        let Some(controller) = cluster.controller_on(node) else {
            let detail = format!("on node {}", node + 1);
            return Violation::err("the controller's rows can be read", detail);
        };
        // A store may be told to drain before it has registered, and no further command may follow.
        for node in &mut cluster.nodes {
            let store = node.identity.store;
            if !controller.stores().contains_key(&store) {
                node.service = node.service.and(Some(controller.service(store)));
            }
        }
        let counts = &mut cluster.sim.counts.placement;
        for (store, service) in self.configs.seen(controller, counts)? {
            if let Some(node) = cluster.nodes.get_mut(node_of(store)) {
                node.service = node.service.and(Some(service));
            }
            // With manual membership changes, a replica may have been added to the store in the meantime.
            if service != Service::Removed || cluster.sim.plan.uses(Fault::Members) {
                continue;
            }
            let mut shards = cluster.shards().iter();
            if let Some(shard) = shards.find(|shard| cluster.holders(**shard).contains(&store)) {
                let detail = format!("shard {shard} has a replica on store {store}");
                return Violation::err("only an empty store is removed", detail);
            }
        }
        Ok(())
    }

    /// The checks that run once per tick of a node.
    pub(crate) fn ticked(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
        let state = &cluster.nodes[node];
        if state.is_impostor() {
            return Ok(());
        }
        let plan = &cluster.sim.plan;
        if state.disks.are_good(cluster.sim.now_us) {
            let ticks_max = GC_TICKS_MAX + 4 * plan.disk.durable_us_max / plan.store.tick_us;
            let held = plan
                .uses(Fault::Archiver)
                .then(|| log_bounds::with_archive(&plan.store));
            for replica in &state.status {
                self.log_bounds
                    .ticked(node, replica, held.as_ref().unwrap_or(&plan.store), ticks_max)?;
            }
        } else {
            self.log_bounds.excused(node);
        }
        if let Some(rows) = cluster.shard_map(node) {
            let mono_us = state.clock.times(cluster.sim.now_us).mono_us;
            self.shard_maps.check(node, mono_us, &rows)?;
        }
        if cluster.sim.rng.one_in(8) {
            self.sample(cluster, node)?;
        }
        Ok(())
    }

    /// Reads the whole content and log of a random replica of a node, and checks them.
    fn sample(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
        let nth = cluster.sim.rng.below(cluster.shards().len() as u64);
        let shard = ShardId(cluster.shards()[nth as usize]);
        let Some(process) = &cluster.nodes[node].process else {
            return Ok(());
        };
        coverage::overlaps(node, &process.last().store.routes())?;
        let entries = process.store_of(shard).log_entries(shard);
        let entries: Vec<_> = entries
            .map(|entry| (entry.index, entry.term, hash_of(entry)))
            .collect();
        self.check_content(cluster, node, shard)?;
        let replica = cluster.replica(node, shard.0);
        if replica.is_some_and(|replica| replica.installing) {
            return Ok(());
        }
        let mirror: Vec<_> = self.mirrors.entry((node, shard)).iter().collect();
        // The store drops compacted entries from memory at once, but only tells the log with its next write.
        let kept = mirror.len().saturating_sub(entries.len());
        if mirror[kept..] != entries {
            let detail = format!(
                "shard {shard} on node {}: memory holds another log than what was given to the disk",
                node + 1
            );
            return Violation::err("the log in memory is the one on disk", detail);
        }
        Ok(())
    }

    /// Compares a replica's digest with those of other replicas at the same applied index. Returns the index and the
    /// digest.
    pub(crate) fn check_content(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        shard: ShardId,
    ) -> Result<Option<(u64, u64)>, Violation> {
        let Some(process) = &cluster.nodes[node].process else {
            return Ok(None);
        };
        let found = process
            .store_of(shard)
            .digest(shard)
            .map_err(Violation::unreadable)?;
        let Some((applied, digest)) = found else {
            return Ok(None);
        };
        cluster.nodes[node].session_totals(shard)?;
        cluster.sim.counts.digests += 1;
        // One scan per index is enough: later replicas must have the same digest, and so the same rows.
        if !self.state_machine.has_digest(shard, applied.index)
            && let Some(of) = process.store_of(shard).descriptor(shard)
        {
            let engine = process.first().engine();
            let (spread, indexes) = key_counts::check(engine, of.spaces(), &of.span.slots())
                .and_then(|()| {
                    Ok((
                        structure::check(engine, of.spaces())?,
                        indexes::check(engine, of.space, &of.span.slots())?,
                    ))
                })
                .map_err(|violation| {
                    let detail = format!("shard {shard} on node {}: {}", node + 1, violation.detail);
                    Violation::new(violation.property, detail)
                })?;
            cluster.sim.counts.spread += spread;
            cluster.sim.counts.indexes += indexes;
        }
        self.state_machine
            .digest((node, shard), applied.index, digest ^ applied.stamp_ms)?;
        Ok(Some((applied.index.0, digest)))
    }
}

/// Checks that an impostor completes no client request (P7, and the test scenario X-04).
fn check_impostor(node: usize, turn: &Turn) -> Result<(), Violation> {
    let mut replies = turn.replies.iter();
    match replies.find(|(_, outcome)| matches!(outcome, ClientOutcome::Done(_))) {
        None => Ok(()),
        Some((id, outcome)) => {
            let detail = format!("node {} answers request {}: {outcome:?}", node + 1, id.0);
            Violation::err("who was refused serves nobody", detail)
        }
    }
}

/// Checks that a leader which proposes to leave a joint configuration is a voter of the incoming configuration (M1).
fn check_leaving(process: &Process, node: usize, log: &[LogOp]) -> Result<(), Violation> {
    for op in log {
        let LogOp::Append { shard, entries } = op else {
            continue;
        };
        let leaves = |entry: &Entry| {
            matches!(&entry.payload, Payload::ConfChange(change) if change.leaves_joint())
                && process.store_of(*shard).leads_in(*shard) == Some(entry.term)
        };
        let descriptor = process.store_of(*shard).descriptor(*shard);
        let Some(of) = descriptor.filter(|_| entries.iter().any(leaves)) else {
            continue;
        };
        if !of.conf_state.voters.contains(&of.replica) {
            let detail = format!(
                "shard {shard}: replica {} on node {} leads out of {:?}",
                of.replica,
                node + 1,
                of.conf_state
            );
            return Violation::err("who leaves a joint configuration stays", detail);
        }
    }
    Ok(())
}

/// Finds the status of the same replica in a list taken at another time.
fn same_replica<'a>(among: &'a [ReplicaStatus], replica: &ReplicaStatus) -> Option<&'a ReplicaStatus> {
    let is_it = |other: &&ReplicaStatus| (other.shard, other.replica) == (replica.shard, replica.replica);
    among.iter().find(is_it)
}

fn standing(replica: &ReplicaStatus) -> Standing {
    Standing {
        term: replica.term,
        leads: replica.role == Role::Leader,
        lease: replica.lease,
    }
}
