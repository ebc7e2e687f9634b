//! One HTTP/2 connection, with a task for each call.

use std::sync::Arc;
use std::time::Duration;

use h2::{Ping, PingPong};
use quorate_proto::KeySpace;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

use crate::budget::{Budget, Memory};
use crate::framing::{Inbox, Outbox};
use crate::methods::{self, Route};
use crate::session::{Node, Session};
use crate::status::{Code, Status};
use crate::{batch, health, timestamps};

/// Calls at a time. Clients queue further ones.
const STREAMS_MAX: u32 = 256;
/// The bytes that a client may send ahead in one call. The connection has twice as many.
const WINDOW_BYTES: u32 = 256 << 10;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// How long a connection may stay without a login.
const STRANGER_MAX: Duration = Duration::from_secs(10);
/// The time between pings, and for the answer to one.
const PING_EVERY: Duration = Duration::from_secs(60);

/// A client's connection, which may be encrypted.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// Serves a connection until it ends. The scheduler's calls are answered for `space`.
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
    let Ok(Ok(mut connection)) = timeout(STRANGER_MAX, handshake).await else {
        return;
    };
    let session = Arc::new(Session::new(node, space, Budget::new(memory)));
    let pings = connection.ping_pong().expect("nobody else takes the pings");
    let calls = async {
        while let Some(Ok((request, respond))) = connection.accept().await {
            let (session, route) = (Arc::clone(&session), methods::route(request.uri().path()));
            let mut inbox = Inbox::new(request.into_body(), Arc::clone(&session.budget));
            let mut outbox = Outbox::new(respond);
            tokio::spawn(async move {
                let end = call(&session, route, &mut inbox, &mut outbox).await;
                outbox.end(end);
            });
        }
    };
    tokio::select! {
        () = calls => {}
        () = until_unwanted(&session, pings) => {}
    }
}

/// Ends when the client turns out to be a stranger, or dead.
async fn until_unwanted(session: &Session, mut pings: PingPong) {
    sleep(STRANGER_MAX).await;
    while !session
        .admit()
        .await
        .is_err_and(|status| status.code == Code::Unauthenticated)
    {
        sleep(PING_EVERY).await;
        if !matches!(timeout(PING_EVERY, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}

async fn call(
    session: &Arc<Session>,
    route: Route,
    inbox: &mut Inbox,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    match route {
        Route::Unary(method) => {
            let response = async {
                session.admit().await?;
                method.run(session, inbox.only().await?).await
            };
            let response = tokio::select! {
                biased;
                status = outbox.cancelled() => return Err(status),
                response = response => response?,
            };
            Ok(outbox.open()?.send_data(response, false)?)
        }
        // Boxed, so that the task of a unary call is small.
        Route::Batch => Box::pin(batch::serve(session, inbox, outbox)).await,
        Route::Timestamps => Box::pin(timestamps::serve(session, inbox, outbox)).await,
        Route::HealthCheck => Box::pin(health::check(session, inbox, outbox)).await,
        Route::HealthWatch => Box::pin(health::watch(session, inbox, outbox)).await,
        Route::Unknown => Err(Code::Unimplemented.because("Quorate does not serve this call")),
    }
}
