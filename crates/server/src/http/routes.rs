//! The table of HTTP routes, and the error responses for unknown paths and methods.

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::{Method, StatusCode, Uri};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use serde_json::json;

use super::changes::{CHANGES, change};
use super::node::{ApiError, json_response};
use super::{api, etcd, health, page, reports};
use crate::status::Shared;

/// The size limit of a request body.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The `GET` routes: path, description and handler.
fn lookups() -> [(&'static str, &'static str, MethodRouter<Arc<Shared>>); 20] {
    [
        ("/", "a page for people", get(page::page)),
        (
            "/overview",
            "what that page shows of this node",
            get(reports::overview),
        ),
        ("/healthz", "200 while the process runs", get(reports::health)),
        ("/health", "the same as /healthz", get(reports::health)),
        (
            "/readyz",
            "200 while the node can serve every key",
            get(reports::ready),
        ),
        ("/ready", "the same as /readyz", get(reports::ready)),
        (
            "/servez",
            "200 while clients should come to this node",
            get(reports::serving),
        ),
        (
            "/status",
            "this node's state, rates and totals",
            get(reports::status),
        ),
        (
            "/metrics",
            "this node's metrics, for Prometheus",
            get(reports::metrics),
        ),
        ("/v1", "this list", get(index)),
        (
            "/v1/health",
            "the verdict on the whole cluster, as ctl status --json has it; ?rows",
            get(health::health),
        ),
        (
            "/v1/config",
            "the groups and their shards; ?num=N",
            get(api::config),
        ),
        ("/v1/stores", "the stores; ?store=ID", get(api::stores)),
        (
            "/v1/shards",
            "the shards; ?shard=ID, ?key=KEY, ?slot=N, ?before=SLOT or ?from=SLOT&limit=N",
            get(api::shards),
        ),
        ("/v1/etcd", "etcd's key spaces", get(etcd::list)),
        ("/v1/moves", "the shards that are moving", get(api::moves)),
        (
            "/v1/operations",
            "what the scheduler has done lately, does, or cannot do, and why",
            get(api::operations),
        ),
        (
            "/v1/hotkeys",
            "the keys that were used most in the last minute",
            get(api::hot_keys),
        ),
        (
            "/v1/slowlog",
            "the newest slow commands of all nodes",
            get(api::slow_commands),
        ),
        (
            "/v1/may-stop",
            "200 if every shard keeps a majority without this node; a POST also reserves the stop",
            get(api::may_stop).post(api::may_stop),
        ),
    ]
}

pub(super) fn router(shared: Arc<Shared>) -> Router {
    let mut router = Router::new().route("/v1/", get(index));
    for (path, _, handler) in lookups() {
        router = router.route(path, handler);
    }
    for (verb, _) in CHANGES {
        router = router.route(&format!("/v1/{verb}"), post(change));
    }
    router
        .fallback(not_found)
        .method_not_allowed_fallback(not_allowed)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(shared)
}

async fn index() -> Response {
    let lookups =
        lookups().map(|(path, answer, _)| json!({ "method": "GET", "path": path, "answer": answer }));
    let changes = CHANGES.map(|(verb, body)| {
        let body = serde_json::from_str::<serde_json::Value>(body).ok();
        json!({ "method": "POST", "path": format!("/v1/{verb}"), "example": body })
    });
    json_response(&[&lookups[..], &changes].concat())
}

async fn not_found(uri: Uri) -> ApiError {
    let why = format!("there is no {}; GET /v1 lists what there is", uri.path());
    ApiError::new(StatusCode::NOT_FOUND, why)
}

async fn not_allowed(method: Method, uri: Uri) -> ApiError {
    let path = uri.path();
    let why = match CHANGES
        .iter()
        .find(|(verb, _)| path.strip_prefix("/v1/") == Some(verb))
    {
        Some((_, body)) => format!("{path} takes POST, not {method}, with a body such as {body}"),
        None => format!("{path} takes GET, not {method}"),
    };
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_route() {
        let page = include_str!("../../../../docs/http.md");
        for (path, _, _) in lookups() {
            assert!(page.contains(&format!("`GET {path}`")), "{path}");
        }
        for (verb, body) in CHANGES {
            let row = page
                .lines()
                .find(|row| row.contains(&format!("`POST /v1/{verb}`")));
            assert!(row.is_some_and(|row| row.contains(body)), "{verb} with {body}");
        }
    }
}
