//! Reads the request messages of a gRPC call from its HTTP/2 stream, and has tonic decode them. The memory for a large
//! message is reserved (*charged*) in its connection's budget before tonic allocates it, so that clients cannot exhaust the
//! node's memory. The etcd front end uses this too.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use h2::RecvStream;
use http_body::{Body, Frame};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};
use tonic::codec::CompressionEncoding;
use tonic::{Status, Streaming};

use crate::budget::{Budget, Charge};
use crate::codec::Verbatim;
use crate::status::broken;

/// A gRPC message starts with a compression flag and a four-byte length.
const PREFIX_BYTES: usize = 5;
/// How long a large message may take from its first byte to its last.
const ARRIVAL_MAX: Duration = Duration::from_secs(60);

/// The requests of a streaming call. Each request gets a new decoder, because a tonic decoder keeps its largest buffer,
/// and streams last for days.
pub struct Inbox {
    body: Metered,
    encoding: Option<CompressionEncoding>,
    decoder: Option<Streaming<Bytes>>,
    is_closing: watch::Receiver<bool>,
}

impl Inbox {
    /// `is_closing` rises when the node shuts down.
    pub fn new(request: http::Request<Metered>, is_closing: watch::Receiver<bool>) -> Self {
        let encoding = request.headers().get("grpc-encoding");
        Self {
            encoding: encoding
                .is_some_and(|name| name == "gzip")
                .then_some(CompressionEncoding::Gzip),
            body: request.into_body(),
            decoder: None,
            is_closing,
        }
    }

    /// The next request. There is none once the node shuts down. This is cancel-safe: nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let decoder = self.decoder.get_or_insert_with(|| {
            let meter = self.body.meter();
            let codec = Verbatim(Arc::clone(&meter.budget));
            Streaming::new_request(codec, self.body.clone(), self.encoding, Some(meter.bytes_max))
        });
        let message = tokio::select! {
            biased;
            _ = self.is_closing.wait_for(|is_closing| *is_closing) => Ok(None),
            message = decoder.message() => message,
        };
        self.decoder = None;
        self.body.meter().reserved.clear();
        message
    }
}

/// The body of a request. tonic allocates the length that a message's prefix announces, so that length is charged
/// before tonic sees the prefix.
#[derive(Clone)]
pub struct Metered(Arc<Mutex<Meter>>);

struct Meter {
    stream: RecvStream,
    budget: Arc<Budget>,
    /// tonic refuses a longer message.
    bytes_max: usize,
    unread: Bytes,
    position: Position,
    /// The charges for the decoder's large buffers, each with the deadline for the rest of its message.
    reserved: Vec<(Charge, Pin<Box<Sleep>>)>,
}

impl Metered {
    /// A body whose messages may have up to `bytes_max` bytes each.
    pub fn new(stream: RecvStream, budget: Arc<Budget>, bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Meter {
            stream,
            budget,
            bytes_max,
            unread: Bytes::new(),
            position: Position::default(),
            reserved: Vec::new(),
        })))
    }

    fn meter(&self) -> MutexGuard<'_, Meter> {
        self.0.lock()
    }
}

impl Body for Metered {
    type Data = Bytes;
    type Error = Status;

    /// Ends each frame at the end of a message, if not before. `Inbox` drops its decoder after every message, and would
    /// lose any bytes of the next one that the decoder had buffered.
    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let meter = &mut *self.meter();
        if let Some((_, deadline)) = meter.reserved.first_mut()
            && deadline.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Some(Err(Status::deadline_exceeded(
                "timed out waiting for the rest of the request",
            ))));
        }
        if meter.unread.is_empty() {
            let Some(chunk) = ready!(meter.stream.poll_data(context)) else {
                return Poll::Ready(None);
            };
            meter.unread = chunk.map_err(broken)?;
            meter
                .stream
                .flow_control()
                .release_capacity(meter.unread.len())
                .map_err(broken)?;
        }
        let (passed, announced) = meter.position.advance(&meter.unread);
        // tonic itself refuses a longer message. `charge` fails if the budget is used up, and is `None` for a small message.
        if announced <= meter.bytes_max
            && let Some(charge) = meter.budget.charge(announced)?
        {
            meter.reserved.push((charge, Box::pin(sleep(ARRIVAL_MAX))));
        }
        Poll::Ready(Some(Ok(Frame::data(meter.unread.split_to(passed)))))
    }
}

/// The position within the current message.
#[derive(Default)]
struct Position {
    prefix_bytes: usize,
    /// The bytes that are yet to come, once the prefix is whole.
    left: u32,
}

impl Position {
    /// Returns how many bytes of a chunk belong to the current message, and the message's length if its prefix ends in
    /// this chunk (otherwise 0).
    fn advance(&mut self, mut chunk: &[u8]) -> (usize, usize) {
        let of_prefix = chunk.len().min(PREFIX_BYTES - self.prefix_bytes);
        for _ in 0..of_prefix {
            // Five bytes go into a `u32`: the last shifts out the first (the compression flag), which leaves the length.
            self.left = (self.left << 8) | u32::from(chunk.get_u8());
        }
        self.prefix_bytes += of_prefix;
        if self.prefix_bytes < PREFIX_BYTES {
            return (of_prefix, 0);
        }
        let announced = if of_prefix > 0 { self.left as usize } else { 0 };
        let of_message = chunk.len().min(self.left as usize);
        self.left -= of_message as u32;
        if self.left == 0 {
            self.prefix_bytes = 0;
        }
        (of_prefix + of_message, announced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_length_is_seen_once_however_the_stream_is_cut() {
        let stream = [&[1, 0, 0, 1, 2][..], &[7; 258], &[0; 5], &[0, 0, 0, 0, 1, 7]].concat();
        for size in 1..=stream.len() {
            let (mut position, mut at, mut cuts, mut lengths) =
                (Position::default(), 0, Vec::new(), Vec::new());
            while at < stream.len() {
                let (passed, announced) = position.advance(&stream[at..stream.len().min(at + size)]);
                at += passed;
                cuts.push(at);
                lengths.extend((announced > 0).then_some(announced));
            }
            assert_eq!(lengths, [258, 1], "chunks of {size}");
            assert!(cuts.contains(&263) && cuts.contains(&268), "{cuts:?}");
        }
    }
}
