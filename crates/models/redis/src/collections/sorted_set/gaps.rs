//! Ranges of a sorted set's order that are known to have no rows.
//!
//! An engine passes over removed rows until it has merged its tables. Queues remove all their rows at a few places, so the key's
//! value remembers these, and reads leave them out. Bounds alone would not do: one urgent job in front of a queue would
//! bring back all that was removed behind it.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{decode_elements, encode_element};
use quorate_storage::engine::EngineError;

use crate::layout::value::malformed;

/// Names from one to below another.
pub(super) type Names = Range<Bytes>;

/// Before all names of the order, and behind all: no score has a rank that begins with two bytes of 255.
pub(super) const FIRST: &[u8] = &[255];
pub(super) const END: &[u8] = &[255; 3];

/// The one at each end, and some between rows.
const GAPS_MAX: usize = 6;

/// Gaps in ascending order. Each reaches from a row, or an end of the order, to the next one.
#[derive(Debug)]
pub(super) struct Gaps(Vec<Gap>);

#[derive(Debug)]
struct Gap {
    names: Names,
    /// A guess at how many rows were removed in it. The gap with the fewest is forgotten first.
    removed: u64,
    /// Whether it has last grown at its upper end.
    rises: bool,
}

impl Default for Gaps {
    /// Those of an order without rows.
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

    /// Whether a row is the next one to a gap.
    pub(super) fn touch(&self, name: &[u8]) -> bool {
        let touches =
            |Gap { names, .. }: &Gap| names.end == name || names.start.strip_suffix(&[0]) == Some(name);
        self.0.iter().any(touches)
    }

    /// There is a row of this name from now on.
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
        // The latest removals, which the engine is most likely to hold still, were at the end that grew.
        let grown = at + usize::from(rises);
        self.0[grown].removed = removed;
        self.forget_all_but_the_largest(grown);
    }

    /// There are no rows between two neighbours, since `count` more were removed there.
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

    /// Those at the ends stay. So does the one at `newest`, which could never grow otherwise.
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

/// The least name behind this one.
pub(super) fn successor(name: &[u8]) -> Bytes {
    [name, &[0]].concat().into()
}
