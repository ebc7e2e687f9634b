//! The simulator's faults that damage data at rest: while a machine is down, bits of synced log records flip, its engine or
//! its log is lost, or files of that log are removed or cut short (P3, P10, and the test scenario X-10). These come alone,
//! together, and one after the other.
//!
//! Each worker thread of a node has one Raft log for all its shards. Its files are *segments* (`raft-*`) and empty
//! *spares*, and its records are checksummed in *frames*. After the restart, the node must *quarantine* the affected
//! replicas: they do not vote until they are rebuilt.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use quorate_raft::Index;
use quorate_storage::ShardId;
use quorate_storage::disk::{Disk, SimDisk};
use quorate_storage::engine::ModelDisk;
use quorate_storage::log::{self, LogSet};
use quorate_store::{FIRST, ReplicaStatus, worker_of};

use super::Faults;
use crate::cluster::{Cluster, Death, Event, FramePart, Loss, Step};
use crate::plan::Fault;

/// Bits flipped at most, in one log.
const FLIPS_MAX: u64 = 4;
/// Restarts that follow a damage, at most.
const RESTARTS_MAX: u64 = 3;

/// How often, and how many times, the cluster is searched for a new replica.
const SEARCH_US: u64 = 2_000;
const SEARCHES_MAX: u64 = 500;

const AT_REST: &str = "the disk of a stopped node has no faults";

impl Faults {
    /// Injects one or several kinds of damage, and then restarts or damages the node again during its repair.
    pub(super) fn damage_and_restart(&mut self, cluster: &mut Cluster, node: usize) {
        let files = *self
            .rng
            .pick(&[Loss::Log, Loss::LogFiles(None), Loss::LogFiles(None)]);
        let losses = [files, self.any_flips(cluster, node), Loss::Engine];
        let certain = self.rng.below(3) as usize;
        let mut is_damaged = false;
        for (nth, loss) in losses.into_iter().enumerate() {
            if nth == certain || self.rng.one_in(4) {
                is_damaged |= self.damage(cluster, node, loss);
            }
        }
        if !is_damaged {
            return;
        }
        let left = self.rng.range(0, RESTARTS_MAX);
        let back_us = self.start_and_restart(cluster, node, left);
        if self.rng.one_in(3) {
            // Mostly before the node has heard from the leaders of the replicas that it has lost.
            let up_us = self
                .rng
                .range_log(1, cluster.sim.plan.store.election_timeout_us());
            super::steps::plan(cluster, back_us + up_us, Step::Damage { node }, self.rng.fork());
        }
    }

    /// A few flips anywhere, or one in every frame of a shard. It takes the latter to erase a replica from the log.
    fn any_flips(&mut self, cluster: &Cluster, node: usize) -> Loss {
        let replicas = cluster.nodes[node].latest_status();
        let Some(youngest) = replicas.iter().max_by_key(|of| (of.shard, of.replica)) else {
            return Loss::Bits;
        };
        let part = *self.rng.pick(&[FramePart::Header, FramePart::Body]);
        match self.rng.below(3) {
            0 => Loss::Bits,
            1 => Loss::Frames(youngest.shard, part),
            _ => Loss::Frames(self.rng.pick(replicas).shard, part),
        }
    }

    /// May make a node lose the log of a replica that a split or a move is about to create, just after it has stored a
    /// term. The engine may not know yet that the replica has log records, so that only the missing files show the loss.
    /// Random damage rarely hits that moment.
    pub(super) fn lose_log_of_next_replica(&mut self, cluster: &mut Cluster) {
        if cluster.sim.plan.uses(Fault::Damage) && self.rng.one_in(2) {
            let newest = cluster.shards().iter().copied().max().unwrap_or(0);
            self.lose_new_log(cluster, newest, SEARCHES_MAX);
        }
    }

    /// Takes [`Step::LoseNewLog`]: looks on a random node for a replica that is empty, or whose shard id is above `newest`,
    /// and removes its log. If there is none, it tries again up to `left` times.
    pub(super) fn lose_new_log(&mut self, cluster: &mut Cluster, newest: u64, left: u64) {
        let node = self.any_node(cluster);
        let is_new =
            |of: &&ReplicaStatus| (of.shard.0 > newest || of.applied == Index(0)) && has_stored_a_term(of);
        let shard = cluster.nodes[node].status.iter().find(is_new).map(|of| of.shard);
        if shard.is_some() && self.damage(cluster, node, Loss::LogFiles(shard)) {
            self.start_and_restart(cluster, node, 0);
        } else if let Some(left) = left.checked_sub(1) {
            let step = Step::LoseNewLog { newest, left };
            super::steps::plan(cluster, SEARCH_US, step, self.rng.fork());
        }
    }

    /// Starts a node after the time that it returns. It will be stopped and started `left` more times.
    pub(super) fn start_and_restart(&mut self, cluster: &mut Cluster, node: usize, left: u64) -> u64 {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        let back_us = self.rng.range_log(1_000, 2 * timeout_us);
        cluster.sim.after(back_us, Event::Start { node });
        if let Some(left) = left.checked_sub(1) {
            let up_us = self.rng.range_log(timeout_us / 20, 2 * timeout_us);
            let step = Step::Restart { node, left };
            super::steps::plan(cluster, back_us + up_us, step, self.rng.fork());
        }
        back_us
    }

    /// Stops a node and damages its data. Returns false without damage if the cluster is not guaranteed to survive it.
    pub(crate) fn damage(&mut self, cluster: &mut Cluster, node: usize, loss: Loss) -> bool {
        if !is_survivable(cluster, node) {
            return false;
        }
        if cluster.nodes[node].is_up() {
            let how = Death::any(&mut self.rng);
            cluster.die(node, how, "is damaged");
        }
        cluster.sim.record(&[14, node as u64], || {
            format!("n{} has a loss: {loss:?}", node + 1)
        });
        match loss {
            Loss::Bits => {
                let flips = cluster.sim.rng.range(1, FLIPS_MAX);
                let flipped = (0..flips).filter(|_| self.flip_synced_bit(cluster, node));
                if flipped.count() == 0 {
                    return false;
                }
            }
            Loss::Frames(shard, part) => {
                if !self.flip_frames(cluster, node, shard, part) {
                    return false;
                }
            }
            Loss::Log => cluster.nodes[node].disks.log = SimDisk::new(self.rng.next_u64()),
            Loss::LogFiles(shard) => {
                if !self.lose_log_files(cluster, node, shard) {
                    return false;
                }
            }
            Loss::Engine => {
                let state = &mut cluster.nodes[node];
                let engine = std::mem::replace(&mut state.disks.engine, ModelDisk::new());
                state.damage.lost_engine.get_or_insert(engine);
            }
        }
        count(cluster, node, loss);
        cluster.nodes[node].damage.strike(loss);
        true
    }

    /// Removes all files of a worker's log, or removes and cuts some. Returns whether there was one.
    ///
    /// A node refuses to start with only a part of a log. Its operator then removes the rest, as the manual
    /// says. So if the loss goes unnoticed, the node starts with what is left.
    fn lose_log_files(&mut self, cluster: &mut Cluster, node: usize, shard: Option<ShardId>) -> bool {
        let (disk, identity) = (
            cluster.nodes[node].disks.log.clone(),
            cluster.nodes[node].identity,
        );
        // Clears the faults that were planned for the next process.
        disk.process_kill();
        let set = LogSet::find(disk.clone(), identity, cluster.sim.plan.log.clone()).expect(AT_REST);
        let any = self.rng.below(set.count() as u64) as usize;
        let worker = shard.map_or(any, |shard| worker_of(shard, set.count()));
        let prefix = set.prefix(worker);
        let files = |kinds: &[&str]| {
            let mut names = disk.list().expect(AT_REST);
            names.retain(|name| {
                kinds
                    .iter()
                    .any(|kind| name.starts_with(&format!("{prefix}{kind}")))
            });
            names
        };
        let (segments, all) = (files(&["raft-"]), files(&["raft-", "spare-"]));
        // `is_pending`: the node has not started since its last damage.
        if segments.is_empty() || cluster.nodes[node].damage.is_pending {
            return false;
        }
        let loses_all = shard.is_some() || self.rng.one_in(3);
        let chosen = self.rng.pick(&segments);
        for (name, content) in disk.visible().iter().filter(|(name, _)| all.contains(name)) {
            let len = if loses_all {
                None
            } else if name == chosen || self.rng.one_in(3) {
                self.rng.one_in(2).then(|| self.length_after_cut(content))
            } else {
                continue;
            };
            cluster
                .sim
                .record(&[14, node as u64, len.unwrap_or(u64::MAX)], || {
                    format!("n{} keeps {len:?} bytes of {name}", node + 1)
                });
            match len {
                Some(len) => disk.cut(name, len),
                None => remove(&disk, std::slice::from_ref(name)),
            }
            cluster.sim.counts.damage.cut_files += u64::from(len.is_some());
        }
        let counts = &mut cluster.sim.counts.damage;
        match set.lost() {
            Ok(lost) => counts.lost_worker_logs += u64::from(lost.contains(&true) && lost.contains(&false)),
            Err(_) => {
                counts.lost_segments += 1;
                remove(&disk, &files(&["raft-"]));
            }
        }
        if files(&["raft-"]).is_empty() {
            let is_erased =
                |of: &&ReplicaStatus| worker_of(of.shard, set.count()) == worker && has_stored_a_term(of);
            let erased = cluster.nodes[node].latest_status().iter().filter(is_erased);
            cluster.nodes[node].damage.erased = erased.map(|of| (of.shard, of.replica)).collect();
        }
        true
    }

    /// Where a file is cut: mostly among its records, which may be a small part of it.
    fn length_after_cut(&mut self, content: &[u8]) -> u64 {
        let records = log::vouched(content);
        if records.is_empty() || self.rng.one_in(4) {
            self.rng.range(0, content.len().saturating_sub(1) as u64)
        } else {
            self.rng.range(records.start, records.end)
        }
    }

    /// Flips a bit in a part of the log that later records mark as synced. Returns whether there is such a part. The
    /// newest record is spared, because damage there looks like a torn write. So are the headers, without which the log
    /// is refused.
    fn flip_synced_bit(&mut self, cluster: &mut Cluster, node: usize) -> bool {
        let disks = &mut cluster.nodes[node].disks;
        let segments: Vec<_> = disks
            .log
            .visible()
            .into_iter()
            .filter(|(name, _)| name.contains("raft-"))
            .map(|(name, content)| (name, log::vouched(&content)))
            .filter(|(_, vouched)| !vouched.is_empty())
            .collect();
        if segments.is_empty() {
            return false;
        }
        let (name, vouched) = self.rng.pick(&segments);
        let bit = self.rng.range(8 * vouched.start, 8 * vouched.end - 1);
        cluster.sim.record(&[13, node as u64, bit], || {
            format!("n{} bit {bit} of {name} flips", node + 1)
        });
        disks.log.flip_bit(name, bit);
        true
    }

    /// Flips a bit in each synced frame that has records of a shard. Returns whether there is one.
    fn flip_frames(&mut self, cluster: &mut Cluster, node: usize, shard: ShardId, part: FramePart) -> bool {
        let disk = &cluster.nodes[node].disks.log;
        let mut has_flipped = false;
        for (name, content) in disk.visible().iter().filter(|(name, _)| name.contains("raft-")) {
            for frame in log::vouched_frames(content) {
                let bytes = match part {
                    FramePart::Header => frame.header,
                    FramePart::Body => frame.body,
                };
                if frame.shards.contains(&shard) && !bytes.is_empty() {
                    disk.flip_bit(name, self.rng.range(8 * bytes.start, 8 * bytes.end - 1));
                    has_flipped = true;
                }
            }
        }
        has_flipped
    }
}

/// Whether a replica has gone beyond the term of its creation, and so may have voted.
fn has_stored_a_term(replica: &ReplicaStatus) -> bool {
    replica.term > FIRST.1 && replica.rebuild.is_none()
}

fn remove(disk: &SimDisk, names: &[String]) {
    names.iter().for_each(|name| disk.remove(name).expect(AT_REST));
    disk.sync_dir().expect(AT_REST);
}

/// Whether damage to this node leaves every shard a healthy majority.
fn is_survivable(cluster: &Cluster, node: usize) -> bool {
    let is_damaged = |node: usize| cluster.damaged_replica(node).is_some();
    let state = &cluster.nodes[node];
    if state.latest_status().is_empty() {
        return false;
    }
    if !cluster.sim.plan.faults.iter().any(|(fault, _)| fault.moves()) {
        return cluster.shards().iter().all(|shard| {
            let holds = |other: &usize| {
                let mut replicas = cluster.nodes[*other].latest_status().iter();
                replicas.any(|of| of.shard.0 == *shard)
            };
            let others = || super::others(cluster, node).filter(holds);
            let sound = others().filter(|other| !is_damaged(*other)).count();
            !holds(&node) || 2 * sound > others().count() + 1
        });
    }
    // With moves, any two nodes may come to share a shard, and a new shard may not have reached all its stores yet.
    let others = || super::others(cluster, node);
    let has_two_more = |own: &ReplicaStatus| {
        let replicas = others().flat_map(|other| cluster.nodes[other].latest_status());
        let with_data = replicas.filter(|of| of.shard == own.shard && of.applied > Index(0));
        with_data.count() >= 2
    };
    let has_three = cluster
        .bootstrap
        .members()
        .iter()
        .all(|members| members.len() >= 3);
    // A crash is enough to quarantine a new replica if old damage in its log may have hit any shard.
    let is_at_risk = |other: usize| {
        let other = &cluster.nodes[other];
        other.damage.is_unlisted && other.latest_status().iter().any(|of| of.applied <= FIRST.0)
    };
    has_three
        && !others().any(|other| is_damaged(other) || is_at_risk(other))
        && state.latest_status().iter().all(has_two_more)
}

/// Counts the damage, and whether the replicas that it hits were split or moved before.
fn count(cluster: &mut Cluster, node: usize, loss: Loss) {
    let (state, first_shards) = (&cluster.nodes[node], u64::from(cluster.sim.plan.shards));
    let counts = &mut cluster.sim.counts.damage;
    let has_flips = matches!(loss, Loss::Bits | Loss::Frames(..));
    counts.flipped_logs += u64::from(has_flips);
    counts.lost_logs += u64::from(loss == Loss::Log);
    counts.lost_engines += u64::from(loss == Loss::Engine);
    counts.flipped_with_workers += u64::from(has_flips && state.workers > 1);
    for replica in state.latest_status() {
        counts.after_splits += u64::from(replica.shard.0 > first_shards && replica.version > 1);
        counts.after_moves += u64::from(replica.conf_ver > 1);
        counts.after_returns += u64::from(state.damage.has_returned(replica));
    }
}
