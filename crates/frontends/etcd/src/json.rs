//! Translates between JSON and protocol buffers for etcd's JSON gateway, in bounded memory and without stalling other
//! calls.
//!
//! `prost-reflect` does the mapping. It builds a tree of the whole message, which takes many times its size, on a thread
//! that other clients share. So it only gets short messages. A long response is cut at the borders of its fields, at any
//! depth, and translated piece by piece from one [`Spool`] to another. A spool is a buffer that overflows into a temporary
//! file. Its fields then appear in the order in which they were encoded.

use std::sync::{Arc, LazyLock};

use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor,
    ReflectMessage, SerializeOptions, Value,
};
use quorate_model_etcd::messages::DESCRIPTOR;
use quorate_tikv::transport::{Budget, Reply, Spool};
use tokio::sync::Semaphore;
use tonic::Status;

/// The most `{` of a request, each of which takes far more memory than its text.
const OBJECTS_MAX: usize = 1 << 15;
/// How much of a response is translated at once, unless a single key or value is longer.
const PIECE_BYTES: usize = 16 << 10;
/// The buffers of a long translation: a piece that was read from a file, and one that is yet to be written.
const BUFFER_BYTES: usize = 512 << 10;
/// While bytes are translated, their copies take about this many times as much memory.
const COPIES: usize = 4;
/// The longest key of a field, with its length or its number.
const HEAD_BYTES_MAX: usize = 15;

pub(crate) fn descriptor(name: &str) -> MessageDescriptor {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(DESCRIPTOR).expect("a generated descriptor"));
    POOL.get_message_by_name(&format!("etcd.{name}"))
        .expect("the table of methods names messages that exist")
}

/// Encoded requests, each after its length. They share one buffer, which is charged until the last of them is dropped.
pub(crate) struct Encoded(Bytes);

impl Iterator for Encoded {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut rest = std::mem::take(&mut self.0);
        let length = decode_varint(&mut rest).ok()?;
        let request = rest.split_to(length as usize);
        if !rest.is_empty() {
            self.0 = rest;
        }
        Some(request)
    }
}

/// Encodes each of the JSON values in a text.
pub(crate) fn requests(
    budget: &Arc<Budget>,
    descriptor: &MessageDescriptor,
    text: &[u8],
) -> Result<Encoded, Status> {
    if text.iter().filter(|byte| matches!(byte, b'{' | b',')).count() > OBJECTS_MAX {
        return Err(Status::invalid_argument("the request has too many fields"));
    }
    let copies = budget.charge((COPIES - 1) * text.len())?;
    let (options, mut encoded) = (DeserializeOptions::new().deny_unknown_fields(false), Vec::new());
    for value in serde_json::Deserializer::from_slice(text).into_iter::<serde_json::Value>() {
        let message = value
            .and_then(|value| DynamicMessage::deserialize_with_options(descriptor.clone(), value, &options))
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        check_oneofs(&message)?;
        message.encode_length_delimited(&mut encoded).map_err(internal)?;
    }
    drop(copies);
    budget.hold(encoded.into_boxed_slice().into()).map(Encoded)
}

/// Refuses a message that has several fields of what is a `oneof` in etcd. All but one would be ignored.
fn check_oneofs(message: &DynamicMessage) -> Result<(), Status> {
    let numbers = match message.descriptor().name() {
        "RequestOp" | "WatchRequest" => 1..5,
        "Compare" => 4..9,
        _ => 0..0,
    };
    let mut chosen = message
        .fields()
        .filter(|(field, _)| numbers.contains(&field.number()));
    if let (Some((one, _)), Some((other, _))) = (chosen.next(), chosen.next()) {
        let (one, other) = (one.name(), other.name());
        return Err(Status::invalid_argument(format!(
            "an object may have either {one} or {other}, not both"
        )));
    }
    (message.fields())
        .flat_map(|(_, value)| value.as_list().unwrap_or(std::slice::from_ref(value)))
        .filter_map(Value::as_message)
        .try_for_each(check_oneofs)
}

/// Translates a response, and puts it between two texts. A long one waits for one of the `places`.
pub(crate) async fn response(
    (budget, places): (&Arc<Budget>, &Semaphore),
    descriptor: MessageDescriptor,
    reply: Reply,
    [before, after]: [&str; 2],
) -> Result<Reply, Status> {
    let bytes = reply.bytes();
    let _held = match bytes > PIECE_BYTES {
        true => Some((
            places.acquire().await,
            budget.charge(BUFFER_BYTES.min(COPIES * bytes))?,
        )),
        false => None,
    };
    let mut translation = Translation {
        budget,
        ahead: Bytes::new(),
        rest: reply,
        output: Spool::new(budget),
    };
    translation.output.write(before.as_bytes()).await?;
    translation.message(descriptor, bytes).await?;
    translation.output.write(after.as_bytes()).await?;
    Ok(translation.output.finish()?)
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("cannot translate to or from JSON: {error}"))
}

fn translate(descriptor: &MessageDescriptor, encoded: Bytes) -> Result<Vec<u8>, Status> {
    let mut text = Vec::with_capacity(encoded.len() / 2 * 3);
    let message = DynamicMessage::decode(descriptor.clone(), encoded).map_err(internal)?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    (message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options))
        .map_err(internal)?;
    Ok(text)
}

/// The start of an encoded field.
struct Head {
    number: u32,
    /// The length of this start, and of the whole field.
    head_bytes: usize,
    bytes: usize,
}

impl Head {
    fn of(encoded: &[u8]) -> Result<Self, Status> {
        let mut rest = encoded;
        let (number, kind) = decode_key(&mut rest).map_err(internal)?;
        let value = decode_varint(&mut rest).map_err(internal)?;
        let head_bytes = encoded.len() - rest.len();
        let bytes = match kind {
            WireType::Varint => head_bytes,
            WireType::LengthDelimited => head_bytes + value as usize,
            _ => return Err(internal("etcd's messages have no fields of a fixed size")),
        };
        Ok(Self {
            number,
            head_bytes,
            bytes,
        })
    }
}

struct Translation<'a> {
    budget: &'a Arc<Budget>,
    /// What is left of the response is these bytes, and then `rest`.
    ahead: Bytes,
    rest: Reply,
    output: Spool,
}

impl Translation<'_> {
    /// Translates the next `left` bytes, which are one message. The elements of a list must be adjacent, as all encoders here have them.
    async fn message(&mut self, descriptor: MessageDescriptor, mut left: usize) -> Result<(), Status> {
        if left <= PIECE_BYTES {
            let text = translate(&descriptor, self.take(left).await?)?;
            return Ok(self.output.write(&text).await?);
        }
        self.output.write(b"{").await?;
        let mut open = None;
        while left > 0 {
            tokio::task::yield_now().await;
            self.fill(left.min(PIECE_BYTES + HEAD_BYTES_MAX)).await?;
            let head = Head::of(&self.ahead)?;
            let field = descriptor.get_field(head.number);
            let bytes = self.run_of(&head, left)?;
            left = left
                .checked_sub(bytes)
                .ok_or_else(|| internal("a field is longer than its message"))?;
            if let Some(field) = field.as_ref().filter(|_| bytes > PIECE_BYTES)
                && let Kind::Message(inner) = field.kind()
            {
                self.begin_value(&mut open, field).await?;
                self.ahead.advance(head.head_bytes);
                Box::pin(self.message(inner, bytes - head.head_bytes)).await?;
                continue;
            }
            let _copies = self
                .budget
                .charge(if bytes > PIECE_BYTES { COPIES * bytes } else { 0 })?;
            // These bytes are a message too, which has only this field. It is left out if it is unknown or has its default.
            let text = translate(&descriptor, self.take(bytes).await?)?;
            if let Some(field) = field.filter(|_| text != b"{}") {
                self.begin_value(&mut open, &field).await?;
                let bracket = usize::from(field.is_list());
                let start = "{\"\":".len() + field.name().len() + bracket;
                self.output.write(&text[start..text.len() - 1 - bracket]).await?;
            }
        }
        let is_in_list = open.is_some_and(|field| field.is_list());
        Ok(self.output.write(if is_in_list { b"]}" } else { b"}" }).await?)
    }

    /// The length of the next field, and of as many further elements of its list as fit into a piece and into `left`.
    fn run_of(&self, first: &Head, left: usize) -> Result<usize, Status> {
        let (mut bytes, end) = (first.bytes, left.min(PIECE_BYTES));
        while bytes < end
            && let next = Head::of(&self.ahead[bytes..])?
            && next.number == first.number
            && bytes + next.bytes <= end
        {
            bytes += next.bytes;
        }
        Ok(bytes)
    }

    /// Writes what precedes a value of `field`. `open` is the field of the previous value in this message.
    async fn begin_value(
        &mut self,
        open: &mut Option<FieldDescriptor>,
        field: &FieldDescriptor,
    ) -> Result<(), Status> {
        let separator = match open.replace(field.clone()) {
            Some(before) if before == *field && field.is_list() => {
                return Ok(self.output.write(b",").await?);
            }
            Some(before) if before.is_list() => "],",
            Some(_) => ",",
            None => "",
        };
        let (name, bracket) = (field.name(), if field.is_list() { "[" } else { "" });
        Ok((self.output)
            .write(format!("{separator}\"{name}\":{bracket}").as_bytes())
            .await?)
    }

    async fn take(&mut self, bytes: usize) -> Result<Bytes, Status> {
        self.fill(bytes).await?;
        Ok(self.ahead.split_to(bytes))
    }

    /// Makes `ahead` at least this long.
    async fn fill(&mut self, bytes: usize) -> Result<(), Status> {
        let mut joined = Vec::new();
        while joined.len() + self.ahead.len() < bytes {
            let piece = self.rest.next_piece().await?;
            let piece = piece.ok_or_else(|| internal("the response is cut off"))?;
            joined.extend_from_slice(&std::mem::replace(&mut self.ahead, piece));
        }
        if !joined.is_empty() {
            // Only what is needed is copied, since a piece may be as long as the response.
            joined.extend_from_slice(&self.ahead.split_to(bytes - joined.len()));
            self.rest
                .put_back(std::mem::replace(&mut self.ahead, joined.into()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use quorate_model_etcd::messages::etcd::{
        KeyValue, LeaseTimeToLiveResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
    };
    use quorate_tikv::Memory;
    use serde_json::Value;

    use super::*;

    /// Returns the result, and how often the work has let other tasks run.
    fn run<T>(work: impl Future<Output = T>) -> (T, usize) {
        let (mut work, mut yields) = (pin!(work), 0);
        loop {
            match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(result) => return (result, yields),
                Poll::Pending => yields += 1,
            }
        }
    }

    /// Translates a message from a spool, and compares the result with the library's for the whole.
    #[track_caller]
    fn check(name: &str, message: &impl Message, least_yields: usize) {
        let (node, encoded) = (Arc::new(Memory::new(0)), message.encode_to_vec());
        let (budget, places) = (Budget::new(Arc::clone(&node)), Semaphore::new(1));
        let (text, yields) = run(async {
            let mut spool = Spool::new(&budget);
            for piece in encoded.chunks(1009) {
                spool.write(piece).await?;
            }
            let text = response((&budget, &places), descriptor(name), spool.finish()?, ["[", "]"]).await?;
            text.into_bytes(&budget).await
        });
        let whole: Value =
            serde_json::from_slice(&translate(&descriptor(name), encoded.into()).unwrap()).unwrap();
        assert!(serde_json::from_slice::<[Value; 1]>(&text.unwrap()).unwrap() == [whole]);
        assert!(yields >= least_yields, "{yields}");
        assert_eq!(node.used_bytes(), 0);
    }

    fn range(value_bytes: impl IntoIterator<Item = usize>) -> RangeResponse {
        let pair = |(number, bytes)| KeyValue {
            key: format!("key {number}").into(),
            value: vec![7; bytes].into(),
            mod_revision: number,
            lease: -number,
            ..KeyValue::default()
        };
        RangeResponse {
            header: Some(ResponseHeader::default()),
            kvs: (0..).zip(value_bytes).map(pair).collect(),
            more: true,
            count: 5,
        }
    }

    #[test]
    fn a_long_response_is_translated_in_pieces_at_any_depth() {
        check("RangeResponse", &RangeResponse::default(), 0);
        check("RangeResponse", &range([1, 2]), 0);
        check("RangeResponse", &range(vec![3; 10_000]), 16);
        check("RangeResponse", &range([1, 300_000, 0, 1, 140_000]), 5);
        check("RangeResponse", &range(PIECE_BYTES - 40..PIECE_BYTES + 5), 45);
        let of_range = |range| ResponseOp {
            response_range: Some(range),
            ..ResponseOp::default()
        };
        let txn = |responses| TxnResponse {
            header: None,
            succeeded: true,
            responses,
        };
        let nested = ResponseOp {
            response_txn: Some(txn(vec![of_range(range(vec![3; 10_000])), ResponseOp::default()])),
            ..ResponseOp::default()
        };
        check(
            "TxnResponse",
            &txn(vec![of_range(range([1])), nested.clone(), nested]),
            32,
        );
        let lease = LeaseTimeToLiveResponse {
            ttl: -1,
            keys: (0..3_000).map(|bytes| vec![1; bytes % 100].into()).collect(),
            ..LeaseTimeToLiveResponse::default()
        };
        check("LeaseTimeToLiveResponse", &lease, 8);
    }

    #[test]
    fn requests_are_charged_until_the_last_is_dropped() {
        let node = Arc::new(Memory::new(0));
        let text = r#"{"name":"AAAAAAAA"}"#.repeat(1_000) + "{}";
        let mut left = requests(
            &Budget::new(Arc::clone(&node)),
            &descriptor("LeaderRequest"),
            text.as_bytes(),
        )
        .unwrap();
        let all = Vec::from_iter(left.by_ref());
        assert_eq!((all.len(), all[0].len(), node.used_bytes()), (1_001, 8, 9_001));
        drop(all);
        assert_eq!(node.used_bytes(), 0);
    }
}
