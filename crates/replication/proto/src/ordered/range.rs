//! Ranges of ordered keys.

use bytes::Bytes;

use crate::codec::wire;

wire! {
    /// The keys `[start, end)`. The default has all keys.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct KeyRange {
        /// Inclusive.
        pub start: Bytes,
        /// Exclusive. Empty: there is no end.
        pub end: Bytes,
    }
}

impl KeyRange {
    /// The keys `[start, end)`. An empty `end` is the end of the key space.
    pub fn new(start: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        Self {
            start: start.into(),
            end: end.into(),
        }
    }

    /// Whether the range contains the key.
    #[must_use]
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && (self.end.is_empty() || *key < *self.end)
    }

    /// Whether the range contains no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.contains(&self.start)
    }

    /// The part of the range from `key` on, unless that is empty.
    #[must_use]
    pub fn starting_at(&self, key: &[u8]) -> Option<Self> {
        let part = Self::new(key.max(&self.start).to_vec(), self.end.clone());
        (!part.is_empty()).then_some(part)
    }

    /// The part of the range after `key`, unless that is empty.
    #[must_use]
    pub fn above(&self, key: &[u8]) -> Option<Self> {
        self.starting_at(&[key, &[0]].concat())
    }

    /// The part of the range before `key`, unless that is empty.
    #[must_use]
    pub fn below(&self, key: &[u8]) -> Option<Self> {
        let end = if self.contains(key) { key } else { &self.end };
        (*self.start < *key && !self.is_empty()).then(|| Self::new(self.start.clone(), end.to_vec()))
    }

    /// A key by which a reverse scan is routed: it is below the range's end, with no shard boundary in between. Such a
    /// key exists because boundaries are keys, whose length is limited.
    #[must_use]
    pub fn last_key(&self) -> Bytes {
        let mut key = self.end.to_vec();
        match key.pop() {
            Some(0) => return key.into(),
            Some(last) => key.push(last - 1),
            None => {}
        }
        key.resize(crate::limits::current().ordered_key, u8::MAX);
        key.into()
    }
}
