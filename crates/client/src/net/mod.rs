//! The connection pool: one pipelined connection for each node and mode, shared by all commands. Blocking commands and
//! subscriptions get dedicated connections.

mod connection;
mod dedicated;
mod listener;
mod opening;

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_client_core::{AttemptEnd, Mode, Route};
use quorate_resolver::{Lookup, SLOW, timed_out};
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use tokio::time::{timeout, timeout_at};

use crate::Endpoint;
use connection::Connection;
pub(crate) use listener::Listener;
use opening::{NotOpened, Socket};

/// How long a failure to connect is cached, so that the commands waiting for that connection do not each retry it.
const FAILURE_SHARED: Duration = Duration::from_millis(50);

/// Encoded commands that are sent back to back. The caller gets the reply to the last one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Frame {
    pub(crate) bytes: Vec<u8>,
    /// The number of commands before the last.
    pub(crate) queued: usize,
}

/// A connection, or none yet. The caller that connects holds the lock, and the others wait for it.
#[derive(Debug, Default)]
struct Entry {
    connection: Option<Connection>,
    failed: Option<(Instant, NotOpened)>,
}

/// The connections to all nodes.
#[derive(Debug)]
pub(crate) struct Pool {
    entries: Mutex<HashMap<Route, Arc<AsyncMutex<Entry>>>>,
    /// Idle dedicated connections, kept for later blocking commands.
    idle: Mutex<HashMap<Route, Vec<Connection>>>,
    connect_max: Duration,
    /// A connection is closed if a command was sent and nothing arrived for this long.
    silence_max: Duration,
    /// Login, TLS and database of all connections, or what is wrong with a URL.
    common: Result<Endpoint, String>,
    opened: AtomicU64,
}

impl Pool {
    pub(crate) fn new(
        connect_max: Duration,
        silence_max: Duration,
        common: Result<Endpoint, String>,
    ) -> Self {
        Self {
            entries: Mutex::default(),
            idle: Mutex::default(),
            connect_max,
            silence_max,
            common,
            opened: AtomicU64::new(0),
        }
    }

    /// How many connections have been opened so far.
    pub(crate) fn opened(&self) -> u64 {
        self.opened.load(Ordering::SeqCst)
    }

    /// Sends a command, and waits for the reply until `until`. If the node's name is slow to resolve, the command is not
    /// sent, so that the caller can try other nodes while the lookup goes on.
    pub(crate) fn ask(
        &self,
        route: &Route,
        frame: Frame,
        until: Instant,
    ) -> impl Future<Output = AttemptEnd> {
        self.attempt(route, frame, SLOW, until)
    }

    /// As [`Pool::ask`], for a caller that asks this node only once: a lookup gets as much time as a connection.
    pub(crate) async fn ask_patiently(&self, route: &Route, frame: Frame, until: Instant) -> AttemptEnd {
        self.attempt(route, frame, self.connect_max, until).await
    }

    async fn attempt(&self, route: &Route, frame: Frame, lookup_max: Duration, until: Instant) -> AttemptEnd {
        let begun = Instant::now();
        let connection = match timeout_at(until.into(), self.connection(route, lookup_max, until)).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(not_opened)) => return not_opened.into(),
            Err(_) => return AttemptEnd::NotSent("it takes too long".to_owned()),
        };
        let (sender, receiver) = oneshot::channel();
        if let Err(end) = connection.send(frame, sender) {
            return end;
        }
        match timeout_at(until.into(), receiver).await {
            Ok(Ok(end)) => end,
            // The runtime is shutting down. The command may have been sent.
            Ok(Err(_)) => AttemptEnd::Lost("the client is shutting down".to_owned()),
            Err(_) => {
                let waited = begun.elapsed();
                if waited >= self.silence_max && !connection.has_read_since(begun) {
                    // The node hangs or the network drops packets, so other commands on this connection will get no
                    // reply either.
                    connection.close();
                    return AttemptEnd::Lost(format!("no answer for {:.1} s", waited.as_secs_f64()));
                }
                AttemptEnd::Silence(waited)
            }
        }
    }

    fn common(&self) -> Result<&Endpoint, NotOpened> {
        self.common
            .as_ref()
            .map_err(|why| NotOpened::Refused(format!("ERR {why}")))
    }

    /// Looks the name up and opens a socket, each within its time limit.
    async fn open(&self, addr: &str, lookup_max: Duration, until: Instant) -> Result<Socket, NotOpened> {
        let common = self.common()?;
        let lookup = Lookup::begin(addr);
        // The lookup ends at `until` by itself, so that the error names it as the cause.
        let left = until.saturating_duration_since(lookup.begun());
        let lookup_until = lookup.begun() + left.min(lookup_max).min(self.connect_max);
        let resolved = timeout_at(lookup_until.into(), lookup).await;
        let resolved = resolved.unwrap_or_else(|_| Err(timed_out()))?;
        let opened = timeout(self.connect_max, opening::open(addr, &resolved, common)).await;
        let socket = opened.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        self.opened.fetch_add(1, Ordering::SeqCst);
        Ok(socket)
    }

    async fn connect(
        &self,
        route: &Route,
        lookup_max: Duration,
        until: Instant,
    ) -> Result<Connection, NotOpened> {
        let socket = self.open(&route.addr, lookup_max, until).await?;
        Ok(Connection::over(socket, route, self.common()?))
    }

    /// The connection that all commands for this route share. It is opened if there is none.
    async fn connection(
        &self,
        route: &Route,
        lookup_max: Duration,
        until: Instant,
    ) -> Result<Connection, NotOpened> {
        let entry = {
            let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
            match entries.get(route) {
                Some(entry) => entry.clone(),
                None => entries.entry(route.clone()).or_default().clone(),
            }
        };
        let mut entry = entry.lock().await;
        if let Some(connection) = entry
            .connection
            .as_ref()
            .filter(|connection| connection.is_open())
        {
            return Ok(connection.clone());
        }
        if let Some((at, why)) = &entry.failed
            && at.elapsed() < FAILURE_SHARED
        {
            return Err(why.clone());
        }
        match self.connect(route, lookup_max, until).await {
            Ok(connection) => {
                entry.failed = None;
                entry.connection = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                entry.connection = None;
                entry.failed = Some((Instant::now(), error.clone()));
                Err(error)
            }
        }
    }
}

/// The first command on a connection. It says how the node must treat commands for shards that it does not lead.
fn mode_command(mode: Mode) -> &'static [&'static [u8]] {
    match mode {
        Mode::Direct => &[b"QUORATE", b"MODE", b"cluster"],
        Mode::Proxy => &[b"QUORATE", b"MODE", b"proxy"],
    }
}
