//! Creates the search indexes of a backup in a cluster, each with its aliases in one transaction.

use std::hash::{BuildHasher as _, RandomState};

use super::Definition;
use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;
use crate::import::once::{self, Sessions};
use crate::item::Item;
use crate::plan::{Choices, Existing, Planner};
use crate::tally::Tally;

/// Creates indexes. `existing` decides about those whose names are in use.
///
/// # Errors
/// If a definition cannot be read, or the cluster refuses it. The indexes that were created before it stay.
pub fn restore_indexes(
    nodes: &Nodes,
    existing: Existing,
    indexes: impl Iterator<Item = Result<Definition, Failure>>,
) -> Result<Tally, Failure> {
    let mut cluster = Cluster::connect(nodes)?;
    once::check_transactions(&mut cluster)?;
    let sharded = cluster.shape.spread;
    let planner = Planner {
        choices: Choices {
            existing: Some(existing),
            ..Choices::default()
        },
        sharded: Some(sharded),
        run: RandomState::new().hash_one(0),
    };
    let (mut sessions, mut sent, mut tally) = (Sessions::default(), 0, Tally::default());
    for index in indexes {
        let plan = planner.plan(Item::Index(sharded, index?));
        if let Some(left_out) = plan.left_out {
            return Err(Failure::new(left_out.to_string()));
        }
        sessions.advance(&mut cluster, std::mem::replace(&mut sent, plan.writes.len()))?;
        let replies = once::send(&mut cluster, &sessions, &plan.writes, false)?;
        for (write, reply) in plan.writes.iter().zip(&replies) {
            let refused = |why| Failure::new(format!("{}: {why}", write.refused()));
            write
                .outcome(reply)
                .map_err(refused)?
                .inspect(|outcome| tally.count(*outcome));
        }
    }
    Ok(tally)
}
