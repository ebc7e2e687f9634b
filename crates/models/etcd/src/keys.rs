//! etcd's notation for a set of keys: a `key` and a `range_end`.

/// The keys that a request names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys<'a> {
    /// One key. The `range_end` is empty.
    One(&'a [u8]),
    /// All keys from this one on. The `range_end` is a zero byte.
    From(&'a [u8]),
    /// The keys `[start, end)`. There are none if the end is not above the start.
    Between(&'a [u8], &'a [u8]),
}

impl<'a> Keys<'a> {
    /// The keys of a request with these fields.
    #[must_use]
    pub fn of(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::One(key),
            [0] => Self::From(key),
            end => Self::Between(key, end),
        }
    }

    /// The `key` and the `range_end` of all keys with a prefix.
    #[must_use]
    pub fn with_prefix(prefix: &[u8]) -> [Vec<u8>; 2] {
        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
            None => vec![0],
        };
        [prefix.max(&[0]).to_vec(), end]
    }

    /// Whether the key is among them.
    #[must_use]
    pub fn contains(self, key: &[u8]) -> bool {
        match self {
            Self::One(only) => key == only,
            Self::From(start) => start <= key,
            Self::Between(start, end) => start <= key && key < end,
        }
    }
}
