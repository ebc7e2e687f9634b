//! Measures a shard in slices, and finds the border (split key) with about half of its data on either side.

use quorate_model_ordered::Survey;
use quorate_request::{Address, KeySpace};
use quorate_storage::engine::{EngineError, View};

use super::ordered::shard_of;
use super::redis::size_scan::Sizes;
use crate::records::descriptor::Descriptor;

/// Rows of an ordered shard in a slice.
const SLICE_ROWS: usize = 2_048;
/// When an operator is waiting, slices are larger, and limited to what fits into a request's timeout. Keys cannot be
/// sampled as slots can, so a larger shard is split in the middle of the part that was scanned.
const AWAITED_SLICE_ROWS: usize = 16_384;
const AWAITED_SLICES_MAX: u32 = 32;

#[derive(Debug)]
pub(crate) enum SplitSearch {
    Slots(Sizes),
    Keys {
        space: KeySpace,
        survey: Survey,
        slices: u32,
    },
}

impl SplitSearch {
    /// Begins the search in a shard of an ordered key space, or in one of slots.
    pub(crate) fn new(space: Option<KeySpace>) -> Self {
        match space {
            None => Self::Slots(Sizes::new()),
            Some(space) => Self::Keys {
                space,
                survey: Survey::default(),
                slices: 0,
            },
        }
    }

    /// Measures the next slice. Returns whether it was the last. `is_awaited` says that an operator waits for the end.
    pub(crate) fn slice(
        &mut self,
        view: &dyn View,
        of: &Descriptor,
        is_awaited: bool,
    ) -> Result<bool, EngineError> {
        match self {
            Self::Slots(sizes) => sizes.slice(view, of, is_awaited),
            Self::Keys { survey, slices, .. } if is_awaited => {
                *slices += 1;
                Ok(survey.step(view, shard_of(of), AWAITED_SLICE_ROWS)? || *slices >= AWAITED_SLICES_MAX)
            }
            Self::Keys { survey, .. } => survey.step(view, shard_of(of), SLICE_ROWS),
        }
    }

    /// The bytes that were found.
    pub(crate) fn total(&self) -> u64 {
        match self {
            Self::Slots(sizes) => sizes.total(),
            Self::Keys { survey, .. } => survey.bytes(),
        }
    }

    /// The split point. `None` if all data has one address.
    pub(crate) fn halfway(&self) -> Option<Address> {
        match self {
            Self::Slots(sizes) => sizes.halfway().map(Address::from_slot),
            Self::Keys { space, survey, .. } => survey.middle().map(|key| Address::from_key(*space, &key)),
        }
    }
}
