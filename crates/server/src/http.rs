//! The HTTP endpoint: the status page, health checks, metrics, and the admin API under `/v1` (`docs/http.md`).
//!
//! It runs on its own thread with a single-threaded runtime, so a slow or hostile HTTP client cannot delay a
//! *reactor* (a worker's event loop). It reads the node's status from [`Shared`], and makes typed calls
//! ([`crate::calls`]) for everything else.
//!
//! `listener` accepts connections, `routes` has the table of paths, and `node` makes the calls. The handlers are in
//! `api` (lists), `changes`, `etcd`, `health` (the cluster's), `reports` (this node's status) and `page`.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::sync::oneshot;

mod api;
mod changes;
mod etcd;
mod health;
mod listener;
mod node;
mod page;
mod reports;
mod routes;

pub(crate) use listener::Endpoint;
pub(crate) use node::{dispatcher, object};

use crate::calls::{Caller, Proof};
use crate::descriptors;
use crate::status::Shared;

/// The most open connections. They also never take more than an eighth of the open file limit.
const CONNECTIONS_MAX: usize = 512;

/// A running endpoint. Dropping it stops it.
#[derive(Debug)]
pub(crate) struct HttpHandle {
    addr: SocketAddr,
    /// Dropped to stop the endpoint. `None` once that has been done.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl HttpHandle {
    /// The address. If port 0 was requested, it has the port that the system chose.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }
}

impl Drop for HttpHandle {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

/// Binds `addr` and starts the thread. Binding happens first, so that the caller can report a failure.
pub(crate) fn spawn(addr: SocketAddr, shared: Arc<Shared>, endpoint: Endpoint) -> io::Result<HttpHandle> {
    let listener = descriptors::listen(addr)?;
    let addr = listener.local_addr()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (stop, stopped) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new()
        .name("http".to_owned())
        .spawn(move || {
            let served = runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener)?;
                let router = routes::router(Arc::clone(&shared));
                let most = descriptors::share(CONNECTIONS_MAX, 8);
                let itself = Caller { address: addr, origin: Default::default(), login: Some(Proof::ThisNode) };
                let node = node::Node::new(Arc::clone(&endpoint.dispatcher), itself);
                tokio::spawn(health::refresh_for_metrics(Arc::clone(&shared), node));
                tokio::spawn(listener::serve(
                    listener,
                    most,
                    router,
                    Arc::new(endpoint),
                    shared,
                ));
                // No graceful shutdown, because it would wait for clients that keep their connections open.
                let _ = stopped.await;
                io::Result::Ok(())
            });
            if let Err(error) = served {
                tracing::error!(%error, "HTTP endpoint failed: metrics and health checks are unavailable; restart this node");
            }
        })?;
    Ok(HttpHandle {
        addr,
        stop: Some(stop),
        thread: Some(thread),
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;
    use crate::status::{NodeStatus, ShardRole, ShardRow};

    fn fetch(addr: SocketAddr, path: &str) -> String {
        let mut stream = std::net::TcpStream::connect(addr).unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn pages_answer_and_the_port_is_free_after_the_drop() {
        let shared = Shared::new();
        *shared.users() = Some(Arc::default());
        let poll = mio::Poll::new().unwrap();
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).unwrap();
        // Its worker has ended.
        let (sender, _) = crate::calls::Calls::new(0, Arc::new(waker));
        let endpoint = || Endpoint {
            certificates: crate::certificates::Certificates::load(&Default::default()).unwrap(),
            serves_plain: true,
            open_clients: false,
            open_metrics: false,
            dispatcher: dispatcher(vec![sender.clone()], 100),
        };
        let http = spawn(SocketAddr::from(([127, 0, 0, 1], 0)), shared.clone(), endpoint()).unwrap();
        let addr = http.addr();
        assert!(fetch(addr, "/healthz").starts_with("HTTP/1.1 200"));
        let before = fetch(addr, "/readyz");
        assert!(
            before.starts_with("HTTP/1.1 503") && before.contains("starting"),
            "{before}"
        );
        shared.publish(NodeStatus {
            cluster: "00ff".to_owned(),
            store: 3,
            shards: vec![ShardRow {
                shard: 0,
                keys: None,
                start_slot: None,
                end_slot: None,
                role: ShardRole::Leader,
                term: 1,
                leader: Some(3),
                replicas: 1,
                commit: 1,
                applied: 1,
                last_index: 1,
                log_bytes: 0,
                lease_held: true,
                rebuild: None,
                catching_up: false,
                held_ms: 0,
                sweep_backlog_ms: 0,
                saturation: None,
            }],
            ..NodeStatus::default()
        });
        assert!(fetch(addr, "/readyz").starts_with("HTTP/1.1 200"));
        assert!(fetch(addr, "/metrics").contains("quorate_shard_lease_held_bool{shard=\"0\"} 1\n"));
        let status = fetch(addr, "/status");
        assert!(
            status.contains("\"role\": \"leader\"") && status.contains("\"store\": 3"),
            "{status}"
        );
        assert!(fetch(addr, "/nothing").starts_with("HTTP/1.1 404"));

        let stores = fetch(addr, "/v1/stores");
        assert!(
            stores.starts_with("HTTP/1.1 503") && stores.contains("shutting down"),
            "{stores}"
        );

        assert!(spawn(addr, shared, endpoint()).is_err(), "the port is in use");
        // A client that keeps its connection open does not delay the stop.
        let _idle = std::net::TcpStream::connect(addr).unwrap();
        drop(http);
        assert!(std::net::TcpStream::connect(addr).is_err());
    }
}
