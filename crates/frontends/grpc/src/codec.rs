//! Connects tonic and prost. tonic sees every message as plain bytes, so its generic code is compiled once for all
//! methods.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quorate_proto::ordered::BATCH_KEYS_MAX;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::budget::Budget;
use crate::status::malformed;

/// Limits the fields of a message, because a two-byte field can take forty times as much memory once decoded.
const FIELDS_MAX: usize = 4 * BATCH_KEYS_MAX;
/// A buffer serves one message, and most are short.
const BUFFER_BYTES: usize = 256;

/// A codec that passes messages through unchanged, and charges requests to the memory budget.
#[derive(Clone)]
pub(crate) struct Verbatim(pub(crate) Arc<Budget>);

impl Codec for Verbatim {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, 0)
    }
}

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

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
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
    Err(Status::resource_exhausted(format!(
        "a call may have at most {BATCH_KEYS_MAX} keys"
    )))
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}
