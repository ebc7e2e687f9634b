//! EXPIRE, PERSIST, GETEX, and the sweep of what has expired.

use bytes::Bytes;
use quorate_proto::{Answer, ExpireCondition, Expiry};
use quorate_storage::engine::EngineError;

use super::{FOUND_BY_READ, WRONG_TYPE, bulk_or_nil, one_if};
use crate::field_expiry::FIELDS_SWEPT;
use crate::key_events::Class;
use crate::keys::Keys;
use crate::value::{Kind, Stored};

impl Keys<'_, '_> {
    pub(super) fn expire(
        &mut self,
        key: &[u8],
        expiry: Expiry,
        condition: ExpireCondition,
    ) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let Some(stored) = self.load(key, &at)? else {
            return Ok(Answer::Int(0));
        };
        let at_ms = i128::from(expiry.absolute_ms(self.now_ms()));
        let holds = allows(condition, stored.deadline_ms, at_ms);
        if holds {
            self.set_deadline(key, at, &stored, expiry);
        }
        Ok(one_if(holds))
    }

    pub(super) fn get_expire(&mut self, key: &[u8], expiry: Expiry) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let Some(stored) = self.load(key, &at)? else {
            return Ok(Answer::Nil);
        };
        if stored.kind != Kind::String {
            return Ok(WRONG_TYPE);
        }
        let value = self.whole(key, &stored)?;
        self.set_deadline(key, at, &stored, expiry);
        Ok(Answer::Bulk(value))
    }

    pub(super) fn persist(&mut self, key: &[u8]) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let Some(stored) = self.load(key, &at)?.filter(|stored| stored.deadline_ms.is_some()) else {
            return Ok(one_if(false));
        };
        self.remove_deadline(key, at, &stored);
        Ok(one_if(true))
    }

    pub(super) fn get_persist(&mut self, key: &[u8]) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let stored = self.load(key, &at)?;
        match &stored {
            Some(stored) if stored.kind != Kind::String => return Ok(WRONG_TYPE),
            Some(stored) if stored.deadline_ms.is_some() => self.remove_deadline(key, at, stored),
            _ => {}
        }
        Ok(bulk_or_nil(
            stored.map(|stored| self.whole(key, &stored)).transpose()?,
        ))
    }

    /// Removes the keys of `due` that have expired, and their entries in the expiry index, which may be stale (T3).
    pub(super) fn sweep(&mut self, due: &[(u64, Bytes)]) -> Result<Answer, EngineError> {
        let (mut removed, mut expired) = (0, Vec::new());
        // The leader names only times that its steady clock has reached. The entry's clock may have jumped ahead.
        let steady_ms = due.iter().map(|(deadline_ms, _)| *deadline_ms).max();
        let until_ms = steady_ms.filter(|ms| *ms != FOUND_BY_READ).unwrap_or(u64::MAX);
        let mut budget = FIELDS_SWEPT;
        for (deadline_ms, key) in due {
            if let Some(ended_ms) = self.sweep_key(*deadline_ms, key, until_ms, &mut budget)? {
                removed += 1;
                if Class::Expired.is_in(self.key_events) {
                    expired.push((ended_ms, self.database, key.clone()));
                }
            }
        }
        self.notify_swept(expired);
        Ok(Answer::Int(removed))
    }

    /// Removes an entry of the expiry index, and its key if that has expired; returns the key's own deadline then. An
    /// entry whose time has not come stays, because without it nothing would remove its key.
    ///
    /// A hash that stays loses the fields that are due by `until_ms`. `budget` bounds those whose rows are removed.
    pub(crate) fn sweep_key(
        &mut self,
        deadline_ms: u64,
        key: &[u8],
        until_ms: u64,
        budget: &mut usize,
    ) -> Result<Option<u64>, EngineError> {
        if deadline_ms > self.now_ms() {
            return Ok(None);
        }
        let (at, entry) = (self.at(key), self.home.expiry_key(deadline_ms, key));
        let found = self.load_even_expired(&at)?;
        let until_ms = until_ms.min(self.now_ms());
        if let Some(hash) = found
            .as_ref()
            .filter(|stored| stored.field_times().is_some() && !stored.is_expired(until_ms))
        {
            let is_current = hash.due_ms() == Some(deadline_ms);
            if !is_current {
                self.txn.delete(entry);
            }
            if hash.has_fields_due(until_ms) || is_current && *budget > 0 {
                self.expire_fields(key, hash, until_ms, budget)?;
            }
            return Ok(None);
        }
        self.txn.delete(entry);
        // The key may have been written since, with a later deadline or none.
        let ended = found.filter(|stored| stored.has_ended(self.read_time()));
        Ok(ended.and_then(|stored| {
            self.counts.expired += 1;
            self.erase(key, at, &stored);
            stored.deadline_ms
        }))
    }

    /// Publishes the keys that a sweep has removed, given with their deadlines and databases. They are sorted, since a
    /// stale entry of the index finds a key before its turn.
    pub(crate) fn notify_swept(&mut self, mut expired: Vec<(u64, u8, Bytes)>) {
        expired.sort_by_key(|(deadline_ms, ..)| *deadline_ms);
        let selected = self.database;
        for (_, database, key) in expired {
            self.database = database;
            self.notify_expired(&key);
        }
        self.database = selected;
    }

    /// The deadline is part of the value, so the value is written again.
    fn set_deadline(&mut self, key: &[u8], at: Bytes, stored: &Stored, expiry: Expiry) {
        let deadline = self.future_ms(expiry);
        match deadline {
            None => self.erase(key, at, stored),
            _ if deadline == stored.deadline_ms && stored.clock == self.clock() => {
                self.txn.touch(at, Some(stored.encode()));
            }
            _ => self.put_deadline(key, at, stored, deadline),
        }
        let event = if deadline.is_some() { "expire" } else { "del" };
        self.notify(Class::Generic, event, key);
    }

    fn remove_deadline(&mut self, key: &[u8], at: Bytes, stored: &Stored) {
        self.put_deadline(key, at, stored, None);
        self.notify(Class::Generic, "persist", key);
    }
}

/// Whether a key or a field with the deadline `current_ms` may get another.
pub(crate) fn allows(condition: ExpireCondition, current_ms: Option<u64>, at_ms: i128) -> bool {
    let current_ms = current_ms.map(i128::from);
    match condition {
        ExpireCondition::Always => true,
        ExpireCondition::IfNone => current_ms.is_none(),
        ExpireCondition::IfSome => current_ms.is_some(),
        ExpireCondition::IfLater => current_ms.is_some_and(|current| at_ms > current),
        ExpireCondition::IfEarlier => current_ms.is_none_or(|current| at_ms < current),
        ExpireCondition::IfSomeEarlier => current_ms.is_some_and(|current| at_ms < current),
    }
}
