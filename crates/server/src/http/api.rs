//! `GET /v1/…`: what the controller knows, as JSON.

use axum::extract::{Extension, RawQuery};
use axum::http::StatusCode;
use axum::response::Response;
use quorate_client::resp::Reply;
use quorate_client::slots::slot_of;

use super::node::{ApiError, Node, json_response};
use crate::json;

async fn list(node: &Node, words: &[&str]) -> Result<Response, ApiError> {
    let words = ["QUORATE"].iter().chain(words).map(|word| (*word).to_owned());
    rows(&node.ask(words.collect()).await?)
}

pub(super) async fn moves(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    list(&node, &["MOVES"]).await
}

pub(super) async fn stores(
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    match parameters(query.as_deref()).collect::<Vec<_>>().as_slice() {
        [] => list(&node, &["REGISTRY"]).await,
        [("store", store)] => list(&node, &["REGISTRY", store]).await.map_err(ApiError::lookup),
        _ => Err(ApiError::request("there is only store=ID")),
    }
}

pub(super) async fn shards(
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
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

pub(super) async fn config(
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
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
    Ok(json_response(&config))
}

pub(super) fn rows(reply: &Reply) -> Result<Response, ApiError> {
    let rows = json::rows(reply).ok_or_else(|| unexpected(reply))?;
    Ok(json_response(&rows))
}

pub(super) fn unexpected(reply: &Reply) -> ApiError {
    ApiError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        format!("an answer that does not fit: {reply:?}"),
    )
}

pub(super) fn parameters(query: Option<&str>) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}
