//! Hashes, including deadlines for single fields.
//!
//! A hash without deadlines is stored as its [`Members`]. A hash with deadlines also has a sorted set of
//! those fields, scored by deadline. Each of the two can be small or large independently:
//!
//! ```text
//! 2  next_ms  last_ms  expired_ms  lasting  length of the members  members  sorted set
//! ```
//!
//! Any number of fields can expire at once, but applying a log entry must not take long. So fields expire
//! logically, by raising `expired_ms`, which hides them even if the clock later goes back. Their rows, the
//! *backlog*, are removed a few at a time (T4).
//!
//! Codes such as T4 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::Field;
use quorate_storage::engine::EngineError;

use super::{Collection, Live, Members, SortedSet};
use crate::keys::Keys;
use crate::layout::field_times::NEVER;
use crate::layout::{FieldTimes, Kind, WITH_DEADLINES, malformed};
use crate::txn::Order;

/// The latest possible deadline of a field, as in Redis. A score represents it exactly.
pub(crate) const FIELD_DEADLINE_MS_MAX: u64 = (1 << 46) - 1;

/// Removing a field reads it, so a long field is charged once more for each this many bytes.
const BYTES_PER_FIELD: usize = 4096;

/// A hash. After a change it must be [settled](Self::settle) before it is stored.
#[derive(Default, Debug)]
pub(crate) struct Hash {
    /// `fields` and `deadlines` both include the backlog.
    fields: Members,
    deadlines: SortedSet,
    times: FieldTimes,
    /// Whether `times` must be recomputed, because a deadline that they name may be gone.
    is_unsettled: bool,
}

impl Collection for Hash {
    const KIND: Kind = Kind::Hash;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let Some((times, [fields, deadlines])) = FieldTimes::split(payload) else {
            return Members::decode(payload, slot).map(Self::from);
        };
        Ok(Self {
            fields: Members::decode(&payload.slice_ref(fields), slot)?,
            deadlines: SortedSet::decode(&payload.slice_ref(deadlines), slot)?,
            times,
            is_unsettled: false,
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        if !self.has_deadlines() {
            return self.fields.encode(out);
        }
        let FieldTimes {
            next_ms,
            last_ms,
            expired_ms,
            ..
        } = self.times;
        assert!(
            !self.is_unsettled && expired_ms < next_ms,
            "a hash is stored with exact times, not {:?}",
            self.times
        );
        let mut fields = Vec::new();
        self.fields.encode(&mut fields);
        let head = [next_ms, last_ms, expired_ms, self.lasting(), fields.len() as u64];
        out.push(WITH_DEADLINES);
        out.extend_from_slice(head.map(u64::to_le_bytes).as_flattened());
        out.append(&mut fields);
        self.deadlines.encode(out);
    }

    fn is_empty(&self) -> bool {
        self.fields.len() == 0
    }
}

impl From<Members> for Hash {
    fn from(fields: Members) -> Self {
        Self {
            fields,
            ..Self::default()
        }
    }
}

impl Hash {
    pub(crate) fn has_deadlines(&self) -> bool {
        !self.deadlines.is_empty()
    }

    /// See [`Members::copy`]. The deadlines must not be in an old encoding.
    pub(crate) fn copy(&self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<Self, EngineError> {
        Ok(Self {
            fields: self.fields.copy(keys, slot, false)?,
            deadlines: self.deadlines.copy(keys, slot)?,
            ..*self
        })
    }

    /// Whether it has lost few fields and few deadlines, and has no backlog.
    pub(crate) fn has_few_tombstones(&self) -> bool {
        self.fields.has_few_tombstones()
            && self.deadlines.members().has_few_tombstones()
            && self.times.expired_ms == 0
    }

    /// Does one step of [`Members::convert`] on the fields and on their deadlines.
    pub(crate) fn convert_members(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        self.fields.convert(keys)?;
        self.deadlines.convert_members(keys)
    }

    /// Does one step of [`SortedSet::convert`] on the deadlines.
    pub(crate) fn convert_deadlines(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        self.deadlines.convert(keys)
    }

    fn lasting(&self) -> u64 {
        self.fields.len() - self.deadlines.len()
    }

    /// The fields that have not expired.
    pub(crate) fn live(&self) -> Live<'_> {
        Live::without(&self.fields, &self.deadlines, self.times.expired_ms)
    }

    /// All stored fields, including the backlog.
    pub(crate) fn stored(&self) -> &Members {
        &self.fields
    }

    /// Whether a field with this deadline counts as expired, whatever the time is.
    pub(crate) fn hides(&self, deadline_ms: u64) -> bool {
        deadline_ms <= self.times.expired_ms
    }

    /// The value of a field.
    pub(crate) fn get(&self, keys: &Keys<'_, '_>, field: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.live().hides(keys, field)? {
            return Ok(None);
        }
        self.fields.get(keys, field)
    }

    /// Prefetches fields and their deadlines; see [`Keys::look_ahead`].
    pub(crate) fn look_ahead<'f>(
        &self,
        keys: &Keys<'_, '_>,
        fields: impl IntoIterator<Item = &'f Bytes>,
    ) -> Result<(), EngineError> {
        keys.look_ahead(fields, |field| {
            self.fields
                .get(keys, field)
                .and(self.deadlines.score(keys, field))
        })
    }

    /// The deadline of a field, also of one in the backlog.
    pub(crate) fn deadline_ms(&self, keys: &Keys<'_, '_>, field: &[u8]) -> Result<Option<u64>, EngineError> {
        Ok(self.deadlines.score(keys, field)?.map(|score| score as u64))
    }

    /// The fields that have not expired, with their values and deadlines.
    pub(crate) fn iter<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
    ) -> Box<dyn Iterator<Item = Result<Field, EngineError>> + 'k> {
        Box::new(self.live().iter(keys).map(move |found| {
            let (name, value) = found?;
            let deadline_ms = self.deadline_ms(keys, &name)?;
            Ok(Field {
                name,
                value,
                deadline_ms,
            })
        }))
    }

    /// Sets a field and keeps its deadline. Returns whether the field is new. `slot` is the key's slot.
    pub(crate) fn update(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        field: &Bytes,
        value: Bytes,
    ) -> Result<bool, EngineError> {
        let was_hidden = self.live().hides(keys, field)?;
        if was_hidden {
            self.persist(keys, field)?;
        }
        Ok(self.fields.insert(keys, slot, field, value)?.is_none() || was_hidden)
    }

    /// Like [`Self::update`], but clears the field's deadline.
    pub(crate) fn insert(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        field: &Bytes,
        value: Bytes,
    ) -> Result<bool, EngineError> {
        let is_new = self.update(keys, slot, field, value)?;
        self.persist(keys, field)?;
        Ok(is_new)
    }

    /// Adds a field that was saved or copied, unless its deadline has passed. Returns false if it replaces one.
    pub(crate) fn restore(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        field: Field,
    ) -> Result<bool, EngineError> {
        let deadline_ms = field.deadline_ms;
        if deadline_ms.is_some_and(|at_ms| at_ms <= keys.now_ms() || self.hides(at_ms)) {
            return Ok(true);
        }
        let is_new = self.insert(keys, slot, &field.name, field.value)?;
        if let Some(at_ms) = deadline_ms {
            self.set_deadline(keys, slot, &field.name, at_ms)?;
        }
        Ok(is_new)
    }

    /// Removes a field. Returns its value.
    pub(crate) fn remove(
        &mut self,
        keys: &mut Keys<'_, '_>,
        field: &Bytes,
    ) -> Result<Option<Bytes>, EngineError> {
        if self.live().hides(keys, field)? {
            return Ok(None);
        }
        self.persist(keys, field)?;
        self.fields.remove(keys, field)
    }

    /// Sets the deadline of an existing field. The deadline must not be a [hidden](Self::hides) one.
    pub(crate) fn set_deadline(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        field: &Bytes,
        at_ms: u64,
    ) -> Result<(), EngineError> {
        self.times.next_ms = self.times.next_ms.min(at_ms);
        self.times.last_ms = self.times.last_ms.max(at_ms);
        if let Some(before) = self.deadlines.insert(keys, slot, field, at_ms as f64)? {
            self.note_gone(before as u64);
        }
        Ok(())
    }

    /// Clears the deadline of a field. Returns whether it had one.
    pub(crate) fn persist(&mut self, keys: &mut Keys<'_, '_>, field: &Bytes) -> Result<bool, EngineError> {
        let Some(before_ms) = self.deadline_ms(keys, field)? else {
            return Ok(false);
        };
        self.deadlines.remove(keys, [field])?;
        self.note_gone(before_ms);
        Ok(true)
    }

    fn note_gone(&mut self, deadline_ms: u64) {
        self.is_unsettled |= deadline_ms <= self.times.next_ms || deadline_ms == self.times.last_ms;
    }

    /// The fields that [`Self::expire`] would expire, as many of them as take about `bytes` of memory.
    pub(crate) fn due(
        &self,
        keys: &Keys<'_, '_>,
        until_ms: u64,
        mut bytes: usize,
    ) -> Result<Vec<Bytes>, EngineError> {
        let (from, to, mut fields) = (self.times.next_ms as f64, until_ms as f64, Vec::new());
        for found in self.deadlines.by_score(keys, Order::Ascending, from, to)? {
            let (field, _) = found?;
            bytes = bytes.saturating_sub(size_of_val(&field) + field.len());
            fields.push(field);
            if bytes == 0 {
                break;
            }
        }
        Ok(fields)
    }

    /// Expires the fields whose deadline is `until_ms` or earlier, and removes as much of the backlog as
    /// `budget` allows.
    pub(crate) fn expire(
        &mut self,
        keys: &mut Keys<'_, '_>,
        until_ms: u64,
        budget: &mut usize,
    ) -> Result<(), EngineError> {
        self.times.expired_ms = self.times.expired_ms.max(until_ms);
        let (mut due, mut left) = (Vec::new(), *budget);
        for found in self
            .deadlines
            .by_score(keys, Order::Ascending, 0.0, self.times.expired_ms as f64)?
        {
            if left == 0 {
                break;
            }
            let (field, deadline) = found?;
            left = left.saturating_sub(1 + field.len() / BYTES_PER_FIELD);
            due.push((field, deadline));
        }
        let mut removed = 0;
        while *budget > 0
            && let Some((field, _)) = due.get(removed)
        {
            let value = self
                .fields
                .remove(keys, field)?
                .ok_or_else(|| malformed("deadline without its field"))?;
            *budget = budget.saturating_sub(1 + (field.len() + value.len()) / BYTES_PER_FIELD);
            removed += 1;
        }
        self.deadlines.remove_run(keys, &due[..removed])?;
        self.is_unsettled = true;
        self.settle(keys)
    }

    /// Recomputes `times`. If only a backlog is left, marks it as garbage and empties the hash.
    pub(crate) fn settle(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        if std::mem::take(&mut self.is_unsettled) {
            let FieldTimes {
                next_ms,
                last_ms,
                expired_ms,
                ..
            } = self.times;
            let first = |order, from_ms: u64, to_ms: u64| -> Result<Option<u64>, EngineError> {
                if from_ms > to_ms || self.deadlines.is_empty() {
                    return Ok(None);
                }
                let found = self
                    .deadlines
                    .by_score(keys, order, from_ms as f64, to_ms as f64)?
                    .next();
                Ok(found.transpose()?.map(|(_, score)| score as u64))
            };
            self.times.next_ms = first(
                Order::Ascending,
                next_ms.max(expired_ms.saturating_add(1)),
                last_ms,
            )?
            .unwrap_or(NEVER);
            self.times.last_ms = first(Order::Descending, 1, last_ms)?.unwrap_or(0);
            self.times.expired_ms = first(Order::Descending, 1, expired_ms)?.unwrap_or(0);
        }
        if self.has_deadlines() && self.lasting() == 0 && self.times.next_ms == NEVER {
            for rows in [&self.fields, self.deadlines.members()]
                .into_iter()
                .filter_map(Members::rows)
            {
                keys.mark_garbage(rows.slot(), rows.generation());
            }
            *self = Self::default();
        }
        Ok(())
    }
}
