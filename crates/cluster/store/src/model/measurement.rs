//! Measures how many bytes a shard has and where they lie, from the engine's samples of its ranges.
//!
//! An *address* is a slot or a key. A *border* is the address at which a split would begin the new shard.

use std::collections::BTreeMap;

use quorate_request::Address;
use quorate_storage::engine::{EngineError, View};

use super::registry::Models;
use crate::records::descriptor::Descriptor;

/// The size of a shard at one moment: its keys and values, with old versions and with garbage that awaits a sweep.
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    /// Some of the shard's addresses, each with the bytes from there to the next.
    histogram: BTreeMap<Address, u64>,
    /// The work that it took, in rows read.
    pub(crate) rows_read: u64,
    /// Whether it may be far off, because the engine still holds much deleted data of the shard.
    pub(crate) is_rough: bool,
}

impl Measurement {
    /// Measures a shard. On a snapshot of the engine, the work does not grow with the shard's size.
    pub(crate) fn take(
        models: Models,
        view: &dyn View,
        descriptor: &Descriptor,
    ) -> Result<Self, EngineError> {
        let (mut all, model) = (Self::default(), models.of(&descriptor.span));
        for (start, end) in model.sized_ranges(descriptor) {
            let sample = view.sample_size(&start, &end)?;
            all.rows_read += sample.rows_read;
            all.is_rough |= sample.is_rough;
            for (row, bytes) in sample.points {
                let address = model
                    .address_of_row(descriptor, &row)
                    .unwrap_or_else(|| descriptor.span.start().clone());
                *all.histogram.entry(address).or_default() += bytes;
            }
        }
        Ok(all)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.histogram.values().sum()
    }

    /// About the highest address that has data.
    pub(crate) fn last(&self) -> Option<&Address> {
        self.histogram.keys().next_back()
    }

    /// The bytes at higher addresses than this one.
    pub(crate) fn bytes_above(&self, address: &Address) -> u64 {
        let above = self.histogram.iter().filter(|(other, _)| *other > address);
        above.map(|(_, bytes)| bytes).sum()
    }

    /// The border that comes nearest to having `bytes` before it, with data on either side. `None` if all data has one
    /// address.
    pub(crate) fn border_after(&self, bytes: u64) -> Option<Address> {
        let mut sum = 0;
        let borders = self.histogram.iter().map(|(address, own)| {
            sum += own;
            (address, sum - own)
        });
        let nearest = borders.skip(1).min_by_key(|(_, before)| before.abs_diff(bytes));
        nearest.map(|(address, _)| address.clone())
    }

    /// The border with about half of the data on either side.
    pub(crate) fn middle(&self) -> Option<Address> {
        self.border_after(self.bytes() / 2)
    }

    /// A measurement that has found these bytes at these addresses.
    #[cfg(test)]
    pub(crate) fn of(sizes: impl IntoIterator<Item = (Address, u64)>) -> Self {
        Self {
            histogram: sizes.into_iter().collect(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scenario PS-06, in slots: a shard is cut where its two parts come nearest to equal, and never inside a slot.
    #[test]
    fn ps_06_a_shard_is_cut_halfway_and_never_inside_a_slot() {
        let halfway = |sizes: &[(u16, u64)]| {
            let sizes = sizes
                .iter()
                .map(|(slot, bytes)| (Address::from_slot(*slot), *bytes));
            Measurement::of(sizes).middle().map(|border| border.slot())
        };
        let sizes = |slots: &[u16]| -> Vec<(u16, u64)> { slots.iter().map(|slot| (*slot, 21)).collect() };
        assert_eq!(halfway(&sizes(&[0, 1, 2, 3, 4])), Some(2));
        assert_eq!(halfway(&sizes(&[0, 1])), Some(1));
        assert_eq!(halfway(&sizes(&[7])), None, "one slot cannot be divided");
        assert_eq!(halfway(&[]), None);
        assert_eq!(
            halfway(&[(0, 21), (9, 2100), (10, 21)]),
            Some(9),
            "before the large one"
        );
        assert_eq!(halfway(&[(3, 2100), (9, 21)]), Some(9), "behind it");
    }
}
