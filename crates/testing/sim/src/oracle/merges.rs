//! Oracle: a shard is merged only when all of its replicas are *frozen* (have stopped serving for the merge), and no crash
//! thaws one of them (F2). Otherwise a store could not build the new shard, or a deposed leader could serve reads of keys
//! that the new shard has changed.
//!
//! Codes such as F2 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::ReplicaId;
use quorate_storage::ShardId;
use quorate_store::ReplicaStatus;

use super::ranges::Ranges;
use crate::cluster::Node;
use crate::violation::Violation;

/// The members of each shard that was frozen, with the version in which it last was.
#[derive(Debug, Default)]
pub(super) struct Merges(BTreeMap<ShardId, (u64, Vec<ReplicaId>)>);

impl Merges {
    /// Checks the replicas of a node.
    pub(super) fn seen(
        &mut self,
        node: &Node,
        ranges: &Ranges,
        replicas: &[ReplicaStatus],
    ) -> Result<(), Violation> {
        for replica in replicas {
            let (shard, known) = (replica.shard, self.0.get(&replica.shard));
            if replica.frozen && known.is_none_or(|(version, _)| *version < replica.version) {
                let of = node
                    .process
                    .as_ref()
                    .and_then(|process| process.store_of(shard).descriptor(shard));
                let members = of
                    .into_iter()
                    .flat_map(|of| &of.membership.members)
                    .map(|(id, _)| *id);
                self.0.insert(shard, (replica.version, members.collect()));
                continue;
            }
            let has_ended = ranges.ended().contains_key(&shard);
            let was_member = known.is_some_and(|(_, members)| members.contains(&replica.replica));
            // A store that has lost its engine applies its logs again.
            if has_ended && was_member && !replica.frozen && !node.damage.was_struck {
                let detail = format!(
                    "shard {shard} has ended, and store {} has {replica:?}",
                    node.identity.store
                );
                return Violation::err("all replicas of a merged shard are frozen", detail);
            }
        }
        Ok(())
    }
}
