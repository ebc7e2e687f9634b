//! Applies SET and its variants, APPEND, SETRANGE and MSETNX. A key's *deadline* is its expiry time, and `at` is its
//! key in the storage engine.

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Expiry, SetCondition, SetExpiry};
use quorate_storage::engine::EngineError;

use super::{WRONG_TYPE, bulk_or_nil};
use crate::keys::{Class, Edit, Keys};
use crate::layout::{EncodingLevel, Kind, Stored, WHOLE_BYTES_MAX, fits_value};

const TOO_LONG: Answer = Answer::Error(CommandError::TooLong);

impl Keys<'_, '_> {
    /// The fast path for an unconditional SET: a blind write, which does not read the old value. It leaves any old
    /// entry in the expiry index for garbage collection to remove. If the shard may have large keys, it must read the
    /// old value after all, to discard its elements.
    ///
    /// `value` is a slice of `within`, so that a long value can share that buffer.
    #[inline(always)]
    pub(crate) fn set_unread(
        &mut self,
        key: &[u8],
        (value, within): (&[u8], &Bytes),
        expiry: Option<Expiry>,
    ) -> Result<Answer, EngineError> {
        let is_long = !fits_value(value.len() as u64)
            || value.len() > WHOLE_BYTES_MAX && self.creates(EncodingLevel::Indexed)?;
        if is_long || self.generations.any(self.txn)? {
            let expiry = expiry.map_or(SetExpiry::Clear, SetExpiry::Set);
            return self.set(key, &within.slice_ref(value), expiry, SetCondition::Always);
        }
        let is_new = self.notify_unread(key)?;
        let at = self.location.data_key(key);
        let Some(expiry) = expiry else {
            self.txn.put(at, self.encode(None, value));
            self.notify_set(key, is_new, false);
            return Ok(Answer::Ok);
        };
        match self.future_ms(expiry) {
            Some(deadline) => {
                self.notify_set(key, is_new, true);
                self.txn
                    .put(self.location.expiry_key(deadline, key), Bytes::new());
                self.txn.put(at, self.encode(Some(deadline), value));
            }
            None => {
                self.txn.delete(at);
                self.notify_stored(key, !is_new, None);
            }
        }
        Ok(Answer::Ok)
    }

    /// A SET that reads the old value.
    pub(super) fn set(
        &mut self,
        key: &[u8],
        value: &Bytes,
        expiry: SetExpiry,
        condition: SetCondition,
    ) -> Result<Answer, EngineError> {
        if !fits_value(value.len() as u64) {
            return Ok(TOO_LONG);
        }
        let at = self.at(key);
        let old = self.load(key, &at)?;
        let holds = match condition {
            SetCondition::Always => true,
            SetCondition::IfAbsent => old.is_none(),
            SetCondition::IfPresent => old.is_some(),
        };
        if !holds {
            return Ok(Answer::Nil);
        }
        self.overwrite(key, at, old.as_ref(), value, expiry)?;
        Ok(Answer::Ok)
    }

    /// SET with GET. An error if the key does not hold a string.
    pub(super) fn get_set(
        &mut self,
        key: &[u8],
        value: &Bytes,
        expiry: SetExpiry,
        condition: SetCondition,
    ) -> Result<Answer, EngineError> {
        let held = self.load(key, &self.at(key))?;
        if held.as_ref().is_some_and(|held| held.kind != Kind::String) {
            return Ok(WRONG_TYPE);
        }
        let old = held.map(|held| self.whole(key, &held)).transpose()?;
        let done = self.set(key, value, expiry, condition)?;
        Ok(match done {
            Answer::Error(_) => done,
            _ => bulk_or_nil(old),
        })
    }

    pub(super) fn get_delete(&mut self, key: &[u8]) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let Some(stored) = self.load(key, &at)? else {
            return Ok(Answer::Nil);
        };
        if stored.kind != Kind::String {
            return Ok(WRONG_TYPE);
        }
        let value = self.whole(key, &stored)?;
        self.erase(key, at, &stored);
        self.notify(Class::Generic, "del", key);
        Ok(Answer::Bulk(value))
    }

    /// Overwrites a value that was read.
    fn overwrite(
        &mut self,
        key: &[u8],
        at: Bytes,
        old: Option<&Stored>,
        value: &Bytes,
        expiry: SetExpiry,
    ) -> Result<(), EngineError> {
        let deadline_ms = match expiry {
            SetExpiry::Clear => None,
            SetExpiry::Keep => old.and_then(|old| old.deadline_ms),
            SetExpiry::Set(expiry) => match self.future_ms(expiry) {
                Some(deadline) => Some(deadline),
                None => {
                    // The new deadline has already passed.
                    if let Some(old) = old {
                        self.erase(key, at, old);
                        self.notify(Class::Generic, "del", key);
                    }
                    return Ok(());
                }
            },
        };
        self.put_string(key, at, old, deadline_ms, value)?;
        self.notify_set(key, false, matches!(expiry, SetExpiry::Set(_)));
        Ok(())
    }

    fn notify_set(&mut self, key: &[u8], is_new: bool, gives_deadline: bool) {
        if is_new {
            self.notify_new(key);
        }
        self.notify(Class::String, "set", key);
        if gives_deadline {
            self.notify(Class::Generic, "expire", key);
        }
    }

    /// CAS. Answers 1 if it has set the key, 0 if the value differs, and -1 if the key is missing.
    pub(super) fn compare_and_set(
        &mut self,
        key: &[u8],
        expected: &[u8],
        value: &Bytes,
        expiry: SetExpiry,
    ) -> Result<Answer, EngineError> {
        if !fits_value(value.len() as u64) {
            return Ok(TOO_LONG);
        }
        let at = self.at(key);
        let Some(old) = self.load(key, &at)? else {
            return Ok(Answer::Int(-1));
        };
        if old.kind != Kind::String {
            return Ok(WRONG_TYPE);
        }
        if old.string_len() != expected.len() || self.whole(key, &old)? != expected {
            return Ok(Answer::Int(0));
        }
        self.overwrite(key, at, Some(&old), value, expiry)?;
        Ok(Answer::Int(1))
    }

    pub(super) fn append(&mut self, key: &[u8], value: &[u8]) -> Result<Answer, EngineError> {
        self.write_at(key, None, value, "append")
    }

    pub(super) fn set_range(&mut self, key: &[u8], offset: u64, value: &[u8]) -> Result<Answer, EngineError> {
        self.write_at(key, Some(offset), value, "setrange")
    }

    /// Writes at an offset, or appends if there is none. A missing key counts as an empty string.
    fn write_at(
        &mut self,
        key: &[u8],
        offset: Option<u64>,
        value: &[u8],
        event: &'static str,
    ) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let old = self.load(key, &at)?;
        let length = match &old {
            Some(old) if old.kind != Kind::String => return Ok(WRONG_TYPE),
            old => old.as_ref().map_or(0, Stored::string_len) as u64,
        };
        if offset.is_some() && value.is_empty() {
            return Ok(Answer::Int(length as i64));
        }
        let offset = offset.unwrap_or(length);
        let end = offset.saturating_add(value.len() as u64);
        if !fits_value(end) {
            return Ok(TOO_LONG);
        }
        let mut edit = Edit::begin(self, key, old.as_ref(), end as usize)?;
        edit.write(self, offset as usize, value)?;
        edit.finish(self, at)?;
        self.notify(Class::String, event, key);
        Ok(Answer::Int(end.max(length) as i64))
    }

    pub(super) fn set_all_if_absent(&mut self, pairs: &[(Bytes, Bytes)]) -> Result<Answer, EngineError> {
        if pairs.iter().any(|(_, value)| !fits_value(value.len() as u64)) {
            return Ok(TOO_LONG);
        }
        for (key, _) in pairs {
            let at = self.at(key);
            if self.load(key, &at)?.is_some() {
                return Ok(Answer::Int(0));
            }
        }
        for (key, value) in pairs {
            // A key may be named twice.
            self.set_unread(key, (value, value), None)?;
        }
        Ok(Answer::Int(1))
    }
}
