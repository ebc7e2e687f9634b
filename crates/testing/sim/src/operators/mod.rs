//! Requests that are no client's: an operator changes who holds a shard, its slots and the placement, and nodes take ids.
//!
//! | file | subject |
//! | --- | --- |
//! | `shards` | who holds a shard, and splits |
//! | `placement` | groups and stores: they join, leave, are drained and removed, and new machines come |
//! | `ids` | ids and timestamps, none of which is given twice |
//! | `users` | users change, and clients stay logged in |
//! | `questions` | what was asked and is not answered |

mod ids;
mod placement;
mod questions;
mod shards;
mod users;

use quorate_store::{ClientOutcome, RequestId};

use crate::cluster::Cluster;
use crate::violation::Violation;

pub(crate) use ids::{Ids, Wish};
pub(crate) use placement::Placement;
pub(crate) use shards::Shards;
pub(crate) use users::Users;

/// Their requests are counted from here, far above those of clients.
pub(crate) const FIRST: u64 = shards::FIRST;

pub(crate) struct Operators {
    pub(crate) shards: Shards,
    pub(crate) placement: Placement,
    pub(crate) ids: Ids,
    pub(crate) users: Users,
}

impl Operators {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            shards: Shards::default(),
            placement: Placement::new(seed),
            ids: Ids::new(seed),
            users: Users::new(seed),
        }
    }

    /// Questions to the controller that nodes which are up have not answered, and machines that wait for an id.
    pub(crate) fn under_way(&self) -> usize {
        self.ids.under_way() + self.placement.under_way() + self.users.under_way()
    }

    /// A node answers.
    pub(crate) fn answered(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        match id.0 {
            users::FIRST.. => self.users.answered(node, id, outcome),
            ids::FIRST.. => self.ids.answered(node, id, outcome),
            placement::FIRST.. => self.placement.answered(cluster, node, id, outcome),
            _ => {
                self.shards.answered(id, outcome);
                Ok(())
            }
        }
    }

    /// A node died, and with it what it was asked.
    pub(crate) fn lost(&mut self, node: usize) {
        self.ids.lost(node);
        self.users.lost(node);
        self.placement.lost(node);
    }
}
