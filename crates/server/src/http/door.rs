//! Connections of the HTTP port: how many there are, TLS, and who may ask for what.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_client::Login;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::node::{ApiError, Node};
use crate::certificates::Certificates;
use crate::status::Shared;

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The time and the bytes for a request's head. The time includes the pause before it.
const HEAD_MAX: Duration = Duration::from_secs(120);
const HEAD_BYTES_MAX: usize = 64 << 10;

/// The locks of the port, and a way to the reactor that needs no certificate.
#[derive(Clone, Debug)]
pub(crate) struct Door {
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) serves_plain: bool,
    pub(crate) open_metrics: bool,
    /// Takes a socket, with the address of the client for which it speaks.
    pub(crate) to_reactor: Sender<(mio::net::TcpStream, SocketAddr)>,
    pub(crate) waker: Arc<mio::Waker>,
}

impl Door {
    /// A new connection to the reactor. It is a pair of Unix sockets, which both sides read and write like any other.
    pub(super) fn connect(&self, client: SocketAddr) -> io::Result<std::net::TcpStream> {
        let (own, other) = UnixStream::pair()?;
        other.set_nonblocking(true)?;
        self.to_reactor
            .send((OwnedFd::from(other).into(), client))
            .map_err(io::Error::other)?;
        self.waker.wake()?;
        Ok(OwnedFd::from(own).into())
    }
}

/// What is known of a connection.
#[derive(Clone)]
struct Caller {
    node: Node,
    shared: Arc<Shared>,
    /// It is plain, and the node serves only TLS.
    lacks_tls: bool,
}

/// Serves `most` connections at a time, since clients and the log need file descriptors too. A further one takes the place of
/// the oldest, so that idle ones keep nobody out.
pub(super) async fn serve(
    mut listener: TcpListener,
    most: usize,
    router: Router,
    node: Node,
    shared: Arc<Shared>,
) {
    let mut open = VecDeque::<JoinHandle<_>>::new();
    loop {
        let (socket, client) = axum::serve::Listener::accept(&mut listener).await;
        open.retain(|task| !task.is_finished());
        if open.len() >= most
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            let _ = oldest.await;
        }
        let mut caller = Caller {
            node: node.clone(),
            shared: Arc::clone(&shared),
            lacks_tls: false,
        };
        caller.node.client = Some(client);
        open.push_back(tokio::spawn(greet(socket, router.clone(), caller)));
    }
}

async fn greet(socket: TcpStream, router: Router, mut caller: Caller) -> io::Result<()> {
    if let Some(door) = &caller.node.door
        && let Some(config) = door.certificates.get().clients
    {
        let mut first = [0];
        timeout(HANDSHAKE_MAX, socket.peek(&mut first)).await??;
        if first == [quorate_tls::HANDSHAKE] {
            let socket = timeout(HANDSHAKE_MAX, TlsAcceptor::from(config).accept(socket)).await??;
            return answer(socket, router, caller).await;
        }
        caller.lacks_tls = !door.serves_plain;
    }
    answer(socket, router, caller).await
}

async fn answer(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    caller: Caller,
) -> io::Result<()> {
    let service = TowerToHyperService::new(router.layer(from_fn_with_state(caller, guard)));
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX)
        .max_buf_size(HEAD_BYTES_MAX);
    http.serve_connection(TokioIo::new(socket), service)
        .await
        .map_err(io::Error::other)
}

/// Requests below `/v1` are judged as the commands that they become. Other pages need the right to INFO.
async fn guard(State(caller): State<Caller>, mut request: Request, next: Next) -> Result<Response, ApiError> {
    let Caller {
        mut node,
        shared,
        lacks_tls,
    } = caller;
    let path = request.uri().path();
    let open_metrics = node.door.as_ref().is_some_and(|door| door.open_metrics);
    if matches!(path, "/healthz" | "/readyz" | "/health" | "/ready") || path == "/metrics" && open_metrics {
        return Ok(next.run(request).await);
    }
    if lacks_tls {
        return Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            "this page is served with TLS only: use https://",
        ));
    }
    let users = shared.users().clone();
    let anybody = users.as_deref().and_then(quorate_access::Login::without_password);
    let is_open = node.door.is_none() || anybody.is_some_and(|login| login.allows_all());
    // A node without users ignores a login, which may be meant for a proxy.
    if !is_open || users.is_some_and(|users| users.users().len() > 1) {
        node.login = login(request.headers());
    }
    let is_command = path.strip_prefix("/v1/").is_some_and(|rest| !rest.is_empty());
    if !is_command && (!is_open || node.login.is_some()) {
        match node.ask(vec!["INFO".into(), "server".into()]).await {
            // A node that is cut off knows no users. The page holds no data, and can tell a person what is wrong.
            Err(error) if path == "/" && error.status.is_server_error() => {}
            asked => drop(asked?),
        }
    }
    request.extensions_mut().insert(node);
    Ok(next.run(request).await)
}

/// What `Authorization: Basic` says.
fn login(headers: &HeaderMap) -> Option<Login> {
    let (scheme, encoded) = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    let text = data_encoding::BASE64.decode(encoded.trim().as_bytes()).ok()?;
    let colon = text
        .iter()
        .position(|byte| *byte == b':')
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let user = if colon == 0 {
        quorate_access::DEFAULT
    } else {
        &text[..colon]
    };
    Some(Login {
        user: user.to_vec(),
        password: text[colon + 1..].to_vec(),
    })
}
