//! The [`World`] methods for scripted tests of unsafe recovery, in which shards continue after their majority is
//! permanently lost (docs/adr/0006).

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{
    Answer, CommandError, Commands, ControlCommand, ControlQuery, ForwardBody, LossRow, Op, Recovery,
    decode_losses,
};
use quorate_raft::{Index, Payload, Term};
use quorate_storage::{ShardId, StoreId};

use super::{Call, ClientId, Ended};
use crate::violation::Violation;
use crate::world::World;

impl World {
    /// Declares a stopped node permanently lost. If it comes back with its disks, it must neither serve nor be served.
    /// The oracles ignore it from then on.
    pub fn lose(&mut self, node: usize) {
        assert!(!self.is_up(node), "node {} runs", node + 1);
        self.cluster.nodes[node].is_gone = true;
        self.cluster.nodes[node].held_down = true;
    }

    fn stores_on(&self, nodes: &[usize]) -> BTreeSet<StoreId> {
        nodes
            .iter()
            .map(|node| self.cluster.nodes[*node].identity.store)
            .collect()
    }

    /// The controller's dry run of a recovery without these nodes. `None` while the controller has no leader.
    #[must_use]
    pub fn losses(&self, lost: &[usize]) -> Option<Result<Vec<LossRow>, CommandError>> {
        let leader = self.cluster.controller_leader()?;
        let query = ControlQuery::Losses {
            lost: self.stores_on(lost),
        };
        match self.cluster.controller_answer(leader, &query)? {
            Answer::Bulk(bytes) => decode_losses(&bytes).ok().map(Ok),
            Answer::Error(error) => Some(Err(error)),
            _ => None,
        }
    }

    /// Asks the controller to continue without the `lost` nodes, and to recover `shards` as its dry run proposed.
    ///
    /// # Errors
    ///
    /// The first property that does not hold.
    pub fn recover(
        &mut self,
        client: ClientId,
        lost: &[usize],
        shards: Vec<Recovery>,
    ) -> Result<Ended, Violation> {
        let command = ControlCommand::Recover {
            lost: self.stores_on(lost),
            shards,
        };
        let op = Op::Control(Box::new(command));
        self.ask(client, Call::new(b"", ForwardBody::Write(op)).to_shard(0))
    }

    /// Tells the oracles that a shard continues from this node's log. Committed entries that the log lacks are treated
    /// as never committed. Returns their indexes.
    pub fn give_up(&mut self, shard: u64, node: usize) -> Vec<Index> {
        self.oracles.give_up((node, ShardId(shard)))
    }

    /// Tells the oracles that a shard starts again from nothing.
    pub fn give_up_all(&mut self, shard: u64) {
        self.oracles.give_up_all(ShardId(shard));
    }

    /// The terms of the entries that a node's log keeps of a shard.
    #[must_use]
    pub fn log_terms(&self, node: usize, shard: u64) -> BTreeMap<Index, Term> {
        let process = self.cluster.nodes[node].process.iter();
        let entries =
            process.flat_map(|process| process.store_of(ShardId(shard)).log_entries(ShardId(shard)));
        entries.map(|entry| (entry.index, entry.term)).collect()
    }

    /// The last value that a node's log sets for each key of a shard, whether or not it is committed.
    #[must_use]
    pub fn logged_values(&self, node: usize, shard: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut found = BTreeMap::new();
        let Some(process) = &self.cluster.nodes[node].process else {
            return found;
        };
        for entry in process.store_of(ShardId(shard)).log_entries(ShardId(shard)) {
            if let Payload::Normal(data) = &entry.payload {
                for op in Commands::decode(data)
                    .flatten()
                    .flat_map(|command| command.op.into_single_writes())
                {
                    if let Op::Set { key, value, .. } = op {
                        found.insert(key.to_vec(), value.to_vec());
                    }
                }
            }
        }
        found
    }

    /// How many writes a replica's log has, whether they share entries or not.
    #[must_use]
    pub fn logged_writes(&self, node: usize, shard: u64) -> u64 {
        let Some(process) = &self.cluster.nodes[node].process else {
            return 0;
        };
        let mut writes = 0;
        for entry in process.store_of(ShardId(shard)).log_entries(ShardId(shard)) {
            if let Payload::Normal(data) = &entry.payload {
                writes += Commands::decode(data).count() as u64;
            }
        }
        writes
    }
}
