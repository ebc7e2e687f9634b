//! Applies INCRBY and INCRBYFLOAT. Both keep the key's deadline (expiry time). A string that is stored in chunks is
//! too long to be a number. `at` is the key's name in the storage engine.

use std::io::Write as _;

use bytes::Bytes;
use quorate_proto::{Answer, CommandError};
use quorate_storage::engine::EngineError;

use super::WRONG_TYPE;
use crate::keys::{Class, Keys};
use crate::layout::Kind;
use crate::text::{decimal, integer};

/// The longest 64-bit integer: a sign and 19 digits.
const INTEGER_BYTES_MAX: usize = 20;

impl Keys<'_, '_> {
    pub(super) fn increment(&mut self, key: &[u8], delta: i64) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let old = self.load(key, &at)?;
        let (value, deadline_ms) = match &old {
            Some(stored) if stored.kind != Kind::String => return Ok(WRONG_TYPE),
            Some(stored) if stored.is_chunked => (None, None),
            Some(stored) => (integer::parse(&stored.payload), stored.deadline_ms),
            None => (Some(0), None),
        };
        let Some(value) = value else {
            return Ok(Answer::Error(CommandError::NotAnInteger));
        };
        let Some(sum) = value.checked_add(delta) else {
            return Ok(Answer::Error(CommandError::Overflow));
        };
        let mut encoded = self.encode_header(deadline_ms, INTEGER_BYTES_MAX);
        // Writing to a vector cannot fail.
        let _ = write!(encoded, "{sum}");
        self.replace(key, at, old.as_ref(), deadline_ms, encoded);
        self.notify(Class::String, "incrby", key);
        Ok(Answer::Int(sum))
    }

    pub(super) fn increment_float(&mut self, key: &[u8], delta: f64) -> Result<Answer, EngineError> {
        let at = self.at(key);
        let old = self.load(key, &at)?;
        let (text, deadline_ms) = match &old {
            Some(stored) if stored.kind != Kind::String => return Ok(WRONG_TYPE),
            Some(stored) if stored.is_chunked => return Ok(Answer::Error(CommandError::NotAFloat)),
            Some(stored) => (&stored.payload[..], stored.deadline_ms),
            None => (&b"0"[..], None),
        };
        match decimal::add(text, delta) {
            Err(error) => Ok(Answer::Error(error)),
            Ok(sum) => {
                let encoded = self.encode(deadline_ms, sum.as_bytes());
                self.replace(key, at, old.as_ref(), deadline_ms, encoded);
                self.notify(Class::String, "incrbyfloat", key);
                Ok(Answer::Bulk(Bytes::from(sum)))
            }
        }
    }
}
