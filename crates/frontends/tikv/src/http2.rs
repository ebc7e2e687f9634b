//! One HTTP/2 connection, with a task for each call. A [`Service`] says what the calls mean.
//!
//! When the node shuts down, the connection sends GOAWAY, so that the client makes no new calls on it, and stays open
//! until the accepted calls are answered. Streams, which clients never end, stop taking requests a moment later.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::Connection;
use h2::{Ping, PingPong, RecvStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::budget::{Budget, Memory};
use crate::coalescing::{Coalescing, coalescing};
use crate::outbox::Outbox;

/// `h2` closes a connection whose unread frames exceed a budget, in which each counts as 256 bytes. With this window, flow
/// control stops a stream of the shortest messages before that.
const BURST_WINDOW_BYTES: u32 = 128 << 10;
const BURST_BUDGET_BYTES: usize = BURST_WINDOW_BYTES as usize / 7 * 256;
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

/// The calls of one connection.
pub trait Service: Send + Sync + 'static {
    /// The most concurrent calls. Clients queue further ones.
    const STREAMS_MAX: u32;
    /// Whether clients may send thousands of messages of a few bytes on a stream, without waiting for responses.
    const HAS_BURSTS: bool;

    /// Serves a call, and ends it unless it fails. It must [refuse web pages](refuse_web_pages).
    fn call(
        &self,
        request: http::Request<RecvStream>,
        outbox: &mut Outbox,
    ) -> impl Future<Output = Result<(), Status>> + Send;

    /// Waits until the node, which is shutting down, wants its clients to leave.
    fn closing(&self) -> impl Future<Output = ()> + Send;

    /// Whether the connection is to be closed, because its client cannot log in.
    fn is_unwanted(&self) -> impl Future<Output = bool> + Send;
}

/// Serves a connection until it ends. `service` gets the connection's memory, and a flag that rises when streams are to end.
pub async fn serve_connection<S: Service>(
    socket: Box<dyn Socket>,
    memory: Arc<Memory>,
    service: impl FnOnce(Arc<Budget>, watch::Receiver<bool>) -> S,
) {
    coalescing(socket, |socket| serve(socket, memory, service)).await;
}

async fn serve<S: Service>(
    socket: Coalescing,
    memory: Arc<Memory>,
    service: impl FnOnce(Arc<Budget>, watch::Receiver<bool>) -> S,
) {
    let windows = memory.windows();
    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(windows.call_bytes);
    if S::HAS_BURSTS {
        builder
            .initial_window_size(windows.call_bytes.min(BURST_WINDOW_BYTES))
            .data_frame_budget(BURST_BUDGET_BYTES);
    }
    let handshake = builder
        .max_concurrent_streams(S::STREAMS_MAX)
        // A client may cancel all its calls at once, and then those that it had queued.
        .max_pending_accept_reset_streams(4 * S::STREAMS_MAX as usize)
        .initial_connection_window_size(windows.connection_bytes)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buffer_size(16 << 10)
        .handshake(socket);
    let Ok(Ok(mut connection)) = timeout(LOGIN_TIMEOUT, handshake).await else {
        return;
    };
    let (close_streams, is_closing) = watch::channel(false);
    let budget = Budget::new(Arc::clone(&memory));
    let service = Arc::new(service(Arc::clone(&budget), is_closing));
    let pings = connection.ping_pong().expect("nobody else takes the pings");
    let calls = async {
        tokio::select! {
            biased;
            () = service.closing() => {}
            () = accept_calls(&mut connection, &service, &budget) => return,
        }
        connection.graceful_shutdown();
        if timeout(STREAM_GRACE, accept_calls(&mut connection, &service, &budget))
            .await
            .is_err()
        {
            close_streams.send_replace(true);
            accept_calls(&mut connection, &service, &budget).await;
        }
    };
    tokio::select! {
        biased;
        () = until_unwanted(&*service, pings) => {}
        () = calls => {}
    }
}

/// Drives the connection until it ends. This is cancel-safe.
async fn accept_calls(
    connection: &mut Connection<Coalescing, Bytes>,
    service: &Arc<impl Service>,
    budget: &Arc<Budget>,
) {
    while let Some(Ok((request, respond))) = connection.accept().await {
        let (service, budget) = (Arc::clone(service), Arc::clone(budget));
        tokio::spawn(async move {
            let mut outbox = Outbox::new(respond, budget);
            if let Err(status) = call_within_deadline(&*service, request, &mut outbox).await {
                let _ = outbox.end(status);
            }
        });
    }
}

/// Returns when the client turns out to be unauthenticated, or stops answering pings.
async fn until_unwanted(service: &impl Service, mut pings: PingPong) {
    sleep(LOGIN_TIMEOUT).await;
    while !service.is_unwanted().await {
        sleep(PING_EVERY).await;
        if !matches!(timeout(PING_EVERY, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}

/// A call whose deadline passes is dropped like one that its client has cancelled.
async fn call_within_deadline(
    service: &impl Service,
    request: http::Request<RecvStream>,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    let limit = request.headers().get("grpc-timeout").map(|text| {
        parse_timeout(text.as_bytes())
            .ok_or_else(|| Status::invalid_argument("grpc-timeout must be up to eight digits and a unit"))
    });
    let (limit, work) = (limit.transpose()?, pin!(service.call(request, outbox)));
    match limit {
        None => work.await,
        Some(limit) => timeout(limit, work)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the call's grpc-timeout has passed"))),
    }
}

/// Refuses a call that a browser makes for a web page. It would come from inside the network, and with the user's
/// certificate.
///
/// # Errors
/// If there is an `Origin` header, which browsers add to every POST.
pub fn refuse_web_pages(headers: &http::HeaderMap) -> Result<(), Status> {
    if headers.contains_key(http::header::ORIGIN) {
        return Err(Status::permission_denied(
            "quorate: web pages may not make calls, and this one has an Origin header",
        ));
    }
    Ok(())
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
