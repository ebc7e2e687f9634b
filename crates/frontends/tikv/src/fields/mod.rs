//! Checks each request of a TiKV client before it is decoded. `table` has a *verdict* on every protobuf field, which
//! says how Quorate treats it.
//!
//! A protobuf decoder skips the fields that it does not know, and our proto files declare only some of upstream's. So
//! without this check, a request that asks for something that Quorate does not do would be answered with success.
//!
//! A field that is not in the table comes from a newer client. Most new fields are hints, so the request is served, but
//! the node counts the field and names it in its log.

mod table;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::Status;

use crate::codec;
use crate::errors::Error;
use crate::session::{Session, Unknown};
use crate::status::malformed;

/// Limits all lists of numbers in a request together, because they take up to eight times as much memory once decoded.
/// A limit for each would not do: a list may come in any number of parts, which the decoder joins.
const NUMBERS_BYTES_MAX: usize = 1 << 20;

/// A message that has an entry in the table. A method whose request has none does not compile.
pub(crate) trait Checked {
    const FIELDS: &'static Fields;
}

/// The verdicts on the fields of one message.
pub(crate) struct Fields {
    message: &'static str,
    rows: &'static [Row],
}

/// Fields with the same verdict, by number and name.
struct Row {
    fields: &'static [(u32, &'static str)],
    verdict: Handling,
}

#[derive(Clone, Copy)]
enum Handling {
    /// The handler reads the field.
    Served,
    /// Served, and a list of numbers.
    Numbers,
    /// Served, and a message whose fields have verdicts of their own.
    Nested(&'static Fields),
    /// Served if it is 0 or this cluster's id.
    ClusterId,
    /// A number, or a list of numbers. These values are served, and the others are refused for this reason.
    Only(&'static [u64], &'static str),
    /// Ignoring the field gives a correct answer, for this reason. Its content is not checked, so it must not be decoded
    /// into a list.
    Harmless(#[cfg_attr(not(test), allow(dead_code, reason = "it is for the manual"))] &'static str),
    /// A request that sets the field is refused, for this reason.
    Refused(&'static str),
}

/// What the check has found in a request so far, at all levels of nesting.
#[derive(Default)]
struct Seen {
    /// The message and the number of the first unknown field.
    unknown: Option<(&'static str, u32)>,
    numbers_bytes: usize,
}

/// Why a request is not passed to its handler.
#[derive(Debug)]
pub(crate) enum Rejected {
    Malformed(Status),
    Refused(String),
}

impl Fields {
    /// Checks an encoded message, and reports its first unknown field to the node.
    pub(crate) fn check(&self, session: &Session, message: &[u8]) -> Result<(), Rejected> {
        let mut seen = Seen::default();
        let checked = self.walk(message, &|| session.node.map().cluster, &mut seen);
        if let Some((message, number)) = seen.unknown {
            let name = format!("field {number} of {message}");
            session.node.count_unknown(Unknown::Field, &name);
        }
        checked
    }

    /// The table has no cycles, so it bounds the depth of the recursion.
    fn walk(&self, mut message: &[u8], cluster: &dyn Fn() -> u64, seen: &mut Seen) -> Result<(), Rejected> {
        while !message.is_empty() {
            let (number, value) = take_field(&mut message)?;
            let Some((name, verdict)) = self.find(number) else {
                seen.unknown.get_or_insert((self.message, number));
                continue;
            };
            let refused = |why: &str| Err(Rejected::Refused(format!("{why} ({}.{name})", self.message)));
            seen.numbers_bytes += match (verdict, value) {
                (Handling::Numbers | Handling::Only(..), Value::Bytes(list)) => list.len(),
                (Handling::Numbers, Value::Number(_)) => 1,
                _ => 0,
            };
            if seen.numbers_bytes > NUMBERS_BYTES_MAX {
                return refused("the lists of numbers in a request may have at most 1 MiB");
            }
            match (verdict, value) {
                (Handling::Nested(fields), Value::Bytes(inner)) => fields.walk(inner, cluster, seen)?,
                (Handling::ClusterId, Value::Number(id @ 1..)) if id != cluster() => {
                    return refused(&format!("this is cluster {}, not {id}", cluster()));
                }
                (Handling::Only(served, why), Value::Number(value)) if !served.contains(&value) => {
                    return refused(why);
                }
                (Handling::Only(served, why), Value::Bytes(mut list)) => {
                    while !list.is_empty() {
                        if !served.contains(&decode_varint(&mut list).map_err(malformed)?) {
                            return refused(why);
                        }
                    }
                }
                (Handling::Refused(why), Value::Number(1..) | Value::Bytes(_)) => return refused(why),
                // The decoder refuses a served field that has the wrong wire type.
                _ => {}
            }
        }
        Ok(())
    }

    fn find(&self, number: u32) -> Option<(&'static str, Handling)> {
        self.rows.iter().find_map(|row| {
            let (_, name) = row.fields.iter().find(|field| field.0 == number)?;
            Some((*name, row.verdict))
        })
    }

    /// The first key in an encoded message, for the slow log.
    pub(crate) fn first_key<'a>(&self, mut message: &'a [u8]) -> Option<&'a [u8]> {
        while let Ok((number, value)) = take_field(&mut message) {
            let key = match (self.find(number), value) {
                (Some((_, Handling::Nested(fields))), Value::Bytes(inner)) => fields.first_key(inner),
                (Some((name, Handling::Served)), Value::Bytes(key)) if name.contains("key") => Some(key),
                _ => None,
            };
            if key.is_some() {
                return key;
            }
        }
        None
    }
}

/// Checks and decodes a request of a stream, where a refusal can only be a status.
pub(crate) fn decode<M: Checked + Message + Default>(session: &Session, message: Bytes) -> Result<M, Status> {
    M::FIELDS.check(session, &message)?;
    codec::decode(message)
}

/// Reports the first unknown header of a call to the node. No known header is refused.
pub(crate) fn check_headers(session: &Session, headers: &HeaderMap) {
    let is_known = |name: &str| table::HEADERS.iter().any(|(names, _)| names.contains(&name));
    if let Some(name) = headers.keys().find(|name| !is_known(name.as_str())) {
        session
            .node
            .count_unknown(Unknown::Field, &format!("header {name}"));
    }
}

#[derive(Clone, Copy)]
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn take_field<'a>(message: &mut &'a [u8]) -> Result<(u32, Value<'a>), Status> {
    let (number, kind) = decode_key(message).map_err(malformed)?;
    let length = match kind {
        WireType::Varint => return Ok((number, Value::Number(decode_varint(message).map_err(malformed)?))),
        WireType::LengthDelimited => decode_varint(message).map_err(malformed)?,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => {
            return Err(malformed("no request has a protobuf group"));
        }
    };
    let (value, rest) = usize::try_from(length)
        .ok()
        .and_then(|length| message.split_at_checked(length))
        .ok_or_else(|| malformed(format!("field {number} is longer than its message")))?;
    *message = rest;
    Ok((number, Value::Bytes(value)))
}

impl From<Status> for Rejected {
    fn from(status: Status) -> Self {
        Self::Malformed(status)
    }
}

impl From<Rejected> for Status {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Malformed(status) => status,
            Rejected::Refused(why) => Self::invalid_argument(why),
        }
    }
}

impl From<Rejected> for Error {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Malformed(status) => Self::Status(status),
            Rejected::Refused(why) => Self::invalid(why),
        }
    }
}
