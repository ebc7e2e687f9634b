//! Tells the sharded subscribers of cluster mode when their slots have moved to another node.

use super::Reactor;
use crate::run::RunError;

impl Reactor {
    /// Ends the subscriptions of slots whose leader has changed since the last call.
    #[inline]
    pub(super) fn end_moved_subscriptions(&mut self) -> Result<(), RunError> {
        if !self.view.take_route_change() {
            return Ok(());
        }
        for at in self.connections.places() {
            if !self
                .connections
                .get(at)
                .is_some_and(|connection| connection.session.follows_slots())
            {
                continue;
            }
            let mut has_capacity = true;
            self.with_session(at, |session, context| {
                has_capacity = session.leave_moved_slots(context.node)
            });
            if !has_capacity {
                self.cut_off(at);
            }
        }
        self.submit_requests()?;
        self.send();
        Ok(())
    }
}
