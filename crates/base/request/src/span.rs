//! Spans: the range of slots or of ordered keys that a shard holds.

use std::fmt;
use std::ops::Range;

use crate::address::Address;
use crate::key_space::KeySpace;
use crate::slots::SLOTS;
use crate::unsplittable::{OnDemand, Unsplittable};

/// The addresses `[start, end)` of one key space. Spans are ordered by their start, then by their end.
///
/// A span that was read from a disk or a peer may have any borders, so no method panics; see [`Span::is_valid`].
///
/// ```
/// use quorate_request::{Address, Span};
///
/// let (left, right) = Span::ALL_SLOTS.split_at(&Address::from_slot(8192)).unwrap();
/// assert!(right.contains(&Address::hashed(b"foo")));
/// assert!(!left.overlaps(&right));
/// assert_eq!(right.split_at(right.start()), None);
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    start: Address,
    end: Address,
}

impl Span {
    /// The span of the controller's shard, and of a replica that has no state yet. It overlaps no other.
    pub const NONE: Self = Self::from_slots(0..0);

    /// The span between two addresses.
    #[must_use]
    pub fn between(start: &Address, end: &Address) -> Self {
        Self {
            start: start.clone(),
            end: end.clone(),
        }
    }

    /// The first address.
    #[inline]
    #[must_use]
    pub fn start(&self) -> &Address {
        &self.start
    }

    /// The exclusive end: the start of the next span, or the end of the key space.
    #[inline]
    #[must_use]
    pub fn end(&self) -> &Address {
        &self.end
    }

    /// Whether it contains no address.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.end <= self.start
    }

    /// Whether its borders are in order and within the key space.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.start <= self.end
            && OnDemand::of(self)
                .map_or(Self::ALL_SLOTS, OnDemand::span)
                .covers(self)
    }

    /// Whether the span contains the address.
    #[inline]
    #[must_use]
    pub fn contains(&self, address: &Address) -> bool {
        match address.key_space() {
            None => self.slots().contains(&address.slot()),
            Some(_) => self.start <= *address && *address < self.end,
        }
    }

    /// Whether `other` begins no sooner and ends no later.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }

    /// Whether each begins before the other ends. Neighbours do not overlap.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// The part before `border`, and the part from it on. `None` if either would be empty.
    #[must_use]
    pub fn split_at(&self, border: &Address) -> Option<(Self, Self)> {
        let is_inside = self.start < *border && *border < self.end;
        is_inside.then(|| (self.ending_at(border), self.starting_at(border)))
    }

    /// Whether there is an address at which it can be split.
    #[must_use]
    pub fn can_split(&self) -> bool {
        match self.key_space() {
            None => self.slot_count() > 1,
            Some(_) => self.split_at(&self.middle()).is_some(),
        }
    }

    /// An address about halfway between its borders. If it can be split at all, it can be split there.
    #[must_use]
    pub fn middle(&self) -> Address {
        match self.key_space() {
            None => Address::from_slot(self.start.slot().midpoint(self.end.slot())),
            Some(space) => Address::from_key(space, &key_between(self.start_key(), self.end_key())),
        }
    }

    /// The span with another start.
    #[must_use]
    pub fn starting_at(&self, start: &Address) -> Self {
        Self::between(start, &self.end)
    }

    /// The span with another end.
    #[must_use]
    pub fn ending_at(&self, end: &Address) -> Self {
        Self::between(&self.start, end)
    }

    /// The parts of the span that none of `taken` covers, in order. `taken` may be unsorted and may overlap.
    #[must_use]
    pub fn gaps<'a>(&self, taken: impl IntoIterator<Item = &'a Self>) -> Vec<Self> {
        let takes_some = |span: &&Self| !span.is_empty() && span.overlaps(self);
        let mut taken: Vec<&Self> = taken.into_iter().filter(takes_some).collect();
        taken.sort_unstable();
        let (mut gaps, mut next) = (Vec::new(), &self.start);
        for span in taken {
            if *next < span.start {
                gaps.push(Self::between(next, &span.start));
            }
            next = next.max(&span.end);
        }
        if *next < self.end {
            gaps.push(self.starting_at(next));
        }
        gaps
    }
}

/// A short key above `start`, which is below `end` if any is. An empty `end` is open.
fn key_between(start: &[u8], end: &[u8]) -> Vec<u8> {
    let mut at = start
        .iter()
        .zip(end)
        .take_while(|(low, high)| low == high)
        .count();
    let mut high = end.get(at).map_or(256, |byte| u16::from(*byte));
    while start.get(at).is_some_and(|low| u16::from(*low) + 1 >= high) {
        (at, high) = (at + 1, 256);
    }
    let low = start.get(at).map_or(0, |byte| u16::from(*byte));
    [&start[..at], &[low.midpoint(high) as u8]].concat()
}

/// Ordered key spaces.
impl Span {
    /// All keys of a key space.
    #[must_use]
    pub fn whole(space: KeySpace) -> Self {
        Self::from_keys(space, b"", b"")
    }

    /// The keys `[start, end)`. An empty `end` is open.
    #[must_use]
    pub fn from_keys(space: KeySpace, start: &[u8], end: &[u8]) -> Self {
        Self {
            start: Address::from_key(space, start),
            end: match end {
                [] => Address::end_of(space),
                end => Address::from_key(space, end),
            },
        }
    }

    /// Its ordered key space; `None` for slots.
    #[inline]
    #[must_use]
    pub fn key_space(&self) -> Option<KeySpace> {
        self.start.key_space()
    }

    /// Its least key.
    #[must_use]
    pub fn start_key(&self) -> &[u8] {
        self.start.key().map_or(&[], |key| key)
    }

    /// The exclusive end key; empty at the end of the key space.
    #[must_use]
    pub fn end_key(&self) -> &[u8] {
        self.end.key().map_or(&[], |key| key)
    }

    /// Whether the span contains this key of its ordered key space.
    #[must_use]
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.start.key().is_some_and(|start| **start <= *key) && self.end.key().is_none_or(|end| *key < **end)
    }
}

/// Methods for code that deals with slots specifically: Redis's rows and replies, stored formats, and the routing
/// table.
impl Span {
    /// The whole key space of slots.
    pub const ALL_SLOTS: Self = Self::from_slots(0..SLOTS);

    /// The span of these slots.
    #[inline]
    #[must_use]
    pub const fn from_slots(slots: Range<u16>) -> Self {
        Self {
            start: Address::from_slot(slots.start),
            end: Address::from_slot(slots.end),
        }
    }

    /// The unsplittable key space that this span is, if any.
    #[inline]
    #[must_use]
    pub fn as_unsplittable(&self) -> Option<Unsplittable> {
        Unsplittable::at(self.first_slot())
    }

    /// Whether this is the span of a coordinator of cross-shard transactions.
    #[inline]
    #[must_use]
    pub fn is_coordinator(&self) -> bool {
        self.coordinator_number().is_some()
    }

    /// The coordinator's number, if this is the span of one.
    #[inline]
    #[must_use]
    pub fn coordinator_number(&self) -> Option<u8> {
        self.as_unsplittable()?.coordinator_number()
    }

    /// The database, if this is the span of a dedicated shard.
    #[inline]
    #[must_use]
    pub fn database(&self) -> Option<u8> {
        Unsplittable::database_at(self.first_slot())
    }

    /// The database's key space, if this is the span of its dedicated shard.
    #[must_use]
    #[inline]
    pub fn database_space(&self) -> Option<Unsplittable> {
        Unsplittable::database_space_at(self.first_slot())
    }

    /// Whether it has any of the slots that keys hash to.
    #[inline]
    #[must_use]
    pub fn has_hash_slots(&self) -> bool {
        self.slot_count() > 0 && self.first_slot() < SLOTS
    }

    /// Its slots.
    #[inline]
    #[must_use]
    pub fn slots(&self) -> Range<u16> {
        self.start.slot()..self.end.slot()
    }

    /// The number of its slots.
    #[inline]
    #[must_use]
    pub fn slot_count(&self) -> u16 {
        self.end.slot().saturating_sub(self.start.slot())
    }

    /// Its first slot, unless it is empty.
    #[inline]
    #[must_use]
    pub fn first_slot(&self) -> u16 {
        self.start.slot()
    }

    /// Its last slot, unless it is empty. Redis Cluster names a range by its first and last slot.
    #[inline]
    #[must_use]
    pub fn last_slot(&self) -> u16 {
        self.end.slot().saturating_sub(1)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(unsplittable) = self.as_unsplittable() {
            return write!(f, "{unsplittable}");
        }
        let Some(space) = self.key_space() else {
            return write!(f, "slots {:?}", self.slots());
        };
        write!(f, "{space} \"{}\"..", self.start_key().escape_ascii())?;
        self.end
            .key()
            .map_or(Ok(()), |end| write!(f, "\"{}\"", end.escape_ascii()))
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_random::Rng;

    use super::*;

    /// Few, so that borders often meet.
    const BORDERS: u16 = 12;

    /// Every span between the borders, also empty and reversed ones.
    fn all() -> impl Iterator<Item = Span> {
        (0..BORDERS).flat_map(|start| (0..BORDERS).map(move |end| Span::from_slots(start..end)))
    }

    fn set(span: &Span) -> BTreeSet<u16> {
        span.slots().collect()
    }

    #[test]
    fn a_span_has_its_start_and_not_its_end() {
        let span = Span::from_slots(5..9);
        let has = [4, 5, 8, 9].map(|slot| span.contains(&Address::from_slot(slot)));
        assert_eq!(has, [false, true, true, false]);
        assert_eq!(
            (span.first_slot(), span.last_slot(), span.slot_count()),
            (5, 8, 4)
        );
        assert_eq!(
            format!("{span}, before {}", span.end()),
            "slots 5..9, before slot 9"
        );
    }

    #[test]
    fn borders_out_of_order_or_beyond_the_key_space_are_not_valid() {
        assert!(Span::NONE.is_valid() && Span::ALL_SLOTS.is_valid());
        for (start, end) in [(1, 0), (0, SLOTS + 1), (u16::MAX, u16::MAX), (u16::MAX, 0)] {
            assert!(!Span::from_slots(start..end).is_valid(), "{start}..{end}");
        }
    }

    #[test]
    fn spans_compare_like_the_sets_of_their_slots() {
        for one in all() {
            assert_eq!(one.is_empty(), set(&one).is_empty(), "{one}");
            assert_eq!(usize::from(one.slot_count()), set(&one).len(), "{one}");
            assert!(!one.overlaps(&Span::NONE) && !Span::NONE.overlaps(&one), "{one}");
            for other in all().filter(|other| !one.is_empty() && !other.is_empty()) {
                let (ours, theirs) = (set(&one), set(&other));
                assert_eq!(one.overlaps(&other), !ours.is_disjoint(&theirs), "{one}, {other}");
                assert_eq!(one.covers(&other), ours.is_superset(&theirs), "{one}, {other}");
                assert_eq!(one.cmp(&other), ours.cmp(&theirs), "{one}, {other}");
            }
        }
    }

    #[test]
    fn a_split_divides_the_slots_and_leaves_some_on_each_side() {
        for span in all() {
            for border in 0..BORDERS {
                let (left, right): (BTreeSet<_>, _) = span.slots().partition(|slot| *slot < border);
                let due = (!left.is_empty() && !right.is_empty()).then_some((left, right));
                let parts = span.split_at(&Address::from_slot(border));
                assert_eq!(
                    parts.map(|(left, right)| (set(&left), set(&right))),
                    due,
                    "{span} at {border}"
                );
            }
            assert_eq!(
                span.can_split(),
                span.split_at(&span.middle()).is_some(),
                "{span}"
            );
        }
    }

    #[test]
    fn gaps_are_the_longest_runs_of_slots_that_nobody_has() {
        let spans: Vec<Span> = all().collect();
        for seed in 0..5_000 {
            let mut rng = Rng::new(seed);
            let whole = rng.pick(&spans);
            let taken: Vec<&Span> = (0..rng.below(6)).map(|_| rng.pick(&spans)).collect();
            let gaps = whole.gaps(taken.iter().copied());
            let free = whole
                .slots()
                .filter(|slot| taken.iter().all(|span| !span.slots().contains(slot)));
            assert!(
                gaps.iter().flat_map(Span::slots).eq(free),
                "seed {seed}: {gaps:?}"
            );
            assert!(!gaps.iter().any(Span::is_empty), "seed {seed}: {gaps:?}");
            assert!(
                gaps.is_sorted_by(|one, next| one.end() < next.start()),
                "seed {seed}: {gaps:?}"
            );
        }
    }

    #[test]
    fn after_any_splits_every_key_lies_in_one_span() {
        for seed in 0..100 {
            let mut rng = Rng::new(seed);
            let mut spans = vec![Span::ALL_SLOTS];
            for _ in 0..100 {
                let address = Address::hashed(&rng.next_u64().to_le_bytes());
                let holders: Vec<usize> = (0..spans.len())
                    .filter(|at| spans[*at].contains(&address))
                    .collect();
                assert_eq!(holders.len(), 1, "seed {seed}: {address} in {spans:?}");
                if let Some((left, right)) = spans[holders[0]].split_at(&address) {
                    spans[holders[0]] = left;
                    spans.push(right);
                }
            }
            let lost = spans.swap_remove(rng.below(spans.len() as u64) as usize);
            assert_eq!(Span::ALL_SLOTS.gaps(&spans), [lost], "seed {seed}");
        }
    }

    #[test]
    fn ranges_of_keys_agree_with_the_order_of_bytes() {
        let bytes = [0u8, 1, 2, 254, 255];
        let pairs = bytes
            .iter()
            .flat_map(|first| bytes.map(|second| vec![*first, second]));
        let keys: Vec<Vec<u8>> = pairs
            .chain(bytes.map(|byte| vec![byte]))
            .chain([Vec::new()])
            .collect();
        for start in &keys {
            for end in keys.iter().filter(|end| end.is_empty() || start < *end) {
                let span = Span::from_keys(KeySpace::Raw, start, end);
                assert!(span.is_valid() && span.slots().is_empty(), "{span}");
                assert!(!span.overlaps(&Span::ALL_SLOTS) && !span.overlaps(&Span::whole(KeySpace::Txn)));
                assert_eq!(span.can_split(), *end != [&start[..], &[0]].concat(), "{span}");
                for key in &keys {
                    let is_inside = start <= key && (end.is_empty() || key < end);
                    assert_eq!(span.contains_key(key), is_inside, "{span} {key:?}");
                    assert_eq!(span.contains(&Address::from_key(KeySpace::Raw, key)), is_inside);
                    assert!(!span.contains(&Address::from_key(KeySpace::Txn, key)));
                }
            }
        }
    }
}
