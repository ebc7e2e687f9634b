//! Parses times to live and deadlines in arguments.

use quorate_proto::Expiry;

use super::{Failure, Words};
use crate::collections::FIELD_DEADLINE_MS_MAX;

/// The unit of a time and what it counts from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Unit {
    is_seconds: bool,
    /// Whether the time counts from the Unix epoch, and not from now.
    is_absolute: bool,
}

impl Unit {
    pub(super) const EX: Self = Self::new(true, false);
    pub(super) const PX: Self = Self::new(false, false);
    pub(super) const EXAT: Self = Self::new(true, true);
    pub(super) const PXAT: Self = Self::new(false, true);

    const fn new(is_seconds: bool, is_absolute: bool) -> Self {
        Self {
            is_seconds,
            is_absolute,
        }
    }

    /// Parses a deadline. It must fit into 64 bits as a time since the epoch.
    pub(super) fn expiry(self, args: &dyn Words, at: usize, now_ms: u64) -> Result<Expiry, Failure> {
        let number = args.int(at)?;
        let ms = if self.is_seconds {
            number.checked_mul(1000)
        } else {
            Some(number)
        };
        match ms {
            Some(ms) if self.is_absolute => Ok(Expiry::At(ms)),
            Some(ms) if ms.checked_add_unsigned(now_ms).is_some() => Ok(Expiry::In(ms)),
            _ => Err(invalid(args)),
        }
    }

    /// Like [`Self::expiry`], but refuses times that are not positive.
    pub(super) fn positive(self, args: &dyn Words, at: usize, now_ms: u64) -> Result<Expiry, Failure> {
        if args.int(at)? <= 0 {
            return Err(invalid(args));
        }
        self.expiry(args, at, now_ms)
    }

    /// Parses the deadline of a hash field, in milliseconds since the epoch.
    pub(super) fn of_field(self, args: &dyn Words, at: usize, now_ms: u64) -> Result<u64, Failure> {
        if args.int(at)? < 0 {
            return Err(Failure::new("ERR invalid expire time, must be >= 0"));
        }
        match self.expiry(args, at, now_ms)?.absolute_ms(now_ms).unsigned_abs() {
            at_ms @ ..=FIELD_DEADLINE_MS_MAX => Ok(at_ms),
            _ => Err(invalid(args)),
        }
    }

    /// Converts a deadline to this unit, rounding up.
    pub(super) fn rounded_up(self, at_ms: u64, now_ms: u64) -> u64 {
        let ms = at_ms.saturating_sub(if self.is_absolute { 0 } else { now_ms });
        if self.is_seconds { ms.div_ceil(1000) } else { ms }
    }
}

fn invalid(args: &dyn Words) -> Failure {
    format!("ERR invalid expire time in '{}' command", args.name()).into()
}
