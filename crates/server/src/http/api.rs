//! `/v1/…`: the controller by HTTP, with JSON.
//!
//! A request becomes the `QUORATE …` command that `quorate ctl` would send, and goes to this very node, as from any
//! client. So there is one interface with one set of replies, and a slow request costs the reactor no more than a slow
//! client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, Extension, Path, RawQuery};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use quorate_client::Login;
use quorate_client::plain::{Client, ClientError};
use quorate_client::resp::Reply;
use quorate_client::slots::slot_of;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::door::Door;
use crate::explain::{Listed, explain};
use crate::json;

/// The most bytes of a request's body.
const BODY_BYTES_MAX: usize = 64 << 10;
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
                format!("{error}; whether it was done is not known, and to ask again does no harm"),
            )),
            Err(error) => Err(ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                error.to_string(),
            )),
        }
    }

    /// Adds to an error the names of what does not fit the cluster, if the node can list them.
    async fn with_reasons(&self, mut refused: ApiError, words: &[String]) -> ApiError {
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
    status: StatusCode,
    why: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, why: impl Into<String>) -> Self {
        let why = why.into();
        Self { status, why }
    }

    fn request(why: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, why)
    }

    /// The error of a lookup. If the node refuses a lookup for good, the request was wrong.
    fn lookup(mut self) -> Self {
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

fn json_response(value: &Value) -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        format!("{value:#}\n"),
    )
        .into_response()
}

pub(super) fn router() -> Router {
    Router::new()
        .route("/v1/config", get(config))
        .route("/v1/stores", get(stores))
        .route("/v1/shards", get(shards))
        .route("/v1/moves", get(moves))
        .route("/v1/{verb}", post(change))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

async fn list(node: &Node, words: &[&str]) -> Result<Response, ApiError> {
    let words = ["QUORATE"].iter().chain(words).map(|word| (*word).to_owned());
    rows(&node.ask(words.collect()).await?)
}

async fn moves(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    list(&node, &["MOVES"]).await
}

async fn stores(Extension(node): Extension<Node>, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    match parameters(query.as_deref()).collect::<Vec<_>>().as_slice() {
        [] => list(&node, &["REGISTRY"]).await,
        [("store", store)] => list(&node, &["REGISTRY", store]).await.map_err(ApiError::lookup),
        _ => Err(ApiError::request("there is only store=ID")),
    }
}

async fn shards(Extension(node): Extension<Node>, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let asked: Vec<(&str, &str)> = parameters(query.as_deref()).collect();
    // The shard of a key is looked up by its slot, because a word of a command is text here, and a key may be any
    // bytes.
    let words: Vec<String> = match asked.as_slice() {
        [] => vec![],
        [("key", key)] => {
            let key = unescaped(key).ok_or_else(|| {
                ApiError::request(
                    "the key is not escaped as in a URL: %XX for each byte that is no letter or digit",
                )
            })?;
            vec!["SLOT".into(), slot_of(&key).to_string()]
        }
        [(what @ ("shard" | "slot" | "before"), number)] => vec![what.to_uppercase(), (*number).to_owned()],
        [("from", slot), ("limit", limit)] | [("limit", limit), ("from", slot)] => {
            vec!["FROM".into(), (*slot).to_owned(), (*limit).to_owned()]
        }
        _ => {
            return Err(ApiError::request(
                "there is only one of shard=ID, key=KEY, slot=N, before=SLOT, and from=SLOT&limit=N",
            ));
        }
    };
    let words: Vec<&str> = ["MAP"]
        .into_iter()
        .chain(words.iter().map(String::as_str))
        .collect();
    list(&node, &words).await.map_err(ApiError::lookup)
}

/// Decodes the escapes of a URL. `None` if a `%` is not followed by two hexadecimal digits.
fn unescaped(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut found = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        found.push(match byte {
            b'%' => {
                let mut digit = || char::from(bytes.next()?).to_digit(16);
                (digit()? << 4 | digit()?) as u8
            }
            b'+' => b' ',
            byte => byte,
        });
    }
    Some(found)
}

async fn config(Extension(node): Extension<Node>, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let mut words = vec!["QUORATE".to_owned(), "CONFIG".to_owned()];
    for (name, value) in parameters(query.as_deref()) {
        if name != "num" || value.parse::<i64>().is_err() {
            return Err(ApiError::request(format!(
                "`{name}={value}`: there is only num=N, the number of a config"
            )));
        }
        words.push(value.to_owned());
    }
    let reply = node.ask(words).await?;
    let config = json::row(&reply).ok_or_else(|| unexpected(&reply))?;
    Ok(json_response(&Value::Object(config)))
}

fn rows(reply: &Reply) -> Result<Response, ApiError> {
    let rows = json::rows(reply).ok_or_else(|| unexpected(reply))?;
    Ok(json_response(&rows.into_iter().map(Value::Object).collect()))
}

fn unexpected(reply: &Reply) -> ApiError {
    ApiError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        format!("an answer that does not fit: {reply:?}"),
    )
}

fn parameters(query: Option<&str>) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Carries out a change. With `dry_run`, lists what it would move.
async fn change(
    Extension(node): Extension<Node>,
    Path(verb): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ApiError> {
    // A web page can make a browser send requests to another site, but none with JSON.
    let kind = headers
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    if kind.and_then(|kind| kind.split(';').next()).map(str::trim) != Some("application/json") {
        return Err(ApiError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body must be JSON, with `Content-Type: application/json`",
        ));
    }
    let body = body.map_err(|error| ApiError::new(error.status(), error.body_text()))?;
    let mut is_dry_run = false;
    for (name, value) in parameters(query.as_deref()) {
        is_dry_run = match (name, value) {
            ("dry_run", "true") => true,
            ("dry_run", "false") => false,
            _ => {
                return Err(ApiError::request(format!(
                    "`{name}={value}`: there is only dry_run=true and dry_run=false"
                )));
            }
        };
    }
    let words = match Change::read(&verb, &body)? {
        Change::Placement(words) => words,
        Change::Store(_) if is_dry_run => {
            return Err(ApiError::request(format!("/v1/{verb} has no dry run")));
        }
        Change::Store(words) => {
            node.ask(words).await?;
            return Ok(json_response(&json!({ "result": "ok" })));
        }
        Change::None => {
            return Err(ApiError::new(
                StatusCode::NOT_FOUND,
                format!("there is no /v1/{verb}"),
            ));
        }
    };
    let verb = if is_dry_run { "PLAN" } else { "PLACE" };
    let mut all = vec!["QUORATE".to_owned(), verb.to_owned()];
    all.extend(words.clone());
    match node.ask(all).await {
        Ok(Reply::Int(num)) => Ok(json_response(&json!({ "config": num }))),
        Ok(reply) if is_dry_run => rows(&reply),
        Ok(reply) => Err(unexpected(&reply)),
        Err(refused) if refused.status == StatusCode::CONFLICT => {
            Err(node.with_reasons(refused, &words).await)
        }
        Err(refused) => Err(refused),
    }
}

/// A change, as the words of a `QUORATE` command.
enum Change {
    /// The words after `PLACE` or `PLAN`.
    Placement(Vec<String>),
    /// All words.
    Store(Vec<String>),
    /// There is no such change.
    None,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Join {
    groups: BTreeMap<u64, BTreeSet<u64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Leave {
    groups: BTreeSet<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Move {
    shard: u64,
    group: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Regroup {
    group: u64,
    stores: BTreeSet<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfStore {
    store: u64,
}

impl Change {
    fn read(verb: &str, body: &Bytes) -> Result<Self, ApiError> {
        fn read<T: DeserializeOwned>(body: &Bytes, shape: &str) -> Result<T, ApiError> {
            serde_json::from_slice(body)
                .map_err(|error| ApiError::request(format!("the body is not such as {shape}: {error}")))
        }
        let texts = |ids: BTreeSet<u64>| ids.into_iter().map(|id| id.to_string());
        let words = |verb: &str| vec![verb.to_owned()];
        Ok(match verb {
            "join" => {
                let join: Join = read(body, r#"{"groups": {"2": [4, 5, 6]}}"#)?;
                let mut words = words("JOIN");
                for (group, stores) in join.groups {
                    words.push(format!("{group}={}", texts(stores).collect::<Vec<_>>().join(",")));
                }
                Change::Placement(words)
            }
            "leave" => {
                let leave: Leave = read(body, r#"{"groups": [2]}"#)?;
                Change::Placement(words("LEAVE").into_iter().chain(texts(leave.groups)).collect())
            }
            "move" => {
                let of: Move = read(body, r#"{"shard": 3, "group": 2}"#)?;
                Change::Placement(vec!["MOVE".into(), of.shard.to_string(), of.group.to_string()])
            }
            "rebalance" => {
                if !matches!(read(body, "{}")?, Value::Object(fields) if fields.is_empty()) {
                    return Err(ApiError::request("the body is not {}"));
                }
                Change::Placement(words("REBALANCE"))
            }
            "group-add" | "group-remove" => {
                let of: Regroup = read(body, r#"{"group": 2, "stores": [4, 5]}"#)?;
                let verb = if verb == "group-add" { "ADD" } else { "REMOVE" };
                let mut words = vec!["GROUP".into(), of.group.to_string(), verb.to_owned()];
                words.extend(texts(of.stores));
                Change::Placement(words)
            }
            "drain" | "undrain" | "remove" => {
                let of: OfStore = read(body, r#"{"store": 4}"#)?;
                Change::Store(vec![
                    "QUORATE".into(),
                    "STORE".into(),
                    verb.to_uppercase(),
                    of.store.to_string(),
                ])
            }
            _ => Change::None,
        })
    }
}
