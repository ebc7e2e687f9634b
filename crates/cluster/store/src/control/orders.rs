//! Orders of the controller's schedulers. The controller's leader sends them with its answers to heartbeats. The leader
//! of a shard carries them out like an operator's requests (rules M).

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

/// Commands that are proposed at a time.
const RECORDS_MAX: usize = 16;

impl Control {
    /// The orders for a store that has just sent a heartbeat. For the controller's leader.
    pub(crate) fn orders_for(
        &mut self,
        host: &mut Host,
        leadership: Leadership,
        store: StoreId,
    ) -> Vec<Order> {
        let Some(policy) = &host.options.schedule else {
            return Vec::new();
        };
        self.machine.orders(leadership, store, policy, &mut host.counters)
    }

    /// Proposes commands that put into the log what heartbeats have reported, a few at a time and no more often than
    /// heartbeats come. For the controller's leader.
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
                host.pending_actions.ask_controller(command, Purpose::Record);
            }
        }
    }
}

/// Carries out an order.
///
/// The controller may have made the order from old information. So it is void unless this store leads the shard, and
/// the shard still has the epoch that the order was made for. Every change of a shard raises its epoch.
pub(crate) fn take_order(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    order: &Order,
) -> Result<(), StoreError> {
    let at = shards.find(order.shard).filter(|at| {
        let replica = &shards[*at];
        let is_current = replica.descriptor().epoch == order.epoch;
        // A leader may not know the newest members before it has applied an entry of its term.
        replica.serves() && replica.applied().term == replica.raft.term() && is_current
    });
    let is_order = matches!(order.wish, Manage::Change { .. } | Manage::Transfer { .. });
    let Some(at) = at.filter(|_| is_order && !host.is_stopping()) else {
        host.counters.orders_void += 1;
        return Ok(());
    };
    let descriptor = shards[at].descriptor();
    assert_eq!(
        descriptor.epoch, order.epoch,
        "shard {}: {order:?} is carried out in another epoch",
        order.shard
    );
    host.counters.orders_taken += 1;
    manage(host, shards, times, at, &order.wish, NewWrite::own())
}
