//! One HTTP/2 connection, with a task for each call.
//!
//! When the node shuts down, the connection sends GOAWAY, so that the client makes no new calls on it, and stays open
//! until the accepted calls are answered. Streams, which clients never end, stop taking requests a moment later.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::Connection;
use h2::{Ping, PingPong, RecvStream};
use quorate_proto::KeySpace;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::budget::{Budget, Memory};
use crate::codec::only_request;
use crate::inbox::{Inbox, Metered};
use crate::methods::{self, Route};
use crate::outbox::Outbox;
use crate::session::{Node, Pending, Session};
use crate::{batch, fields, health, scheduler, timestamps};

/// The most concurrent calls. Clients queue further ones.
const STREAMS_MAX: u32 = 256;
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The size limit for requests that need no login. It keeps them from using the memory for large messages.
const UNAUTHENTICATED_BYTES_MAX: usize = 256;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// How long a connection may stay without a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between pings, and for the answer to one.
const PING_EVERY: Duration = Duration::from_secs(60);
/// How long streams stay open after GOAWAY. Meanwhile their clients are told the new leaders, and go there.
const STREAM_GRACE: Duration = Duration::from_millis(250);

/// A client's connection, which may be encrypted.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// Serves a connection until it ends. Placement driver (PD) calls are answered for the key space `space`.
pub async fn serve(socket: Box<dyn Socket>, space: KeySpace, node: Box<dyn Node>, memory: Arc<Memory>) {
    let windows = memory.windows();
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        // A client may cancel all its calls at once, and then those that it had queued.
        .max_pending_accept_reset_streams(4 * STREAMS_MAX as usize)
        .initial_window_size(windows.call_bytes)
        .initial_connection_window_size(windows.connection_bytes)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buffer_size(16 << 10)
        .handshake(socket);
    let Ok(Ok(mut connection)) = timeout(LOGIN_TIMEOUT, handshake).await else {
        return;
    };
    let (close_streams, is_closing) = watch::channel(false);
    let session = Session::new(node, space, Budget::new(Arc::clone(&memory)), is_closing);
    let pings = connection.ping_pong().expect("nobody else takes the pings");
    let calls = async {
        tokio::select! {
            () = accept_calls(&mut connection, &session) => return,
            () = session.node.closing() => {}
        }
        connection.graceful_shutdown();
        if timeout(STREAM_GRACE, accept_calls(&mut connection, &session))
            .await
            .is_err()
        {
            close_streams.send_replace(true);
            accept_calls(&mut connection, &session).await;
        }
    };
    tokio::select! {
        () = calls => {}
        () = until_unwanted(&session, pings) => {}
    }
}

/// Drives the connection until it ends. This is cancel-safe.
async fn accept_calls(connection: &mut Connection<Box<dyn Socket>, Bytes>, session: &Session) {
    while let Some(Ok((request, respond))) = connection.accept().await {
        let session = session.for_call(request.headers());
        tokio::spawn(async move {
            let mut outbox = Outbox::new(respond, Arc::clone(&session.budget));
            if let Err(status) = call_within_deadline(&session, request, &mut outbox).await {
                let _ = outbox.end(status);
            }
        });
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

/// A call whose deadline passes is dropped like one that its client has cancelled.
async fn call_within_deadline(
    session: &Arc<Session>,
    request: http::Request<RecvStream>,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    let limit = request.headers().get("grpc-timeout").map(|text| {
        parse_timeout(text.as_bytes())
            .ok_or_else(|| Status::invalid_argument("grpc-timeout must be up to eight digits and a unit"))
    });
    let (limit, work) = (limit.transpose()?, pin!(call(session, request, outbox)));
    match limit {
        None => work.await,
        Some(limit) => timeout(limit, work)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the call's grpc-timeout has passed"))),
    }
}

fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let unit = match unit {
        b'H' => Duration::from_secs(3600),
        b'M' => Duration::from_secs(60),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * str::from_utf8(digits).ok()?.parse::<u32>().ok()?)
}

async fn call(
    session: &Arc<Session>,
    request: http::Request<RecvStream>,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    let path = request.uri().path();
    let Some(route) = methods::route(path) else {
        return Err(methods::unimplemented(session, path));
    };
    let bytes_max = if methods::needs_login(path) {
        outbox.unless_cancelled(pin!(session.admit())).await??;
        fields::check_headers(session, request.headers());
        REQUEST_BYTES_MAX
    } else {
        UNAUTHENTICATED_BYTES_MAX
    };
    let request = request.map(|stream| Metered::new(stream, Arc::clone(&session.budget), bytes_max));
    let stream: Pending<'_, _> = match route {
        Route::Unary(method) => {
            let reply = async {
                let request = only_request(request, &session.budget, bytes_max).await?;
                method.run(session, request).await
            };
            let reply = outbox.unless_cancelled(pin!(reply)).await??;
            outbox.reply(reply).await?;
            return outbox.end(Status::ok(""));
        }
        Route::Batch => Box::pin(batch::serve(session, Inbox::new(session, request), outbox)),
        Route::Timestamps => Box::pin(timestamps::serve(session, Inbox::new(session, request), outbox)),
        Route::Regions => Box::pin(scheduler::query_regions(
            session,
            Inbox::new(session, request),
            outbox,
        )),
        Route::HealthWatch => Box::pin(health::watch(session, Inbox::new(session, request), outbox)),
    };
    stream.await?;
    if *session.is_closing.borrow() {
        return Err(Status::unavailable("the node is shutting down"));
    }
    outbox.end(Status::ok(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_up_to_eight_digits_and_a_unit() {
        for (text, micros) in [
            ("50m", 50_000),
            ("7u", 7),
            ("2000n", 2),
            ("3S", 3_000_000),
            ("1M", 60_000_000),
        ] {
            assert_eq!(
                parse_timeout(text.as_bytes()),
                Some(Duration::from_micros(micros)),
                "{text}"
            );
        }
        assert_eq!(
            parse_timeout(b"99999999H"),
            Some(Duration::from_secs(99_999_999 * 3600))
        );
        for wrong in ["", "m", "5", "5s", "+5m", "-5m", "123456789m"] {
            assert_eq!(parse_timeout(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
