//! The client connections of a worker: non-blocking sockets, each with its RESP session.
//!
//! Readiness is edge-triggered: the kernel reports once that a socket has become readable or writable, and not again
//! until a read or write would block. So each connection remembers its readiness (`readable`, `blocked`), even if its
//! session cannot use it yet. Connections that can make progress without another event are kept in lists
//! ([`Connections::unfinished`]), which the reactor works through before it polls again. A turn (one iteration of the
//! event loop) reads and writes a limited amount per connection, so that no connection delays the others for long.
//!
//! If a client does not read its replies, its input is buffered, within limits per client (`stall`) and per node
//! (`memory`). If the server ends a session, the connection stays open until the client has had time to read
//! the reason.
//!
//! A connection's *place* (`at`) is its index in the table of [`Connections`]. Places are reused, so anything that
//! outlives a turn refers to a connection by its id.

mod drain;
mod memory;
mod stall;
mod unauthenticated;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use quorate_proto::Topic;
use quorate_resp::{ClientMemory, ClientSession, Numbering, Output};
use quorate_store::{RouteMode, Worker};
use quorate_tls::Stream;

use crate::exposure;
use crate::mailboxes::Tally;
use stall::Stall;

/// Bytes that one read asks for.
const READ_BYTES: usize = 64 << 10;
/// The same while memory is scarce, because all connections are read before any of their commands can be refused.
const SCARCE_READ_BYTES: usize = 2 << 10;
/// Reads per connection and turn, so that a fast client does not starve the others.
const READS_PER_TURN: usize = 4;
/// After reading this many bytes in a turn, the connections with a backlog wait for the next turn, in which they are first.
/// Otherwise a hundred of them would make each turn so long that replication and other clients fall behind.
const READ_BYTES_PER_TURN: u64 = 1 << 20;
/// Bytes that are written to a connection at a time, so that a long reply does not starve the others.
const WRITE_BYTES: usize = 1 << 20;
/// The low bits of a connection's id encode its place and its worker. The high bits count how many times the place was
/// reused.
const PLACE_BITS: u32 = 20;
/// The number of places of all workers together.
pub(crate) const PLACES: usize = 1 << PLACE_BITS;
/// A place is reused only when at least this many are free, and the one that has been free longest goes first. So an id
/// repeats only after four million connections, when no reply for the old connection can be outstanding.
const FREE_PLACES_MIN: usize = 1024;
/// A client that is silent for this long gets a TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(300);

/// Sets the options of a socket that was accepted.
pub(crate) fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    rustix::net::sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
    Ok(rustix::net::sockopt::set_socket_keepalive(socket, true)?)
}

pub(crate) struct Connection {
    socket: Stream<TcpStream>,
    pub(crate) session: ClientSession,
    id: u32,
    /// The answer to CLIENT ID. It increases with each connection.
    number: u64,
    /// There may be more to read.
    readable: bool,
    /// Its socket had more to read at the end of its last turn.
    has_backlog: bool,
    /// An EOF or error follows the readable data. The kernel reports it only once, together with the last data, so
    /// reading must continue until it is reached.
    ending: bool,
    /// The client will send no more.
    ended: bool,
    /// Since when such a client is known to have waited for a read, without being sent anything.
    unheard_since_us: Option<u64>,
    /// The socket has failed in both directions.
    broken: bool,
    /// The last write filled the socket.
    blocked: bool,
    /// In the list of connections to flush.
    dirty: bool,
    /// In the list of connections to read.
    queued: bool,
    /// The client was refused, and only gets the error message.
    refused: bool,
    /// The memory that the session used when it was last measured.
    held: usize,
    /// Whether the session was waiting in a blocking command at that time.
    waits: bool,
    stall: Stall,
}

/// All connections, by place.
pub(crate) struct Connections {
    first_token: usize,
    places: Vec<Option<Box<Connection>>>,
    uses: Vec<u32>,
    free: VecDeque<usize>,
    /// Connections that may have output or a reason to close.
    dirty: Vec<usize>,
    /// Connections that may have input, in the socket or in the session.
    queued: Vec<usize>,
    /// Connections that every tick checks; see [`stall`].
    watched: Vec<usize>,
    /// Connections that may still be [`unauthenticated`], by number: the place, and the time of the first tick that saw
    /// it.
    newcomers: BTreeMap<u64, (usize, Option<u64>)>,
    /// Reads in this turn that may have worked on a TLS handshake.
    handshakes: usize,
    /// The value of `bytes_in` at the start of this turn.
    bytes_in_before: u64,
    pub(crate) handshakes_failed: u64,
    /// Connections that wait in a blocking command.
    blocked_clients: usize,
    /// The subscriptions of connections that were closed, until the reactor takes them.
    pub(crate) unsubscribed: Vec<(u32, Topic)>,
    open: usize,
    /// See [`Connections::drain`].
    draining: bool,
    /// Open connections that were refused.
    refused: usize,
    worker: Worker,
    /// The budget of all workers' connections, and how much of it this worker's use.
    memory: Arc<ClientMemory>,
    held: usize,
    /// The places of the connections that wait for memory, by their tickets.
    tickets: BTreeMap<u64, usize>,
    /// The connections whose large commands wait to be read, by their tickets; and since when the same one has been next.
    commands: BTreeMap<u64, usize>,
    next_command: (Option<u64>, u64),
    /// The ticket that was next, and the memory in use, when a command was last woken. It tries again once either has changed.
    woken_at: Option<(u64, usize)>,
    /// The first ticket in the node's queue for memory, and the time of the first tick that saw it there.
    first_ticket: (Option<u64>, u64),
    /// [`ClientMemory::crowded_out`] at the last tick.
    crowded_out: usize,
    bytes_in: u64,
    bytes_out: u64,
    scratch: Box<[u8]>,
}

impl Connections {
    /// All workers share one `memory`.
    pub(crate) fn new(first_token: usize, memory: Arc<ClientMemory>, worker: Worker) -> Self {
        Self {
            first_token,
            places: Vec::new(),
            uses: Vec::new(),
            free: VecDeque::new(),
            dirty: Vec::new(),
            queued: Vec::new(),
            watched: Vec::new(),
            newcomers: BTreeMap::new(),
            handshakes: 0,
            bytes_in_before: 0,
            handshakes_failed: 0,
            blocked_clients: 0,
            unsubscribed: Vec::new(),
            open: 0,
            draining: false,
            refused: 0,
            worker,
            held: 0,
            memory,
            tickets: BTreeMap::new(),
            commands: BTreeMap::new(),
            next_command: (None, 0),
            woken_at: None,
            first_ticket: (None, 0),
            crowded_out: 0,
            bytes_in: 0,
            bytes_out: 0,
            scratch: vec![0; READ_BYTES].into_boxed_slice(),
        }
    }

    /// Adds an accepted socket, with its CLIENT ID number and its peer address. Returns its place.
    pub(crate) fn add(
        &mut self,
        mut socket: Stream<TcpStream>,
        registry: &Registry,
        (number, peer): (u64, String),
        (mode, numbering): (RouteMode, Numbering),
        wall_ms: u64,
    ) -> io::Result<usize> {
        let at = self.take_place();
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = registry.register(socket.socket(), Token(self.first_token + at), interest) {
            self.free.push_back(at);
            return Err(error);
        }
        self.uses[at] = self.uses[at].wrapping_add(1) & ((1 << (32 - PLACE_BITS)) - 1);
        let id = (self.uses[at] << PLACE_BITS) | (at * self.worker.count + self.worker.number) as u32;
        self.places[at] = Some(Box::new(Connection {
            socket,
            session: ClientSession::new(id, peer, mode, wall_ms)
                .with_number(number)
                .with_memory(Arc::clone(&self.memory))
                .with_numbering(numbering),
            id,
            number,
            readable: false,
            has_backlog: false,
            ending: false,
            ended: false,
            unheard_since_us: None,
            broken: false,
            blocked: false,
            dirty: false,
            queued: false,
            refused: false,
            held: 0,
            waits: false,
            stall: Stall::default(),
        }));
        self.newcomers.insert(number, (at, None));
        self.open += 1;
        Ok(at)
    }

    fn take_place(&mut self) -> usize {
        if self.free.len() >= FREE_PLACES_MIN
            && let Some(at) = self.free.pop_front()
        {
            return at;
        }
        self.places.push(None);
        self.uses.push(0);
        self.places.len() - 1
    }

    pub(crate) fn open(&self) -> usize {
        self.open
    }

    /// How many connections were refused and are still open.
    pub(crate) fn refused(&self) -> usize {
        self.refused
    }

    /// How many connections fit into the id space of all workers, if each worker also keeps `refused` refused ones.
    pub(crate) fn most(&self, refused: usize) -> usize {
        PLACES - self.worker.count * (FREE_PLACES_MIN + refused + 1)
    }

    /// The connections' part of the worker's tally.
    pub(crate) fn tally(&self) -> Tally {
        Tally {
            open: self.open as u64,
            served: (self.open - self.refused) as u64,
            blocked: self.blocked_clients as u64,
            newcomers: self.newcomers.len() as u64,
            bytes_in: self.bytes_in,
            bytes_out: self.bytes_out,
            ..Tally::default()
        }
    }

    /// The worker that has the connection with this id.
    pub(crate) fn worker_of(&self, id: u32) -> usize {
        id as usize % PLACES % self.worker.count
    }

    /// Sends a new connection the reason why it is refused.
    pub(crate) fn refuse(&mut self, at: usize, why: &str) {
        if let Some(connection) = self.get(at) {
            connection.refused = true;
            connection.session.refuse(why);
            self.refused += 1;
            self.touch(at);
        }
    }

    /// Bytes received and sent since the start.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        (self.bytes_in, self.bytes_out)
    }

    /// The place of the connection with this id, if it still exists.
    pub(crate) fn place_of(&self, id: u32) -> Option<usize> {
        let at = (id % PLACES as u32 / self.worker.count as u32) as usize;
        self.places
            .get(at)?
            .as_ref()
            .filter(|connection| connection.id == id)
            .map(|_| at)
    }

    /// The session of the connection with this id.
    pub(crate) fn session(&self, id: u32) -> Option<&ClientSession> {
        Some(&self.places[self.place_of(id)?].as_ref()?.session)
    }

    /// Whether the client of a read has gone.
    ///
    /// A client that has closed its connection looks like one that has closed only its sending side, as `nc` does, until it is
    /// sent something. So it counts as gone once it has been sent nothing for `timeout_us`.
    pub(crate) fn has_gone(&mut self, id: u32, now_us: u64, timeout_us: u64) -> bool {
        let Some(connection) = self.place_of(id).and_then(|at| self.get(at)) else {
            return true;
        };
        connection.broken
            || (connection.ending || connection.ended)
                && *connection.unheard_since_us.get_or_insert(now_us) + timeout_us <= now_us
    }

    /// All places that may have a connection.
    pub(crate) fn places(&self) -> std::ops::Range<usize> {
        0..self.places.len()
    }

    /// The place of the connection with this CLIENT ID.
    pub(crate) fn place_of_number(&self, number: u64) -> Option<usize> {
        let has_it = |place: &Option<Box<Connection>>| {
            place
                .as_ref()
                .is_some_and(|connection| connection.number == number)
        };
        self.places.iter().position(has_it)
    }

    pub(crate) fn get(&mut self, at: usize) -> Option<&mut Connection> {
        self.places.get_mut(at)?.as_deref_mut()
    }

    /// Records a readiness event.
    pub(crate) fn note(&mut self, event: &Event) {
        let Some(at) = event.token().0.checked_sub(self.first_token) else {
            return;
        };
        let Some(connection) = self.get(at) else { return };
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            connection.readable = true;
            connection.ending |= event.is_read_closed() || event.is_error();
            if connection.ending {
                connection.session.hang_up();
            }
            self.queue(at);
        }
        if event.is_writable()
            && let Some(connection) = self.get(at)
        {
            connection.broken |= connection.socket.flush().is_err();
            if std::mem::take(&mut connection.blocked) || connection.broken {
                self.touch(at);
            }
        }
    }

    /// Marks a connection for [`Connections::take_queued`].
    fn queue(&mut self, at: usize) {
        if let Some(connection) = self.get(at)
            && !std::mem::replace(&mut connection.queued, true)
        {
            self.queued.push(at);
        }
    }

    /// Marks a connection for [`Connections::flush`].
    pub(crate) fn touch(&mut self, at: usize) {
        if let Some(connection) = self.get(at)
            && !std::mem::replace(&mut connection.dirty, true)
        {
            self.dirty.push(at);
        }
    }

    /// Whether a connection can make progress without another event, or a closed one still has subscriptions to remove.
    pub(crate) fn unfinished(&self) -> bool {
        !self.queued.is_empty() || !self.dirty.is_empty() || !self.unsubscribed.is_empty()
    }

    /// Frees the buffers of idle connections.
    pub(crate) fn free_buffers(&mut self) {
        for connection in self.places.iter_mut().flatten() {
            connection.session.free_buffers();
            let held = connection.session.report_memory();
            self.held = self.held + held - std::mem::replace(&mut connection.held, held);
        }
    }

    /// Takes the places of the connections that may have input.
    pub(crate) fn take_queued(&mut self, into: &mut Vec<usize>) {
        (self.handshakes, self.bytes_in_before) = (0, self.bytes_in);
        for at in self.queued.drain(..) {
            if let Some(Some(connection)) = self.places.get_mut(at) {
                connection.queued = false;
                into.push(at);
            }
        }
    }

    /// Whether the session has input that it has not run: a part of a command, or commands that had to wait.
    pub(crate) fn has_input(&mut self, at: usize) -> bool {
        self.get(at)
            .is_some_and(|connection| connection.session.has_work())
    }

    /// Passes a limited amount of input to the session, as far as it wants it: first what was read ahead, then what the
    /// socket has. Returns whether there was any.
    pub(crate) fn read(&mut self, at: usize) -> bool {
        let ahead_max = self.ahead_max(at);
        let Some(connection) = self.places.get_mut(at).and_then(Option::as_deref_mut) else {
            return false;
        };
        let shakes_hands = connection.socket.may_shake_hands();
        self.handshakes += usize::from(shakes_hands);
        if shakes_hands && self.handshakes > unauthenticated::HANDSHAKES_PER_TURN
            || connection.has_backlog && self.bytes_in - self.bytes_in_before >= READ_BYTES_PER_TURN
        {
            self.queue(at);
            return false;
        }
        let mut got = connection.session.release_ahead(READ_BYTES * READS_PER_TURN);
        let wanted = if self.memory.is_scarce() {
            SCARCE_READ_BYTES
        } else {
            READ_BYTES
        };
        for _ in 0..READS_PER_TURN {
            if !connection.wants_read(ahead_max) {
                break;
            }
            let may_shake_hands = shakes_hands && connection.socket.may_shake_hands();
            let read = connection.socket.read(&mut self.scratch[..wanted]);
            if may_shake_hands
                && let Some(origin) = connection
                    .socket
                    .established()
                    .and_then(exposure::certified_origin)
            {
                connection.session.set_origin(origin);
            }
            match read {
                Ok(0) => {
                    connection.ended = true;
                    connection.session.hang_up();
                }
                Ok(n) => {
                    self.bytes_in += n as u64;
                    if connection.session.ended() {
                        connection.stall.count_discarded(n);
                    } else {
                        connection.session.receive(&self.scratch[..n]);
                        got = true;
                        if n >= SCARCE_READ_BYTES {
                            connection.session.report_memory();
                        }
                    }
                    // A short read has emptied the socket. The next byte raises a new event.
                    connection.readable = n == wanted || connection.ending;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => connection.readable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    connection.ended = true;
                    connection.broken = true;
                    if shakes_hands {
                        self.handshake_failed(at, &error);
                    }
                    break;
                }
            }
        }
        if let Some(connection) = self.get(at) {
            connection.has_backlog = connection.readable;
        }
        // Flushing decides whether the connection is closed, read again, or left alone.
        self.touch(at);
        got
    }

    /// Sends a limited amount of each touched connection's output. Closes the connections that are done, and queues
    /// those that can go on without another event.
    pub(crate) fn flush(&mut self, registry: &Registry) {
        if !self.dirty.is_empty() {
            self.flush_touched(registry);
        }
        if self.memory.is_exceeded() {
            self.close_largest(registry);
        }
        if self.awaits_memory() {
            self.wake_granted();
        }
    }

    fn flush_touched(&mut self, registry: &Registry) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for at in dirty.drain(..) {
            let Some(connection) = self.places.get_mut(at).and_then(Option::as_deref_mut) else {
                continue;
            };
            connection.dirty = false;
            // Checked before the output is sent, because the client may react to it with a new command at once.
            let may_close = self.draining && connection.has_answered_all();
            let full = !connection.session.can_run();
            self.bytes_out += connection.write();
            let session = &mut connection.session;
            // The output has capacity again, so the session continues with the input that it has not parsed yet.
            let resumes = full && session.can_run();
            let drained = session.output().is_empty();
            let over = session.closing() && drained;
            // A client that has closed its sending side still gets its replies. If it is gone entirely, the first write
            // fails and breaks the connection.
            let gone = connection.ended && session.idle() && !resumes;
            let done = over && (connection.ended || !session.ended_by_server());
            if connection.broken && !session.has_unsent() || done || gone || may_close && drained {
                self.close(at, registry);
                continue;
            }
            let goes_on = resumes || session.paused() || session.can_release_ahead();
            let held = session.report_memory();
            if let Some(ticket) = session.memory_ticket() {
                self.tickets.insert(ticket, at);
            }
            self.commands
                .extend(session.command_ticket().map(|ticket| (ticket, at)));
            let waits = session.is_blocked();
            self.blocked_clients = self.blocked_clients + usize::from(waits)
                - usize::from(std::mem::replace(&mut connection.waits, waits));
            self.held = self.held + held - std::mem::replace(&mut connection.held, held);
            if over {
                connection.close_write();
            }
            if !drained && !connection.blocked {
                self.touch(at);
            }
            if goes_on || self.may_read(at) {
                self.queue(at);
            }
            self.watch(at);
        }
        // Connections that have more to send.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
    }

    /// Sends all output that the sockets accept.
    pub(crate) fn flush_all(&mut self, registry: &Registry) {
        self.flush(registry);
        while !self.dirty.is_empty() {
            self.flush(registry);
        }
    }

    /// Whether the session wants more input, and there may be some.
    fn may_read(&self, at: usize) -> bool {
        let ahead_max = self.ahead_max(at);
        let connection = self.places.get(at).and_then(Option::as_deref);
        connection.is_some_and(|connection| connection.wants_read(ahead_max))
    }

    pub(crate) fn close(&mut self, at: usize, registry: &Registry) {
        if let Some(mut connection) = self.places.get_mut(at).and_then(Option::take) {
            // Dropping the socket closes it, which also ends its registration.
            let _ = registry.deregister(connection.socket.socket());
            connection.socket.say_goodbye();
            self.newcomers.remove(&connection.number);
            self.free.push_back(at);
            self.open -= 1;
            self.refused -= usize::from(connection.refused);
            self.held -= connection.held;
            self.blocked_clients -= usize::from(connection.waits);
            self.unsubscribed.extend(
                connection
                    .session
                    .topics()
                    .map(|topic| (connection.id, topic.clone())),
            );
        }
    }
}

impl Connection {
    /// Whether the session wants more input, and there may be some. `ahead_max` is the limit for
    /// [`ClientSession::wants_input`].
    fn wants_read(&self, ahead_max: usize) -> bool {
        let wanted = || {
            if self.session.ended() {
                self.stall.may_discard()
            } else {
                self.session.wants_input(ahead_max)
            }
        };
        self.readable && !self.ended && wanted()
    }

    /// Writes a limited amount, as far as the socket accepts it. Returns the number of bytes.
    fn write(&mut self) -> u64 {
        let mut sent = 0;
        while !self.blocked && !self.broken && sent < WRITE_BYTES {
            let front = self.session.output().front();
            let slice = &front[..front.len().min(WRITE_BYTES - sent)];
            if slice.is_empty() {
                break;
            }
            let wanted = slice.len();
            match self.socket.write(slice) {
                Ok(0) => self.broken = true,
                Ok(n) => {
                    // A short write has filled the socket. Free space raises a new event.
                    self.blocked = n < wanted;
                    self.session.output().advance(n);
                    sent += n;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.blocked = true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => self.broken = true,
            }
        }
        if self.broken {
            // The session may live on until it has sent its requests.
            (self.ended, self.blocked) = (true, false);
            self.session.hang_up();
            *self.session.output() = Output::default();
        }
        if sent > 0 || self.broken {
            self.stall.clear();
            self.unheard_since_us = None;
        }
        sent as u64
    }
}

#[cfg(test)]
mod tests;
