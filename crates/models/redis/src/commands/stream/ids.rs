//! Parses stream ids in arguments.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::collections::stream::Id;
use crate::commands::Failure;
use crate::text::integer;

const INVALID: Failure = Failure::new("ERR Invalid stream ID specified as stream command argument");
const TEXT_BYTES_MAX: usize = 127;

/// Parses one half of an id. Redis leaves that to C, which accepts leading blanks, a sign and leading zeros.
fn half(text: &[u8]) -> Result<u64, Failure> {
    if let Some(number) = integer::parse(text) {
        return u64::try_from(number).map_err(|_| INVALID);
    }
    let text = std::str::from_utf8(text.trim_ascii_start()).map_err(|_| INVALID)?;
    let number = match text.strip_prefix('-') {
        Some(digits) if !digits.starts_with('+') => digits.parse().map(u64::wrapping_neg),
        _ => text.parse(),
    };
    number.map_err(|_| INVALID)
}

/// Splits an id into the milliseconds and the text after the dash.
fn halves(text: &[u8]) -> Result<(u64, Option<&[u8]>), Failure> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(INVALID);
    }
    let mut halves = text.splitn(2, |byte| *byte == b'-');
    Ok((half(halves.next().unwrap_or_default())?, halves.next()))
}

fn with_default(text: &[u8], number: u64) -> Result<Id, Failure> {
    let (ms, rest) = halves(text)?;
    Ok(Id::new(ms, rest.map_or(Ok(number), half)?))
}

/// `ms` or `ms-number`.
pub(super) fn exact(text: &[u8]) -> Result<Id, Failure> {
    with_default(text, 0)
}

/// Parses and sorts the ids of a command for which their order is irrelevant. In ascending order, removals
/// widen one gap at a time.
pub(super) fn sorted(texts: &[Bytes]) -> Result<Vec<Id>, Failure> {
    let mut ids: Vec<Id> = texts.iter().map(|text| exact(text)).collect::<Result<_, _>>()?;
    ids.sort_unstable();
    Ok(ids)
}

/// Like [`exact`], but also accepts `-` and `+`. `number` is the default sequence number.
pub(super) fn bound(text: &[u8], number: u64) -> Result<Id, Failure> {
    match text {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        _ => with_default(text, number),
    }
}

/// Parses the start of a range. A leading `(` makes it exclusive.
pub(super) fn start(text: &[u8]) -> Result<Id, Failure> {
    let Some(text) = text.strip_prefix(b"(") else {
        return bound(text, 0);
    };
    let next = exact(text)?.next();
    next.ok_or(Failure::new("ERR invalid start ID for the interval"))
}

pub(super) fn range(from: &[u8], to: &[u8]) -> Result<RangeInclusive<Id>, Failure> {
    let start = start(from)?;
    let end = match to.strip_prefix(b"(") {
        Some(to) => with_default(to, u64::MAX)?.previous(),
        None => Some(bound(to, u64::MAX)?),
    };
    Ok(start..=end.ok_or(Failure::new("ERR invalid end ID for the interval"))?)
}

/// The id argument of XADD.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// `*`
    Any,
    /// `ms-*`
    Within(u64),
    Exactly(Id),
}

impl Wanted {
    pub(super) fn parse(text: &[u8]) -> Result<Self, Failure> {
        if text == b"*" {
            return Ok(Self::Any);
        }
        match halves(text)? {
            (ms, Some(b"*")) => Ok(Self::Within(ms)),
            _ => exact(text).map(Self::Exactly),
        }
    }

    /// The id of the entry that follows `last`.
    pub(super) fn after(self, last: Id, now_ms: u64) -> Result<Id, Failure> {
        let next = last.next().ok_or(Failure::new(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        match self {
            Self::Any => Ok(next.max(Id::new(now_ms, 0))),
            Self::Within(ms) if ms >= next.ms() => Ok(next.max(Id::new(ms, 0))),
            Self::Exactly(id) if id >= next => Ok(id),
            _ => Err(Failure::new(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}
