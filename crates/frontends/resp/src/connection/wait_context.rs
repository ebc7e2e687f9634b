//! [`WaitContext`]: all that a command can see and do while it blocks its connection.
//!
//! Unlike other commands, a blocked one may make any number of requests, and may end before they do. So they get no entries of
//! their own in the reply queue, and the command keeps track of their ids.

use quorate_proto::Session;

use super::input::Stage;
use super::routing::Routing;
use super::{ClientContext, ClientSession, NodeView, Part};
use crate::commands::table;
use crate::failure::Text;
use crate::wire::Args;

/// The environment of a blocked command during one call.
pub(crate) struct WaitContext<'a> {
    /// The node's view of itself and of the cluster.
    pub(crate) node: &'a NodeView,
    /// The driver's monotonic clock.
    pub(crate) now_us: u64,
    /// The id for a request that keeps the command's place in the pipeline. Only one such request may be in flight.
    pub(crate) command_id: u32,
    session: &'a mut ClientSession,
    driver: ClientContext<'a>,
}

impl<'a> WaitContext<'a> {
    pub(super) fn new(
        session: &'a mut ClientSession,
        command_id: u32,
        driver: &'a mut ClientContext<'_>,
    ) -> Self {
        Self {
            node: driver.node,
            now_us: session.executing.now_us,
            command_id,
            session,
            driver: driver.reborrow(),
        }
    }

    /// The client's database and mode.
    pub(crate) fn routing(&self) -> &Routing {
        &self.session.client.routing
    }

    /// The id under which the store keeps this client's requests in order.
    pub(crate) fn stream(&self) -> u64 {
        self.session.stream()
    }

    /// The most requests that the command should have in flight.
    pub(crate) fn window(&self) -> usize {
        self.session.flow.window()
    }

    /// Whether nobody would read the reply.
    pub(crate) fn has_hung_up(&self) -> bool {
        self.session.input.has_reached(Stage::HungUp)
    }

    /// Whether an earlier command has no reply yet.
    pub(crate) fn follows_others(&self) -> bool {
        !self.session.replies.is_head(self.command_id)
    }

    /// A new id for a request that bypasses the pipeline.
    pub(crate) fn detached_id(&mut self) -> u32 {
        self.session.replies.detached_id()
    }

    /// Sends a request, whose outcome the command gets with this id.
    pub(crate) fn send(&mut self, id: u32, request: Part, once: Option<Session>) {
        self.session.send(id, request, once, &mut self.driver);
    }

    /// Checks that the client's user may still run the command. The error is the text of the reply.
    pub(crate) fn check_permissions(&mut self, args: &Args) -> Result<(), Text> {
        self.session
            .check_permissions(table::look_up(args)?, args, false, &self.driver)
    }
}
