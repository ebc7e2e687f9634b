//! Health checks, `/status`, `/overview` and `/metrics`. They read the last published status, and never wait for a
//! worker's event loop or another node.

use quorate_proto::OnDemand;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;

use super::node::json_response;
use crate::metrics::prometheus;
use crate::process::Usage;
use crate::rates::Rates;
use crate::status::{NodeStatus, Shared};

pub(super) async fn health() -> &'static str {
    "ok\n"
}

pub(super) async fn ready(State(shared): State<Arc<Shared>>) -> Response {
    match shared.ready() {
        Ok(()) => "ready\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")).into_response(),
    }
}

pub(super) async fn serving(State(shared): State<Arc<Shared>>) -> Response {
    match shared.serving() {
        Ok(()) => "serving\n".into_response(),
        Err(reason) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not serving: {reason}\n"),
        )
            .into_response(),
    }
}

pub(super) async fn metrics(State(shared): State<Arc<Shared>>) -> Response {
    shared.scraped.notify_one();
    (
        [(header::CONTENT_TYPE, "text/plain; version=0.0.4")],
        prometheus(&shared),
    )
        .into_response()
}

/// The body of `/status`, with the most important fields first.
#[derive(Serialize)]
struct Status<'a> {
    version: &'static str,
    uptime_s: u64,
    ready: bool,
    not_ready_because: Option<String>,
    rates: Option<Rates>,
    process: Usage,
    node: Option<&'a NodeStatus>,
}

impl<'a> Status<'a> {
    fn of(shared: &Shared, node: Option<&'a NodeStatus>) -> Self {
        let ready = shared.ready();
        // In a statement of its own, so that the reactor does not wait for the lock while files are read.
        let rates = shared.history().periods.back().map(|(_, rates)| *rates);
        Self {
            version: env!("CARGO_PKG_VERSION"),
            uptime_s: shared.uptime_s(),
            ready: ready.is_ok(),
            not_ready_because: ready.err(),
            rates,
            process: Usage::read(),
            node,
        }
    }
}

pub(super) async fn status(State(shared): State<Arc<Shared>>) -> Response {
    json_response(&Status::of(&shared, shared.status().as_deref()))
}

/// What the status page fetches every two seconds: `/status` without the replicas, plus history and routes. These two
/// are arrays without field names, because there may be a thousand entries.
pub(super) async fn overview(State(shared): State<Arc<Shared>>) -> Response {
    let periods = shared.history().periods.clone();
    let history = periods.iter().map(|(at, of)| {
        let age_ms = at.elapsed().as_millis() as u64;
        let (read, write) = (
            (of.read_us_p50, of.read_us_p99),
            (of.write_us_p50, of.write_us_p99),
        );
        (
            age_ms,
            (of.reads_per_s, of.writes_per_s),
            read,
            write,
            (of.sync_us_p50, of.sync_us_p99),
        )
    });
    let mut node = shared.status().map(Arc::unwrap_or_clone);
    let routes = node.iter_mut().flat_map(|node| {
        node.shards.clear();
        std::mem::take(&mut node.routes)
    });
    let routes = routes.map(|route| {
        let stores: Vec<u64> = route.stores.iter().map(|store| store.0).collect();
        let (shard, span, leader) = (route.shard.0, &route.span, route.leader.map(|store| store.0));
        match OnDemand::of(span) {
            None => json!([shard, span.first_slot(), span.last_slot(), leader, stores]),
            Some(_) => json!([shard, null, null, leader, stores, span.to_string()]),
        }
    });
    let (history, routes): (Vec<_>, Vec<_>) = (history.collect(), routes.collect());
    let body = json!({ "status": Status::of(&shared, node.as_ref()), "history": history, "routes": routes });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
