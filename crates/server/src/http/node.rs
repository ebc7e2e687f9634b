//! Asks the node on behalf of an HTTP client.
//!
//! A request becomes the command that `quorate ctl` would send, and goes to this very node, as from any client. So there
//! is one interface with one set of replies, and a slow request costs the reactor no more than a slow client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_client::Login;
use quorate_client::plain::{Client, ClientError};
use quorate_client::resp::Reply;
use serde::Serialize;
use serde_json::json;
use tokio::sync::Semaphore;

use super::door::Door;
use crate::explain::{Listed, explain};
use crate::json;

/// The most requests under way. More must wait.
const UNDER_WAY_MAX: usize = 8;

/// The node that answers the requests.
#[derive(Clone, Debug)]
pub struct Node {
    addr: SocketAddr,
    /// How long it may take to answer.
    timeout: Duration,
    permits: Arc<Semaphore>,
    pub(super) door: Option<Door>,
    /// For whom it is asked.
    pub(super) client: Option<SocketAddr>,
    pub(super) login: Option<Login>,
}

impl Node {
    /// The node that serves clients at `listen` and answers within `request_timeout_ms`.
    #[must_use]
    pub fn new(listen: SocketAddr, request_timeout_ms: u32) -> Self {
        let mut addr = listen;
        if addr.ip().is_unspecified() {
            addr.set_ip(match addr {
                SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
                SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
            });
        }
        Self {
            addr,
            timeout: Duration::from_millis(u64::from(request_timeout_ms) + 1000),
            permits: Arc::new(Semaphore::new(UNDER_WAY_MAX)),
            door: None,
            client: None,
            login: None,
        }
    }

    pub(crate) fn behind(self, door: Door) -> Self {
        Self {
            door: Some(door),
            ..self
        }
    }

    fn command(&self, words: &[String]) -> Result<Reply, ClientError> {
        let addr = self.addr.to_string();
        let mut client = match self
            .door
            .as_ref()
            .zip(self.client)
            .map(|(door, client)| door.connect(client))
        {
            Some(Ok(socket)) => Client::over(socket, &addr, self.timeout),
            Some(Err(source)) => return Err(ClientError::Connect { addr, source }),
            None => Client::connect(&addr, self.timeout)?,
        };
        if let Some(login) = &self.login
            && let refused @ Reply::Error(_) = client.command(&login.command())?
        {
            return Ok(refused);
        }
        client.command(&words.iter().map(String::as_bytes).collect::<Vec<_>>())
    }

    pub(super) async fn ask(&self, words: Vec<String>) -> Result<Reply, ApiError> {
        let (permit, node) = (Arc::clone(&self.permits).acquire_owned().await, self.clone());
        let asked = tokio::task::spawn_blocking(move || {
            // The thread keeps it also if the client has gone.
            let _permit = permit;
            node.command(&words)
        });
        match asked.await {
            Ok(Ok(Reply::Error(text))) => Err(ApiError::from_node(text)),
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error @ ClientError::Connect { .. })) => {
                Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
            }
            Ok(Err(error)) => Err(ApiError::new(
                StatusCode::GATEWAY_TIMEOUT,
                format!("{error}; whether it was done is not known"),
            )),
            Err(error) => Err(ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                error.to_string(),
            )),
        }
    }

    /// Adds to an error the names of what does not fit the cluster, if the node can list them.
    pub(super) async fn with_reasons(&self, mut refused: ApiError, words: &[String]) -> ApiError {
        let list = async |what: &str| self.ask(vec!["QUORATE".into(), what.into()]).await.ok();
        let config = list("CONFIG").await.and_then(|reply| json::row(&reply));
        let stores = list("REGISTRY").await.and_then(|reply| json::rows(&reply));
        if let (Some(config), Some(stores)) = (&config, &stores) {
            for name in explain(words, Listed { config, stores }) {
                refused.why += &format!("; {name}");
            }
        }
        refused
    }
}

/// An error response.
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) why: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, why: impl Into<String>) -> Self {
        let why = why.into();
        Self { status, why }
    }

    pub(super) fn request(why: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, why)
    }

    /// The error of a lookup. If the node refuses a lookup for good, the request was wrong.
    pub(super) fn lookup(mut self) -> Self {
        if self.status == StatusCode::CONFLICT {
            self.status = StatusCode::BAD_REQUEST;
        }
        self
    }

    fn from_node(text: String) -> Self {
        let status = match text.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => StatusCode::UNAUTHORIZED,
            Some("NOPERM") => StatusCode::FORBIDDEN,
            Some("ERR") => StatusCode::CONFLICT,
            Some("UNKNOWN") => StatusCode::GATEWAY_TIMEOUT,
            // BUSY, NOTAPPLIED, CLUSTERDOWN and the like: the same request may succeed later.
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, text)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate\"")];
        let challenge = (self.status == StatusCode::UNAUTHORIZED).then_some(challenge);
        (
            self.status,
            challenge,
            json_response(&json!({ "error": self.why })),
        )
            .into_response()
    }
}

pub(super) fn json_response(value: &impl Serialize) -> Response {
    // Only maps whose keys are no texts can fail.
    let text = serde_json::to_string_pretty(value).unwrap_or_default();
    ([(header::CONTENT_TYPE, "application/json")], text + "\n").into_response()
}
