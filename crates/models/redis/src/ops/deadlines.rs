//! Applies EXPIRE, PERSIST and GETEX. A key's *deadline* is its expiry time, and `at` is its key in the storage
//! engine.

use bytes::Bytes;
use quorate_proto::{Answer, ExpireCondition, Expiry};
use quorate_storage::engine::EngineError;

use super::{WRONG_TYPE, bulk_or_nil, one_if};
use crate::keys::{Class, Keys};
use crate::layout::{Kind, Stored};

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

    /// The deadline is part of the value, so the value is written again.
    fn set_deadline(&mut self, key: &[u8], at: Bytes, stored: &Stored, expiry: Expiry) {
        let deadline = self.future_ms(expiry);
        match deadline {
            None => self.erase(key, at, stored),
            // The stored bytes stay the same, but this still counts as a write for WATCH.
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

/// Whether the NX, XX, GT or LT condition lets a key or field with the deadline `current_ms` get the deadline
/// `at_ms`.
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
