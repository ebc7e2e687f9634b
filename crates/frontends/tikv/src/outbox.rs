//! Sends the responses of a call to HTTP/2, no faster than the client reads them. Each is charged to the memory budget
//! until the client has received it.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use h2::SendStream;
use h2::server::SendResponse;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response};
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use crate::budget::Budget;
use crate::reply::Reply;
use crate::status::broken;

/// Short chunks are joined up to this size, which is that of an HTTP/2 frame.
const FRAME_BYTES: usize = 16 << 10;
/// A call fails if its client takes nothing for this long, which frees the memory and the file of its response.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The responses of a call.
pub struct Outbox {
    respond: SendResponse<Bytes>,
    /// Set once the headers are sent.
    stream: Option<SendStream<Bytes>>,
    budget: Arc<Budget>,
}

impl Outbox {
    pub(crate) fn new(respond: SendResponse<Bytes>, budget: Arc<Budget>) -> Self {
        Self {
            respond,
            stream: None,
            budget,
        }
    }

    /// Sends the headers, once. Some clients of streams wait for them before their first request.
    pub fn open(&mut self) -> Result<&mut SendStream<Bytes>, Status> {
        if let Some(ref mut stream) = self.stream {
            return Ok(stream);
        }
        let mut head = Response::new(());
        head.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        self.open_with(head)
    }

    /// Sends these headers in place of gRPC's, for a response of plain HTTP.
    pub fn open_with(&mut self, head: Response<()>) -> Result<&mut SendStream<Bytes>, Status> {
        Ok(self
            .stream
            .insert(self.respond.send_response(head, false).map_err(broken)?))
    }

    /// Ends a response of plain HTTP.
    pub fn end_body(&mut self) -> Result<(), Status> {
        self.open()?.send_data(Bytes::new(), true).map_err(broken)
    }

    /// Sends an encoded response.
    pub(crate) async fn send(&mut self, message: Bytes) -> Result<(), Status> {
        self.reply(Reply::encoded(message).held(&self.budget)?).await
    }

    /// Sends a response that is charged to the budget already. After an error only a part of it may have been sent, so
    /// the call must end with that status.
    pub async fn reply(&mut self, mut reply: Reply) -> Result<(), Status> {
        // A gRPC message starts with a compression flag and its length.
        let mut joined = Vec::with_capacity(FRAME_BYTES.min(5 + reply.bytes()));
        joined.put_u8(0);
        joined.put_u32(u32::try_from(reply.bytes()).expect("a response has at most 2 GiB"));
        while let Some(piece) = reply.next_piece().await? {
            if joined.len() + piece.len() > FRAME_BYTES {
                self.flush(&mut joined).await?;
            }
            if piece.len() < FRAME_BYTES {
                joined.extend_from_slice(&piece);
            } else {
                self.write(piece).await?;
            }
        }
        self.flush(&mut joined).await
    }

    async fn flush(&mut self, joined: &mut Vec<u8>) -> Result<(), Status> {
        if joined.is_empty() {
            return Ok(());
        }
        let data = self.budget.hold(std::mem::take(joined).into())?;
        self.write(data).await
    }

    /// Hands data to HTTP/2, as soon as the client has taken nearly all earlier data.
    pub async fn write(&mut self, data: Bytes) -> Result<(), Status> {
        let stream = self.open()?;
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            timeout(STALL_MAX, poll_fn(|context| stream.poll_capacity(context)))
                .await
                .map_err(|_| {
                    Status::deadline_exceeded("timed out waiting for the client to read the response")
                })?
                .ok_or_else(cancelled)?
                .map_err(broken)?;
        }
        stream.send_data(data, false).map_err(broken)
    }

    /// Waits until the client cancels the call or is gone.
    pub async fn cancelled(&mut self) -> Status {
        let _ = poll_fn(|context| match &mut self.stream {
            Some(stream) => stream.poll_reset(context),
            None => self.respond.poll_reset(context),
        })
        .await;
        cancelled()
    }

    /// Runs `work` until it finishes or the client cancels. The caller pins it, so that the task stores the future only
    /// once.
    pub async fn unless_cancelled<F: Future>(&mut self, work: Pin<&mut F>) -> Result<F::Output, Status> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            status = self.cancelled() => Err(status),
        }
    }

    /// Ends the call with a status. Fails only if the client is gone.
    pub fn end(&mut self, status: Status) -> Result<(), Status> {
        let Some(stream) = &mut self.stream else {
            return self
                .respond
                .send_response(status.into_http(), true)
                .map(drop)
                .map_err(broken);
        };
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        stream.send_trailers(trailers).map_err(broken)
    }
}

fn cancelled() -> Status {
    Status::cancelled("the client has cancelled the call")
}
