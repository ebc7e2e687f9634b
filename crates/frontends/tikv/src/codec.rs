//! Connects tonic and prost. tonic sees every request as plain bytes, so its generic code is compiled once for all
//! methods.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tonic::codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder};
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

use crate::budget::Budget;
use crate::status::malformed;

/// Limits the fields of a message, because a two-byte field can take forty times as much memory once decoded.
const FIELDS_MAX: usize = 1 << 18;
/// A buffer serves one message, and most are short.
const BUFFER_BYTES: usize = 256;

/// A decoder that passes requests through unchanged, and charges them to the memory budget.
pub(crate) struct Verbatim(pub(crate) Arc<Budget>);

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        self.0.hold(message.copy_to_bytes(message.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, 0)
    }
}

/// Receives the request of a unary call.
pub async fn only_request(
    request: http::Request<impl http_body::Body<Data = Bytes, Error = Status> + Send + 'static>,
    budget: &Arc<Budget>,
    bytes_max: usize,
) -> Result<Bytes, Status> {
    let encoding = match request.headers().get("grpc-encoding").map(|name| name.as_bytes()) {
        None | Some(b"identity") => None,
        Some(b"gzip") => Some(CompressionEncoding::Gzip),
        Some(_) => {
            let mut status = Status::unimplemented("requests may be compressed with gzip only");
            let accepted = MetadataValue::from_static("gzip,identity");
            status.metadata_mut().insert("grpc-accept-encoding", accepted);
            return Err(status);
        }
    };
    let decoder = Verbatim(Arc::clone(budget));
    let mut messages = Streaming::new_request(decoder, request.into_body(), encoding, Some(bytes_max));
    let message = messages.message().await?;
    messages.trailers().await?;
    message.ok_or_else(|| Status::internal("the call has no request"))
}

/// Decodes a request, unless it has too many fields.
pub fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    check_fields(&message)?;
    M::decode(message).map_err(malformed)
}

fn check_fields(mut message: &[u8]) -> Result<(), Status> {
    for left in (0..=FIELDS_MAX).rev() {
        if message.len() <= 2 * left {
            return Ok(());
        }
        let (tag, kind) = decode_key(&mut message).map_err(malformed)?;
        skip_field(kind, tag, &mut message, DecodeContext::default()).map_err(malformed)?;
    }
    Err(Status::invalid_argument(format!(
        "a request may have at most {FIELDS_MAX} keys and other fields"
    )))
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}
