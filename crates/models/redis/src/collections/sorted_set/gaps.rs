//! Ranges of a sorted set's legacy score index that are known to hold only tombstones.
//!
//! A set that is used as a queue removes all its rows at a few places. The key's value remembers these gaps,
//! and scans skip them. Remembering only the first and last row would not do: one urgent job at the front
//! would expose all the tombstones after it again.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{decode_elements, encode_element};
use quorate_storage::engine::EngineError;

use crate::layout::malformed;

/// A half-open range of row names.
pub(super) type Names = Range<Bytes>;

/// Bounds below and above all names in the index. No encoded score begins with two bytes of 255.
pub(super) const FIRST: &[u8] = &[255];
pub(super) const END: &[u8] = &[255; 3];

/// One gap at each end, and a few between rows.
const GAPS_MAX: usize = 6;

/// Gaps in ascending order. Each reaches from a row, or from the start of the index, to the next row or the
/// end.
#[derive(Clone, Debug)]
pub(super) struct Gaps(Vec<Gap>);

#[derive(Clone, Debug)]
struct Gap {
    names: Names,
    /// A guess at how many rows were removed in it. The gap with the fewest is forgotten first.
    removed: u64,
    /// Whether the gap last grew at its upper end.
    rises: bool,
}

impl Default for Gaps {
    /// An empty index is a single gap.
    fn default() -> Self {
        Self(vec![Gap {
            names: all(),
            removed: 0,
            rises: true,
        }])
    }
}

impl Gaps {
    pub(super) fn decode(encoded: Bytes) -> Result<Self, EngineError> {
        let damaged = || malformed("gaps of a sorted set");
        let parts: Vec<Bytes> = decode_elements(encoded)
            .collect::<Result<_, _>>()
            .map_err(|_| damaged())?;
        let (gaps, []) = parts.as_chunks() else {
            return Err(damaged());
        };
        let gap_of = |[start, end, number]: &[Bytes; 3]| {
            let number = u64::from_le_bytes(number[..].try_into().map_err(|_| damaged())?);
            Ok(Gap {
                names: start.clone()..end.clone(),
                removed: number >> 1,
                rises: number & 1 == 1,
            })
        };
        gaps.iter().map(gap_of).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for gap in &self.0 {
            encode_element(out, &gap.names.start);
            encode_element(out, &gap.names.end);
            encode_element(out, &(gap.removed << 1 | u64::from(gap.rises)).to_le_bytes());
        }
    }

    /// The parts of a range that may have rows, in ascending order.
    pub(super) fn around(&self, names: &Names) -> Vec<Names> {
        let between = self.0.windows(2).map(|pair| {
            let start = (&pair[0].names.end).max(&names.start);
            let end = (&pair[1].names.start).min(&names.end);
            start.clone()..end.clone()
        });
        between.filter(|part| !part.is_empty()).collect()
    }

    pub(super) fn contain(&self, name: &Bytes) -> bool {
        self.0.iter().any(|gap| gap.names.contains(name))
    }

    /// Whether a row is adjacent to a gap.
    pub(super) fn touch(&self, name: &[u8]) -> bool {
        let touches =
            |Gap { names, .. }: &Gap| names.end == name || names.start.strip_suffix(&[0]) == Some(name);
        self.0.iter().any(touches)
    }

    /// Splits the gap that contains a newly inserted row, if any.
    pub(super) fn split(&mut self, name: &Bytes) {
        let Some(at) = self.0.iter().position(|gap| gap.names.contains(name)) else {
            return;
        };
        let Gap {
            names,
            removed,
            rises,
        } = self.0.remove(at);
        let halves = [names.start..name.clone(), successor(name)..names.end];
        self.0.splice(
            at..at,
            halves.map(|names| Gap {
                names,
                removed: removed / 2,
                rises,
            }),
        );
        // The newest tombstones, which the engine most likely still holds, are at the end that grew.
        let grown = at + usize::from(rises);
        self.0[grown].removed = removed;
        self.forget_all_but_the_largest(grown);
    }

    /// Records that `names` has become empty by `count` more removals, merging the gaps within it.
    pub(super) fn join(&mut self, names: Names, count: u64) {
        let from = self.0.partition_point(|gap| gap.names.start < names.start);
        let to = self.0.partition_point(|gap| gap.names.end <= names.end);
        let largest = self.0.drain(from..to).max_by_key(|gap| gap.removed);
        let removed = count + largest.as_ref().map_or(0, |gap| gap.removed);
        let rises =
            names.start == FIRST || largest.is_none_or(|gap| gap.names.end < names.end) && names.end != END;
        self.0.insert(
            from,
            Gap {
                names,
                removed,
                rises,
            },
        );
        self.forget_all_but_the_largest(from);
    }

    /// The gaps at the ends always stay. So does the gap at `newest`, which could otherwise never grow.
    fn forget_all_but_the_largest(&mut self, newest: usize) {
        if self.0.len() > GAPS_MAX {
            let inner = (1..self.0.len() - 1).filter(|at| *at != newest || self.0[*at].removed == 0);
            if let Some(least) = inner.min_by_key(|at| self.0[*at].removed) {
                self.0.remove(least);
            }
        }
        self.0
            .retain(|gap| gap.removed > 0 || gap.names.start == FIRST || gap.names.end == END);
    }
}

/// All names.
pub(super) fn all() -> Names {
    Bytes::from_static(FIRST)..Bytes::from_static(END)
}

/// The smallest name after this one.
pub(super) fn successor(name: &[u8]) -> Bytes {
    [name, &[0]].concat().into()
}
