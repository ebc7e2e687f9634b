//! What a turn (one iteration of a worker's event loop) needs from its surroundings. The server implements it with sockets,
//! threads and files, and the simulator with queues of events.
//!
//! A connection's *place* (`at`) is its index in the driver's table. Places may be reused, so anything that outlives a
//! turn refers to a connection by its id.
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use quorate_proto::Topic;
use quorate_redis_shard::{Delivery, Notice};
use quorate_resp::{ClientContext, ClientSession, NodeCommand, PendingAction};
use quorate_store::{ClientOutcome, ClientRequest, Deferred, Input, RequestId, Store, StoreError, Times};

use crate::clients::Clients;
use crate::tracking::RedirectMessage;

/// The owner of a worker's store, connections and I/O. After any error the node must stop.
pub trait Driver: Sized {
    /// Why the node must stop.
    type Error: From<StoreError>;

    // The worker's state.

    /// The worker's store.
    fn store(&mut self) -> &mut Store;
    /// What the steps of a turn keep about the clients.
    fn clients(&mut self) -> &mut Clients;
    /// The clocks, as read after the last input (L1, L2).
    fn times(&self) -> Times;
    /// A new reading of a monotonic clock, in microseconds. It only ends [time slices](crate::TimeSlice).
    fn clock_us(&mut self) -> u64;
    /// Brings what sessions know of the node, such as its routes, up to date with the store.
    fn update_view(&mut self);
    /// Adopts the store's users if they have changed. Called before sessions go on with further commands (U1).
    fn follow_users(&mut self) -> Result<(), Self::Error>;

    // The connections.

    /// All places that may have a connection.
    fn places(&self) -> impl Iterator<Item = usize> + use<Self>;
    /// The place of the connection with this id, if it is still open.
    fn place_of(&self, connection: u32) -> Option<usize>;
    /// The place of the connection with this CLIENT ID.
    fn place_of_client(&self, client: u64) -> Option<usize>;
    /// The number of the worker that has the connection with this id.
    fn worker_of_connection(&self, connection: u32) -> usize;
    /// The id of the connection that has made a request. `None` if it came another way, such as by HTTP.
    fn connection_of(id: RequestId) -> Option<u32>;
    /// The session at a place.
    fn session(&mut self, at: usize) -> Option<&mut ClientSession>;
    /// Passes the session at a place, if there is one, to [`Clients::run`], and marks it for [`Driver::flush`].
    fn with_session(&mut self, at: usize, work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>));
    /// Marks a connection for [`Driver::flush`] whose session has taken a message or an invalidation.
    fn message_pushed(&mut self, at: usize);
    /// Sends the sessions' output, and closes the connections that are done. Returns the subscriptions of all connections that
    /// were closed since the last call.
    fn flush(&mut self) -> Vec<(u32, Topic)>;
    /// Closes a connection that has too many unread messages or invalidations.
    fn close_slow_reader(&mut self, at: usize);
    /// Closes subscribers that may have missed messages. There is at least one.
    fn close_subscribers(&mut self, places: &[usize]);

    // The store's effects.

    /// Sends the store's messages to other workers and other nodes.
    fn send(&mut self);
    /// Takes the stores' new addresses, if the store has any.
    fn update_addresses(&mut self) -> Result<(), Self::Error>;
    /// Starts the store's log writes, and its flush of the engine. Returns whether the store has been told already that the log is
    /// durable.
    fn write_log(&mut self) -> Result<bool, Self::Error>;
    /// Starts the store's rounds of scripts. There is at least one.
    fn begin_scripts(&mut self) -> Result<(), Self::Error>;
    /// Starts the store's background jobs. There is at least one.
    fn begin_jobs(&mut self) -> Result<(), Self::Error>;
    /// Reports a panic that has failed a request instead of the node (O4).
    fn report_panic(&mut self, message: String) -> Result<(), Self::Error>;
    /// Hands an outcome to whoever has made the request.
    fn answer(&mut self, id: RequestId, outcome: ClientOutcome) -> Result<(), Self::Error>;
    /// Tells whoever has made a read that its answer has exceeded the limit.
    fn defer(&mut self, read: Deferred);

    // What sessions ask of the node.

    /// Hands a session's request to the store. A read is deferred if its answer is longer than `bytes_max`.
    fn submit(&mut self, request: ClientRequest, bytes_max: Option<u32>) -> Result<(), Self::Error>;
    /// Carries out an action about users, the list of clients or statistics.
    fn run_action(&mut self, action: PendingAction) -> Result<(), Self::Error>;
    /// Carries out a `QUORATE` command about the node itself.
    fn run_node_command(&mut self, command: &NodeCommand) -> Result<(), Self::Error>;
    /// Has another worker call [`receive_redirect`](crate::receive_redirect).
    fn send_redirect(&mut self, worker: usize, message: RedirectMessage);

    // The simulator overrides these, to show its checkers what passes.

    /// Hands an input to the store.
    fn handle(&mut self, input: Input) -> Result<(), Self::Error> {
        let times = self.times();
        Ok(self.store().handle(times, input)?)
    }

    /// Applies committed entries.
    #[inline]
    fn apply(&mut self) -> Result<(), Self::Error> {
        let times = self.times();
        Ok(self.store().apply(times)?)
    }

    /// Sees notices before they are delivered.
    fn observe_notices(&mut self, _notices: &[Notice]) {}

    /// Sees published messages before they are delivered.
    fn observe_messages(&mut self, _deliveries: &[Delivery]) {}

    /// Runs `work` on the session that has made a request. Does nothing if its connection is gone.
    #[inline]
    fn complete(&mut self, id: RequestId, work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>)) {
        if let Some(at) = self.place_of(ClientSession::connection_of(id)) {
            self.with_session(at, work);
        }
    }
}
