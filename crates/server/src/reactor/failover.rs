//! Failover for clients that use Redis Sentinel: calls them to this node when theirs is lost, and sends them away when
//! this node cannot serve.

use quorate_resp::client::{Sentinel, StoreInfo};

use super::Reactor;
use crate::run::RunError;

impl Reactor {
    /// Makes all workers act on the failovers that the first worker found with its last status.
    pub(super) fn fail_over(&mut self) -> Result<(), RunError> {
        let Some(moves) = self.publisher.take_moves() else {
            return Ok(());
        };
        if moves.must_leave {
            tracing::warn!(
                "the node cannot serve: connections are closed, so that Sentinel clients go to another"
            );
        }
        for worker in 0..self.worker().count {
            let moves = moves.clone();
            self.on_worker(worker, move |reactor| {
                if moves.must_leave {
                    // An error reply would not help: client libraries ask their Sentinels only when they connect.
                    reactor.connections.dismiss();
                }
                moves.lost.iter().for_each(|lost| reactor.announce_switch(lost));
                Ok(())
            })?;
        }
        Ok(())
    }

    fn announce_switch(&mut self, lost: &StoreInfo) {
        self.announce(Sentinel::SWITCH_CHANNEL, |node| {
            Some(node.sentinel.switch(lost, node.store_info(node.store)?))
        });
    }
}
