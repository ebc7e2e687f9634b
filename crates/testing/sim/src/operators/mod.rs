//! Administrative requests: changes of members, splits, placement and users, and the allocation of ids.
//!
//! | file | subject |
//! | --- | --- |
//! | `shards` | membership changes and splits |
//! | `placement` | groups and stores that join, leave, drain and are removed |
//! | `ids` | ids and timestamps, which must be unique |
//! | `users` | changes of users, while clients stay logged in |
//! | `questions` | the table of unanswered requests |

mod ids;
mod placement;
mod questions;
mod shards;
mod users;

use quorate_store::{ClientOutcome, RequestId};

use crate::cluster::Cluster;
use crate::violation::Violation;

pub(crate) use ids::{Ids, Intent};
pub(crate) use placement::Placement;
pub(crate) use shards::Shards;
pub(crate) use users::Users;

/// The first request id of operators, far above those of clients.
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

    /// The number of unanswered requests to running nodes, and of machines that wait for an id.
    pub(crate) fn under_way(&self) -> usize {
        self.ids.under_way() + self.placement.under_way() + self.users.under_way()
    }

    /// Routes an answer to the operator that owns its request id.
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

    /// Forgets the requests to a node that died.
    pub(crate) fn lost(&mut self, node: usize) {
        self.ids.lost(node);
        self.users.lost(node);
        self.placement.lost(node);
    }
}
