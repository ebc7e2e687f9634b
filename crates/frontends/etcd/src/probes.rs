//! etcd's pages for its version and its health, which need no login.

use http::{StatusCode, Uri};
use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::Read;
use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::State;
use serde_json::json;

use crate::cluster::VERSION;
use crate::session::Session;

/// `None` if there is no such page.
///
/// A probe for readiness makes a linearizable read. One for liveness asks about this node alone, because an outage must not
/// get the survivors restarted.
pub(crate) async fn page(session: &Session, uri: &Uri) -> Option<(StatusCode, String)> {
    let has = |wanted| {
        uri.query()
            .is_some_and(|query| query.split('&').any(|parameter| parameter == wanted))
    };
    let needs_majority = match uri.path() {
        "/version" => {
            let versions = json!({ "etcdserver": VERSION, "etcdcluster": VERSION, "storage": VERSION });
            return Some((StatusCode::OK, versions.to_string()));
        }
        "/health" => !has("serializable=true"),
        "/readyz" => !has("exclude=linearizable_read"),
        "/readyz/linearizable_read" => true,
        "/livez"
        | "/livez/serializable_read"
        | "/readyz/serializable_read"
        | "/readyz/data_corruption"
        | "/readyz/non_learner" => false,
        _ => return None,
    };
    let mut failure = None;
    if needs_majority {
        let node = Session {
            needs_leader: true,
            ..session.as_node()
        };
        failure = node
            .read::<State>(Read::State(Empty {}), ReadFrom::Follower)
            .await
            .err();
    }
    let (status, reason) = match &failure {
        None => (StatusCode::OK, None),
        Some(failure) => (StatusCode::SERVICE_UNAVAILABLE, Some(failure.message())),
    };
    let text = match uri.path() {
        "/health" => {
            json!({ "health": reason.is_none().to_string(), "reason": reason.unwrap_or("") }).to_string()
        }
        _ => format!("{}\n", reason.unwrap_or("ok")),
    };
    Some((status, text))
}
