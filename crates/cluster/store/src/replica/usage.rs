//! What a shard's leader reports to the controller, whose schedulers split, merge and move shards: its load, and whether
//! it has a *border* (a slot or key) at which a split would divide that load.
//!
//! Codes such as M8 name rules in `docs/internals/rules.md`.

use quorate_proto::ShardUsage;
use quorate_request::Address;

use super::Replica;
use super::load::Tenure;
use super::size::Subject;
use crate::model::databases;

impl Replica {
    /// The Raft term and the shard's version, for which load figures are valid. An election, split or merge changes it.
    pub(crate) fn tenure(&self) -> Tenure {
        (self.raft.term(), self.descriptor.epoch.version)
    }

    pub(crate) fn size_subject(&self) -> Subject {
        (self.tenure(), self.descriptor.space)
    }

    /// Where to split the shard so that its load is divided, if there is such a border (M8).
    pub(crate) fn load_border(&self) -> Option<&Address> {
        let border = self.load.border(self.tenure());
        border.filter(|border| self.descriptor.span.split_at(border).is_some())
    }

    pub(crate) fn usage(&self) -> ShardUsage {
        let is_home = databases::is_home(&self.descriptor.span);
        ShardUsage {
            work: self.load.work(self.tenure(), is_home),
            has_load_border: self.load_border().is_some(),
            is_start_automatic: self.descriptor().merge_state.is_start_automatic,
            is_merging: self.is_merging(),
        }
    }
}
