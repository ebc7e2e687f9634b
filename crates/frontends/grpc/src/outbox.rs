//! Sends the responses of a call from tonic to HTTP/2. Each is charged to the memory budget until the client has
//! received it.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use h2::SendStream;
use h2::server::SendResponse;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response};
use http_body::Body as _;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::EncodeBody;
use tonic::metadata::GRPC_CONTENT_TYPE;

use crate::budget::Budget;
use crate::codec::Verbatim;
use crate::status::broken;

pub(crate) struct Outbox {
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

    /// Sends the whole response of a unary call, with its status.
    pub(crate) async fn answer(&mut self, response: Response<Body>) -> Result<(), Status> {
        let (head, body) = response.into_parts();
        let sent = self
            .respond
            .send_response(Response::from_parts(head, ()), body.is_end_stream());
        self.stream = Some(sent.map_err(broken)?);
        self.forward(body).await
    }

    /// Sends the headers, once. Some clients of streams wait for them before their first request.
    pub(crate) fn open(&mut self) -> Result<&mut SendStream<Bytes>, Status> {
        if let Some(ref mut stream) = self.stream {
            return Ok(stream);
        }
        let mut head = Response::new(());
        head.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        Ok(self
            .stream
            .insert(self.respond.send_response(head, false).map_err(broken)?))
    }

    /// Sends one of many responses, as soon as the client has taken the earlier ones.
    pub(crate) async fn send(&mut self, message: Bytes) -> Result<(), Status> {
        let message = self.budget.hold(message)?;
        let stream = self.open()?;
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context))
                .await
                .ok_or_else(cancelled)?
                .map_err(broken)?;
        }
        // A new encoder for each message, since an encoder keeps its largest buffer. The client variant adds no
        // trailers.
        let codec = Verbatim(Arc::clone(&self.budget));
        let messages = tokio_stream::once(Ok(message));
        let body = Body::new(EncodeBody::new_client(codec, messages, None, None));
        self.forward(body).await
    }

    async fn forward(&mut self, mut body: Body) -> Result<(), Status> {
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let sent = match frame?.into_data() {
                Ok(data) => {
                    let data = self.budget.hold(data)?;
                    self.open()?.send_data(data, false)
                }
                Err(last) => self
                    .open()?
                    .send_trailers(last.into_trailers().unwrap_or_default()),
            };
            sent.map_err(broken)?;
        }
        Ok(())
    }

    /// Waits until the client cancels the call or is gone.
    pub(crate) async fn cancelled(&mut self) -> Status {
        let _ = poll_fn(|context| match &mut self.stream {
            Some(stream) => stream.poll_reset(context),
            None => self.respond.poll_reset(context),
        })
        .await;
        cancelled()
    }

    /// Runs `work` until it finishes or the client cancels. The caller pins it, so that the task stores the future only
    /// once.
    pub(crate) async fn unless_cancelled<F: Future>(
        &mut self,
        work: Pin<&mut F>,
    ) -> Result<F::Output, Status> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            status = self.cancelled() => Err(status),
        }
    }

    /// Ends the call with a status. Fails only if the client is gone.
    pub(crate) fn end(&mut self, status: Status) -> Result<(), Status> {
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
