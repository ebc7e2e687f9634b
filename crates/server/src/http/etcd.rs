//! The HTTP handlers that list, create, change and delete etcd's *key spaces*. A cluster can have several,
//! each with a name and a shard, and each like an etcd of its own.

use axum::extract::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use quorate_api::etcd::{Admin, describe};
use quorate_api::{Done, Request};
use quorate_model_etcd::Name;
use quorate_proto::Subject;

use super::node::{ApiError, Node, json_response, object};
use crate::health::rows::{Row, etcd_name, etcd_row};

async fn ask(node: &Node, name: &Name, admin: Admin) -> Result<Option<Row>, ApiError> {
    match node.ask(Request::EtcdAdmin(name.clone(), admin)).await? {
        Done::Answer(answer) => Ok(describe(answer)?.map(object)),
        other => unreachable!("the store answers a read or a write with {other:?}"),
    }
}

/// `GET /v1/etcd`
pub(super) async fn list(Extension(node): Extension<Node>) -> Result<Response, ApiError> {
    let watches = node.row(Request::Survey(Subject::EtcdWatches)).await?;
    let mut rows = Vec::new();
    for shard in node.rows(Request::Shards(None)).await? {
        if let Some(name) = etcd_name(&shard)
            && let Some(state) = ask(&node, &name, Admin::Show).await.transpose()
        {
            rows.push(etcd_row(&name, &shard, state.ok(), &watches));
        }
    }
    Ok(json_response(&rows))
}

/// Carries out a change, and responds with the key space's state.
pub(super) async fn change(node: &Node, name: &str, admin: Admin) -> Result<Response, ApiError> {
    let name = Name::parse(name.as_bytes()).map_err(|error| ApiError::request(error.to_string()))?;
    let unknown = || ApiError::new(StatusCode::NOT_FOUND, format!("there is no key space {name}"));
    Ok(json_response(
        &ask(node, &name, admin).await?.ok_or_else(unknown)?,
    ))
}
