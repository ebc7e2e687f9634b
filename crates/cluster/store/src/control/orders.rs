//! Orders from the controller's schedulers: move a replica, transfer a leadership, split or merge. The controller's
//! leader sends them in its answers to heartbeats. The shard's leader carries them out in the same way as an
//! administrator's requests (rules M).
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::{ControlCommand, Manage, Order};
use quorate_storage::StoreId;

use super::heartbeats::leadership;
use super::state::Control;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::membership::manage::manage;
use crate::model::rsm::Leadership;
use crate::pending::waiters::NewWrite;
use crate::shards::Shards;
use crate::time::Times;

/// The most commands that `record_reports` proposes at once.
const RECORDS_MAX: usize = 16;

impl Control {
    /// On the controller's leader: returns the orders for a store that has just sent a heartbeat.
    pub(crate) fn orders_for(
        &mut self,
        host: &mut Host,
        leadership: Leadership,
        store: StoreId,
    ) -> Vec<Order> {
        let (schedule, split_bytes) = (host.options.schedule, host.options.split_bytes);
        self.machine
            .orders(leadership, store, schedule, split_bytes, &mut host.counters)
    }

    /// On the controller's leader: proposes commands that record in the log what heartbeats have reported. Proposes a
    /// few at a time, at most once per heartbeat interval.
    pub(crate) fn record_reports(&mut self, host: &mut Host, shards: &Shards, times: Times) {
        if !host.ticks().is_multiple_of(HEARTBEAT_EVERY_TICKS)
            || host.is_stopping()
            || self.client.is_recording()
        {
            return;
        }
        if let Some(leadership) = leadership(shards, times) {
            let due: Vec<ControlCommand> = self.machine.commands_due(leadership);
            for command in due.into_iter().take(RECORDS_MAX) {
                host.actions.ask_controller(command, Purpose::Record);
            }
        } else {
            host.counters.repairs_blocked = 0;
        }
    }
}

/// Carries out an order.
///
/// The controller may have acted on stale information. The order is therefore dropped unless this store leads the
/// shard, and the shard still has the epoch that the order was made for. Every split, merge and membership change raises
/// the epoch.
pub(crate) fn take_order(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    order: &Order,
) -> Result<(), StoreError> {
    let replica_index = shards.find(order.shard).filter(|replica_index| {
        let replica = &shards[*replica_index];
        let is_current = replica.descriptor().epoch == order.epoch;
        // A leader may not know the newest members before it has applied an entry of its term.
        replica.serves() && replica.applied().term == replica.raft.term() && is_current
    });
    let is_order = match order.wish {
        Manage::Change { .. }
        | Manage::Transfer { .. }
        | Manage::Split { ids: None, .. }
        | Manage::SplitByLoad
        | Manage::SplitAt(_)
        | Manage::Merge { .. } => true,
        Manage::Split { .. } | Manage::Abort | Manage::ReleaseStart => false,
    };
    let Some(replica_index) = replica_index.filter(|_| is_order && !host.is_stopping()) else {
        host.counters.orders_void += 1;
        return Ok(());
    };
    let descriptor = shards[replica_index].descriptor();
    assert_eq!(
        descriptor.epoch, order.epoch,
        "shard {}: {order:?} is carried out in another epoch",
        order.shard
    );
    host.counters.orders_taken += 1;
    manage(host, shards, times, replica_index, &order.wish, NewWrite::own())
}
