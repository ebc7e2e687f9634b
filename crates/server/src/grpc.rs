//! The node's gRPC ports, for clients of TiKV and etcd: their sockets, TLS and threads. The protocols are in
//! [`quorate_tikv`] and [`quorate_etcd`], which reach the node through adapters: `Client` below, and the module `etcd`.
//! The adapters pass each request to a worker (an event loop that owns shards) as a *typed call*; see `calls.rs`.
//!
//! Each thread accepts connections on all ports. Its single-threaded runtime runs futures in the order in which they
//! become ready, so the responses from one iteration of a worker's loop share a socket write.

mod etcd;
mod history_file;
mod map;
mod metrics;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_api::ordered::Call;
use quorate_api::{Audit, Outcome, Request, who};
use quorate_proto::KeySpace;
use quorate_resp::Diagnosis;
use quorate_tikv::{Disk, Effect, Ending, Map, Node, Pending, Socket, Unknown};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

pub(crate) use self::map::MapKeeper;
pub(crate) use self::metrics::Metrics;
use crate::calls::TIMEOUTS_MAX;
use crate::calls::{CallSender, Caller, Dispatcher, Proof};
use crate::certificates::Certificates;
use crate::config::ServerConfig;
use crate::run::{RunError, log_segments_max};
use crate::status::Shared;
use crate::{clock, descriptors, exposure};

/// The most open connections of TiKV's clients. They also never take more than a sixteenth of the open file limit.
const CONNECTIONS_MAX: usize = 2048;
/// The most connections of etcd's clients, and the node's memory that each needs. A kube-apiserver has about 64 to every node.
const ETCD_CONNECTIONS_MAX: usize = 65_536;
const ETCD_CONNECTION_BYTES: u64 = 128 << 10;
/// The most typed calls in progress, for each worker. Further calls wait.
const UNDER_WAY_MAX: usize = 512;
/// The most temporary files for large responses. They also never take more than 1/32 of the open file limit.
const FILES_MAX: usize = 256;
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// After the workers have ended, how long a thread may take to send their last answers.
const LAST_WRITES_MAX: Duration = Duration::from_millis(100);

/// The gRPC threads, each with a sender that keeps it running. Dropping this stops them.
pub(crate) struct Threads(Vec<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Drop for Threads {
    fn drop(&mut self) {
        for (running, thread) in self.0.drain(..) {
            drop(running);
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

/// What all connections share.
struct Server {
    dispatcher: Dispatcher,
    /// The newest routing table: the regions (shards of ordered keys) and the stores' gRPC addresses.
    map: watch::Receiver<Arc<Map>>,
    shared: Arc<Shared>,
    certificates: Arc<Certificates>,
    diagnosis: Arc<Diagnosis>,
    serves_plain: bool,
    open_clients: bool,
    tikv_permits: Semaphore,
    etcd_permits: Semaphore,
    handshakes_failed: AtomicU64,
}

/// What a port speaks.
#[derive(Clone)]
enum Protocol {
    Tikv(KeySpace),
    Etcd(Arc<quorate_etcd::Server>),
}

/// Binds the ports and serves them. `keeper` publishes the routing table, which the first worker keeps up to date.
pub(crate) fn spawn(
    config: &ServerConfig,
    workers: &[CallSender],
    keeper: &MapKeeper,
    shared: &Arc<Shared>,
    certificates: &Arc<Certificates>,
    diagnosis: &Arc<Diagnosis>,
) -> Result<Threads, RunError> {
    let wait_max =
        Duration::from_millis(u64::from(TIMEOUTS_MAX) * u64::from(config.request_timeout_ms) + 1000);
    let (connections_max, files_max) = (
        descriptors::share(CONNECTIONS_MAX, 16),
        descriptors::share(FILES_MAX, 32),
    );
    let etcd_connections_max = descriptors::left(config.connections_max, log_segments_max(config))
        .saturating_sub(connections_max + files_max)
        .min((crate::memory::usable_bytes() / ETCD_CONNECTION_BYTES) as usize)
        .clamp(connections_max, ETCD_CONNECTIONS_MAX);
    let server = Arc::new(Server {
        dispatcher: Dispatcher::new(workers.to_vec(), UNDER_WAY_MAX * workers.len(), wait_max),
        map: keeper.subscribe(),
        shared: Arc::clone(shared),
        certificates: Arc::clone(certificates),
        diagnosis: Arc::clone(diagnosis),
        serves_plain: config.security.serves_plain(),
        open_clients: config.open_clients,
        tikv_permits: Semaphore::new(connections_max),
        etcd_permits: Semaphore::new(etcd_connections_max),
        handshakes_failed: AtomicU64::new(0),
    });
    shared.grpc.memory.overflow_to(Disk {
        directory: config.data.clone(),
        reserved_bytes: config.low_space_bytes,
        files_max,
    });
    let etcd = (config.grpc.iter().any(|port| port.space == KeySpace::Etcd))
        .then(|| etcd::front_end(config, &server, wait_max));
    let mut listeners = Vec::new();
    for port in &config.grpc {
        let failed = RunError::bind("gRPC", port.listen);
        let protocol = match etcd.as_ref().filter(|_| port.space == KeySpace::Etcd) {
            Some(front_end) => Protocol::Etcd(Arc::clone(front_end)),
            None => Protocol::Tikv(port.space),
        };
        let connections_max = server.permits(&protocol).available_permits();
        listeners.push((protocol, descriptors::listen(port.listen).map_err(failed)?));
        tracing::info!(key_space = %port.space, address = %port.listen, connections_max, "serving gRPC");
    }
    // The future that saves the regions' history in the data directory. Only the first thread gets it.
    let mut saving = Some(history_file::keep_saved(config.data.clone(), keeper.subscribe()));
    let threads = (0..config.grpc_threads.max(workers.len()))
        .map(|_| start_thread(&server, &listeners, saving.take()))
        .collect::<io::Result<_>>();
    threads
        .map(Threads)
        .map_err(RunError::os("starting a thread for gRPC"))
}

/// Starts a thread that accepts connections, and also runs `task`.
fn start_thread(
    server: &Arc<Server>,
    listeners: &[(Protocol, std::net::TcpListener)],
    task: Option<impl Future<Output = ()> + Send + 'static>,
) -> io::Result<(oneshot::Sender<()>, JoinHandle<()>)> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for (protocol, listener) in listeners {
        let _context = runtime.enter();
        runtime.spawn(accept(
            Arc::clone(server),
            protocol.clone(),
            TcpListener::from_std(listener.try_clone()?)?,
        ));
    }
    if let Some(task) = task {
        runtime.spawn(task);
    }
    let (shared, (running, stopped)) = (Arc::clone(&server.shared), oneshot::channel());
    let thread = std::thread::Builder::new().name("grpc".into()).spawn(move || {
        runtime.block_on(async {
            let _ = stopped.await;
            if shared.grpc.connections_open.load(Relaxed) > 0 {
                sleep(LAST_WRITES_MAX).await;
            }
        });
    })?;
    Ok((running, thread))
}

impl Server {
    /// A permit for each connection.
    fn permits(&self, protocol: &Protocol) -> &Semaphore {
        match protocol {
            Protocol::Tikv(_) => &self.tikv_permits,
            Protocol::Etcd(_) => &self.etcd_permits,
        }
    }

    /// Logs why a TLS handshake has failed, because gRPC's clients mostly report only a timeout. Probes that just connect and
    /// leave are not worth it.
    fn note_handshake(&self, client: SocketAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            let times = self.handshakes_failed.fetch_add(1, Relaxed) + 1;
            if crate::should_log(times) {
                tracing::warn!(%client, times, "gRPC connection refused: {error}");
            }
        }
    }

    /// Waits until the node closes its ports.
    async fn closing(&self) {
        let mut is_closing = self.shared.is_closing.subscribe();
        let _ = is_closing.wait_for(|is_closing| *is_closing).await;
    }
}

async fn accept(server: Arc<Server>, protocol: Protocol, mut listener: TcpListener) {
    loop {
        let (socket, address) = tokio::select! {
            accepted = axum::serve::Listener::accept(&mut listener) => accepted,
            () = server.closing() => return,
        };
        if server.permits(&protocol).available_permits() > 0 {
            tokio::spawn(serve_connection(
                Arc::clone(&server),
                protocol.clone(),
                socket,
                address,
            ));
            // Lets the new task take its permit, and lets another thread accept the next connection.
            tokio::task::yield_now().await;
            continue;
        }
        let refused = server.shared.grpc.connections_refused.fetch_add(1, Relaxed) + 1;
        if crate::should_log(refused) {
            tracing::warn!(
                times = refused,
                "gRPC connection refused: too many are open; check for clients that leak connections, and the open file \
             limit"
            );
        }
    }
}

async fn serve_connection(
    server: Arc<Server>,
    protocol: Protocol,
    socket: TcpStream,
    address: SocketAddr,
) -> io::Result<()> {
    let _permit = server
        .permits(&protocol)
        .try_acquire()
        .map_err(io::Error::other)?;
    socket.set_nodelay(true)?;
    let mut tls = match protocol {
        Protocol::Tikv(_) => server.certificates.get().clients,
        Protocol::Etcd(_) => server.certificates.get().etcd_clients,
    };
    if tls.is_some() && server.serves_plain {
        let mut first = [0];
        timeout(HANDSHAKE_MAX, socket.peek(&mut first)).await??;
        tls = tls.filter(|_| first == [quorate_tls::HANDSHAKE]);
    }
    let (is_encrypted, mut origin) = (tls.is_some(), exposure::origin_at(address, server.open_clients));
    let socket: Box<dyn Socket> = match tls {
        None => Box::new(socket),
        Some(mut config) => {
            // HTTP/2 comes first, because a proxy offers both, and can pass gRPC on only with that.
            let json = matches!(protocol, Protocol::Etcd(_)).then(|| b"http/1.1".to_vec());
            Arc::make_mut(&mut config).alpn_protocols = [b"h2".to_vec()].into_iter().chain(json).collect();
            let socket = timeout(HANDSHAKE_MAX, TlsAcceptor::from(config).accept(socket)).await?;
            let socket = socket
                .map_err(quorate_tls::explain)
                .inspect_err(|error| server.note_handshake(address, error))?;
            origin = exposure::certified_origin(socket.get_ref().1).unwrap_or(origin);
            Box::new(socket)
        }
    };
    let (metrics, name) = (&server.shared.grpc, origin.certificate.clone());
    metrics.connections_open.fetch_add(1, Relaxed);
    match protocol {
        Protocol::Tikv(space) => {
            let caller = Caller {
                address,
                origin,
                login: name.map(Proof::Certificate),
            };
            let client = Client {
                server: Arc::clone(&server),
                caller,
                is_encrypted,
            };
            quorate_tikv::serve(socket, space, Box::new(client), Arc::clone(&metrics.memory)).await;
        }
        Protocol::Etcd(front_end) => {
            let login = name.map_or(quorate_etcd::Login::None, quorate_etcd::Login::Certificate);
            quorate_etcd::serve(
                socket,
                front_end,
                quorate_etcd::Caller {
                    address,
                    origin,
                    login,
                },
                is_encrypted,
            )
            .await;
        }
    }
    metrics.connections_open.fetch_sub(1, Relaxed);
    Ok(())
}

/// The node as `quorate_tikv` sees it from one connection. It makes that connection's calls under its login.
struct Client {
    server: Arc<Server>,
    caller: Caller,
    is_encrypted: bool,
}

impl Node for Client {
    fn call(&self, call: Call) -> Pending<'_, Outcome> {
        Box::pin(
            self.server
                .dispatcher
                .call(self.caller.clone(), Request::Ordered(call)),
        )
    }

    fn split(&self, space: KeySpace, key: Vec<u8>) -> Pending<'_, Outcome> {
        let request = Request::SplitAt(space, key);
        Box::pin(self.server.dispatcher.call(self.caller.clone(), request))
    }

    fn audit(&self, call: &str) -> Audit {
        // As at the login, a certificate that names no user stands for the default user.
        let users = self.server.shared.users().clone();
        let user = match (&self.caller.login, users) {
            (Some(Proof::Certificate(name)), Some(users)) if users.get(name.as_bytes()).is_some() => name,
            _ => "default",
        };
        Audit::new(
            who(user.as_bytes(), self.caller.address),
            call.split(' ').map(str::as_bytes),
        )
    }

    fn count(
        &self,
        method: &'static str,
        ending: Ending,
        took: Duration,
        first_key: &dyn Fn() -> Option<Vec<u8>>,
    ) {
        let (took_us, diagnosis) = (took.as_micros() as u64, &self.server.diagnosis);
        if took_us >= diagnosis.slow_us() {
            let client = self.caller.address.to_string();
            diagnosis.log_slow_call(
                (method, None),
                first_key().as_deref(),
                client,
                took_us,
                clock::now().wall_ms,
            );
        }
        let mut calls = self.server.shared.grpc.calls();
        calls.count("tikv", (method, Effect::of(method)), ending, took_us);
    }

    fn count_unknown(&self, kind: Unknown, name: &str) {
        self.server
            .shared
            .grpc
            .count_unknown(kind, name, self.caller.address);
    }

    fn closing(&self) -> Pending<'_, ()> {
        Box::pin(self.server.closing())
    }

    fn map(&self) -> Arc<Map> {
        Arc::clone(&self.server.map.borrow())
    }

    fn is_serving(&self) -> bool {
        self.server.shared.serving().is_ok()
    }

    fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }
}
