//! The reactor: a worker's event loop. It owns some of the client sockets and some of the shards. The first worker also
//! owns the listening ports, the handshakes with peers, and the logins.
//!
//! One iteration of the loop is a *turn*. The reactor reads all input and hands it to the store. The steps that follow are
//! those of [`quorate_worker`], which the simulator runs too: they send Raft appends, apply committed entries, reply to clients,
//! and write the log. `driver` carries out their I/O.
//!
//! Apart from polling, the thread normally blocks only on the log write, which moves to another thread when syncs are
//! slow. Each submodule adds the reactor's methods for one subject. [The crate's page](crate) follows a `SET` from here to its reply.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

mod calls;
mod client_lists;
mod clients;
mod disk;
mod driver;
mod failover;
mod group_commit;
mod latency;
mod memory;
mod monitors;
mod peers;
mod poller;
mod ports;
mod sentinel;
mod settings;
mod stop;
mod users;
mod worker_links;
mod workers;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use mio::{Events, Poll, Token};
use quorate_resp::{ClientMemory, Election, LatencyEvent};
use quorate_store::{Input, Registration, Store, StoreError, Times};
use quorate_transport::WorkerLinks;
use quorate_worker::Clients;

use self::client_lists::ClientLists;
use self::latency::CommandLatency;
use self::memory::WorkerMemory;
use self::monitors::Monitors;
use self::poller::Poller;
use self::stop::Stop;
use self::workers::Workers;
use crate::calls::Calls;
use crate::clock;
use crate::config::{HostPort, ServerConfig};
use crate::connections::{Connections, PLACES};
use crate::grpc::MapKeeper;
use crate::jobs::{Ended, Jobs};
use crate::mailboxes::{MailboxState, Mailboxes};
use crate::memory::Account;
use crate::process::ProcessorMeter;
use crate::publish::{Publisher, Sources};
use crate::run::RunError;
use crate::scripts::Scripts;
use crate::status::{Counters, Shared};
use crate::users::Users;
use crate::view::ViewKeeper;

pub(crate) use self::disk::Disk;
pub(crate) use self::peers::Links;
pub(crate) use self::ports::Ports;
pub(crate) use self::workers::{Message, run_all};

/// Wakes the reactor when another thread has completed something.
pub(crate) const WAKE: Token = Token(0);
const LISTENER: Token = Token(1);
const FIRST_CLIENT_TOKEN: usize = 2;
/// Tokens from here on belong to the transport's peer connections.
pub(crate) const FIRST_PEER_TOKEN: usize = 1 << 24;
/// Tokens from here on belong to worker links: this worker's own connections to peers.
pub(crate) const FIRST_WORKER_LINK_TOKEN: usize = usize::MAX / 2;

const _: () = assert!(
    FIRST_CLIENT_TOKEN + PLACES < FIRST_PEER_TOKEN,
    "every client's token is below the peers'"
);

/// The components from which a reactor is built.
pub(crate) struct Parts {
    pub(crate) config: ServerConfig,
    pub(crate) poll: Poll,
    pub(crate) mailboxes: Arc<Mailboxes<Message>>,
    pub(crate) client_memory: Arc<ClientMemory>,
    pub(crate) account: Arc<Account>,
    pub(crate) ports: Ports,
    pub(crate) clients: Clients,
    pub(crate) calls: Calls,
    pub(crate) links: Option<Links>,
    pub(crate) worker_links: WorkerLinks,
    pub(crate) users: Users,
    pub(crate) store: Store,
    pub(crate) disk: Disk,
    pub(crate) jobs: Jobs,
    pub(crate) scripts: Scripts,
    pub(crate) shared: Arc<Shared>,
    pub(crate) shutdown: Arc<AtomicBool>,
    pub(crate) view: ViewKeeper,
    pub(crate) grpc_map: Option<MapKeeper>,
}

/// A worker's event loop. Each component owns its state; the reactor's methods only pass data between them, in the
/// order of a turn.
pub(crate) struct Reactor {
    config: ServerConfig,
    /// The last reading of the clocks.
    times: Times,
    poller: Poller,
    stop: Stop,

    // The shards, and what carries out their effects.
    store: Store,
    disk: Disk,
    jobs: Jobs,
    scripts: Scripts,
    memory: WorkerMemory,
    links: Option<Links>,
    worker_links: WorkerLinks,
    workers: Workers,
    processors: ProcessorMeter,

    // The clients.
    ports: Ports,
    connections: Connections,
    /// A buffer for the places of the connections that may have input.
    queued: Vec<usize>,
    clients: Clients,
    latency: CommandLatency,
    client_lists: ClientLists,
    monitors: Monitors,
    calls: Calls,
    users: Users,
    election: Option<Election>,
    probes: sentinel::Probes,

    // The node's state as sessions, gRPC and HTTP see it.
    view: ViewKeeper,
    grpc_map: Option<MapKeeper>,
    counters: Counters,
    publisher: Publisher,
}

impl Reactor {
    fn new(parts: Parts) -> Self {
        let (config, times, worker) = (parts.config, clock::now(), parts.store.worker());
        Self {
            poller: Poller::new(parts.poll, u64::from(config.tick_ms) * 1000),
            election: sentinel::election(&config, &parts.store),
            probes: sentinel::Probes::default(),
            config,
            times,
            stop: Stop::new(parts.shutdown),
            store: parts.store,
            disk: parts.disk,
            jobs: parts.jobs,
            scripts: parts.scripts,
            links: parts.links,
            worker_links: parts.worker_links,
            workers: Workers::new(worker, parts.mailboxes),
            processors: ProcessorMeter::default(),
            ports: parts.ports,
            memory: WorkerMemory::new(parts.account),
            connections: Connections::new(FIRST_CLIENT_TOKEN, parts.client_memory, worker),
            queued: Vec::new(),
            clients: parts.clients,
            latency: CommandLatency::default(),
            client_lists: ClientLists::default(),
            monitors: Monitors::default(),
            calls: parts.calls,
            users: parts.users,
            view: parts.view,
            grpc_map: parts.grpc_map,
            counters: Counters::default(),
            publisher: Publisher::new(parts.shared, times.mono_us),
        }
    }

    fn run(&mut self) -> Result<(), RunError> {
        let text = |address: &HostPort| Bytes::from(address.to_string());
        let registration = Registration {
            client: text(&self.config.advertise_listen),
            peer: text(&self.config.advertise_peer),
            http: text(&self.config.advertise_http),
            labels: self.config.labels.clone(),
            roles: self.config.roles,
        };
        if self.worker().is_first() {
            self.store.handle(self.times, Input::Register(registration))?;
        }
        self.adopt_version();
        self.adopt_users()?;
        self.check_security();
        loop {
            let alarm_us = self.store.check_alarm(self.times.mono_us);
            let has_work = self.has_work();
            let mailbox = self.check_mailbox(!has_work);
            if mailbox == MailboxState::Closed {
                // Another worker has failed, and returns the error.
                return Ok(());
            }
            let timeout = if has_work || mailbox == MailboxState::HasMessages {
                Duration::ZERO
            } else if self.connections.awaits_memory() {
                // No event tells that another worker has freed memory.
                Duration::from_millis(1)
            } else {
                let until_alarm = alarm_us.map_or(Duration::MAX, Duration::from_micros);
                self.poller.until_tick().min(until_alarm)
            };
            let events = self.poller.poll(timeout)?;
            self.take_events(&events)?;
            self.poller.give_back(events);
            self.clients.resume_replies(self.store.effects());
            self.turn()?;
            if self.tick()? {
                return Ok(());
            }
        }
    }

    /// Whether there is work that no event will announce, so that the poll must not block. Every queue that the reactor
    /// drains must be listed here, or on a quiet node its contents would wait for the next tick.
    #[inline]
    fn has_work(&mut self) -> bool {
        self.connections.unfinished()
            || self.ports.has_more()
            || self.store.has_backlog()
            || quorate_worker::has_work(self)
            || self.links.as_ref().is_some_and(Links::has_events)
            || !self.worker_links.events().is_empty()
    }

    /// Reads everything that is ready, and hands it to the store.
    fn take_events(&mut self, events: &Events) -> Result<(), RunError> {
        let mut is_woken = false;
        for event in events {
            match event.token() {
                WAKE => is_woken = true,
                LISTENER => self.ports.note_arrival(),
                Token(FIRST_WORKER_LINK_TOKEN..) => self.worker_links.on_event(event, self.times.mono_us),
                Token(FIRST_PEER_TOKEN..FIRST_WORKER_LINK_TOKEN) => {
                    if let Some(links) = &mut self.links {
                        links.on_event(event, self.times.mono_us);
                    }
                }
                _ => self.connections.note(event),
            }
        }
        self.connections.take_queued(&mut self.queued);
        let mut queued = std::mem::take(&mut self.queued);
        for &at in &queued {
            // Input that was read earlier runs first, so that a client that sends faster than it is served fills its
            // socket and not our memory. `self.times` was read after that input, as leases require (L1, L2).
            if self.connections.has_input(at) {
                quorate_worker::process(self, at)?;
            }
        }
        queued.retain(|&at| self.connections.read(at));
        if is_woken {
            self.calls.receive();
        }
        // The clock is read after the last input, because leases and vote refusals rely on that (L1, L2).
        self.take_messages()?;
        self.end_answered(self.times.mono_us);
        self.disk.take_completed(&mut self.store, self.times)?;
        self.take_worker_link_events()?;
        self.take_peer_events()?;
        // The other workers can process these messages while this one serves its clients.
        self.send_to_workers();
        self.follow_users()?;
        self.run_tasks()?;
        if is_woken {
            self.take_hashes()?;
            self.scripts.take_completed(&mut self.store, self.times)?;
            self.take_jobs()?;
            self.run_calls()?;
        }
        if self.ports.has_more() {
            self.accept();
        }
        for &at in &queued {
            quorate_worker::process(self, at)?;
        }
        queued.clear();
        self.queued = queued;
        Ok(())
    }

    /// Runs the store and writes the log until nothing more can be done without new input.
    fn turn(&mut self) -> Result<(), RunError> {
        self.counters.turns += 1;
        self.store.begin_turn();
        self.check_memory();
        quorate_worker::turn(self)?;
        self.memory.claims.clear();
        Ok(())
    }

    fn take_jobs(&mut self) -> Result<(), RunError> {
        for ended in self.jobs.take_ended() {
            match ended {
                Ended::Job(done, claim) => {
                    self.memory.claims.extend(claim);
                    self.store.job_ended(self.times, done)?;
                }
                Ended::Bound(store, made) => {
                    made.map_err(StoreError::from)?;
                    if let Some(links) = &mut self.links {
                        links.bound(store);
                    }
                }
                Ended::Reply(id, reply) => {
                    let reply = reply?;
                    self.end_pending_action(id, move |writer| reply.write(writer))?;
                    quorate_worker::submit_requests(self)?;
                }
            }
        }
        Ok(())
    }

    /// Builds this worker's status report if one is due, and sends it to the first worker, which publishes the sum.
    fn report_status(&mut self) {
        let sources = Sources {
            config: &self.config,
            times: self.times,
            store: &self.store,
            view: &self.view,
            connections: &self.connections,
            log: self.disk.log(),
            peers: self.links.as_ref().map(Links::peers),
            circuits: self.links.as_ref().map(Links::circuits),
            worker_links: &self.worker_links,
            latencies: &self.latency.histograms,
        };
        if let Some(report) = self.publisher.report(&sources, &mut self.counters) {
            self.ask(0, |first| {
                first.publisher.take(report);
                Ok(())
            });
        }
    }

    /// Periodically frees empty buffers. Otherwise each would keep its peak capacity.
    fn tidy(&mut self) {
        if self.poller.is_tidy_due(self.times.mono_us) {
            self.connections.free_buffers();
            self.links.iter_mut().for_each(Links::free_buffers);
            self.worker_links.free_buffers();
            self.workers.free_buffers();
            self.store.free_buffers();
            self.clients.free_buffers();
            self.latency.answered.free_buffer();
            quorate_allocator::tidy();
        }
    }

    /// Runs the periodic work if a tick is due. Returns whether the worker has stopped.
    fn tick(&mut self) -> Result<bool, RunError> {
        self.times = clock::now();
        self.end_answered(self.times.mono_us);
        if !self.poller.is_tick_due(self.times.mono_us) {
            return Ok(false);
        }
        self.connections.tick(self.times.mono_us, self.poller.registry());
        if let Some(links) = &mut self.links {
            links.on_timer(self.times.mono_us);
        }
        self.take_peer_events()?;
        self.worker_links
            .on_timer(self.times.mono_us, |store| self.store.link(store));
        self.begin_shutdown()?;
        self.disk.check_space(&mut self.store, &self.config, self.times)?;
        self.keep_deferred();
        self.cancel_reads()?;
        let sync_us = self.disk.log().take_longest_sync_us();
        if sync_us > 0 {
            self.store.log_synced(sync_us);
        }
        self.store.report_traffic(|| quorate_proto::Traffic {
            processors: self.processors.read(self.times.mono_us),
            ..self.view.view().diagnosis.take_traffic()
        });
        let unsent = self.take_unsent();
        quorate_worker::tick(self, &unsent)?;
        self.expire_client_lists()?;
        self.monitors_tick()?;
        self.view.view().cursors.expire(self.times.wall_ms);
        self.view
            .view()
            .diagnosis
            .note_latency(LatencyEvent::LogSync, sync_us, self.times.wall_ms);
        self.users_tick()?;
        self.check_security();
        self.accept();
        self.turn()?;
        // The clock is next read only after the poll, which would inflate these commands' latency.
        self.end_answered(clock::mono_us());
        self.adopt_version();
        self.view.refresh(&self.store, self.tally());
        self.report_status();
        self.fail_over()?;
        self.sentinel_tick()?;
        self.tidy();
        let stopped = self.has_stopped();
        if stopped {
            self.end()?;
        }
        Ok(stopped)
    }
}
