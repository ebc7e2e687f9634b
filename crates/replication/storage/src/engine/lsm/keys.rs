//! Fast key comparison: the first 16 bytes of a key, its *head*, are compared as one integer. They decide nearly every
//! comparison, because a key of the store begins with its kind, space, slot and hash.

/// The first 16 bytes of a key as a big-endian number, padded with zeros. If two heads differ, the keys have the same
/// order.
#[inline]
pub(super) fn head(key: &[u8]) -> u128 {
    match key.first_chunk() {
        Some(first) => u128::from_be_bytes(*first),
        None => u128::from(word(key, 0)) << 64 | u128::from(word(key, 8)),
    }
}

/// Eight bytes of a key from an offset, as a big-endian number padded with zeros.
#[inline]
pub(super) fn word(key: &[u8], from: usize) -> u64 {
    let rest = key.get(from..).unwrap_or_default();
    if let Some(first) = rest.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    let last = match key.last_chunk() {
        Some(last) => u64::from_be_bytes(*last),
        None => rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    last.checked_shl(64 - 8 * rest.len() as u32).unwrap_or(0)
}

/// Binary search: the first index in `from..to` for which `is_before` is false.
pub(super) fn partition(mut from: usize, mut to: usize, is_before: impl Fn(usize) -> bool) -> usize {
    while from < to {
        let middle = from.midpoint(to);
        if is_before(middle) {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    from
}

/// Keys in ascending order, laid out for searches.
#[derive(Default)]
pub(super) struct SortedKeys {
    /// The last head of each full group. A search stays in these few cache lines until its last steps.
    groups: Vec<u128>,
    heads: Vec<u128>,
    ends: Vec<usize>,
    bytes: Vec<u8>,
}

impl SortedKeys {
    const GROUP: usize = 16;

    pub(super) fn new<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut all = Self::default();
        for key in keys {
            all.heads.push(head(key));
            all.bytes.extend_from_slice(key);
            all.ends.push(all.bytes.len());
        }
        all.groups = all
            .heads
            .as_chunks::<{ Self::GROUP }>()
            .0
            .iter()
            .map(|group| group[Self::GROUP - 1])
            .collect();
        all.heads.shrink_to_fit();
        all.ends.shrink_to_fit();
        all.bytes.shrink_to_fit();
        all
    }

    pub(super) fn len(&self) -> usize {
        self.heads.len()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.groups) + size_of_val(&*self.heads) + size_of_val(&*self.ends) + self.bytes.len()
    }

    pub(super) fn get(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }

    /// The index of the first key that is at or after `key`.
    pub(super) fn seek(&self, key: &[u8]) -> Option<usize> {
        let head = head(key);
        let mut at = self.groups.partition_point(|other| *other < head) * Self::GROUP;
        // A linear count is faster than a binary search here, because its loads are independent.
        at += self.heads[at..]
            .iter()
            .take(Self::GROUP)
            .filter(|other| **other < head)
            .count();
        if self.heads.get(at) == Some(&head) {
            let alike = self.heads[at..].partition_point(|other| *other == head);
            at = partition(at, at + alike, |at| self.get(at) < key);
        }
        (at < self.heads.len()).then_some(at)
    }
}
