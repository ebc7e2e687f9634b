//! `GET /v1/…`: what the controller and the nodes know, as JSON.

use axum::extract::{Extension, RawQuery};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use quorate_api::arguments::{self, Invalid};
use quorate_api::{Done, Field, Request};
use quorate_client::slots::slot_of;
use quorate_proto::{ShardLookup, Subject};

use super::node::{ApiError, Node, response_to};

/// Builds a request from a parsed argument, or a [`Request::Malformed`] if parsing failed.
fn with<T>(request: fn(Option<T>) -> Request, argument: Result<T, Invalid>) -> Request {
    match argument {
        Ok(argument) => request(Some(argument)),
        Err(invalid) => Request::Malformed(Box::new(request(None)), invalid),
    }
}

pub(super) async fn moves(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    node.answer(Request::Moves).await
}

pub(super) async fn operations(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    node.answer(Request::Operations).await
}

pub(super) async fn hot_keys(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    node.answer(Request::Survey(Subject::HotKeys)).await
}

pub(super) async fn slow_commands(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    node.answer(Request::Survey(Subject::SlowCommands)).await
}

/// Whether this node may stop. A `POST` also reserves the stop. A negative answer has status 503, so that `curl -f`
/// fails.
pub(super) async fn may_stop(
    Extension(node): Extension<Node>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let reserves = method == Method::POST;
    if reserves {
        super::changes::check_json(&headers)?;
    }
    let done = node.ask(Request::Survey(Subject::Stop { reserves })).await?;
    let yes = ("may-stop", Field::Number(Some(1)));
    let is_yes = matches!(&done, Done::Listed(Field::Row(row)) if row.contains(&yes));
    let mut response = response_to(done);
    if !is_yes {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    Ok(response)
}

pub(super) async fn stores(
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    match parameters(query.as_deref()).collect::<Vec<_>>().as_slice() {
        [] => node.answer(Request::Stores(None)).await,
        [("store", store)] => node
            .answer(with(Request::Stores, arguments::store(store.as_bytes())))
            .await
            .map_err(ApiError::lookup),
        _ => Err(ApiError::request("there is only store=ID")),
    }
}

pub(super) async fn shards(
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let asked: Vec<(&str, &str)> = parameters(query.as_deref()).collect();
    let lookup = match asked.as_slice() {
        [] => return node.answer(Request::Shards(None)).await.map_err(ApiError::lookup),
        [("key", key)] => {
            let key = unescaped(key).ok_or_else(|| {
                ApiError::request(
                    "the key is not escaped as in a URL: %XX for each byte that is no letter or digit",
                )
            })?;
            Ok(ShardLookup::At { slot: slot_of(&key) })
        }
        [("shard", shard)] => arguments::shard(shard.as_bytes()).map(ShardLookup::Id),
        [("slot", slot)] => arguments::slot(slot.as_bytes()).map(|slot| ShardLookup::At { slot }),
        [("before", slot)] => arguments::slot(slot.as_bytes()).map(|slot| ShardLookup::Before { slot }),
        [("from", slot), ("limit", limit)] | [("limit", limit), ("from", slot)] => {
            arguments::shards_from(slot.as_bytes(), limit.as_bytes())
        }
        _ => {
            return Err(ApiError::request(
                "there is only one of shard=ID, key=KEY, slot=N, before=SLOT, and from=SLOT&limit=N",
            ));
        }
    };
    node.answer(with(Request::Shards, lookup))
        .await
        .map_err(ApiError::lookup)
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

pub(super) async fn config(
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let mut numbers = Vec::new();
    for (name, value) in parameters(query.as_deref()) {
        if name != "num" || value.parse::<i64>().is_err() {
            return Err(ApiError::request(format!(
                "`{name}={value}`: there is only num=N, the number of a config"
            )));
        }
        numbers.push(value.as_bytes());
    }
    node.answer(with(
        |num| Request::Config(num.unwrap_or(-1)),
        arguments::config(&numbers),
    ))
    .await
}

pub(super) fn parameters(query: Option<&str>) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}
