//! etcd's pages for its version and its health, which need no login, and for its metrics.

use std::time::Duration;

use data_encoding::BASE64;
use http::{HeaderMap, StatusCode, Uri, header};
use quorate_acl::Digest;
use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::Read;
use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::State;
use serde_json::json;
use tonic::{Code, Status};

use crate::cluster::{self, VERSION};
use crate::node::Login;
use crate::session::Session;

/// Less than the usual timeout of a scrape.
const STATE_WAIT_MAX: Duration = Duration::from_secs(3);

/// The figures of the node, and those of the client's key space.
///
/// A client without a login gets the first alone. So does any other while its key space cannot be read, because the alerts
/// on a missing leader need a page most then.
pub(crate) async fn metrics(connection: &Session, headers: &HeaderMap) -> Result<String, Status> {
    let mut session = connection.anonymous(headers);
    match basic_login(headers) {
        Some(login) => session.caller.login = login,
        None => session = connection.with_token(headers)?,
    }
    let has_login = !matches!(session.caller.login, Login::None);
    let read = async {
        let session = session.logged_in().await?;
        let state = match cluster::state(&session).await {
            // This refusal shows that the password is right. A user of the key space needs no right to keys for its figures.
            Err(status)
                if status.code() == Code::PermissionDenied && session.user()?.etcd_key_space().is_some() =>
            {
                cluster::state(&session.as_node()).await
            }
            state => state,
        };
        Ok::<_, Status>((state?, session))
    };
    let node = &connection.server.node;
    match tokio::time::timeout(STATE_WAIT_MAX, read).await {
        Ok(Ok((state, session))) => Ok(node.metrics(Some((&session.tenant.key_space.name, &state)))),
        Ok(Err(status)) if has_login && status.code() != Code::Unavailable => Err(status),
        _ => Ok(node.metrics(None)),
    }
}

/// Prometheus can send a name and a password, but cannot fetch a token.
fn basic_login(headers: &HeaderMap) -> Option<Login> {
    let encoded = headers
        .get(header::AUTHORIZATION)?
        .as_bytes()
        .strip_prefix(b"Basic ")?;
    let text = BASE64.decode(encoded).ok()?;
    let colon = text.iter().position(|byte| *byte == b':')?;
    Some(Login::Password(
        text[..colon].to_vec(),
        Digest::of(&text[colon + 1..]),
    ))
}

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
