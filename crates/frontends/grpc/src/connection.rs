//! One HTTP/2 connection, with a task for each call.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::{Ping, PingPong, RecvStream};
use quorate_proto::KeySpace;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};
use tonic::codec::CompressionEncoding;
use tonic::server::{Grpc, UnaryService};
use tonic::{Code, Status};

use crate::budget::{Budget, Memory};
use crate::codec::Verbatim;
use crate::inbox::{Inbox, Metered};
use crate::methods::{self, Method, Route};
use crate::outbox::Outbox;
use crate::session::{Node, Pending, Session};
use crate::{batch, health, timestamps};

/// The most concurrent calls. Clients queue further ones.
const STREAMS_MAX: u32 = 256;
/// The HTTP/2 flow control window of one call. The connection's window is twice as large.
const WINDOW_BYTES: u32 = 256 << 10;
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The size limit for requests that need no login. It keeps them from using the memory for large messages.
const UNAUTHENTICATED_BYTES_MAX: usize = 256;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// How long a connection may stay without a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between pings, and for the answer to one.
const PING_EVERY: Duration = Duration::from_secs(60);

/// A client's connection, which may be encrypted.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// Serves a connection until it ends. Placement driver (PD) calls are answered for the key space `space`.
pub async fn serve(socket: Box<dyn Socket>, space: KeySpace, node: Box<dyn Node>, memory: Arc<Memory>) {
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        // A client may cancel all its calls at once, and then those that it had queued.
        .max_pending_accept_reset_streams(4 * STREAMS_MAX as usize)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buffer_size(16 << 10)
        .handshake(socket);
    let Ok(Ok(mut connection)) = timeout(LOGIN_TIMEOUT, handshake).await else {
        return;
    };
    let session = Session::new(node, space, Budget::new(memory));
    let pings = connection.ping_pong().expect("nobody else takes the pings");
    let calls = async {
        while let Some(Ok((request, respond))) = connection.accept().await {
            let session = session.for_call(request.headers());
            tokio::spawn(async move {
                let mut outbox = Outbox::new(respond, Arc::clone(&session.budget));
                if let Err(status) = call(&session, request, &mut outbox).await {
                    let _ = outbox.end(status);
                }
            });
        }
    };
    tokio::select! {
        () = calls => {}
        () = until_unwanted(&session, pings) => {}
    }
}

/// Returns when the client turns out to be unauthenticated, or stops answering pings.
async fn until_unwanted(session: &Session, mut pings: PingPong) {
    sleep(LOGIN_TIMEOUT).await;
    while !session
        .admit()
        .await
        .is_err_and(|status| status.code() == Code::Unauthenticated)
    {
        sleep(PING_EVERY).await;
        if !matches!(timeout(PING_EVERY, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}

async fn call(
    session: &Arc<Session>,
    request: http::Request<RecvStream>,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    let path = request.uri().path();
    let route =
        methods::route(path).ok_or_else(|| Status::unimplemented("Quorate does not serve this call"))?;
    let bytes_max = if methods::needs_login(path) {
        outbox.unless_cancelled(pin!(session.admit())).await??;
        REQUEST_BYTES_MAX
    } else {
        UNAUTHENTICATED_BYTES_MAX
    };
    let request = request.map(|stream| Metered::new(stream, Arc::clone(&session.budget), bytes_max));
    let stream: Pending<'_, _> = match route {
        Route::Unary(method) => {
            let mut grpc = Grpc::new(Verbatim(Arc::clone(&session.budget)))
                .accept_compressed(CompressionEncoding::Gzip)
                .max_decoding_message_size(bytes_max);
            let response = outbox
                .unless_cancelled(pin!(grpc.unary(Unary(session, method), request)))
                .await?;
            return outbox.answer(response).await;
        }
        Route::Batch => Box::pin(batch::serve(session, Inbox::new(request), outbox)),
        Route::Timestamps => Box::pin(timestamps::serve(session, Inbox::new(request), outbox)),
        Route::HealthWatch => Box::pin(health::watch(session, Inbox::new(request), outbox)),
    };
    stream.await?;
    outbox.end(Status::ok(""))
}

struct Unary<'a>(&'a Session, &'static Method);

impl<'a> UnaryService<Bytes> for Unary<'a> {
    type Response = Bytes;
    type Future = Pending<'a, Result<tonic::Response<Bytes>, Status>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let (session, method, request) = (self.0, self.1, request.into_inner());
        Box::pin(async move { method.run(session, request).await.map(tonic::Response::new) })
    }
}
