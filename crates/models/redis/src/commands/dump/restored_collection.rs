//! Builds a string, list, set, sorted set or hash from the payload of a RESTORE.
//!
//! A short payload can hold millions of elements, which take many times its length in memory. So a large one is read twice,
//! a part at a time: first to check it, and then to write it. A *part* is as many elements as a command may hold in memory,
//! and consists of *pieces*: single elements, or listpacks and the like. `release_reads` tells the write's memory limit
//! that a part was dropped.

use bytes::Bytes;

use super::cursor::{Cursor, Input as _};
use super::payload::BAD_FORMAT;
use super::reader::{Reader, Value, kind_of};
use super::timed_hash::TimedHash;
use crate::collections::{Bulk, End, Hash, List, Members, Set, SortedSet};
use crate::commands::limits::{self, check_field};
use crate::commands::{Done, Failure, Stop};
use crate::keys::Keys;
use crate::layout::{Clock, Kind, Stored, slot_of};

/// The last encoding that Redis 7.0 has.
const OLD_ENCODING_MAX: u8 = 18;

/// Which encodings a payload may have, by its version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encodings {
    /// The RDB encodings of Redis 7.0.
    Old,
    /// Also the encodings of [newer](super::payload::is_newer) versions of Redis.
    Newer,
    /// The encodings of a [hash whose fields have deadlines](TimedHash).
    Timed,
}

/// A payload that has been checked, except for duplicate members.
pub(super) struct Checked {
    payload: Cursor,
    encodings: Encodings,
    /// The value, if it has only one part.
    whole: Option<Value>,
    /// The error for a field that is too long.
    pub(super) fields: Result<(), Failure>,
    /// Whether it is a hash whose fields have all expired.
    pub(super) has_expired: bool,
}

/// Reads a value a part at a time.
struct Parts {
    reader: Reader<Cursor>,
    encoding: u8,
    timed: Option<TimedHash>,
    pieces_left: u64,
}

/// The collection that is being built. Only one of these is used.
#[derive(Default)]
struct Built {
    list: List,
    members: Members,
    timed: Hash,
    sorted: SortedSet,
}

impl Checked {
    /// Reads a type byte and a value. An empty collection counts as corrupt.
    pub(super) fn read(keys: &Keys<'_, '_>, payload: Cursor, encodings: Encodings) -> Result<Self, Stop> {
        let mut parts = Parts::begin(payload.clone(), encodings).ok_or(BAD_FORMAT)?;
        let (mut fields, mut has_expired, mut elements) = (Ok(()), true, 0);
        let whole = loop {
            let (start, is_first) = (keys.txn.mark(), elements == 0);
            let part = parts.next(keys)?;
            elements += part.elements();
            fields = fields.and(check_fields(&part));
            has_expired &= matches!(&part, Value::TimedHash(fields)
                if fields.iter().all(|field| field.has_expired(keys.now_ms())));
            if parts.pieces_left == 0 && is_first {
                break Some(part);
            }
            keys.txn.release_reads(start);
            if parts.pieces_left == 0 {
                break None;
            }
        };
        if elements == 0 {
            return Err(BAD_FORMAT.into());
        }
        Ok(Self {
            payload,
            encodings,
            whole,
            fields,
            has_expired,
        })
    }

    /// Replaces a key's value.
    pub(super) fn put(self, keys: &mut Keys<'_, '_>, key: &Bytes) -> Done {
        let mut built = Built::default();
        keys.txn.set_holds_reads(false);
        if let Some(whole) = self.whole {
            return built.add(keys, key, whole, true);
        }
        let mut parts = Parts::begin(self.payload, self.encodings).ok_or(BAD_FORMAT)?;
        while parts.pieces_left > 0 {
            let start = keys.txn.mark();
            let part = parts.next(keys)?;
            built.add(keys, key, part, parts.pieces_left == 0)?;
            keys.txn.release_reads(start);
        }
        Ok(())
    }
}

impl Parts {
    fn begin(payload: Cursor, encodings: Encodings) -> Option<Self> {
        let mut reader = Reader::new(payload);
        let encoding = reader.from.byte()?;
        let (timed, pieces_left) = match encodings {
            Encodings::Timed => {
                TimedHash::begin(&mut reader, encoding).map(|(hash, pieces)| (Some(hash), pieces))?
            }
            Encodings::Old if encoding > OLD_ENCODING_MAX => return None,
            _ => (None, reader.pieces(encoding)?),
        };
        Some(Self {
            reader,
            encoding,
            timed,
            pieces_left,
        })
    }

    fn next(&mut self, keys: &Keys<'_, '_>) -> Result<Value, Stop> {
        // The number of pieces is untrusted, so nothing is allocated in advance.
        let mut part = match self.timed {
            Some(_) => Value::TimedHash(Vec::new()),
            None => Value::new(kind_of(self.encoding).ok_or(BAD_FORMAT)?),
        };
        let read = self.reader.read_part(keys, |reader| {
            if self.pieces_left > 0 {
                self.pieces_left -= 1;
                match (self.timed, &mut part) {
                    (Some(hash), Value::TimedHash(fields)) => fields.extend(hash.piece(reader)?),
                    (_, part) => reader.piece(self.encoding, part)?,
                }
            }
            Some(self.pieces_left > 0)
        })?;
        if self.reader.has_too_many_strings() {
            return Err(limits::RESTORED_TOO_MANY.into());
        }
        Ok(read.map(|()| part).ok_or(BAD_FORMAT)?)
    }
}

impl Built {
    /// Stores a whole set, sorted set or hash at once in *buckets* (engine rows of many members each), if it qualifies.
    /// Returns an empty value then, and otherwise `whole`.
    fn take_in_buckets(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        mut whole: Value,
    ) -> Result<Value, Stop> {
        let count = match &mut whole {
            Value::Set(all) => {
                Members::set_in_buckets(keys, slot, all)?.map(|members| self.take_members(members))
            }
            Value::Hash(all) => Members::in_buckets(keys, slot, all.iter().cloned())?
                .map(|members| self.take_members(members)),
            Value::SortedSet(all) => SortedSet::in_buckets(keys, slot, all)?.map(|set| {
                self.sorted = set;
                self.sorted.len()
            }),
            _ => None,
        };
        match count {
            None => Ok(whole),
            Some(count) if count == whole.elements() as u64 => Ok(Value::new(whole.kind())),
            // The payload has a member twice.
            Some(_) => Err(BAD_FORMAT.into()),
        }
    }

    fn take_members(&mut self, members: Members) -> u64 {
        self.members = members;
        self.members.len()
    }

    /// Adds a part. With the last one, it replaces the key's value.
    fn add(&mut self, keys: &mut Keys<'_, '_>, key: &Bytes, part: Value, is_last: bool) -> Done {
        let (slot, is_timed, kind) = (slot_of(key), matches!(part, Value::TimedHash(_)), part.kind());
        let part = match is_last && self.members.len() + self.sorted.len() == 0 {
            true => self.take_in_buckets(keys, slot, part)?,
            false => part,
        };
        match part {
            Value::String(payload) => {
                let stored = Stored {
                    deadline_ms: None,
                    clock: Clock::default(),
                    kind: Kind::String,
                    is_chunked: false,
                    payload,
                };
                return keys.put_stored(key, &stored);
            }
            Value::Json(_) | Value::Bloom(_) => unreachable!("the types of modules have other encodings"),
            Value::List(elements) => self.list.push(keys, slot, End::Right, elements)?,
            Value::Set(members) => {
                for member in members {
                    refuse_twice(self.members.insert(keys, slot, &member, Bytes::new())?)?;
                }
            }
            Value::Hash(fields) => {
                for (name, value) in fields {
                    refuse_twice(self.members.insert(keys, slot, &name, value)?)?;
                }
            }
            Value::TimedHash(fields) => {
                for field in fields {
                    self.timed
                        .restore(keys, slot, field)?
                        .then_some(())
                        .ok_or(BAD_FORMAT)?;
                }
            }
            Value::SortedSet(members) => {
                let mut bulk = Bulk::new(&mut self.sorted, slot, members.len());
                for (member, score) in members {
                    refuse_twice(bulk.insert(keys, &member, score)?)?;
                }
                bulk.finish(keys)?;
            }
        }
        if !is_last {
            return Ok(());
        }
        let built = std::mem::take(self);
        match kind {
            Kind::List => keys.put(key, built.list),
            Kind::Set => keys.put(key, Set(built.members)),
            Kind::SortedSet => keys.put(key, built.sorted),
            _ if is_timed => keys.put(key, built.timed),
            _ => keys.put(key, Hash::from(built.members)),
        }
    }
}

fn check_fields(part: &Value) -> Result<(), Failure> {
    match part {
        Value::Hash(fields) => fields
            .iter()
            .try_for_each(|(name, value)| check_field(name, value)),
        Value::TimedHash(fields) => fields
            .iter()
            .try_for_each(|field| check_field(&field.name, &field.value)),
        _ => Ok(()),
    }
}

/// Fails if a member already had a value, which means that the payload has it twice.
fn refuse_twice<T>(before: Option<T>) -> Result<(), Failure> {
    before.map_or(Ok(()), |_| Err(BAD_FORMAT))
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Answer, Op, Run, Token};
    use quorate_storage::engine::{ModelDisk, ModelEngine};

    use super::super::payload::{VERSION, seal};
    use super::*;
    use crate::{Generations, Space, Txn};

    #[test]
    fn only_a_newer_payload_may_have_a_newer_encoding() {
        let set = Cursor(Bytes::from_static(b"\x14\x09\x09\0\0\0\x01\0\x07\x01\xff"));
        assert!(Parts::begin(set.clone(), Encodings::Newer).is_some());
        assert!(Parts::begin(set, Encodings::Old).is_none());
    }

    fn restore(payload: Vec<u8>) -> Option<Token> {
        let payload = seal(payload, VERSION);
        let run = Run {
            keys: Vec::new(),
            commands: vec![vec!["restore".into(), "k".into(), "0".into(), payload.into()]],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        };
        let (engine, mut generations) = (
            ModelEngine::open(&ModelDisk::new()).unwrap(),
            Generations::new(Space(0)),
        );
        match crate::apply(
            &mut Txn::new(&engine),
            Space(0),
            1,
            &mut generations,
            &Op::Run(run.into()),
        ) {
            Ok(Answer::Reply(reply)) => reply.tokens().next(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_value_of_too_many_strings_is_refused() {
        let count = limits::RESTORED_MAX + 1;
        // Empty strings, as a list and in a listpack.
        let list = [&[1, 0x80][..], &(count as u32).to_be_bytes(), &vec![0; count]].concat();
        let length = 7 + 2 * count as u32;
        let head = [
            &[18, 1, 2, 0x80][..],
            &length.to_be_bytes(),
            &length.to_le_bytes(),
            &[255, 255],
        ]
        .concat();
        for payload in [list, [head, [0x80, 1].repeat(count), vec![255]].concat()] {
            let wanted = Bytes::copy_from_slice(limits::RESTORED_TOO_MANY.text());
            assert_eq!(restore(payload), Some(Token::Error(wanted)));
        }
    }
}
