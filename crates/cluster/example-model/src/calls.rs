//! The registry's requests and answers. To the store each is a key to route by, and some bytes.

use bytes::{Buf, Bytes};
use quorate_proto::{Call, ForwardBody, Op, OpaqueCall, Query};
use quorate_request::Address;

use crate::KEY_SPACE;

const PUT: u8 = 1;
const EXPIRE: u8 = 2;
const GET: u8 = 3;

/// A key's value. This is its row, and the answer of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The revision of the write that has set it; never 0.
    pub revision: u64,
    /// The time from which it may be removed; `u64::MAX` if it stays.
    pub deadline_ms: u64,
    /// The client's bytes.
    pub value: Bytes,
}

impl Entry {
    pub(crate) fn encode(&self) -> Bytes {
        [
            &self.revision.to_be_bytes()[..],
            &self.deadline_ms.to_be_bytes(),
            &self.value,
        ]
        .concat()
        .into()
    }

    /// Reads the bytes of an answer.
    #[must_use]
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let (revision, deadline_ms) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
        Some(Self {
            revision,
            deadline_ms,
            value: bytes,
        })
    }
}

/// A decoded request.
pub(crate) enum RegistryCall<'a> {
    Put {
        key: &'a Bytes,
        ttl_ms: u64,
        value: Bytes,
    },
    /// Removes expired keys of the shard. Answers the earliest deadline that is left.
    Expire,
    /// Waits while the key has the revision `unless`. A missing key has 0.
    Get { key: &'a Bytes, unless: u64 },
}

impl<'a> RegistryCall<'a> {
    /// Any peer can send any bytes, so a model must expect `None`.
    pub(crate) fn decode(call: Call<'a>) -> Option<Self> {
        let Call::Opaque(call) = call else { return None };
        let (key, mut data) = (call.at.key()?, call.data.clone());
        let number = data.try_get_u64().ok()?;
        match call.kind {
            PUT => Some(Self::Put {
                key,
                ttl_ms: number,
                value: data,
            }),
            EXPIRE => Some(Self::Expire),
            GET => Some(Self::Get { key, unless: number }),
            _ => None,
        }
    }
}

fn call(kind: u8, at: Address, number: u64, rest: &[u8]) -> Box<OpaqueCall> {
    let data = [&number.to_be_bytes(), rest].concat().into();
    Box::new(OpaqueCall {
        at,
        kind,
        frees_space: kind == EXPIRE,
        is_urgent: false,
        data,
    })
}

/// Sets a key. With `ttl_ms` it is removed soon after that time.
#[must_use]
pub fn put(key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> ForwardBody {
    let at = Address::from_key(KEY_SPACE, key);
    ForwardBody::Write(Op::Opaque(call(PUT, at, ttl_ms.unwrap_or(u64::MAX), value)))
}

/// Reads a key.
#[must_use]
pub fn get(key: &[u8]) -> ForwardBody {
    watch(key, u64::MAX)
}

/// Reads a key, but not at once if it has this revision. The answer may still have it, and then the client asks again.
#[must_use]
pub fn watch(key: &[u8], revision: u64) -> ForwardBody {
    let at = Address::from_key(KEY_SPACE, key);
    ForwardBody::Read(Query::Opaque(call(GET, at, revision, &[])))
}

pub(crate) fn expire(shard_start: Address) -> ForwardBody {
    ForwardBody::Write(Op::Opaque(call(EXPIRE, shard_start, 0, &[])))
}
