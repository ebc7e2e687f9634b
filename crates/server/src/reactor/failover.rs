//! Makes clients that use Redis Sentinel fail over. When another node is lost, this node publishes a switch of the master
//! from that node to itself. When this node cannot serve, it closes its clients' connections, so that they ask a Sentinel.

use quorate_resp::{Sentinel, StoreInfo};

use super::Reactor;
use crate::run::RunError;

impl Reactor {
    /// Makes all workers act on the failovers that the first worker found with its last status.
    pub(super) fn fail_over(&mut self) -> Result<(), RunError> {
        let Some(failovers) = self.publisher.take_failovers() else {
            return Ok(());
        };
        if failovers.must_leave {
            tracing::warn!(
                "node cannot serve: closing client connections so that Sentinel clients fail over; /servez gives the \
                 reason"
            );
        }
        for worker in 0..self.worker().count {
            let failovers = failovers.clone();
            self.on_worker(worker, move |reactor| {
                if failovers.must_leave {
                    // An error reply would not help: client libraries ask their Sentinels only when they connect.
                    reactor.connections.dismiss();
                }
                failovers
                    .lost
                    .iter()
                    .for_each(|lost| reactor.announce_switch(lost));
                Ok(())
            })?;
        }
        Ok(())
    }

    fn announce_switch(&mut self, lost: &StoreInfo) {
        let node = self.view.view();
        if let Some(own) = node.store_info(node.store) {
            let message = node.sentinel.switch(lost, own);
            quorate_worker::announce(self, Sentinel::SWITCH_CHANNEL, message.as_bytes());
        }
    }
}
