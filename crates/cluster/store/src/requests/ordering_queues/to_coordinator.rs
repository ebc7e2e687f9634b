//! Keeps the transactions that a connection has in flight at one coordinator, and moves them to the first one after a
//! conflict.

use quorate_proto::{ForwardBody, Op, Query};

use super::coordinators::Coordinators;
use super::{OrderingQueue, OrderingQueues};
use crate::host::Host;
use crate::model::one_shard;
use crate::pending::routed::Routed;
use crate::shards::Shards;

impl OrderingQueues {
    /// Requeues a transaction that a further coordinator has sent back.
    pub(crate) fn send_to_first_coordinator(&mut self, host: &Host, routed: Routed) {
        let queue = self.get_or_create(routed.ticket().ordering_queue);
        // The others of its connection come back only to keep their order.
        if !std::mem::replace(&mut queue.has_met_conflict, true) {
            self.coordinators.note_conflict(host);
        }
        self.wait_again(routed);
    }
}

impl OrderingQueue {
    /// Chooses the coordinator of the request that is to be sent next, unless it is tried at a shard.
    pub(super) fn choose_coordinator(
        &mut self,
        host: &Host,
        shards: &Shards,
        known: &mut Coordinators,
        routed: &mut Routed,
    ) {
        let (ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request))) =
            &mut routed.request.body
        else {
            return;
        };
        known.list(host, shards);
        let wanted = match () {
            () if self.has_met_conflict => 0,
            // Earlier attempts at this and other transactions may still be waiting there, in their order.
            () if routed.unsure.is_some() => self.coordinator,
            () if known.is_contended(host) => 0,
            () if self.is_busy() => self.coordinator,
            () => known.for_keys(&request.work),
        };
        if wanted != self.coordinator && self.is_busy() {
            self.is_exclusive = true;
        } else if std::mem::replace(&mut self.coordinator, wanted) != wanted {
            // It names the leader of the other coordinator.
            self.hint = None;
        }
        request.coordinator = self.coordinator;
    }
}

impl Routed {
    pub(crate) fn is_at_further_coordinator(&self) -> bool {
        one_shard::cross_shard(&self.request.body).is_some_and(|request| request.coordinator > 0)
    }
}
