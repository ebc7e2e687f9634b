//! The requests and responses of a streaming call of an etcd client, whether it came by gRPC or as JSON.

use prost::Message;
use quorate_tikv::transport::{Inbox, Outbox, Reply, decode};
use tokio::sync::mpsc;
use tonic::Status;

use crate::json;
use crate::session::Session;

pub(crate) enum Requests {
    Grpc(Box<Inbox>),
    /// HTTP/1.1 sends all requests before the first response.
    Json(json::Encoded),
}

impl Requests {
    /// The next request; `None` once the client has closed its side. This is cancel-safe.
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let message = match self {
            Self::Grpc(inbox) => inbox.next().await?,
            Self::Json(left) => left.next(),
        };
        message.map(decode).transpose()
    }

    /// The request of a call that has only one.
    pub(crate) async fn only<M: Message + Default>(&mut self) -> Result<M, Status> {
        self.next()
            .await?
            .ok_or_else(|| Status::invalid_argument("the call has no request"))
    }
}

pub(crate) enum Responses<'a> {
    Grpc(&'a mut Outbox),
    Json(mpsc::Sender<Reply>),
}

impl Responses<'_> {
    /// Sends a response, no faster than the client reads.
    pub(crate) async fn send(&mut self, session: &Session, response: impl Into<Reply>) -> Result<(), Status> {
        let sent = match (response.into().held(&session.budget), self) {
            (Err(status), _) => Err(status),
            (Ok(reply), Self::Grpc(outbox)) => outbox.reply(reply).await,
            (Ok(reply), Self::Json(sender)) => sender.send(reply).await.map_err(|_| gone()),
        };
        // After this code, clients open a new stream and go on where they were.
        sent.map_err(|status| Status::unavailable(status.message()))
    }

    /// Waits until the client has cancelled the call.
    pub(crate) async fn cancelled(&mut self) -> Status {
        match self {
            Self::Grpc(outbox) => outbox.cancelled().await,
            Self::Json(sender) => {
                sender.closed().await;
                gone()
            }
        }
    }
}

fn gone() -> Status {
    Status::cancelled("the client has closed the connection")
}
