//! `POST /v1/…`: changes of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::Response;
use quorate_client::resp::Reply;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::api::{parameters, rows, unexpected};
use super::node::{ApiError, Node, json_response};
use crate::status::Shared;

/// Each change, with an example of its body.
pub(super) const CHANGES: [(&str, &str); 12] = [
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
    ("recover", r#"{"lost": [4, 5], "tokens": ["…"]}"#),
];

/// How often, and at which distance, this node's routes are searched for the shard that a split has made.
const LOOKS: usize = 40;
const LOOK: Duration = Duration::from_millis(50);

/// Carries out a change. With `dry_run`, lists what it would do.
pub(super) async fn change(
    State(shared): State<Arc<Shared>>,
    Extension(node): Extension<Node>,
    uri: Uri,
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
    let verb = uri.path().trim_start_matches("/v1/");
    if serde_json::from_slice::<Value>(&body).is_ok_and(|body| body.get("dry_run").is_some()) {
        return Err(ApiError::request(format!(
            "dry_run belongs in the address, not in the body: /v1/{verb}?dry_run=true; nothing was changed"
        )));
    }
    let quorate = |words: Vec<String>| node.ask([vec!["QUORATE".to_owned()], words].concat());
    match Change::read(verb, &body)? {
        Change::Placement(words) => return place(&node, words, is_dry_run).await,
        Change::Recover(Recover { lost, tokens }) => {
            let words = |verb: &str| vec!["RECOVER".to_owned(), verb.to_owned(), listed(&lost)];
            if is_dry_run {
                return rows(&quorate(words("PLAN")).await?);
            }
            // Data is given up only by somebody who has seen which.
            let tokens = tokens.ok_or_else(|| {
                ApiError::request(
                    "`tokens` is missing: ask with ?dry_run=true first, and give the token of each shard that is to go on",
                )
            })?;
            quorate([words("RUN"), tokens].concat()).await?;
        }
        _ if is_dry_run => return Err(ApiError::request(format!("/v1/{verb} has no dry run"))),
        Change::Plain(words) => drop(quorate(words).await?),
        Change::Split(Split { shard, slot }) => {
            let before = end_slot(&shared, shard);
            let words = ["SPLIT".to_owned(), shard.to_string()].into_iter();
            quorate(words.chain(slot.map(|slot| slot.to_string())).collect()).await?;
            let new = split_off(&shared, shard, before).await;
            return Ok(json_response(&json!({ "result": "ok", "new-shard": new })));
        }
    }
    Ok(json_response(&json!({ "result": "ok" })))
}

fn listed(ids: &BTreeSet<u64>) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",")
}

fn end_slot(shared: &Shared, shard: u64) -> Option<u16> {
    let status = shared.status()?;
    Some(
        status
            .routes
            .iter()
            .find(|route| route.shard.0 == shard)?
            .end_slot,
    )
}

/// The shard behind `shard`, once that ends sooner than `before`. `None` if this node has not heard of it in time.
async fn split_off(shared: &Shared, shard: u64, before: Option<u16>) -> Option<u64> {
    for _ in 0..LOOKS {
        if let Some(end) = end_slot(shared, shard).filter(|end| Some(*end) < before)
            && let Some(new) = shared
                .status()?
                .routes
                .iter()
                .find(|route| route.start_slot == end)
        {
            return Some(new.shard.0);
        }
        tokio::time::sleep(LOOK).await;
    }
    None
}

async fn place(node: &Node, words: Vec<String>, is_dry_run: bool) -> Result<Response, ApiError> {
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
    /// The words after `QUORATE`.
    Plain(Vec<String>),
    Split(Split),
    Recover(Recover),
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
        let texts = |ids: BTreeSet<u64>| ids.into_iter().map(|id| id.to_string());
        let words = |verb: &str| vec![verb.to_owned()];
        Ok(match verb {
            "join" => {
                let join: Join = read(body, verb)?;
                let mut words = words("JOIN");
                for (group, stores) in join.groups {
                    words.push(format!("{group}={}", listed(&stores)));
                }
                Change::Placement(words)
            }
            "leave" => {
                let leave: Leave = read(body, verb)?;
                Change::Placement(words("LEAVE").into_iter().chain(texts(leave.groups)).collect())
            }
            "move" => {
                let of: Move = read(body, verb)?;
                Change::Placement(vec!["MOVE".into(), of.shard.to_string(), of.group.to_string()])
            }
            "rebalance" => {
                if !matches!(read(body, verb)?, Value::Object(fields) if fields.is_empty()) {
                    return Err(ApiError::request("the body is not {}"));
                }
                Change::Placement(words("REBALANCE"))
            }
            "group-add" | "group-remove" => {
                let of: Regroup = read(body, verb)?;
                let verb = if verb == "group-add" { "ADD" } else { "REMOVE" };
                let mut words = vec!["GROUP".into(), of.group.to_string(), verb.to_owned()];
                words.extend(texts(of.stores));
                Change::Placement(words)
            }
            "drain" | "undrain" | "remove" => {
                let of: OfStore = read(body, verb)?;
                Change::Plain(vec!["STORE".into(), verb.to_uppercase(), of.store.to_string()])
            }
            "transfer" => {
                let of: Transfer = read(body, verb)?;
                Change::Plain(vec![
                    "TRANSFER".into(),
                    of.shard.to_string(),
                    of.store.to_string(),
                ])
            }
            "split" => Change::Split(read(body, verb)?),
            "recover" => match read::<Recover>(body, verb)? {
                of if of.lost.is_empty() => return Err(ApiError::request("`lost` names no store")),
                of => Change::Recover(of),
            },
            _ => unreachable!("only the verbs of CHANGES have a route"),
        })
    }
}
