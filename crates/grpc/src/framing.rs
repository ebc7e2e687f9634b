//! Messages in an HTTP/2 stream. Each follows a byte that says whether it is compressed, and four with its length.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quorate_proto::ordered::BATCH_KEYS_MAX;
use tokio::time::{Instant, timeout_at};

use crate::budget::{Budget, Charge};
use crate::status::{Code, Status, trailers};

pub(crate) const PREFIX_BYTES: usize = 5;
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// A field of two bytes can take forty times as much when it is decoded.
const FIELDS_MAX: usize = 4 * BATCH_KEYS_MAX;
/// How long a message may take from its first byte to its last.
const ARRIVAL_MAX: Duration = Duration::from_secs(60);

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    check_fields(&message)?;
    Ok(M::decode(message)?)
}

fn check_fields(mut message: &[u8]) -> Result<(), Status> {
    for left in (0..=FIELDS_MAX).rev() {
        if message.len() <= 2 * left {
            return Ok(());
        }
        let (tag, kind) = decode_key(&mut message)?;
        skip_field(kind, tag, &mut message, DecodeContext::default())?;
    }
    Err(Code::ResourceExhausted.because(format!("a call may have at most {BATCH_KEYS_MAX} keys")))
}

/// A message with its prefix.
pub(crate) fn encode(budget: &Arc<Budget>, message: &impl Message) -> Result<Bytes, Status> {
    frame(budget, message.encoded_len(), &|out| message.encode_raw(out))
}

/// The same for the `length` bytes that `write` appends.
pub(crate) fn frame(
    budget: &Arc<Budget>,
    length: usize,
    write: &dyn Fn(&mut Vec<u8>),
) -> Result<Bytes, Status> {
    let charge = budget.charge(length)?;
    let mut out = Vec::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(length as u32);
    write(&mut out);
    Ok(charge.attach(out))
}

/// The requests of a call.
pub(crate) struct Inbox {
    stream: RecvStream,
    budget: Arc<Budget>,
    /// The longest request.
    pub(crate) bytes_max: usize,
    unread: Bytes,
    /// What has come of the prefix, and then of the message.
    partial: Vec<u8>,
    announced: Option<Announced>,
}

struct Announced {
    length: usize,
    deadline: Instant,
    charge: Charge,
}

impl Inbox {
    pub(crate) fn new(stream: RecvStream, budget: Arc<Budget>) -> Self {
        Self {
            stream,
            budget,
            bytes_max: REQUEST_BYTES_MAX,
            unread: Bytes::new(),
            partial: Vec::new(),
            announced: None,
        }
    }

    /// The request of a call that has just one.
    pub(crate) async fn only(&mut self) -> Result<Bytes, Status> {
        match (self.next().await?, self.next().await?) {
            (Some(message), None) => Ok(message),
            _ => Err(Code::InvalidArgument.because("this call takes exactly one request")),
        }
    }

    /// Nothing is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let wanted = self
                .announced
                .as_ref()
                .map_or(PREFIX_BYTES, |message| message.length);
            self.partial
                .put((&mut self.unread).take(wanted - self.partial.len()));
            if self.partial.len() < wanted {
                if !self.receive().await? {
                    return Ok(None);
                }
            } else if let Some(message) = self.announced.take() {
                return Ok(Some(message.charge.attach(std::mem::take(&mut self.partial))));
            } else {
                self.read_prefix()?;
            }
        }
    }

    /// Returns whether the stream goes on.
    async fn receive(&mut self) -> Result<bool, Status> {
        let chunk = match &self.announced {
            None => self.stream.data().await,
            Some(message) => timeout_at(message.deadline, self.stream.data())
                .await
                .map_err(|_| Code::DeadlineExceeded.because("the rest of the request has not come"))?,
        };
        match chunk {
            Some(chunk) => self.unread = chunk?,
            None if self.partial.is_empty() && self.announced.is_none() => return Ok(false),
            None => return Err(Code::InvalidArgument.because("the stream ends within a request")),
        }
        self.stream.flow_control().release_capacity(self.unread.len())?;
        Ok(true)
    }

    fn read_prefix(&mut self) -> Result<(), Status> {
        let mut prefix = &self.partial[..];
        if prefix.get_u8() != 0 {
            return Err(Code::Unimplemented.because("compressed requests are not supported"));
        }
        let length = prefix.get_u32() as usize;
        if length > self.bytes_max {
            return Err(Code::ResourceExhausted.because(format!(
                "a request may have at most {} bytes, and this has {length}",
                self.bytes_max
            )));
        }
        let charge = self.budget.charge(length)?;
        self.announced = Some(Announced {
            length,
            deadline: Instant::now() + ARRIVAL_MAX,
            charge,
        });
        self.partial = Vec::with_capacity(length);
        Ok(())
    }
}

/// The responses of a call.
pub(crate) struct Outbox {
    respond: SendResponse<Bytes>,
    /// From the headers on.
    stream: Option<SendStream<Bytes>>,
}

impl Outbox {
    pub(crate) fn new(respond: SendResponse<Bytes>) -> Self {
        Self {
            respond,
            stream: None,
        }
    }

    /// Sends the headers, once. Some clients of streams wait for them before their first request.
    pub(crate) fn open(&mut self) -> Result<&mut SendStream<Bytes>, Status> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.respond.send_response(head(HeaderMap::new()), false)?,
        };
        Ok(self.stream.insert(stream))
    }

    /// Sends one of many responses, as soon as the client has taken the earlier ones.
    pub(crate) async fn send(&mut self, frame: Bytes) -> Result<(), Status> {
        let stream = self.open()?;
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context))
                .await
                .ok_or_else(cancelled)??;
        }
        Ok(stream.send_data(frame, false)?)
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

    pub(crate) fn end(mut self, end: Result<(), Status>) {
        // This fails only if nobody listens.
        let _ = match self.stream {
            Some(mut stream) => stream.send_trailers(trailers(end)),
            None => self.respond.send_response(head(trailers(end)), true).map(drop),
        };
    }
}

fn cancelled() -> Status {
    Code::Cancelled.because("the client has cancelled the call")
}

fn head(mut fields: HeaderMap) -> Response<()> {
    fields.insert(
        CONTENT_TYPE,
        const { HeaderValue::from_static("application/grpc") },
    );
    let mut head = Response::new(());
    *head.headers_mut() = fields;
    head
}
