//! A gRPC connection to one member of an external etcd, which is being imported or compared with the cluster.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http_body_util::Full;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate_client::Endpoint;
use quorate_model_etcd::messages::etcd::{AuthenticateRequest, AuthenticateResponse};
use quorate_resolver::Lookup;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codec::{DecodeBuf, Decoder};
use tonic::{Code, Status, Streaming};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long etcd may take for a response that is due.
const TIMEOUT: Duration = Duration::from_secs(20);
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// The connection's window is larger, so that a watch that is not read for a while does not stop the other calls.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The scheme and the address.
    origin: String,
    login: Option<AuthenticateRequest>,
    token: RefCell<Option<String>>,
}

/// The responses of a call.
pub(super) struct Responses(Streaming<Bytes>);

impl Connection {
    /// Connects, and logs in if the endpoint has a password.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Self, Status> {
        let socket = within(CONNECT_TIMEOUT, dial(endpoint)).await?;
        let socket = socket.map_err(|error| broken(&quorate_tls::explain(error)))?;
        let handshake = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(4 * STREAM_WINDOW_BYTES)
            .handshake(TokioIo::new(socket));
        let (sender, driver) = within(CONNECT_TIMEOUT, handshake)
            .await?
            .map_err(|error| broken(&error))?;
        tokio::spawn(driver);
        let scheme = endpoint.credentials.tls.as_ref().map_or("http", |_| "https");
        let login = endpoint.credentials.login.as_ref().map(|login| {
            let [name, password] =
                [&login.user, &login.password].map(|text| String::from_utf8_lossy(text).into_owned());
            AuthenticateRequest { name, password }
        });
        let connection = Self {
            sender,
            origin: format!("{scheme}://{}", endpoint.addr),
            login,
            token: RefCell::default(),
        };
        connection.log_in().await?;
        Ok(connection)
    }

    async fn log_in(&self) -> Result<(), Status> {
        if let Some(login) = &self.login {
            let response: AuthenticateResponse = self.call_with(None, "Auth/Authenticate", login).await?;
            self.token.replace(Some(response.token));
        }
        Ok(())
    }

    fn token(&self) -> Option<String> {
        self.token.borrow().clone()
    }

    /// Makes a call with one response. It logs in again if the token has ended, as JSON web tokens do even while they are used.
    pub(super) async fn call<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<M, Status> {
        match self.call_with(self.token(), method, request).await {
            Err(status) if status.code() == Code::Unauthenticated && self.login.is_some() => {
                self.log_in().await?;
                self.call_with(self.token(), method, request).await
            }
            response => response,
        }
    }

    async fn call_with<M: Message + Default>(
        &self,
        token: Option<String>,
        method: &str,
        request: &impl Message,
    ) -> Result<M, Status> {
        let mut responses = self.begin(token, method, request).await?;
        let response = responses.next().await?;
        within(TIMEOUT, responses.0.trailers()).await??;
        Ok(response)
    }

    /// Makes a call with one request.
    pub(super) async fn stream(&self, method: &str, request: &impl Message) -> Result<Responses, Status> {
        self.begin(self.token(), method, request).await
    }

    async fn begin(
        &self,
        token: Option<String>,
        method: &str,
        request: &impl Message,
    ) -> Result<Responses, Status> {
        let message = request.encode_to_vec();
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        let mut request = hyper::Request::post(format!("{}/etcdserverpb.{method}", self.origin))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            // A member that is cut off ends the call, instead of staying silent.
            .header("hasleader", "true");
        if let Some(token) = token {
            request = request.header("token", token);
        }
        let request = request
            .body(frame.into())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let response = within(TIMEOUT, self.sender.clone().send_request(request)).await?;
        let (head, body) = response.map_err(|error| broken(&error))?.into_parts();
        match Status::from_header_map(&head.headers) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => Ok(Responses(Streaming::new_response(
                Undecoded,
                body,
                head.status,
                None,
                Some(MESSAGE_BYTES_MAX),
            ))),
        }
    }
}

impl Responses {
    pub(super) async fn next<M: Message + Default>(&mut self) -> Result<M, Status> {
        let message = within(TIMEOUT, self.0.message()).await??;
        let message = message.ok_or_else(|| Status::unavailable("the call has ended early"))?;
        M::decode(message).map_err(|error| Status::data_loss(format!("its response is not etcd's: {error}")))
    }
}

async fn dial(endpoint: &Endpoint) -> io::Result<Box<dyn Socket>> {
    let socket = TcpStream::connect(&Lookup::begin(&endpoint.addr).await?[..]).await?;
    socket.set_nodelay(true)?;
    let Some(files) = &endpoint.credentials.tls else {
        return Ok(Box::new(socket));
    };
    let mut config = files.load()?;
    Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
    let name = quorate_tls::server_name(&endpoint.addr)?;
    Ok(Box::new(TlsConnector::from(config).connect(name, socket).await?))
}

async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Status> {
    let silent = |_| Status::unavailable(format!("no answer for {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(silent)
}

/// hyper's own text is only "connection error", so this takes that of the cause.
fn broken(error: &dyn std::error::Error) -> Status {
    error
        .source()
        .map_or_else(|| Status::unavailable(error.to_string()), broken)
}

struct Undecoded;

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
