//! gRPC's health service. It says what `/servez` says, and needs no login either.

use std::time::Duration;

use tokio::time::timeout;

use crate::framing::{Inbox, Outbox, decode, encode};
use crate::messages::health::{HealthCheckRequest, HealthCheckResponse, ServingStatus};
use crate::session::Session;
use crate::status::{Code, Status};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Strangers get none of the memory for large messages.
const REQUEST_BYTES_MAX: usize = 256;

pub(crate) async fn check(session: &Session, inbox: &mut Inbox, outbox: &mut Outbox) -> Result<(), Status> {
    match status(session, &service(inbox).await?) {
        ServingStatus::SERVICE_UNKNOWN => Err(Code::NotFound.because("there is no such service")),
        status => {
            outbox
                .send(encode(&session.budget, &HealthCheckResponse { status })?)
                .await
        }
    }
}

pub(crate) async fn watch(session: &Session, inbox: &mut Inbox, outbox: &mut Outbox) -> Result<(), Status> {
    let (service, mut told) = (service(inbox).await?, None);
    loop {
        let status = status(session, &service);
        if told.replace(status) != Some(status) {
            outbox
                .send(encode(&session.budget, &HealthCheckResponse { status })?)
                .await?;
        }
        if let Ok(cancelled) = timeout(LOOK_EVERY, outbox.cancelled()).await {
            return Err(cancelled);
        }
    }
}

async fn service(inbox: &mut Inbox) -> Result<String, Status> {
    inbox.bytes_max = REQUEST_BYTES_MAX;
    Ok(decode::<HealthCheckRequest>(inbox.only().await?)?.service)
}

fn status(session: &Session, service: &str) -> i32 {
    if !matches!(
        service,
        "" | "tikvpb.Tikv" | "pdpb.PD" | "tinykvpb.TinyKv" | "schedulerpb.Scheduler"
    ) {
        ServingStatus::SERVICE_UNKNOWN
    } else if session.node.is_serving() {
        ServingStatus::SERVING
    } else {
        ServingStatus::NOT_SERVING
    }
}
