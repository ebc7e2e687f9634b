//! Client connections: accepts them, runs their sessions, and brings them the store's answers.

use std::io::{ErrorKind, Write as _};

use mio::net::TcpStream;
use quorate_store::{ClientOutcome, Input, RequestId};
use quorate_tls::{Acceptor, Stream};

use super::Reactor;
use super::slice::Slice;
use crate::client::{ClientContext, ClientSession};
use crate::connections::{CONNECTIONS_MAX, tune};
use crate::node_command;
use crate::run::RunError;
use crate::users::changes::UNDER_WAY;

/// Connections accepted in one turn.
const ACCEPTS_PER_TURN: usize = 128;
const FULL: &str = "ERR max number of clients reached";
const TLS_ONLY: &[u8] = b"-ERR this port takes TLS only: use rediss:// or redis-cli --tls\r\n";
/// Connections beyond the limit that stay open until they have received the refusal. Further ones are closed at once.
const REFUSED_MAX: usize = 16;

impl Reactor {
    pub(super) fn accept(&mut self) {
        self.accept_more = false;
        (0..self.listeners.len()).for_each(|port| self.accept_on(port));
    }

    pub(super) fn accept_from_http(&mut self) {
        while let Ok((socket, address)) = self.from_http.try_recv() {
            self.add_client(Stream::accepted(socket, None), address.to_string());
        }
    }

    fn accept_on(&mut self, port: usize) {
        let refusal = (port > 0 || !self.config.security.serves_plain()).then_some(TLS_ONLY);
        let acceptor = self
            .certificates
            .get()
            .clients
            .map(|config| Acceptor { config, refusal });
        for _ in 0..ACCEPTS_PER_TURN {
            match self.listeners[port].accept() {
                Ok((socket, address)) => match tune(&socket) {
                    Ok(()) => {
                        self.add_client(Stream::accepted(socket, acceptor.clone()), address.to_string())
                    }
                    Err(error) => self.accept_failed(&error),
                },
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // This connection is gone already, but the next one may not be.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::ConnectionAborted | ErrorKind::Interrupted
                    ) => {}
                Err(error) => {
                    // For example, no file descriptor is free. The next tick tries again.
                    return self.accept_failed(&error);
                }
            }
        }
        self.accept_more = true;
    }

    fn add_client(&mut self, mut socket: Stream<TcpStream>, address: String) {
        let (served, refused) = self.connections.served_and_refused();
        let has_room = served < self.config.connections_max.min(CONNECTIONS_MAX - REFUSED_MAX)
            || self.connections.close_a_stranger(self.poll.registry());
        if has_room {
            self.counters.connections_accepted += 1;
        } else {
            self.counters.connections_refused += 1;
            if refused >= REFUSED_MAX {
                // Best effort: if the client has sent something already, closing resets the connection, and the reason
                // may be lost.
                let _ = socket.write(format!("-{FULL}\r\n").as_bytes());
                return;
            }
        }
        let view = self.view.view();
        let (mode, wall_ms) = ((view.mode_default, view.numbering), self.times.wall_ms);
        let registry = self.poll.registry();
        match self.connections.add(socket, registry, address, mode, wall_ms) {
            Ok(at) if has_room => {
                self.with_session(at, |session, context| session.greet(&context.node.access))
            }
            // For the same reason the connection stays open until the client has had time to read the refusal.
            Ok(at) => self.connections.refuse(at, FULL),
            Err(error) => self.accept_failed(&error),
        }
        self.view.count_connections(&self.connections, &self.counters);
    }

    fn accept_failed(&mut self, error: &std::io::Error) {
        self.accept_failures += 1;
        let times = self.accept_failures;
        if crate::is_told(times) {
            tracing::warn!(%error, times, "client connection cannot be accepted");
        }
    }

    /// Lets a session parse commands and hands their requests to the store, a few at a time, so that immediate replies
    /// are delivered before further requests are made. A session that is still paused afterwards goes on in the next
    /// turn.
    pub(super) fn process(&mut self, at: usize) -> Result<(), RunError> {
        let mut slice = Slice::default();
        loop {
            self.with_session(at, |session, context| session.process(context));
            self.submit_requests()?;
            if !self
                .connections
                .get(at)
                .is_some_and(|connection| connection.session.paused())
                || slice.is_over()
            {
                return Ok(());
            }
            self.reply(&mut Slice::default())?;
        }
    }

    /// Runs the session that made a request. Does nothing if its connection is gone.
    pub(super) fn complete(
        &mut self,
        id: RequestId,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) {
        if let Some(at) = self.connections.place_of(ClientSession::connection_of(id)) {
            self.with_session(at, work);
        }
    }

    pub(super) fn with_session(
        &mut self,
        at: usize,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) {
        let Some(connection) = self.connections.get(at) else {
            return;
        };
        let mut context = ClientContext {
            node: self.view.view(),
            wall_ms: self.times.wall_ms,
            requests: &mut self.requests,
            node_commands: &mut self.node_commands,
        };
        connection.session.now_us = self.times.mono_us;
        work(&mut connection.session, &mut context);
        self.answered.take(connection.session.answered());
        self.counters.commands += connection.session.take_commands();
        if !connection.session.errands().is_empty() {
            self.errands.append(connection.session.errands());
        }
        self.connections.touch(at);
    }

    /// Hands the sessions' requests to the store, and answers their commands about this node.
    pub(super) fn submit_requests(&mut self) -> Result<(), RunError> {
        loop {
            let mut requests = std::mem::take(&mut self.requests);
            for request in requests.drain(..) {
                self.store.handle(self.times, Input::Client(request))?;
            }
            self.requests = requests;
            if self.node_commands.is_empty() && self.errands.is_empty() {
                return Ok(());
            }
            for errand in std::mem::take(&mut self.errands) {
                self.run_errand(errand)?;
            }
            for command in std::mem::take(&mut self.node_commands) {
                let reply = node_command::run(&self.store, self.times, &command)?;
                self.complete(command.id, |session, context| {
                    session.complete_node_command(command.id, reply);
                    session.process(context);
                });
            }
        }
    }

    /// Hands the replies that had to wait for another turn back to [`Reactor::reply`].
    pub(super) fn resume_replies(&mut self) {
        self.store.effects().replies.append(&mut self.postponed);
    }

    /// Brings the store's replies to the sessions, as long as the slice lasts.
    pub(super) fn reply(&mut self, slice: &mut Slice) -> Result<(), RunError> {
        while !self.store.effects().replies.is_empty() {
            if slice.is_over() {
                self.postponed.append(&mut self.store.effects().replies);
                break;
            }
            // Sessions go on with further commands.
            self.follow_users()?;
            let mut replies = std::mem::take(&mut self.replies);
            std::mem::swap(&mut replies, &mut self.store.effects().replies);
            for (id, outcome) in replies.drain(..) {
                if id == UNDER_WAY {
                    self.changes.ended(&outcome, self.times.mono_us);
                    self.run_changes()?;
                    continue;
                }
                match outcome {
                    ClientOutcome::NotApplied(_) => self.counters.outcomes_not_applied += 1,
                    ClientOutcome::Unknown(_) => self.counters.outcomes_unknown += 1,
                    ClientOutcome::Done(_) | ClientOutcome::Redirect { .. } => {}
                }
                self.complete(id, |session, context| session.complete(id, outcome, context));
            }
            self.replies = replies;
            // The replies may have let sessions go on, which then make new requests.
            self.submit_requests()?;
        }
        Ok(())
    }
}
