//! QUORATE REPLICA ADD and MOVE: asks the controller whether the target stores may hold replicas, then sends the change
//! to the shard's leader.
//!
//! The schedulers place nothing on a store that is draining or was removed, but the shard's leader does not know which
//! stores these are. A replica that is added to a draining store after the controller has found that store empty would
//! be lost with it.

use bytes::Bytes;
use quorate_proto::{Answer, ControlQuery, ForwardBody, Manage, Query, Service, decode_store_rows};
use quorate_storage::{ShardId, StoreId};
use quorate_store::ClientOutcome;
use quorate_store::rsm::CONTROLLER;

use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{MultiStep, Next};
use crate::connection::{NodeView, Part};
use crate::failure::Text;

/// The timeout of the query to the controller. Together with the time for the leader's answer, it must be shorter than
/// the timeout of `quorate ctl`.
pub(crate) const QUERY_TIMEOUT_MS: u32 = 800;

/// A change that adds replicas. It replies OK once the shard's leader has accepted it.
#[derive(Debug)]
pub(super) struct AddReplicas {
    shard: ShardId,
    /// The change, until the controller has answered.
    change: Option<Manage>,
    outcomes: Outcomes,
}

impl AddReplicas {
    pub(super) fn new(shard: ShardId, change: Manage) -> Self {
        Self {
            shard,
            change: Some(change),
            outcomes: Outcomes::of_writes(0),
        }
    }

    /// The first request, which asks for the state of all stores: active, draining or removed.
    pub(super) fn controller_query() -> Part {
        let query = ForwardBody::Read(Query::Control(ControlQuery::Stores));
        Part::to_shard(CONTROLLER, query).within(QUERY_TIMEOUT_MS)
    }
}

impl MultiStep for AddReplicas {
    fn take(&mut self, _: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        let Some(change) = self.change.take() else {
            self.outcomes.record(outcome, node);
            return None;
        };
        // If the controller does not answer, the change proceeds, because no store can be removed meanwhile.
        if let ClientOutcome::Done(Answer::Bulk(rows)) = &outcome
            && let Err(text) = check(&change, rows)
        {
            self.outcomes.refuse("", text);
            return None;
        }
        Some((0, Part::to_shard(self.shard, ForwardBody::Manage(change))))
    }

    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        self.outcomes.reply(Answer::Ok)
    }
}

/// Fails if a target store is draining or removed. The text says which one, and what to do.
fn check(change: &Manage, rows: &Bytes) -> Result<(), Text> {
    let Manage::Change { add, .. } = change else {
        return Ok(());
    };
    let rows = decode_store_rows(rows).map_err(|error| {
        format!("ERR the controller's answer cannot be read: {error}; nothing was changed").into_bytes()
    })?;
    let is_added = |store: StoreId| add.contains(&store);
    for row in rows.iter().filter(|row| is_added(row.record.store)) {
        let store = row.record.store;
        let why = match row.service {
            Service::Active => continue,
            Service::Draining => format!(
                "ERR store {store} is draining, so it takes no new replicas; `quorate ctl undrain {store}` \
                 ends the drain"
            ),
            Service::Removed => {
                format!("ERR store {store} was removed and its id is gone for good; choose another")
            }
        };
        return Err(why.into_bytes());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;
    use quorate_store::Target;

    use super::*;
    use crate::commands::multi_step::testing::{BUSY, node, reply, round};

    fn add() -> AddReplicas {
        AddReplicas::new(
            ShardId(2),
            Manage::Change {
                add: vec![StoreId(4)],
                remove: Vec::new(),
            },
        )
    }

    #[test]
    fn the_change_proceeds_without_the_controller() {
        let mut command = add();
        let (_, change) = command.take(0, BUSY, &node()).unwrap();
        assert_eq!(change.target, Target::Shard(ShardId(2)));
        assert_eq!(reply(round(&mut command, [Done(Answer::Ok)])), "+OK");
    }

    #[test]
    fn an_unreadable_list_of_stores_changes_nothing() {
        let next = round(&mut add(), [Done(Answer::Bulk(vec![0xff].into()))]);
        assert!(reply(next).ends_with("nothing was changed"));
    }
}
