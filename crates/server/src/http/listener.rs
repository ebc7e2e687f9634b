//! Accepts HTTP connections: the connection limit, TLS, and authentication of each request.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_acl::{Digest, Login, Origin};
use quorate_api as api;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::node::{ApiError, Node};
use crate::calls::{Caller, Dispatcher, Proof};
use crate::certificates::Certificates;
use crate::exposure;
use crate::status::Shared;
use crate::users::logins::Credentials;

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The timeout and size limit for a request's headers. The timeout includes the idle time before the request.
const HEAD_MAX: Duration = Duration::from_secs(120);
const HEAD_BYTES_MAX: usize = 64 << 10;

/// What all HTTP connections share: the security settings, and the dispatcher for typed calls.
pub(crate) struct Endpoint {
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) serves_plain: bool,
    pub(crate) open_clients: bool,
    pub(crate) open_metrics: bool,
    pub(crate) dispatcher: Arc<Dispatcher>,
}

#[derive(Clone)]
struct ConnectionInfo {
    address: SocketAddr,
    origin: Origin,
    endpoint: Arc<Endpoint>,
    shared: Arc<Shared>,
    /// The connection is unencrypted, although the node requires TLS.
    lacks_tls: bool,
}

/// Serves at most `most` connections at a time, since clients and the log need file descriptors too. A further
/// connection evicts the oldest, so idle connections keep nobody out.
pub(super) async fn serve(
    mut listener: TcpListener,
    most: usize,
    router: Router,
    endpoint: Arc<Endpoint>,
    shared: Arc<Shared>,
) {
    let mut open = VecDeque::<JoinHandle<_>>::new();
    loop {
        let (socket, address) = axum::serve::Listener::accept(&mut listener).await;
        open.retain(|task| !task.is_finished());
        if open.len() >= most
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            let _ = oldest.await;
        }
        let connection = ConnectionInfo {
            address,
            origin: exposure::origin_at(address, endpoint.open_clients),
            endpoint: Arc::clone(&endpoint),
            shared: Arc::clone(&shared),
            lacks_tls: false,
        };
        open.push_back(tokio::spawn(handshake(socket, router.clone(), connection)));
    }
}

async fn handshake(socket: TcpStream, router: Router, mut connection: ConnectionInfo) -> io::Result<()> {
    if let Some(config) = connection.endpoint.certificates.get().clients {
        let mut first = [0];
        timeout(HANDSHAKE_MAX, socket.peek(&mut first)).await??;
        if first == [quorate_tls::HANDSHAKE] {
            let socket = timeout(HANDSHAKE_MAX, TlsAcceptor::from(config).accept(socket)).await??;
            connection.origin = exposure::certified_origin(socket.get_ref().1).unwrap_or(connection.origin);
            return answer(socket, router, connection).await;
        }
        connection.lacks_tls = !connection.endpoint.serves_plain;
    }
    answer(socket, router, connection).await
}

async fn answer(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    connection: ConnectionInfo,
) -> io::Result<()> {
    let service = TowerToHyperService::new(router.layer(from_fn_with_state(connection, guard)));
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX)
        .max_buf_size(HEAD_BYTES_MAX);
    http.serve_connection(TokioIo::new(socket), service)
        .await
        .map_err(io::Error::other)
}

/// Access control middleware. Requests under `/v1` are authorized by the worker, as typed calls. Health checks are open
/// to all, and other pages need permission to run INFO.
async fn guard(
    State(connection): State<ConnectionInfo>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let ConnectionInfo {
        address,
        origin,
        endpoint,
        shared,
        lacks_tls,
    } = connection;
    let path = request.uri().path();
    if matches!(path, "/healthz" | "/readyz" | "/servez" | "/health" | "/ready")
        || path == "/metrics" && endpoint.open_metrics
    {
        return Ok(next.run(request).await);
    }
    if lacks_tls {
        return Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            "this page is served with TLS only: use https://",
        ));
    }
    // Browsers add this header to every POST, even if a page's name has been rebound to this address.
    if !request.method().is_safe() && request.headers().contains_key(header::ORIGIN) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "web pages may not change anything, and this request has an Origin header",
        ));
    }
    let users = shared.users().clone();
    let anybody = (users.as_deref()).and_then(|users| Login::without_password(users, &origin));
    let is_open = anybody.is_some_and(|login| login.allows_all());
    // A node without users ignores a login, which may be meant for a proxy.
    let has_users = users.as_deref().is_none_or(Login::matters);
    let login = login(request.headers())
        .filter(|_| has_users)
        .map(Proof::Password);
    let is_call = path.strip_prefix("/v1/").is_some_and(|rest| !rest.is_empty());
    let needs_right = !is_call && (!is_open || login.is_some());
    let node = Node::new(
        Arc::clone(&endpoint.dispatcher),
        Caller {
            address,
            origin,
            login,
        },
    );
    if needs_right {
        match node.ask(api::Request::Observe).await {
            // A partitioned node cannot confirm its users. The page contains no data and can explain the problem, so it
            // is served.
            Err(error) if path == "/" && error.status.is_server_error() => {}
            asked => drop(asked?),
        }
    }
    request.extensions_mut().insert(node);
    Ok(next.run(request).await)
}

/// The credentials in an `Authorization: Basic` header.
fn login(headers: &HeaderMap) -> Option<Credentials> {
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
        quorate_acl::DEFAULT
    } else {
        &text[..colon]
    };
    Some((user.to_vec(), Digest::of(&text[colon + 1..])))
}
