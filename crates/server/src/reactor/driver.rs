//! Connects the steps of a worker's event loop to real sockets, files, threads and clocks.
//!
//! [`quorate_worker`] has the order of those steps, and does all I/O through its trait `Driver`, so that the simulator can
//! run it too. This is the server's implementation. `at` and "place" mean a connection's index in `Connections`.

use std::sync::Arc;

use quorate_proto::Topic;
use quorate_redis_shard::{RedisStore as _, Round};
use quorate_resp::{
    ClientContext, ClientSession, NodeCommand, PendingAction, SUBSCRIBER_BYTES_MAX, ScriptNode,
};
use quorate_store::{ClientOutcome, ClientRequest, Deferred, Input, RequestId, Store, Times};
use quorate_worker::{Clients, Driver, RedirectMessage};

use super::Reactor;
use crate::run::RunError;
use crate::{calls, clock};

impl Driver for Reactor {
    type Error = RunError;

    #[inline]
    fn store(&mut self) -> &mut Store {
        &mut self.store
    }

    #[inline]
    fn clients(&mut self) -> &mut Clients {
        &mut self.clients
    }

    #[inline]
    fn times(&self) -> Times {
        self.times
    }

    #[inline]
    fn clock_us(&mut self) -> u64 {
        clock::mono_us()
    }

    fn update_view(&mut self) {
        self.view.update_routes(&self.store);
        if let Some(map) = &mut self.grpc_map {
            map.update(&self.store);
        }
        self.view.count_connections(self.tally());
    }

    #[inline]
    fn follow_users(&mut self) -> Result<(), RunError> {
        Reactor::follow_users(self)
    }

    fn places(&self) -> impl Iterator<Item = usize> + use<> {
        self.connections.places()
    }

    #[inline]
    fn place_of(&self, connection: u32) -> Option<usize> {
        self.connections.place_of(connection)
    }

    fn place_of_client(&self, client: u64) -> Option<usize> {
        self.connections.place_of_number(client)
    }

    fn worker_of_connection(&self, connection: u32) -> usize {
        self.connections.worker_of(connection)
    }

    fn connection_of(id: RequestId) -> Option<u32> {
        (id < calls::FIRST_ID).then(|| ClientSession::connection_of(id))
    }

    #[inline]
    fn session(&mut self, at: usize) -> Option<&mut ClientSession> {
        Some(&mut self.connections.get(at)?.session)
    }

    fn with_session(&mut self, at: usize, work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>)) {
        let Some(connection) = self.connections.get(at) else {
            return;
        };
        let session = &mut connection.session;
        self.clients
            .run(session, self.view.view(), &mut self.store, self.times, work);
        self.latency.answered.take(session.answered());
        self.counters.commands += session.take_commands();
        self.connections.touch(at);
    }

    fn message_pushed(&mut self, at: usize) {
        self.connections.count_message(at, self.poller.registry());
    }

    #[inline]
    fn flush(&mut self) -> Vec<(u32, Topic)> {
        self.connections.flush(self.poller.registry());
        if self.connections.unsubscribed.is_empty() {
            return Vec::new();
        }
        std::mem::take(&mut self.connections.unsubscribed)
    }

    fn close_slow_reader(&mut self, at: usize) {
        let Some(connection) = self.connections.get(at) else {
            return;
        };
        self.counters.subscribers_cut_off += 1;
        let times = self.counters.subscribers_cut_off;
        if crate::should_log(times) {
            tracing::warn!(
                client = connection.session.peer(),
                unread_bytes = SUBSCRIBER_BYTES_MAX,
                times,
                "client connection closed: the subscriber does not read its messages fast enough"
            );
        }
        self.connections.close(at, self.poller.registry());
    }

    fn close_subscribers(&mut self, places: &[usize]) {
        for at in places {
            self.connections.close(*at, self.poller.registry());
        }
        self.counters.subscribers_behind += places.len() as u64;
        tracing::warn!(
            clients = places.len(),
            "subscriber connections closed: messages may have been lost or reordered on the way to this node; the \
             clients must subscribe again"
        );
    }

    #[inline]
    fn send(&mut self) {
        Reactor::send(self);
    }

    #[inline]
    fn update_addresses(&mut self) -> Result<(), RunError> {
        Reactor::update_addresses(self)
    }

    #[inline]
    fn write_log(&mut self) -> Result<bool, RunError> {
        self.gather()?;
        let Some((token, took_us)) = self.disk.write(self.store.effects())? else {
            return Ok(false);
        };
        self.times = clock::now();
        // These replies were sent before the write.
        self.end_answered(self.times.mono_us.saturating_sub(took_us));
        self.store.handle(self.times, Input::LogWritten { token })?;
        Ok(true)
    }

    fn begin_scripts(&mut self) -> Result<(), RunError> {
        let node = ScriptNode {
            view: self.view.for_scripts(self.times.mono_us),
            audience: Arc::clone(self.store.audience()),
            wall_ms: self.times.wall_ms,
        };
        for round in self.store.effects().tasks.drain(..).map(Round::from) {
            let users = Arc::clone(&self.view.view().access.users);
            self.scripts
                .begin(round, users, node.clone())
                .map_err(RunError::os("starting a thread for scripts"))?;
        }
        Ok(())
    }

    fn begin_jobs(&mut self) -> Result<(), RunError> {
        self.jobs
            .begin(&mut self.store.effects().jobs)
            .map_err(RunError::os("starting a thread for jobs"))
    }

    fn report_panic(&mut self, message: String) -> Result<(), RunError> {
        tracing::error!(panic = %message, "a request has met a bug, and fails or runs again; the node keeps running; please report this");
        Ok(())
    }

    #[inline(always)]
    fn answer(&mut self, id: RequestId, outcome: ClientOutcome) -> Result<(), RunError> {
        if id >= calls::FIRST_ID {
            return self.complete_sessionless(id, outcome);
        }
        self.count_outcome(&outcome);
        self.complete(id, |session, context| session.complete(id, outcome, context));
        Ok(())
    }

    fn defer(&mut self, read: Deferred) {
        if read.id >= calls::FIRST_ID {
            self.calls.too_long(read.id);
        } else {
            self.complete(read.id, |session, _| session.defer(read));
        }
    }

    #[inline(always)]
    fn submit(&mut self, request: ClientRequest, bytes_max: Option<u32>) -> Result<(), RunError> {
        match bytes_max {
            Some(bytes_max) => self.store.read_within(self.times, request, bytes_max)?,
            None => self.store.handle(self.times, Input::Client(request))?,
        }
        Ok(())
    }

    fn run_action(&mut self, action: PendingAction) -> Result<(), RunError> {
        self.run_pending_action(action)
    }

    fn run_node_command(&mut self, command: &NodeCommand) -> Result<(), RunError> {
        Reactor::run_node_command(self, command)
    }

    fn send_redirect(&mut self, worker: usize, message: RedirectMessage) {
        self.ask(worker, move |other| {
            quorate_worker::receive_redirect(other, message);
            Ok(())
        });
    }
}
