//! Serves a client's connection, by gRPC if it begins like HTTP/2, and otherwise through the JSON gateway.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use h2::RecvStream;
use quorate_grpc::Socket;
use quorate_grpc::transport::{Budget, Inbox, Metered, Outbox, Service, only_request, serve_connection};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::exchange::{Requests, Responses};
use crate::methods::{self, Handler};
use crate::node::Caller;
use crate::server::Server;
use crate::session::Session;
use crate::{errors, gateway};

const FIRST_BYTES_MAX: Duration = Duration::from_secs(10);

/// Serves a connection until it ends.
pub async fn serve(socket: Box<dyn Socket>, server: Arc<Server>, caller: Caller, is_encrypted: bool) {
    // Later reads are larger than this buffer, and bypass it.
    let mut socket = BufReader::with_capacity(16, socket);
    let Ok(Ok(first)) = timeout(FIRST_BYTES_MAX, socket.fill_buf()).await else {
        return;
    };
    let (is_http2, memory) = (first.starts_with(b"PR"), Arc::clone(&server.memory));
    let session = |budget, is_closing| Session {
        tenant: Arc::clone(&server.anonymous),
        slot: Arc::default(),
        server,
        caller,
        budget,
        is_encrypted,
        needs_leader: false,
        is_closing,
    };
    if is_http2 {
        serve_connection(Box::new(socket), memory, session).await;
    } else {
        gateway::serve(Box::new(socket), |is_closing| {
            session(Budget::new(memory), is_closing)
        })
        .await;
    }
}

impl Service for Session {
    /// A client's watches, renewals and waits for locks each keep a stream.
    const STREAMS_MAX: u32 = 4_096;
    /// Go's client renews all its leases at once.
    const HAS_BURSTS: bool = true;

    async fn call(&self, request: http::Request<RecvStream>, outbox: &mut Outbox) -> Result<(), Status> {
        let method = methods::by_path(request.uri().path())?;
        let (session, bytes_max) = method.admit(self, request.headers()).await?;
        let request = request.map(|stream| Metered::new(stream, Arc::clone(&session.budget), bytes_max));
        match method.handler {
            Handler::Unary(handler) => {
                let reply = async {
                    let request = only_request(request, &session.budget, bytes_max)
                        .await
                        .map_err(as_in_go)?;
                    method.timed(&session, handler, request).await
                };
                let reply = outbox.unless_cancelled(pin!(reply)).await??;
                outbox.reply(reply).await?;
            }
            Handler::Stream(handler) => {
                let requests = Requests::Grpc(Box::new(Inbox::new(request, session.is_closing.clone())));
                handler(&session, requests, Responses::Grpc(outbox)).await?;
                if *session.is_closing.borrow() {
                    return Err(errors::stopping());
                }
            }
        }
        outbox.end(Status::ok(""))
    }

    async fn closing(&self) {
        self.server.node.closing().await;
    }

    /// Each call brings its own login, so only a connection beyond its tenant's share is closed.
    async fn is_unwanted(&self) -> bool {
        matches!(self.slot.get(), Some(None))
    }
}

/// For a message that is too long, tonic has another code and text than Go's gRPC. Both name its length, then the limit.
fn as_in_go(status: Status) -> Status {
    let numbers = Vec::from_iter(
        status
            .message()
            .split(' ')
            .filter(|word| word.parse::<u64>().is_ok()),
    );
    match (status.code(), &numbers[..]) {
        (Code::OutOfRange, [length, limit]) => Status::resource_exhausted(format!(
            "grpc: received message larger than max ({length} vs. {limit})"
        )),
        _ => status,
    }
}
