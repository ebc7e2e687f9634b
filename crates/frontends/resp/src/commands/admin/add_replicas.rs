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

use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::Text;

/// The timeout of the query to the controller. Together with the time for the leader's answer, it must be shorter than
/// the timeout of `quorate ctl`.
pub(crate) const QUERY_TIMEOUT_MS: u32 = 800;

/// A change that was not sent to the shard's leader yet.
#[derive(Debug)]
pub(crate) struct AddReplicas {
    pub(crate) shard: ShardId,
    pub(crate) change: Manage,
}

impl AddReplicas {
    /// The query for the state of all stores: active, draining or removed.
    pub(crate) fn controller_query() -> Part {
        Part::to_shard(
            CONTROLLER,
            ForwardBody::Read(Query::Control(ControlQuery::Stores)),
        )
    }

    /// The request to the shard's leader, given the controller's answer. If the controller does not answer, the change
    /// proceeds anyway, because no store can be removed while the controller is down.
    ///
    /// # Errors
    ///
    /// If a target store is draining or removed. The text says which one, and what to do.
    pub(crate) fn into_request(self, outcome: &ClientOutcome) -> Result<Part, Text> {
        if let ClientOutcome::Done(Answer::Bulk(rows)) = outcome {
            self.check(rows)?;
        }
        Ok(Part::to_shard(self.shard, ForwardBody::Manage(self.change)))
    }

    fn check(&self, rows: &Bytes) -> Result<(), Text> {
        let Manage::Change { add, .. } = &self.change else {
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
                    "ERR store {store} is draining, so it takes no new replicas; QUORATE STORE UNDRAIN {store} (ctl \
                     undrain {store}) ends the drain"
                ),
                Service::Removed => {
                    format!("ERR store {store} was removed and its id is gone for good; choose another")
                }
            };
            return Err(why.into_bytes());
        }
        Ok(())
    }
}

impl ClientSession {
    /// Sends a change that adds replicas, after a query to the controller.
    pub(crate) fn send_add_replicas(&mut self, ctx: &mut ClientContext<'_>, slot: u16, change: AddReplicas) {
        let gather = Gather::AddReplicas(Some(Box::new(change)));
        self.send_parts(ctx, (slot, true, gather), vec![AddReplicas::controller_query()]);
        if let Some(query) = ctx.requests.last_mut() {
            query.timeout_ms = query.timeout_ms.min(QUERY_TIMEOUT_MS);
        }
    }
}
