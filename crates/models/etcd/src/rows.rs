//! The rows of a key space. The key of each is the shard's prefix, a zero, the key space's name, a family, and the rest:
//!
//! | family | rest of the key | value |
//! | --- | --- | --- |
//! | 0, state | | `State` |
//! | 0, state | 0 | `Marks`, under a retention by age |
//! | 1, head | key | the [`Record`] of its newest version |
//! | 2, version | terminated key, inverted [`EventId`] | its [`Record`], then the value |
//! | 3, event | [`EventId`] | [`Change`] |
//! | 4, lease | id | `Lease` |
//! | 5, attachment | lease id, key | |
//!
//! A value is stored once, in its version. Counting keys and comparing revisions read only heads, which are small.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use quorate_model_common::Txn;
use quorate_model_common::layout::{HEADER_BYTES, malformed};
use quorate_proto::limits;
use quorate_storage::engine::{EngineError, Pairs, View, put_terminated, split_terminated};

use crate::keys::Keys;
use crate::messages::etcd::KeyValue;
use crate::messages::inner::{Lease, Mark, Marks, State};

const STATE: u8 = 0;
const HEAD: u8 = 1;
const VERSION: u8 = 2;
const EVENT: u8 = 3;
const LEASE: u8 = 4;
const ATTACHMENT: u8 = 5;
const FAMILIES: u8 = 6;

/// A change's place in the history: its revision, and how many changes of that revision came before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct EventId {
    pub(crate) revision: i64,
    pub(crate) position: u32,
}

impl EventId {
    pub(crate) const BYTES: usize = 12;

    pub(crate) fn first_of(revision: i64) -> Self {
        Self {
            revision,
            position: 0,
        }
    }

    /// The inverse of [`Self::bytes`].
    pub(crate) fn take(bytes: &mut impl Buf) -> Option<Self> {
        Some(Self {
            revision: bytes.try_get_i64().ok()?,
            position: bytes.try_get_u32().ok()?,
        })
    }

    pub(crate) fn bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.revision.max(0).to_be_bytes());
        bytes[8..].copy_from_slice(&self.position.to_be_bytes());
        bytes
    }
}

/// A version of a key, without its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Record {
    /// The change that has made it.
    pub(crate) id: EventId,
    pub(crate) create_revision: i64,
    /// 0 for a tombstone, which a delete leaves.
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value_bytes: u32,
}

impl Record {
    pub(crate) fn is_live(&self) -> bool {
        self.version > 0
    }

    pub(crate) fn pair(&self, key: Bytes, value: Bytes) -> KeyValue {
        KeyValue {
            key,
            create_revision: self.create_revision,
            mod_revision: self.id.revision,
            version: self.version,
            value,
            lease: self.lease,
        }
    }

    fn encode(&self, rest: &[u8]) -> Vec<u8> {
        let Self {
            id,
            create_revision,
            version,
            lease,
            value_bytes,
        } = *self;
        numbers(
            [
                id.revision,
                id.position.into(),
                create_revision,
                version,
                lease,
                value_bytes.into(),
            ],
            rest,
        )
    }

    fn take(bytes: &mut Bytes) -> Result<Self, EngineError> {
        let [revision, position, create_revision, version, lease, value_bytes] = take_numbers(bytes)?;
        Ok(Self {
            id: EventId {
                revision,
                position: position as u32,
            },
            create_revision,
            version,
            lease,
            value_bytes: value_bytes as u32,
        })
    }
}

/// An event's row. It has all that is needed to remove the version that it replaces.
pub(crate) struct Change {
    pub(crate) key: Bytes,
    pub(crate) is_delete: bool,
    /// The replaced version and the size of its value; `None` if the key did not exist.
    pub(crate) replaced: Option<(EventId, u32)>,
}

impl Change {
    /// The size of the versions that go with this event: the replaced one, and the tombstone of a delete.
    pub(crate) fn garbage_bytes(&self, state: &State) -> u64 {
        let key_bytes = self.key.len() as u64;
        let replaced = self.replaced.map_or(0, |(id, value_bytes)| {
            key_bytes + u64::from(value_bytes) + state.overhead_at(id.revision)
        });
        replaced + u64::from(self.is_delete) * key_bytes
    }

    fn encode(&self) -> Vec<u8> {
        let (id, bytes) = self.replaced.unwrap_or_default();
        numbers(
            [
                self.is_delete.into(),
                id.revision,
                id.position.into(),
                bytes.into(),
            ],
            &self.key,
        )
    }

    fn decode(mut row: Bytes) -> Result<Self, EngineError> {
        let [is_delete, revision, position, bytes] = take_numbers(&mut row)?;
        let position = position as u32;
        Ok(Self {
            key: row,
            is_delete: is_delete != 0,
            replaced: (revision > 0).then_some((EventId { revision, position }, bytes as u32)),
        })
    }
}

/// Varints, followed by other bytes.
fn numbers<const N: usize>(numbers: [i64; N], rest: &[u8]) -> Vec<u8> {
    let numbers = numbers.map(i64::cast_unsigned);
    let length: usize = numbers.into_iter().map(prost::encoding::encoded_len_varint).sum();
    let mut out = Vec::with_capacity(length + rest.len());
    numbers
        .into_iter()
        .for_each(|number| encode_varint(number, &mut out));
    out.extend_from_slice(rest);
    out
}

fn take_numbers<const N: usize>(bytes: &mut Bytes) -> Result<[i64; N], EngineError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = decode_varint(bytes)
            .map_err(|_| malformed("row of an etcd key"))?
            .cast_signed();
    }
    Ok(numbers)
}

/// The name of the key space that a row belongs to; `None` if it is not a row of this model.
#[must_use]
pub fn name_of_row(row: &[u8]) -> Option<Vec<u8>> {
    let (name, rest) = split_terminated(row.get(HEADER_BYTES..)?.strip_prefix(&[0])?)?;
    (*rest.first()? < FAMILIES).then_some(name)
}

/// Shortens a client's key so that the engine takes it. It compares with every stored key as before.
fn bounded(key: &[u8]) -> &[u8] {
    &key[..key.len().min(limits::current().ordered_key + 1)]
}

/// Where the rows of one key space are.
#[derive(Debug)]
pub struct Rows {
    prefix: Vec<u8>,
    name: Vec<u8>,
}

impl Rows {
    /// The key space with this name, in a shard with this prefix.
    #[must_use]
    pub fn new(mut prefix: Vec<u8>, name: &[u8]) -> Self {
        prefix.put_u8(0);
        put_terminated(&mut prefix, name);
        Self {
            prefix,
            name: name.to_vec(),
        }
    }

    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// The range of the engine with the key spaces whose names are in `[start, end)`. An empty `end` is open.
    #[must_use]
    pub fn of_names(prefix: &[u8], start: &[u8], end: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let first = |name| Self::new(prefix.to_vec(), name).prefix;
        (
            first(start),
            if end.is_empty() {
                [prefix, &[1]].concat()
            } else {
                first(end)
            },
        )
    }

    fn row(&self, family: u8, rest: &[u8]) -> Vec<u8> {
        [&self.prefix[..], &[family], rest].concat()
    }

    /// The part of a row's key after its family and `skipped` more bytes.
    fn rest(&self, row: &Bytes, skipped: usize) -> Bytes {
        row.slice((self.prefix.len() + 1 + skipped).min(row.len())..)
    }

    /// All rows but the state and the marks, from a cursor on. Each comes with the cursor that it has itself.
    pub(crate) fn all<'a>(
        &'a self,
        view: &'a dyn View,
        cursor: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'a> {
        let start = [&self.prefix[..], cursor.max(&[HEAD])].concat();
        let rows = scan(view, &start, &self.row(FAMILIES, &[]), false);
        rows.map(|pair| pair.map(|(row, _)| (row.slice(self.prefix.len()..), row)))
    }

    /// `None` if the key space does not exist. The default one exists without a row.
    ///
    /// # Errors
    /// If the engine cannot be read, or the row is damaged.
    pub fn state(&self, view: &dyn View) -> Result<Option<State>, EngineError> {
        match view.get(&self.row(STATE, &[]))? {
            Some(bytes) => State::decode(bytes)
                .map(Some)
                .map_err(|_| malformed("state of an etcd key space")),
            None => Ok(self.name.is_empty().then(|| State::new(0, 0))),
        }
    }

    pub(crate) fn delete_state(&self, txn: &mut Txn<'_>) {
        txn.delete(self.row(STATE, &[]));
    }

    pub(crate) fn put_state(&self, txn: &mut Txn<'_>, state: &State) {
        txn.put(self.row(STATE, &[]), state.encode_to_vec());
    }

    pub(crate) fn marks(&self, view: &dyn View) -> Result<Vec<Mark>, EngineError> {
        let row = view.get(&self.row(STATE, &[0]))?.unwrap_or_default();
        let marks = Marks::decode(row).map_err(|_| malformed("marks of an etcd key space"))?;
        Ok(marks.marks)
    }

    /// Without marks there is no row.
    pub(crate) fn put_marks(&self, txn: &mut Txn<'_>, marks: Vec<Mark>) {
        let value = (!marks.is_empty()).then(|| Marks { marks }.encode_to_vec().into());
        txn.change(self.row(STATE, &[0]).into(), value);
    }
}

fn scan<'a>(view: &'a dyn View, start: &[u8], end: &[u8], is_descending: bool) -> Pairs<'a> {
    match (start < end, is_descending) {
        (false, _) => Box::new(std::iter::empty()),
        (true, false) => view.scan(start, end),
        (true, true) => view.scan_reverse(start, end),
    }
}

/// Heads and versions.
impl Rows {
    pub(crate) fn head(&self, view: &dyn View, key: &[u8]) -> Result<Option<Record>, EngineError> {
        let row = view.get(&self.row(HEAD, bounded(key)))?;
        row.map(|mut row| Record::take(&mut row)).transpose()
    }

    /// The keys that have a head, tombstones included.
    pub(crate) fn heads<'a>(
        &'a self,
        view: &'a dyn View,
        keys: Keys<'_>,
        is_descending: bool,
    ) -> impl Iterator<Item = Result<(Bytes, Record), EngineError>> + use<'a> {
        let row = |key| self.row(HEAD, bounded(key));
        let rows: Pairs<'a> = match keys {
            // A point lookup uses the engine's Bloom filters.
            Keys::One(key) => {
                let row = row(key);
                let found = view.get(&row).transpose();
                Box::new(found.map(|value| Ok((row.into(), value?))).into_iter())
            }
            Keys::From(start) => scan(view, &row(start), &self.row(HEAD + 1, &[]), is_descending),
            Keys::Between(start, end) => scan(view, &row(start), &row(end), is_descending),
        };
        rows.map(|pair| pair.and_then(|(row, mut head)| Ok((self.rest(&row, 0), Record::take(&mut head)?))))
    }

    /// Newer versions of a key sort first.
    fn version_row(&self, key: &[u8], id: EventId) -> Vec<u8> {
        let mut row = Vec::with_capacity(self.prefix.len() + key.len() + 3 + EventId::BYTES);
        row.extend_from_slice(&self.prefix);
        row.put_u8(VERSION);
        put_terminated(&mut row, key);
        row.extend(id.bytes().map(|byte| !byte));
        row
    }

    /// A version that a head or an event names, with its value.
    pub(crate) fn version(&self, view: &dyn View, key: &Bytes, id: EventId) -> Result<KeyValue, EngineError> {
        let row = view.get(&self.version_row(key, id))?;
        let mut row = row.ok_or_else(|| malformed("etcd key without its version"))?;
        Ok(Record::take(&mut row)?.pair(key.clone(), row))
    }

    /// The version that a key had at a revision, unless it did not exist then.
    pub(crate) fn record_at(
        &self,
        view: &dyn View,
        key: &[u8],
        revision: i64,
    ) -> Result<Option<Record>, EngineError> {
        let newest = EventId {
            revision,
            position: u32::MAX,
        };
        let (start, end) = (
            self.version_row(key, newest),
            self.version_row(key, EventId::default()),
        );
        let row = scan(view, &start, &end, false).next().transpose()?;
        let record = row.map(|(_, mut row)| Record::take(&mut row)).transpose()?;
        Ok(record.filter(Record::is_live))
    }

    /// The versions of a key from `start` on, the newest first.
    pub(crate) fn records_since<'a>(
        &self,
        view: &'a dyn View,
        key: &[u8],
        start: EventId,
    ) -> impl Iterator<Item = Result<Record, EngineError>> + use<'a> {
        let newest = EventId::first_of(i64::MAX);
        let end = [&self.version_row(key, start)[..], &[0]].concat();
        scan(view, &self.version_row(key, newest), &end, false).map(|pair| Record::take(&mut pair?.1))
    }

    /// Stores a version, and makes it the key's head.
    pub(crate) fn put_version(&self, txn: &mut Txn<'_>, key: &[u8], record: &Record, value: &[u8]) {
        txn.put(self.version_row(key, record.id), record.encode(value));
        txn.put(self.row(HEAD, key), record.encode(&[]));
    }

    pub(crate) fn delete_version(&self, txn: &mut Txn<'_>, key: &[u8], id: EventId) {
        txn.delete(self.version_row(key, id));
    }

    pub(crate) fn delete_head(&self, txn: &mut Txn<'_>, key: &[u8]) {
        txn.delete(self.row(HEAD, key));
    }
}

/// Events.
impl Rows {
    /// The events of `[start, end)`.
    pub(crate) fn events<'a>(
        &'a self,
        view: &'a dyn View,
        start: EventId,
        end: EventId,
    ) -> impl Iterator<Item = Result<(EventId, Change), EngineError>> + use<'a> {
        let rows = scan(
            view,
            &self.row(EVENT, &start.bytes()),
            &self.row(EVENT, &end.bytes()),
            false,
        );
        rows.map(|pair| {
            let (row, change) = pair?;
            let id =
                EventId::take(&mut self.rest(&row, 0)).ok_or_else(|| malformed("key of an etcd event"))?;
            Ok((id, Change::decode(change)?))
        })
    }

    /// `None` for a version that was restored or imported without its event.
    pub(crate) fn event(&self, view: &dyn View, id: EventId) -> Result<Option<Change>, EngineError> {
        view.get(&self.row(EVENT, &id.bytes()))?
            .map(Change::decode)
            .transpose()
    }

    pub(crate) fn put_event(&self, txn: &mut Txn<'_>, id: EventId, change: &Change) {
        txn.put(self.row(EVENT, &id.bytes()), change.encode());
    }

    pub(crate) fn delete_event(&self, txn: &mut Txn<'_>, id: EventId) {
        txn.delete(self.row(EVENT, &id.bytes()));
    }
}

fn decode_lease(row: Bytes) -> Result<Lease, EngineError> {
    Lease::decode(row).map_err(|_| malformed("etcd lease"))
}

/// Leases, and the keys that are attached to them.
impl Rows {
    pub(crate) fn lease(&self, view: &dyn View, id: i64) -> Result<Option<Lease>, EngineError> {
        view.get(&self.row(LEASE, &id.to_be_bytes()))?
            .map(decode_lease)
            .transpose()
    }

    /// The leases in the order of their ids, taken as unsigned numbers.
    pub(crate) fn leases<'a>(
        &self,
        view: &'a dyn View,
        from_id: u64,
    ) -> impl Iterator<Item = Result<Lease, EngineError>> + use<'a> {
        let rows = view.scan(
            &self.row(LEASE, &from_id.to_be_bytes()),
            &self.row(LEASE + 1, &[]),
        );
        rows.map(|pair| decode_lease(pair?.1))
    }

    pub(crate) fn put_lease(&self, txn: &mut Txn<'_>, lease: &Lease) {
        txn.put(self.row(LEASE, &lease.id.to_be_bytes()), lease.encode_to_vec());
    }

    pub(crate) fn delete_lease(&self, txn: &mut Txn<'_>, id: i64) {
        txn.delete(self.row(LEASE, &id.to_be_bytes()));
    }

    /// The keys of a lease, in ascending order.
    pub(crate) fn attached<'a>(
        &'a self,
        view: &'a dyn View,
        lease: i64,
    ) -> impl Iterator<Item = Result<Bytes, EngineError>> + use<'a> {
        self.attached_from(view, lease, b"")
    }

    /// Like [`Self::attached`], from the key `first` on.
    pub(crate) fn attached_from<'a>(
        &'a self,
        view: &'a dyn View,
        lease: i64,
        first: &[u8],
    ) -> impl Iterator<Item = Result<Bytes, EngineError>> + use<'a> {
        let end = match lease.cast_unsigned().checked_add(1) {
            Some(next) => self.row(ATTACHMENT, &next.to_be_bytes()),
            None => self.row(ATTACHMENT + 1, &[]),
        };
        let rows = view.scan(
            &self.row(ATTACHMENT, &[&lease.to_be_bytes(), first].concat()),
            &end,
        );
        rows.map(|pair| Ok(self.rest(&pair?.0, size_of::<i64>())))
    }

    /// The first lease from this id on that has a key.
    pub(crate) fn next_attached_lease(
        &self,
        view: &dyn View,
        from_id: u64,
    ) -> Result<Option<i64>, EngineError> {
        let mut rows = view.scan(
            &self.row(ATTACHMENT, &from_id.to_be_bytes()),
            &self.row(ATTACHMENT + 1, &[]),
        );
        let id = |(row, _)| {
            self.rest(&row, 0)
                .try_get_i64()
                .map_err(|_| malformed("key of an etcd lease"))
        };
        rows.next().map(|pair| pair.and_then(id)).transpose()
    }

    /// Moves a key from one lease to another. 0 stands for none.
    pub(crate) fn reattach(&self, txn: &mut Txn<'_>, key: &[u8], from: i64, to: i64) {
        for (lease, value) in [(from, None), (to, Some(Bytes::new()))] {
            if lease != 0 && from != to {
                let row = self.row(ATTACHMENT, &[&lease.to_be_bytes(), key].concat());
                txn.change(row.into(), value);
            }
        }
    }
}
