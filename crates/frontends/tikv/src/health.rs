//! gRPC's standard health service. It gives the same answer as the node's HTTP probe `/servez`, and likewise
//! needs no login.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;

use crate::codec::encode;
use crate::fields::decode;
use crate::inbox::Inbox;
use crate::messages::health::{HealthCheckRequest, HealthCheckResponse, ServingStatus};
use crate::outbox::Outbox;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[allow(clippy::unused_async, reason = "all methods have one form")]
pub(crate) async fn check(
    session: &Session,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    match status(session, is_known(&request.service)) {
        ServingStatus::SERVICE_UNKNOWN => Err(Status::not_found("there is no such service")),
        status => Ok(HealthCheckResponse { status }),
    }
}

pub(crate) async fn watch(session: &Session, mut inbox: Inbox, outbox: &mut Outbox) -> Result<(), Status> {
    let request = inbox
        .next()
        .await?
        .ok_or_else(|| Status::invalid_argument("this call takes a request"))?;
    // The name may be of any length, so the stream does not keep it.
    let is_known = is_known(&decode::<HealthCheckRequest>(session, request)?.service);
    let mut told = None;
    while !*session.is_closing.borrow() {
        let status = status(session, is_known);
        if told.replace(status) != Some(status) {
            outbox.send(encode(&HealthCheckResponse { status })).await?;
        }
        if let Ok(cancelled) = timeout(POLL_INTERVAL, outbox.cancelled()).await {
            return Err(cancelled);
        }
    }
    Ok(())
}

fn is_known(service: &str) -> bool {
    matches!(
        service,
        "" | "tikvpb.Tikv" | "pdpb.PD" | "tinykvpb.TinyKv" | "schedulerpb.Scheduler"
    )
}

fn status(session: &Session, is_known: bool) -> i32 {
    if !is_known {
        ServingStatus::SERVICE_UNKNOWN
    } else if session.node.is_serving() {
        ServingStatus::SERVING
    } else {
        ServingStatus::NOT_SERVING
    }
}
