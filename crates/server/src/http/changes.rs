//! `POST /v1/…`: requests that change the cluster.
//!
//! A *group* is a set of stores to which shards are assigned, not a Raft group, and a *placement* change alters the
//! groups or that assignment. `Node` makes the requests, with the HTTP client's permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::Response;
use quorate_api::etcd::{Admin, QUOTA_BYTES_DEFAULT, parse_retention};
use quorate_api::{Done, Request};
use quorate_proto::{Answer, GroupId, KeySpace, PlacementCommand, Service};
use quorate_request::Address;
use quorate_storage::{ShardId, StoreId};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::api::parameters;
use super::node::{ApiError, Node, json_response};
use crate::status::Shared;

/// Each change, with an example of its body.
pub(super) const CHANGES: [(&str, &str); 18] = [
    ("join", r#"{"groups": {"2": [4, 5, 6]}}"#),
    ("leave", r#"{"groups": [2]}"#),
    ("move", r#"{"shard": 3, "group": 2}"#),
    ("rebalance", "{}"),
    ("group-add", r#"{"group": 2, "stores": [4, 5]}"#),
    ("group-remove", r#"{"group": 2, "stores": [4, 5]}"#),
    ("drain", r#"{"store": 4}"#),
    ("undrain", r#"{"store": 4}"#),
    ("remove", r#"{"store": 4}"#),
    ("transfer", r#"{"shard": 3, "store": 4}"#),
    ("split", r#"{"shard": 3, "slot": 5000}"#),
    ("merge", r#"{"slot": 5000}"#),
    ("recover", r#"{"lost": [4, 5], "tokens": ["…"]}"#),
    ("etcd-create", r#"{"name": "alpha", "quota_bytes": 8000000000}"#),
    ("etcd-quota", r#"{"name": "alpha", "quota_bytes": 0}"#),
    ("etcd-retention", r#"{"name": "alpha", "retention": "5m"}"#),
    ("etcd-compact", r#"{"name": "alpha", "revision": 123456}"#),
    ("etcd-delete", r#"{"name": "alpha"}"#),
];

/// How many times, and at what interval, this node's routes are polled for the shard that a split has created.
const SPLIT_POLLS: usize = 40;
const SPLIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Requires a JSON content type, against cross-site request forgery: a web page cannot make a browser send JSON to
/// another site.
pub(super) fn check_json(headers: &HeaderMap) -> Result<(), ApiError> {
    let kind = headers
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    if kind.and_then(|kind| kind.split(';').next()).map(str::trim) != Some("application/json") {
        return Err(ApiError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body must be JSON, with `Content-Type: application/json`",
        ));
    }
    Ok(())
}

/// Carries out a change. With `dry_run`, lists what it would do.
pub(super) async fn change(
    State(shared): State<Arc<Shared>>,
    Extension(node): Extension<Node>,
    uri: Uri,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ApiError> {
    check_json(&headers)?;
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
    let verb = uri.path().trim_start_matches("/v1/");
    if serde_json::from_slice::<Value>(&body).is_ok_and(|body| body.get("dry_run").is_some()) {
        return Err(ApiError::request(format!(
            "dry_run belongs in the address, not in the body: /v1/{verb}?dry_run=true; nothing was changed"
        )));
    }
    match Change::read(verb, &body)? {
        Change::Placement(command) => return place(&node, command, is_dry_run).await,
        Change::Recover(Recover { lost, tokens }) => {
            if is_dry_run {
                return node.answer(Request::Losses(stores(lost))).await;
            }
            // The tokens prove that the operator has seen which data will be lost.
            let tokens = tokens.ok_or_else(|| {
                ApiError::request(
                    "`tokens` is missing: ask with ?dry_run=true first, and give the token of each shard that is to go on",
                )
            })?;
            node.ask(Request::Recover(stores(lost), tokens)).await?;
        }
        _ if is_dry_run => return Err(ApiError::request(format!("/v1/{verb} has no dry run"))),
        Change::Plain(request) => drop(node.ask(request).await?),
        Change::Etcd(name, admin) => return super::etcd::change(&node, &name, admin).await,
        Change::Merge(request) => return merge(&node, request).await,
        Change::Split(Split { shard, slot }) => {
            let before = end_of(&shared, shard);
            node.ask(Request::Split(ShardId(shard), slot)).await?;
            let new = split_off(&shared, shard, before).await;
            return Ok(json_response(&json!({ "result": "ok", "new-shard": new })));
        }
    }
    Ok(json_response(&json!({ "result": "ok" })))
}

fn stores(ids: BTreeSet<u64>) -> BTreeSet<StoreId> {
    ids.into_iter().map(StoreId).collect()
}

fn end_of(shared: &Shared, shard: u64) -> Option<Address> {
    let status = shared.status()?;
    let route = status.routes.iter().find(|route| route.shard.0 == shard)?;
    Some(route.span.end().clone())
}

/// Waits until `shard` ends before `before`, and returns the new shard that follows it. `None` if this node does not
/// learn of the split in time.
async fn split_off(shared: &Shared, shard: u64, before: Option<Address>) -> Option<u64> {
    for _ in 0..SPLIT_POLLS {
        if let Some(end) = end_of(shared, shard).filter(|end| Some(end) < before.as_ref())
            && let Some(new) = shared
                .status()?
                .routes
                .iter()
                .find(|route| *route.span.start() == end)
        {
            return Some(new.shard.0);
        }
        tokio::time::sleep(SPLIT_POLL_INTERVAL).await;
    }
    None
}

/// A merge may have to wait for a move, so the response does not wait for it. The caller repeats the request.
async fn merge(node: &Node, request: Request) -> Result<Response, ApiError> {
    if let Done::Answer(Answer::Int(shard)) = node.ask(request).await? {
        return Ok(json_response(&json!({ "result": "ok", "shard": shard })));
    }
    let mut response = json_response(&json!({ "result": "requested" }));
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

async fn place(node: &Node, command: PlacementCommand, is_dry_run: bool) -> Result<Response, ApiError> {
    let request = if is_dry_run { Request::Plan } else { Request::Place };
    match node.answer(request(command.clone())).await {
        Err(mut refused) if refused.status == StatusCode::CONFLICT => {
            for reason in node.reasons(&command).await.unwrap_or_default() {
                refused.why += &format!("; {reason}");
            }
            Err(refused)
        }
        answered => answered,
    }
}

/// The change that a request body asks for.
enum Change {
    Placement(PlacementCommand),
    /// A change that has no dry run and returns no data.
    Plain(Request),
    Split(Split),
    Merge(Request),
    Recover(Recover),
    Etcd(String, Admin),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfKeySpace {
    name: String,
    quota_bytes: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRetention {
    name: String,
    retention: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Compaction {
    name: String,
    revision: i64,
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transfer {
    shard: u64,
    store: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Split {
    shard: u64,
    slot: Option<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AtSlot {
    slot: u16,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AtKey {
    key_space: String,
    key: String,
}

impl AtKey {
    fn request(&self, request: fn(KeySpace, Vec<u8>) -> Request) -> Result<Request, ApiError> {
        let space = self.key_space.parse().map_err(ApiError::request)?;
        let key = crate::escaped_key::parse(&self.key).map_err(ApiError::request)?;
        Ok(request(space, key))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Recover {
    lost: BTreeSet<u64>,
    tokens: Option<Vec<String>>,
}

impl Change {
    fn read(verb: &str, body: &Bytes) -> Result<Self, ApiError> {
        fn read<T: DeserializeOwned>(body: &Bytes, verb: &str) -> Result<T, ApiError> {
            let shape = CHANGES
                .iter()
                .find(|(of, _)| *of == verb)
                .map_or("", |(_, shape)| shape);
            serde_json::from_slice(body)
                .map_err(|error| ApiError::request(format!("the body is not such as {shape}: {error}")))
        }
        let set_store = |service| {
            read(body, verb).map(|of: OfStore| Change::Plain(Request::SetStore(StoreId(of.store), service)))
        };
        Ok(match verb {
            "join" => {
                let groups = read::<Join>(body, verb)?.groups.into_iter();
                let groups = groups.map(|(group, ids)| (GroupId(group), stores(ids)));
                Change::Placement(PlacementCommand::Join(groups.collect()))
            }
            "leave" => {
                let groups = read::<Leave>(body, verb)?.groups.into_iter().map(GroupId);
                Change::Placement(PlacementCommand::Leave(groups.collect()))
            }
            "move" => {
                let of: Move = read(body, verb)?;
                Change::Placement(PlacementCommand::Move {
                    shard: ShardId(of.shard),
                    group: GroupId(of.group),
                })
            }
            "rebalance" => {
                if !matches!(read(body, verb)?, Value::Object(fields) if fields.is_empty()) {
                    return Err(ApiError::request("the body is not {}"));
                }
                Change::Placement(PlacementCommand::Rebalance)
            }
            "group-add" | "group-remove" => {
                let of: Regroup = read(body, verb)?;
                let (group, named, none) = (GroupId(of.group), stores(of.stores), BTreeSet::new());
                let (add, remove) = if verb == "group-add" {
                    (named, none)
                } else {
                    (none, named)
                };
                Change::Placement(PlacementCommand::Regroup { group, add, remove })
            }
            "drain" => set_store(Service::Draining)?,
            "undrain" => set_store(Service::Active)?,
            "remove" => set_store(Service::Removed)?,
            "transfer" => {
                let of: Transfer = read(body, verb)?;
                Change::Plain(Request::Transfer(ShardId(of.shard), StoreId(of.store)))
            }
            "split" if read::<Value>(body, verb)?.get("key_space").is_some() => {
                Change::Plain(read::<AtKey>(body, verb)?.request(Request::SplitAt)?)
            }
            "merge" if read::<Value>(body, verb)?.get("key_space").is_some() => {
                Change::Merge(read::<AtKey>(body, verb)?.request(Request::MergeAt)?)
            }
            "merge" => Change::Merge(Request::Merge(read::<AtSlot>(body, verb)?.slot)),
            "split" => Change::Split(read(body, verb)?),
            "recover" => match read::<Recover>(body, verb)? {
                of if of.lost.is_empty() => return Err(ApiError::request("`lost` names no store")),
                of => Change::Recover(of),
            },
            "etcd-create" | "etcd-quota" | "etcd-delete" => {
                let of: OfKeySpace = read(body, verb)?;
                let admin = match (verb, of.quota_bytes) {
                    ("etcd-create", bytes) => Admin::Create(bytes.unwrap_or(QUOTA_BYTES_DEFAULT)),
                    ("etcd-quota", Some(bytes)) => Admin::SetQuota(bytes),
                    ("etcd-delete", None) => Admin::Delete,
                    _ => {
                        return Err(ApiError::request(
                            "etcd-quota needs `quota_bytes`, and etcd-delete takes none",
                        ));
                    }
                };
                Change::Etcd(of.name, admin)
            }
            "etcd-retention" => {
                let of: NewRetention = read(body, verb)?;
                let retention = parse_retention(&of.retention).map_err(ApiError::request)?;
                Change::Etcd(of.name, Admin::SetRetention(retention))
            }
            "etcd-compact" => {
                let of: Compaction = read(body, verb)?;
                Change::Etcd(of.name, Admin::Compact(of.revision))
            }
            _ => unreachable!("only the verbs of CHANGES have a route"),
        })
    }
}
