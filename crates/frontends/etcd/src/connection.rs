//! Serves one connection of an etcd client. As in etcd, one port speaks both gRPC and the JSON gateway (the same API as JSON
//! over HTTP). The first bytes tell HTTP/2 from HTTP/1.1, and within HTTP/2 a call's content type tells gRPC from JSON.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use h2::RecvStream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_tikv::Socket;
use quorate_tikv::transport::{
    Budget, Inbox, Metered, Outbox, Service, only_request, refuse_web_pages, serve_connection,
};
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
    // An HTTP/2 client begins with the preface `PRI * HTTP/2.0`. The gateway's HTTP/1.1 methods do not begin with `PR`.
    let (is_http2, memory) = (first.starts_with(b"PR"), Arc::clone(&server.memory));
    let session = |budget, is_closing| Session {
        tenant: Arc::clone(&server.anonymous),
        slot: Arc::default(),
        server,
        caller,
        budget,
        is_encrypted,
        needs_leader: false,
        failed_login: None,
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
    /// Go's client renews all its leases at once. With this set, the transport narrows each stream's flow control window
    /// and allows more unread frames, so that `h2` does not close the connection at such a burst of tiny messages.
    const HAS_BURSTS: bool = true;

    async fn call(&self, request: http::Request<RecvStream>, outbox: &mut Outbox) -> Result<(), Status> {
        let content_type = request.headers().get(http::header::CONTENT_TYPE);
        if !content_type.is_some_and(|text| text.as_bytes().starts_with(b"application/grpc")) {
            return Box::pin(serve_json(self, request, outbox)).await;
        }
        refuse_web_pages(request.headers())?;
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
                method
                    .streamed(&session, handler, requests, Responses::Grpc(outbox))
                    .await?;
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
        // `slot` is one of the connections that a tenant may have. The first call sets it, to `None` if none was left.
        matches!(self.slot.get(), Some(None))
    }
}

/// Serves a call of the gateway that has come by HTTP/2.
async fn serve_json(
    session: &Session,
    request: http::Request<RecvStream>,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    let wants_body = request.method() != http::Method::HEAD;
    let request = request.map(|mut body| {
        StreamBody::new(stream::poll_fn(move |context| {
            body.poll_data(context).map_ok(|data| {
                // The gateway charges what it has read.
                let _ = body.flow_control().release_capacity(data.len());
                Frame::data(data)
            })
        }))
    });
    let response = outbox
        .unless_cancelled(pin!(gateway::answer(session, request)))
        .await?;
    let (head, mut body) = response.into_parts();
    outbox.open_with(http::Response::from_parts(head, ()))?;
    while wants_body && let Some(Ok(frame)) = outbox.unless_cancelled(pin!(body.frame())).await? {
        outbox.write(frame.into_data().unwrap_or_default()).await?;
    }
    outbox.end_body()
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
