//! The few keys that the simulated clients of TiKV's ordered key spaces contend for, and random ranges over them.

use bytes::Bytes;
use quorate_client_core::ordered::Range;

use crate::rng::Rng;

/// Sorted. Some are prefixes of others, or end at a group boundary of the key encoding.
pub(super) const KEYS: [&[u8]; 12] = [
    b"",
    b"a",
    b"a\0",
    b"ab",
    b"a\xff",
    b"b",
    b"eight by",
    b"eight by\0",
    b"eight bytes",
    b"m",
    b"n",
    b"x",
];
/// Above all [`KEYS`].
pub(super) const END: &[u8] = b"y";

pub(super) fn any_key(rng: &mut Rng) -> Bytes {
    KEYS[rng.below(KEYS.len() as u64) as usize].into()
}

/// One of the last keys, which are the most likely to share a shard with the *receipts*: the keys that show which
/// transactions committed.
pub(super) fn last_key(rng: &mut Rng) -> Bytes {
    KEYS[KEYS.len() - 1 - usize::from(rng.one_in(4))].into()
}

/// What a read asks for.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) keys: std::ops::Range<Bytes>,
    pub(super) is_reverse: bool,
    pub(super) limit: usize,
}

impl Wanted {
    pub(super) fn all() -> Self {
        Self {
            keys: Bytes::new()..END.into(),
            is_reverse: false,
            limit: usize::MAX,
        }
    }

    pub(super) fn key(key: &Bytes) -> Self {
        Self {
            keys: key.clone()..[key, &b"\0"[..]].concat().into(),
            ..Self::all()
        }
    }

    pub(super) fn any(rng: &mut Rng) -> Self {
        let (one, other) = (
            any_key(rng),
            if rng.one_in(2) { END.into() } else { any_key(rng) },
        );
        Self {
            keys: one.clone().min(other.clone())..one.max(other),
            is_reverse: rng.one_in(2),
            limit: if rng.one_in(2) {
                usize::MAX
            } else {
                1 + rng.below(4) as usize
            },
        }
    }

    pub(super) fn range(&self) -> Range {
        let range = Range::all()
            .starting_at(&self.keys.start)
            .below(&self.keys.end)
            .limit(self.limit);
        if self.is_reverse { range.reversed() } else { range }
    }

    /// The [`KEYS`] in the range, in scan order.
    pub(super) fn candidates(&self) -> Vec<Bytes> {
        let mut keys = Vec::from_iter(
            KEYS.into_iter()
                .map(Bytes::from)
                .filter(|key| self.keys.contains(key)),
        );
        if self.is_reverse {
            keys.reverse();
        }
        keys
    }
}
