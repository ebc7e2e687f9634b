//! The values of the rows of transactional keys.

use bytes::{Buf, BufMut, Bytes};
use quorate_model_common::layout::malformed;
use quorate_proto::ordered::{LockInfo, LockKind, LockOptions};
use quorate_storage::engine::EngineError;

/// Longer values get a row of their own, so that they are written once.
pub(crate) const SHORT_VALUE_BYTES_MAX: usize = 255;

/// Begins a lock that has options. Any other lock begins with its kind, which is lower.
const WITH_OPTIONS: u8 = 4;

/// A key's lock, newest version and the bounds of its history. Most calls need no other row.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Head {
    pub(crate) lock: Option<Lock>,
    /// The newest version.
    pub(crate) version: Option<Version>,
    /// The commit timestamp of the oldest version, if there are several. Scans of versions stop there, so that they do
    /// not wade through the engine's tombstones of collected rows.
    pub(crate) oldest_commit_ts: Option<u64>,
    pub(crate) marks: Option<Marks>,
}

/// A transaction's lock on a key, with the value that it will commit. See [`LockInfo`] for the fields.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Lock {
    pub(crate) options: LockOptions,
    pub(crate) kind: LockKind,
    pub(crate) start_ts: u64,
    pub(crate) ttl_ms: u64,
    pub(crate) for_update_ts: u64,
    pub(crate) primary: Bytes,
    pub(crate) value: Value,
}

/// A put or a delete that was committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Version {
    pub(crate) start_ts: u64,
    pub(crate) commit_ts: u64,
    pub(crate) value: Value,
}

/// The value of a lock or a version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Value {
    None,
    Short(Bytes),
    /// Stored in its own row, in the `Value` family.
    Long,
}

/// The outcome of a transaction at a key: committed or rolled back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ending {
    pub(crate) start_ts: u64,
    /// The commit timestamp, or `start_ts` if the transaction was rolled back.
    pub(crate) ts: u64,
}

/// The bounds of a key's marks, which let most calls skip looking for one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Marks {
    pub(crate) oldest_start_ts: u64,
    pub(crate) newest: Ending,
}

impl Head {
    pub(crate) fn has_value(&self) -> bool {
        self.version
            .as_ref()
            .is_some_and(|version| version.value != Value::None)
    }
}

impl Lock {
    pub(crate) fn info(&self, key: &Bytes) -> LockInfo {
        LockInfo {
            key: key.clone(),
            primary: self.primary.clone(),
            start_ts: self.start_ts,
            // Clients interpret a TTL of 0 as a transaction that has ended.
            ttl_ms: self.ttl_ms.max(1),
            for_update_ts: self.for_update_ts,
            options: self.options,
            kind: self.kind,
        }
    }

    /// Whether committing this lock creates a version.
    pub(crate) fn changes_value(&self) -> bool {
        matches!(self.kind, LockKind::Put | LockKind::Delete)
    }
}

impl Version {
    /// Whether this is a delete that was committed before `ts`. Once the older versions are gone, it can be dropped
    /// without changing any read from `ts` on.
    pub(crate) fn is_delete_before(&self, ts: u64) -> bool {
        self.value == Value::None && self.commit_ts < ts
    }

    pub(crate) fn ending(&self) -> Ending {
        Ending {
            start_ts: self.start_ts,
            ts: self.commit_ts,
        }
    }
}

impl Ending {
    /// The commit timestamp; `None` if the transaction was rolled back.
    pub(crate) fn commit_ts(self) -> Option<u64> {
        (self.ts > self.start_ts).then_some(self.ts)
    }
}

/// A row value, or a part of one, with its binary encoding.
pub(crate) trait Record: Sized {
    fn put(&self, out: &mut Vec<u8>);

    fn take(from: &mut Bytes) -> Option<Self>;

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(2 * size_of::<Self>());
        self.put(&mut out);
        out
    }

    fn decode(mut row: Bytes) -> Result<Self, EngineError> {
        let record = Self::take(&mut row).filter(|_| row.is_empty());
        record.ok_or_else(|| malformed("row of a transactional key"))
    }
}

macro_rules! fields_in_order {
    ($($type:ident: $($field:ident),+;)+) => {$(
        impl Record for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(Record::put(&self.$field, out);)+
            }

            fn take(from: &mut Bytes) -> Option<Self> {
                Some(Self { $($field: Record::take(from)?),+ })
            }
        }
    )+};
}

fields_in_order! {
    Head: lock, version, oldest_commit_ts, marks;
    Lock: options, kind, start_ts, ttl_ms, for_update_ts, primary, value;
    Version: start_ts, commit_ts, value;
    Ending: start_ts, ts;
    Marks: oldest_start_ts, newest;
}

impl Record for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(*self);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        from.try_get_u64_le().ok()
    }
}

const _: () = assert!(quorate_proto::ordered::KEY_BYTES_MAX <= u16::MAX as usize);

/// A key, or a short value.
impl Record for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u16_le(self.len() as u16);
        out.put_slice(self);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let length = usize::from(from.try_get_u16_le().ok()?);
        (length <= from.len()).then(|| from.split_to(length))
    }
}

impl<T: Record> Record for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_some()));
        if let Some(record) = self {
            record.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        match from.try_get_u8().ok()? {
            0 => Some(None),
            1 => T::take(from).map(Some),
            _ => None,
        }
    }
}

impl Record for Value {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::None => out.push(0),
            Self::Short(value) => {
                out.push(1);
                value.put(out);
            }
            Self::Long => out.push(2),
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        match from.try_get_u8().ok()? {
            0 => Some(Self::None),
            1 => Record::take(from).map(Self::Short),
            2 => Some(Self::Long),
            _ => None,
        }
    }
}

/// Default options take no bytes, as in the locks of releases that had none.
impl Record for LockOptions {
    fn put(&self, out: &mut Vec<u8>) {
        if *self != Self::default() {
            out.push(WITH_OPTIONS);
            self.min_commit_ts.put(out);
            self.txn_size.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        if from.first() != Some(&WITH_OPTIONS) {
            return Some(Self::default());
        }
        from.advance(1);
        Some(Self {
            min_commit_ts: Record::take(from)?,
            txn_size: Record::take(from)?,
        })
    }
}

impl Record for LockKind {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Put => 0,
            Self::Delete => 1,
            Self::Lock => 2,
            Self::Pessimistic => 3,
        });
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let tag = usize::from(from.try_get_u8().ok()?);
        [Self::Put, Self::Delete, Self::Lock, Self::Pessimistic]
            .get(tag)
            .copied()
    }
}
