//! Makes the Redis commands with which an import, export or restore writes a value: one SET or RESTORE for a whole
//! value, and commands such as RPUSH for each *part* of a large one. A *deadline* is an expiry time, and a `TimedHash`
//! is a hash whose fields may have deadlines.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::Kind;
use quorate_model_redis::commands::dump::{self, Value, timed_hash};
use quorate_proto::Field;

use crate::bloom;
use crate::stream::{self, Piece};

/// The version of Redis's format that is written here. Redis reads it from 5.0 on.
pub(crate) const RDB_VERSION: u16 = 9;

/// A value, or a part of one, that can be turned into commands.
pub(crate) trait Content {
    fn kind(&self) -> Kind;

    /// The RDB type byte with which it is written.
    fn encoding(&self) -> u8 {
        dump::encoding_of(self.kind())
    }

    /// The single command that sets `key` to this value.
    fn whole(&self, key: Bytes, deadline_ms: Option<i64>, replaces: bool) -> Vec<Bytes>;

    /// The commands that add this part to `key`.
    fn add(&self, key: &Bytes) -> Vec<Vec<Bytes>>;
}

impl Content for Value {
    fn kind(&self) -> Kind {
        Value::kind(self)
    }

    fn encoding(&self) -> u8 {
        match self {
            Value::TimedHash(_) => timed_hash::TABLE,
            _ => dump::encoding_of(self.kind()),
        }
    }

    fn whole(&self, key: Bytes, deadline_ms: Option<i64>, replaces: bool) -> Vec<Bytes> {
        whole(key, self, deadline_ms, replaces)
    }

    fn add(&self, key: &Bytes) -> Vec<Vec<Bytes>> {
        let mut commands = add(key, self);
        if let Value::TimedHash(fields) = self {
            commands.extend(expire_fields(key, fields));
        }
        commands
    }
}

impl Content for Vec<Piece> {
    fn kind(&self) -> Kind {
        Kind::Stream
    }

    fn whole(&self, key: Bytes, deadline_ms: Option<i64>, replaces: bool) -> Vec<Bytes> {
        restore(key, stream::payload(self), deadline_ms, replaces)
    }

    fn add(&self, key: &Bytes) -> Vec<Vec<Bytes>> {
        self.iter().flat_map(|piece| piece.commands(key)).collect()
    }
}

fn whole(key: Bytes, value: &Value, deadline_ms: Option<i64>, replaces: bool) -> Vec<Bytes> {
    if let Value::String(string) = value {
        let mut words = vec!["SET".into(), key, string.clone()];
        words.extend((!replaces).then_some("NX".into()));
        if let Some(at_ms) = deadline_ms {
            words.extend(["PXAT".into(), at_ms.to_string().into()]);
        }
        return words;
    }
    let (mut payload, mut version) = (vec![value.encoding()], RDB_VERSION);
    if let Value::TimedHash(_) = value {
        payload.extend(timed_hash::HEAD);
        version = timed_hash::VERSION;
    }
    match value {
        Value::Bloom(chunks) => dump::module::put_filter(&mut payload, chunks)
            .expect("`bloom::parts` has checked a filter of one part"),
        Value::Json(_) => dump::put_elements(&mut payload, value),
        _ => {
            dump::put_length(&mut payload, value.elements() as u64);
            dump::put_elements(&mut payload, value);
        }
    }
    restore(key, dump::seal(payload, version), deadline_ms, replaces)
}

fn restore(key: Bytes, payload: Vec<u8>, deadline_ms: Option<i64>, replaces: bool) -> Vec<Bytes> {
    let deadline = Bytes::from(deadline_ms.unwrap_or_default().to_string());
    let mut words = vec!["RESTORE".into(), key, deadline, payload.into(), "ABSTTL".into()];
    words.extend(replaces.then_some("REPLACE".into()));
    words
}

/// The commands that add these elements to a key, or set it to this string or document. None if there are no elements.
fn add(key: &Bytes, value: &Value) -> Vec<Vec<Bytes>> {
    let (name, rest) = match value {
        Value::String(string) => ("SET", vec![string.clone()]),
        Value::Json(text) => ("JSON.SET", vec!["$".into(), text.clone()]),
        Value::Bloom(chunks) => {
            return chunks
                .iter()
                .map(|chunk| bloom::load(key, chunk.clone()))
                .collect();
        }
        Value::List(elements) => ("RPUSH", elements.clone()),
        Value::Set(members) => ("SADD", members.clone()),
        Value::Hash(fields) => ("HSET", fields.iter().cloned().flat_map(<[_; 2]>::from).collect()),
        Value::TimedHash(fields) => (
            "HSET",
            fields
                .iter()
                .flat_map(|field| [field.name.clone(), field.value.clone()])
                .collect(),
        ),
        Value::SortedSet(members) => {
            // `{:?}` gives the shortest text that parses back to the same number, with an exponent where that is
            // shorter.
            let pair = |(member, score): &(Bytes, f64)| [format!("{score:?}").into(), member.clone()];
            ("ZADD", members.iter().flat_map(pair).collect())
        }
    };
    Vec::from_iter((!rest.is_empty()).then(|| [name.into(), key.clone()].into_iter().chain(rest).collect()))
}

pub(crate) fn expire(key: &Bytes, deadline_ms: i64) -> Vec<Bytes> {
    vec!["PEXPIREAT".into(), key.clone(), deadline_ms.to_string().into()]
}

/// One command for each deadline that some of these fields have.
fn expire_fields(key: &Bytes, fields: &[Field]) -> impl Iterator<Item = Vec<Bytes>> {
    let mut by_deadline: BTreeMap<u64, Vec<Bytes>> = BTreeMap::new();
    for field in fields {
        if let Some(at_ms) = field.deadline_ms {
            by_deadline.entry(at_ms).or_default().push(field.name.clone());
        }
    }
    by_deadline.into_iter().map(move |(at_ms, names)| {
        let (at_ms, count) = (at_ms.to_string().into(), names.len().to_string().into());
        [
            vec!["HPEXPIREAT".into(), key.clone(), at_ms, "FIELDS".into(), count],
            names,
        ]
        .concat()
    })
}
