//! [`Client`]: the state that its clones share, and the loop that sends a command until it has an answer.
//!
//! All decisions (which node to ask, when to retry, which session to use) are made by the deterministic `Machine` of
//! `quorate_client_core`, which the simulator also runs. This module carries them out with sockets and timers.

mod running;
mod seeds;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_client_core::{
    AttemptEnd, BackgroundCall, Effect, Machine, Moment, Once, Route, Settings, Step, unexpected,
};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep_until, timeout_at};

use crate::counters::{AtomicCounters, Counters, count};
use crate::net::{Frame, Listener, Pool};
use crate::options::Options;
use crate::resp::{self, Reply};
use crate::slots::{DATABASES_SLOT, slot_of};
use crate::{Endpoint, Error, Reason, SessionId, WriteId};
use running::{Running, RunningBackgroundCall};

/// A client of a cluster. It is cheap to clone, and clones share connections, sessions and the map of shards.
///
/// Commands go to the node that leads the key's shard. Each node has one connection, on which many commands can be
/// under way. Writes are sent under a session, so they run once even if they are sent several times. A command is
/// repeated, on other nodes if necessary, until it has an answer or its deadline passes.
///
/// If you await one command before you start the next, they take effect in that order. Commands that are under way at
/// the same time take effect in any order, even on the same key.
///
/// If you drop the future of a write, its outcome is unknown: it is applied once or not at all.
///
/// ```no_run
/// use quorate_client::Client;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), quorate_client::Error> {
/// let client = Client::connect(["127.0.0.1:7001", "127.0.0.1:7002"]).await?;
/// client.set("greeting", "hello").await?;
/// assert_eq!(client.append("greeting", ", world").await?, 12);
/// assert_eq!(client.get("greeting").await?.as_deref(), Some(&b"hello, world"[..]));
/// assert_eq!(client.increment("visits", 1).await?, 1); // counted once, even if it was sent twice
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    deadline: Duration,
}

#[derive(Debug)]
struct Shared {
    pool: Pool,
    database: u8,
    permits: Semaphore,
    machine: Mutex<Machine>,
    /// Notified when an attempt to open a session finishes, and when a write finishes.
    sessions_changed: Notify,
    counting: AtomicCounters,
    /// The origin of the times that are passed to the machine.
    begun: Instant,
}

/// A command's arguments, with what is needed to route and retry it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutedCommand<'a> {
    pub(crate) effect: Effect,
    /// The key that decides which shard the command is for.
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) args: &'a [&'a [u8]],
}

/// The kind of connection on which a command is sent.
enum Via<'a> {
    /// The connection that all ordinary commands share. The frame's commands are sent first in each attempt.
    Shared(&'a Frame),
    /// A dedicated connection, for a blocking command.
    Dedicated,
    /// A new connection for the frame's subscriptions. It is stored in the option if the node confirms all of them.
    Listener(&'a Frame, &'a mut Option<Listener>),
}

impl Client {
    /// Creates a client that knows these nodes, `host:port` or [URLs](Endpoint), and learns the others from them. It
    /// tries them in order until one answers, and asks the next one as well if a node takes more than 250 ms. What a URL
    /// says of login, TLS and database holds for all nodes.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if none answers. With several nodes its reason is [`Reason::NoConnection`] for the first,
    /// and the text goes on with the cause for each of the others. [`Error::Refused`] if the login or a URL is wrong.
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime with I/O and time drivers.
    pub async fn connect<A: Into<String>>(nodes: impl IntoIterator<Item = A>) -> Result<Self, Error> {
        Self::connect_with(nodes, Options::default()).await
    }

    /// Like [`Client::connect`], with custom settings.
    ///
    /// # Errors
    ///
    /// As for [`Client::connect`].
    pub async fn connect_with<A: Into<String>>(
        nodes: impl IntoIterator<Item = A>,
        options: Options,
    ) -> Result<Self, Error> {
        let client = Self::new(nodes, options);
        client.read_first_map().await?;
        Ok(client)
    }

    /// As [`Client::connect_with`], but connects to no node yet. If none can be reached, the first command fails.
    pub fn new<A: Into<String>>(nodes: impl IntoIterator<Item = A>, options: Options) -> Self {
        let nodes: Vec<String> = nodes.into_iter().map(Into::into).collect();
        let (seeds, common) = match Endpoint::parse_all(&nodes, options.credentials, options.database) {
            Ok((seeds, common)) => (seeds, Ok(common)),
            // The text may hold a password, so it must not become an address.
            Err(why) => (vec![String::new()], Err(why)),
        };
        let seed = RandomState::new().hash_one(0);
        let settings = Settings {
            attempt_max: options.attempt_max,
            reopen: options.reopen,
            outage_ends: options.outage_ends,
        };
        let shared = Shared {
            database: common.as_ref().map_or(0, |common| common.database),
            pool: Pool::new(options.connect_max, options.attempt_max, common),
            permits: Semaphore::new(options.in_flight_max),
            machine: Mutex::new(Machine::new(&seeds, settings, seed)),
            sessions_changed: Notify::new(),
            counting: AtomicCounters::default(),
            begun: Instant::now(),
        };
        Self {
            shared: Arc::new(shared),
            deadline: options.deadline,
        }
    }

    /// Returns a clone of the client whose commands have this deadline. It shares all connections and sessions.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        let shared = self.shared.clone();
        Self { shared, deadline }
    }

    /// Counts of what the client has done so far.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.shared.counting.read()
    }

    /// How many connections the client has opened so far. While that stays the same, so do the processes that answer it.
    #[must_use]
    pub fn connections_opened(&self) -> u64 {
        self.shared.pool.opened()
    }

    /// Runs a command. An error reply of the server becomes an [`Error`].
    pub(crate) async fn run(&self, request: RoutedCommand<'_>) -> Result<Reply, Error> {
        self.run_after(&Frame::default(), request).await
    }

    /// Like [`Client::run`], but sends the commands in `queued` first in each attempt, as MULTI and EXEC need.
    pub(crate) async fn run_after(&self, queued: &Frame, request: RoutedCommand<'_>) -> Result<Reply, Error> {
        let slot = request.key.map(|key| self.shared.slot_of(key));
        self.run_at(slot, queued, request).await
    }

    /// Like [`Client::run_after`], but routes by `slot` instead of by the request's key.
    pub(crate) async fn run_at(
        &self,
        slot: Option<u16>,
        queued: &Frame,
        request: RoutedCommand<'_>,
    ) -> Result<Reply, Error> {
        let shared = &self.shared;
        let deadline = shared.now() + self.deadline;
        count(&shared.counting.commands);
        let _permit = match timeout_at(shared.at(deadline), shared.permits.acquire()).await {
            Ok(Ok(permit)) => permit,
            Ok(Err(_)) | Err(_) => return Err(failure(request.effect, Reason::TooManyUnderWay)),
        };
        let mut running = Running::new(shared, request.effect, slot, deadline);
        let attempts = &shared.counting.attempts;
        match self
            .repeat(&mut running, Via::Shared(queued), request.args, attempts)
            .await
        {
            Err(Error::Unknown { reason, .. }) => {
                let once = shared.machine().once(&running.command);
                let write = once.map(|Once { write, .. }| WriteId {
                    session: session_for(request.args, write.session),
                    seq: write.seq,
                    key: bytes::Bytes::copy_from_slice(
                        raw_key(request.args).or(request.key).unwrap_or_default(),
                    ),
                });
                Err(Error::Unknown { reason, write })
            }
            result => result,
        }
    }

    /// Runs a command that may block on the node for `timeout`. It does not count against `in_flight_max`, because the
    /// write that would unblock it may need a permit. An unknown outcome carries no `WriteId`: a status query would see
    /// only the first of the node's attempts.
    pub(crate) async fn run_blocking(
        &self,
        request: RoutedCommand<'_>,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        let shared = self.shared.clone();
        count(&shared.counting.commands);
        let (slot, times) = (
            request.key.map(|key| shared.slot_of(key)),
            (timeout, self.deadline),
        );
        let command = shared
            .machine()
            .begin_blocking(request.effect, slot, times, shared.now());
        let attempts = &self.shared.counting.attempts;
        self.repeat(
            &mut Running { shared, command },
            Via::Dedicated,
            request.args,
            attempts,
        )
        .await
    }

    /// Opens a subscription connection to any node, preferring another node than the one whose connection was `lost`.
    pub(crate) async fn listen(
        &self,
        subscriptions: &Frame,
        lost: Option<(Route, String)>,
    ) -> Result<Listener, Error> {
        let shared = &self.shared;
        count(&shared.counting.commands);
        let mut running = Running::new(shared, Effect::Read, None, shared.now() + self.deadline);
        if let Some((route, why)) = lost {
            self.decide(|machine, now| {
                machine.attempt_ended(&mut running.command, AttemptEnd::Lost(why), route, now)
            });
        }
        let mut listener = None;
        let via = Via::Listener(subscriptions, &mut listener);
        let reply = self
            .repeat(&mut running, via, &[], &shared.counting.attempts)
            .await?;
        listener.ok_or_else(|| unexpected(&reply))
    }

    /// The time since the client was created.
    pub(crate) fn age(&self) -> Moment {
        self.shared.now()
    }

    /// The time limit of each command.
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// The retry loop: carries out the machine's steps until the command has a result.
    async fn repeat(
        &self,
        running: &mut Running,
        mut via: Via<'_>,
        args: &[&[u8]],
        attempts: &AtomicU64,
    ) -> Result<Reply, Error> {
        let shared = &self.shared;
        loop {
            let changed = shared.sessions_changed.notified();
            let step = self.decide(|machine, now| machine.next(&mut running.command, now));
            match step {
                Step::End(result) => return result,
                Step::Sleep(until) => sleep_until(shared.at(until)).await,
                Step::AwaitSession(until) => {
                    // At the deadline the machine ends the command.
                    let _ = timeout_at(shared.at(until), changed).await;
                }
                Step::Send { route, until, once } => {
                    count(attempts);
                    let until = shared.at(until).into_std();
                    let pool = &shared.pool;
                    let end = match &mut via {
                        Via::Shared(queued) => pool.ask(&route, frame(queued, args, once), until).await,
                        // Boxed, so that the futures of ordinary commands stay small.
                        Via::Dedicated => {
                            Box::pin(pool.ask_dedicated(&route, frame(&Frame::default(), args, once), until))
                                .await
                        }
                        Via::Listener(frame, kept) => Box::pin(pool.listen(&route, frame, until, kept)).await,
                    };
                    if matches!(&end, AttemptEnd::Reply(Reply::Error(text)) if text.starts_with("MOVED ")) {
                        count(&shared.counting.hints);
                    }
                    self.decide(|machine, now| machine.attempt_ended(&mut running.command, end, route, now));
                }
            }
        }
    }

    /// Calls the machine under its lock, and then spawns the background calls that it has requested.
    fn decide<T>(&self, decide: impl FnOnce(&mut Machine, Moment) -> T) -> T {
        let (decided, background_calls) = {
            let mut machine = self.shared.machine();
            let decided = decide(&mut machine, self.shared.now());
            (decided, machine.take_background_calls())
        };
        for background_call in background_calls {
            self.spawn_background_call(background_call);
        }
        decided
    }

    /// Runs an internal request, for the slot map or a session. It takes no permit, because commands that hold one may
    /// be waiting for it.
    fn spawn_background_call(&self, background_call: BackgroundCall) {
        let client = self.clone();
        let deadline = self.shared.now() + self.deadline;
        let mut own = RunningBackgroundCall {
            background_call,
            running: Running::new(&self.shared, Effect::Read, None, deadline),
            reply: None,
        };
        tokio::spawn(async move {
            let attempts = &client.shared.counting.own_attempts;
            let result = client
                .repeat(
                    &mut own.running,
                    Via::Shared(&Frame::default()),
                    background_call.args(),
                    attempts,
                )
                .await;
            own.ended(result);
        });
    }
}

/// Encodes a command after those in `queued`, wrapped in `ONCE` if it is a write under a session.
fn frame(queued: &Frame, args: &[&[u8]], once: Option<Once>) -> Frame {
    let mut frame = queued.clone();
    frame
        .bytes
        .reserve(64 + args.iter().map(|arg| arg.len() + 16).sum::<usize>());
    let Some(once) = once else {
        resp::encode(&mut frame.bytes, args);
        return frame;
    };
    let texts = [
        session_for(args, once.write.session).to_string(),
        once.write.seq.to_string(),
        once.lowest.to_string(),
    ];
    let [session, seq, lowest] = texts.each_ref().map(|text| text.as_bytes());
    let mut whole: Vec<&[u8]> = vec![b"ONCE", session, seq, b"ACK", lowest];
    whole.extend_from_slice(args);
    resp::encode(&mut frame.bytes, &whole);
    frame
}

/// The session id to use for a command. Writes to the `raw` key space use an id derived from the session's.
fn session_for(args: &[&[u8]], session: u128) -> SessionId {
    SessionId(raw_key(args).map_or(session, |_| quorate_client_core::raw_session(session)))
}

/// The key of a write, if that is `RAW PUT` or `RAW DEL`.
fn raw_key<'a>(args: &[&'a [u8]]) -> Option<&'a [u8]> {
    args.get(2)
        .copied()
        .filter(|_| args[0].eq_ignore_ascii_case(b"raw"))
}

fn failure(effect: Effect, reason: Reason) -> Error {
    match effect {
        Effect::Read => Error::Unavailable(reason),
        Effect::Once | Effect::Plain => Error::NotApplied(reason),
    }
}

impl Shared {
    fn now(&self) -> Moment {
        self.begun.elapsed()
    }

    /// The slot by which a key is routed. All databases other than 0 share one slot.
    fn slot_of(&self, key: &[u8]) -> u16 {
        if self.database == 0 {
            slot_of(key)
        } else {
            DATABASES_SLOT
        }
    }

    fn at(&self, moment: Moment) -> tokio::time::Instant {
        (self.begun + moment).into()
    }

    /// A panic elsewhere cannot leave the machine half changed, so poisoning is ignored.
    fn machine(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
