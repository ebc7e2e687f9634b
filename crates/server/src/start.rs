//! Assembles a node whose directory is open: binds its ports, starts the helper threads, and builds and runs the *workers*.
//! Each is an event loop with some of the shards and a Raft log of its own. The first also has the listening ports and the
//! connections to the peers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use mio::{Poll, Waker};
use quorate_controller::Controller;
use quorate_proto::Feature;
use quorate_storage::Identity;
use quorate_store::Store;
use quorate_store::rsm::StateMachine;
use quorate_transport::{Circuits, PeerConfig, Peers, WorkerLinks};

use crate::address_book::AddressBook;
use crate::calls::Calls;
use crate::certificates::Certificates;
use crate::config::{LogSync, ServerConfig};
use crate::engine_worker::EngineWorker;
use crate::jobs::{JobPools, Jobs};
use crate::log_writer::LogWriter;
use crate::mailboxes::Mailboxes;
use crate::memory::Account;
use crate::reactor::{self, Disk, FIRST_PEER_TOKEN, FIRST_WORKER_LINK_TOKEN, Links, Parts, Ports, WAKE};
use crate::remembered::Remembered;
use crate::run::{Opened, RunError, random_u128};
use crate::scripts::{ScriptPool, Scripts};
use crate::status::Shared;
use crate::users::Users;
use crate::users::changes::Changes;
use crate::view::ViewKeeper;
use crate::{clock, cluster_version, exposure, grpc, http};

/// The state of a node before its workers exist.
pub(crate) struct Node {
    pub(crate) config: ServerConfig,
    pub(crate) account: Arc<Account>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) shutdown: Arc<AtomicBool>,
    pub(crate) book: AddressBook,
    /// When the node locked its directory.
    pub(crate) locked_us: u64,
    /// False for a store with an empty engine, which has yet to learn the cluster's users.
    pub(crate) knows_users: bool,
    /// Whether the node has yet to learn from a peer which database number is the sharded one.
    pub(crate) awaits_numbering: bool,
}

impl Node {
    /// Runs a worker for each log. See [`crate::run_and_notify`].
    pub(crate) fn run(self, opened: Opened, started: impl FnOnce()) -> Result<(), RunError> {
        let Opened {
            identity,
            mut engine,
            logs,
        } = opened;
        let (logs, recovered): (Vec<_>, Vec<_>) = logs.into_iter().unzip();
        let parts = recovered.into_iter().map(|recovered| {
            let machine: Box<dyn StateMachine> = Box::new(Controller::default());
            (engine.clone(), recovered, machine)
        });
        let (config, process) = (&self.config, random_u128()? as u64);
        let mut options = config.store_options(random_u128()? as u64);
        options.automatic_first_borders = Remembered::read(&config.data)?.automatic_first_borders;
        let stores = Store::open(
            identity,
            process,
            options,
            (quorate_registry::MODELS, quorate_registry::SERVICES),
            parts.collect(),
            clock::now(),
        )?;
        let mut changes = Changes::new(config, identity.cluster.0);
        // Nothing has been sent yet, so the previous release can still be started in place of a node that refuses here.
        let users = changes.for_another_worker().adopt(stores[0].users().get());
        let users = users.ok_or(RunError::Users)?;
        // A store whose upgrade is finished starts in any case, because its copy of the users may be out of date. It refuses
        // other hosts for as long as there is no password.
        let is_upgrading = self.knows_users && !stores[0].knows(Feature::Grants);
        let is_open = is_upgrading && users.default_user().is_open() && !config.reset_default_user;
        exposure::check(config, is_open)?;
        exposure::check_grants(config, &stores, &users)?;
        // `hold_upgrades` keeps the cluster version, so that the previous release can run again. But `check_grants` also
        // demands it while users lack grants for key spaces, and then it does not show that the operator expects a way
        // back.
        let expects_way_back = config.hold_upgrades && exposure::missing_grants(&stores, &users).is_none();
        cluster_version::raise(config, &mut engine, expects_way_back)?;
        drop(engine);

        let polls = stores
            .iter()
            .map(|_| Poll::new())
            .collect::<Result<Vec<_>, _>>()
            .map_err(RunError::os("epoll"))?;
        let wakers = polls
            .iter()
            .map(|poll| Waker::new(poll.registry(), WAKE).map(Arc::new));
        let wakers = wakers
            .collect::<Result<Vec<_>, _>>()
            .map_err(RunError::os("eventfd"))?;
        let mut peers = self.bind_peers(identity, process, &stores[0], &polls[0])?;
        peers.set_workers(stores.len() as u8);
        let ports = Ports::bind(config, Arc::clone(&self.certificates), polls[0].registry())?;
        let shared = Shared::new();
        let calls = wakers
            .iter()
            .enumerate()
            .map(|(worker, waker)| Calls::new(worker, Arc::clone(waker)));
        let (senders, calls): (Vec<_>, Vec<_>) = calls.unzip();
        let view = ViewKeeper::new(config, self.book.peers(), &stores[0]);
        let grpc_map = grpc::MapKeeper::new(config, &stores[0]);
        let serve_grpc = |map| {
            grpc::spawn(
                config,
                &senders,
                map,
                &shared,
                &self.certificates,
                &view.view().diagnosis,
            )
        };
        let _grpc = grpc_map.as_ref().map(serve_grpc).transpose()?;
        let endpoint = http::Endpoint {
            certificates: Arc::clone(&self.certificates),
            serves_plain: config.security.serves_plain(),
            open_clients: config.open_clients,
            open_metrics: config.open_metrics,
            dispatcher: http::dispatcher(senders, config.request_timeout_ms),
        };
        let http = http::spawn(config.http, Arc::clone(&shared), endpoint)
            .map_err(RunError::bind("HTTP", config.http))?;

        let mailboxes = Arc::new(Mailboxes::new(wakers.clone()));
        let account = Arc::clone(&self.account);
        shared.account.get_or_init(|| Arc::clone(&account));
        let script_pool = ScriptPool::new(config, Arc::clone(&account));
        let job_pools = JobPools::new(config.workers, Arc::clone(&account));
        let client_memory =
            quorate_resp::ClientMemory::new(usize::try_from(config.clients_bytes_max).unwrap_or(usize::MAX));
        let (clients, grpc) = (Arc::clone(&client_memory), Arc::clone(&shared.grpc.memory));
        account.count(vec![
            // What overdraws the budget can be in files. If it is not, the resident memory shows it.
            Box::new(move || clients.used().min(clients.bytes_max())),
            Box::new(move || grpc.used_bytes() + grpc.coprocessor.memory_bytes()),
        ]);
        let mut workers = Vec::new();
        let inputs = polls.into_iter().zip(wakers).zip(calls);
        for ((mut store, log), ((poll, waker), calls)) in stores.into_iter().zip(logs).zip(inputs) {
            store.set_alone_since(self.locked_us);
            let worker = store.worker();
            let wake = move || drop(waker.wake());
            let log_sync = match config.log_sync {
                // The first worker relays messages for the others, which must not wait for its syncs.
                LogSync::Auto if worker.is_first() && worker.has_other_workers() => LogSync::Thread,
                log_sync => log_sync,
            };
            let log = LogWriter::spawn(log, log_sync, wake.clone())
                .map_err(RunError::os("starting the log thread"))?;
            let engine = EngineWorker::spawn(store.engine().durability(), wake.clone())
                .map_err(RunError::os("starting the engine thread"))?;
            let for_the_next = changes.for_another_worker();
            let users = Users::spawn(changes, identity.cluster.0, wake.clone())
                .map_err(RunError::os("starting the thread for passwords"))?;
            changes = for_the_next;
            let registry = poll.registry().try_clone().map_err(RunError::os("epoll"))?;
            workers.push(Parts {
                config: config.clone(),
                poll,
                mailboxes: Arc::clone(&mailboxes),
                client_memory: Arc::clone(&client_memory),
                account: Arc::clone(&account),
                ports: Ports::none(Arc::clone(&self.certificates)),
                clients: quorate_worker::Clients::new(random_u128()?),
                calls,
                links: None,
                worker_links: WorkerLinks::new(registry, FIRST_WORKER_LINK_TOKEN),
                grpc_map: None,
                users,
                disk: Disk::new(log, engine),
                jobs: Jobs::new(Arc::clone(&job_pools), wake.clone()),
                scripts: Scripts::new(Arc::clone(&script_pool), wake),
                view: view.for_worker(&store, random_u128()?),
                store,
                shared: Arc::clone(&shared),
                shutdown: Arc::clone(&self.shutdown),
            });
        }
        tracing::info!(
            store = identity.store.0,
            cluster = %identity.cluster,
            clients = %config.listen,
            peers = %config.peer,
            http = %http.addr(),
            workers = workers.len(),
            "node started"
        );
        let first = &mut workers[0];
        first.ports = ports;
        first.grpc_map = grpc_map;
        let circuits = Circuits::new(identity.store, process);
        first.links = Some(Links::new(
            peers,
            circuits,
            self.book,
            config,
            self.awaits_numbering,
        ));
        let ended = reactor::run_all(workers, started);
        account.applying.close();
        ended
    }

    fn bind_peers(
        &self,
        identity: Identity,
        process: u64,
        store: &Store,
        poll: &Poll,
    ) -> Result<Peers, RunError> {
        let config = &self.config;
        let mut addresses = self.book.peers().clone();
        addresses.insert(identity.store, config.advertise_peer.to_string());
        let peers = PeerConfig {
            identity,
            process,
            listen: config.peer,
            addresses,
            client_address: config.advertise_listen.to_string(),
            http_address: config.advertise_http.to_string(),
            frame_bytes_max: quorate_proto::limits::DEFAULT.message,
            first_token: FIRST_PEER_TOKEN,
        };
        let registry = poll.registry().try_clone().map_err(RunError::os("epoll"))?;
        Peers::bind(peers, store.bindings()?, registry).map_err(RunError::bind("peers", config.peer))
    }
}
