//! Fetches the facts for the verdict on the cluster's health, for `/v1/health` and the metrics.
//!
//! They come from the *controller* (shard 0, which manages the cluster), from this node's status, and from a *survey*,
//! which asks every node for a report on itself.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::{Extension, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use quorate_api::{Request, route_row};
use quorate_proto::Subject;
use serde_json::json;

use super::node::{ApiError, Node, json_response, object};
use crate::health::rows::{Fields as _, Row, row};
use crate::health::{ClusterHealth, ControllerLists, Lists, NodeReport};
use crate::status::{DiskSpeed, NodeStatus, Shared};

/// The pause between two verdicts for the metrics.
const PAUSE: Duration = Duration::from_secs(5);

/// `GET /v1/health`. With `?rows` it also rates each store and shard, and lists the search indexes and etcd's key spaces.
pub(super) async fn health(
    State(shared): State<Arc<Shared>>,
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    if query.as_ref().is_some_and(|query| query != "rows") {
        return Err(ApiError::request("there is only ?rows"));
    }
    let health = ask(&shared, &node).await?;
    let mut document = health.document(&health.verdict());
    if query.is_some() {
        document["store-rows"] = health.rated_stores().into();
        document["shard-rows"] = health.rated_shards().into();
        document["indexes"] = json!(health.indexes());
        let users = shared.users().clone().unwrap_or_default();
        document["key-space-rows"] = health.rated_key_spaces(&users).into();
    }
    Ok(json_response(&document))
}

/// Keeps the verdict of the metrics current, so that a scrape never waits for other nodes. A verdict asks every node, so
/// only the controller's leader makes it, or the controller's replicas while they know no leader.
pub(super) async fn refresh_for_metrics(shared: Arc<Shared>, node: Node) {
    shared.scraped.notified().await;
    loop {
        let is_responsible = shared.status().is_some_and(|status| {
            let controller = status.shards.first().filter(|replica| replica.shard == 0);
            controller.is_some_and(|replica| replica.leader.is_none_or(|leader| leader == status.store))
        });
        let health = if is_responsible {
            ask(&shared, &node).await.ok()
        } else {
            None
        };
        *shared.verdict() = health.map(|health| (health.verdict(), health.copies));
        tokio::time::sleep(PAUSE).await;
    }
}

async fn ask(shared: &Shared, node: &Node) -> Result<ClusterHealth, ApiError> {
    let survey = node.row(Request::Survey(Subject::Health)).await?;
    let status = shared
        .status()
        .ok_or_else(|| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the node is starting"))?;
    let controller = match ask_controller(node).await {
        Err(error) if error.status == StatusCode::FORBIDDEN => return Err(error),
        lists => lists.ok(),
    };
    // Without a controller, that has taken a whole timeout, so the status is read again.
    let status = shared.status().unwrap_or(status);
    let lists = Lists {
        controller,
        stores: stores(&status),
        shards: status.routes.iter().map(route_row).map(object).collect(),
        wall_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
    };
    Ok(ClusterHealth::new(lists, |stores| {
        let ids = stores.iter().filter_map(|store| store.number("store"));
        ids.map(|id| {
            (
                id,
                report_of(id, &survey).ok_or_else(|| "it does not answer".to_owned()),
            )
        })
        .collect()
    }))
}

async fn ask_controller(node: &Node) -> Result<ControllerLists, ApiError> {
    Ok(ControllerLists {
        stores: node.rows(Request::Stores(None)).await?,
        shards: node.rows(Request::Shards(None)).await?,
        moves: node.rows(Request::Moves).await?,
        config: node.row(Request::Config(-1)).await?,
        archives: node.rows(Request::Archives).await?,
        holds: node.rows(Request::Holds).await?,
    })
}

fn report_of(store: u64, survey: &Row) -> Option<NodeReport> {
    let mut rows = survey.rows("reports").into_iter();
    serde_json::from_str(
        rows.find(|row| row.number("store") == Some(store))?
            .text("report"),
    )
    .ok()
}

/// The stores as this node knows them.
fn stores(status: &NodeStatus) -> Vec<Row> {
    let store = |id: u64, client: Option<&String>, is_up: bool, slow_disk: Option<&DiskSpeed>| {
        let mut fields =
            row(json!({"store": id, "client": client, "state": if is_up { "up" } else { "down" }}));
        if let Some(disk) = slow_disk {
            fields.extend(row(json!({
                "slow": 1,
                "sync-us": disk.disk_sync_us,
                "peers-sync-us": disk.disk_peers_sync_us,
                "recovers-in-ms": disk.disk_recovers_in_s.map(|seconds| seconds * 1000),
                "hung-ms": disk.disk_hung_s.map(|seconds| seconds * 1000),
            })));
        }
        fields.retain(|_, value| !value.is_null());
        fields
    };
    let own = store(
        status.store,
        Some(&status.addresses.client),
        true,
        status.disk_slow.then_some(&status.disk),
    );
    let peers = status.peers.iter().map(|peer| {
        store(
            peer.store,
            peer.client.as_ref(),
            peer.connected,
            peer.disk.as_ref(),
        )
    });
    peers.chain([own]).collect()
}
