//! Liveness check, after the simulator's faults have ended: the *archive*, a continuous copy of the shards' Raft logs,
//! reaches the present. Restores from it have the content that the replicas had at the same log positions.

use quorate_archive::replay::{Fault, State};
use quorate_storage::ShardId;
use quorate_storage::engine::{ModelDisk, ModelEngine};

use crate::archiver::{applied_now, wall_ms};
use crate::violation::Violation;
use crate::world::World;

/// Virtual microseconds within which the archive must advance. It may first wait for lost entries, and take new bases.
const ARCHIVED_US: u64 = 120_000_000;

impl World {
    /// Waits until the archive has all that is applied now. Then restores its newest time and a random earlier one. Does
    /// nothing unless an archiver is running.
    ///
    /// # Errors
    ///
    /// The first property that does not hold.
    pub fn check_restores(&mut self) -> Result<(), Violation> {
        if !self.archiver.is_running() {
            return Ok(());
        }
        let applied = applied_now(&self.cluster);
        // At the first later time the leaders' clocks decide what is restored. At the second a whole round has passed.
        let mut time_ms = wall_ms(self.now_us());
        for _ in 0..2 {
            let (property, passed_ms) = ("the archive reaches the present once faults have ended", time_ms);
            self.read_digests()?;
            self.wait(property, self.now_us() + ARCHIVED_US, 50_000, |world| {
                time_ms = world.archiver.newest_ms();
                Ok((time_ms <= passed_ms).then(|| format!("it has reached {time_ms} of {passed_ms}")))
            })?;
        }
        if self.is_over() {
            return Ok(());
        }
        if let Some(state) = self.restore(time_ms)? {
            for (shard, index) in applied {
                let restored = state.shards().applied(shard);
                if restored < Some(index) && !self.cluster.has_ended(shard) {
                    let detail = format!("shard {shard} is restored up to {restored:?} of {index}");
                    return Violation::err("a restore has all that was applied before its time", detail);
                }
            }
        }
        self.restore(self.archiver.any_time_ms()).map(drop)
    }

    fn read_digests(&mut self) -> Result<(), Violation> {
        for shard in self.cluster.shards().to_vec() {
            if let Some(node) = self.cluster.leader_of(shard) {
                self.oracles
                    .check_content(&mut self.cluster, node, ShardId(shard))?;
            }
        }
        Ok(())
    }

    /// Replays the archive, and compares each shard that ends at a position whose true content is known. `None` if the
    /// transactions around the time have no consistent cut.
    fn restore(&mut self, time_ms: u64) -> Result<Option<State>, Violation> {
        let engine = ModelEngine::open(&ModelDisk::new()).map_err(Violation::unreadable)?;
        let state = match self.archiver.archive().replay(time_ms, Box::new(engine)) {
            Ok(state) => state,
            Err(Fault::NoCut(_)) => return Ok(None),
            Err(fault) => {
                return Violation::err(
                    "every archived time can be restored",
                    format!("{time_ms}: {fault}"),
                );
            }
        };
        let counts = &mut self.cluster.sim.counts.archive;
        counts.restores += 1;
        for shard in state.shards().shards().map(|of| of.shard) {
            counts.shards_restored += 1;
            if let Some((applied, digest)) = state.shards().digest(shard).map_err(Violation::unreadable)?
                && let Some(wanted) = self.oracles.state_machine.digest_at(shard, applied.index)
            {
                counts.shards_compared += 1;
                if digest ^ applied.stamp_ms != wanted {
                    let detail = format!("{time_ms}: shard {shard} differs at entry {}", applied.index);
                    return Violation::err("a restore has the data of the replicas", detail);
                }
            }
        }
        Ok(Some(state))
    }
}
