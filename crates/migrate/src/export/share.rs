//! The keys that one server gets from `export --follow`, which keeps a Redis up to date with the cluster: all keys, or
//! in a Redis Cluster those of one master's slots.

use quorate_client::slots::slot_of;

use crate::bookkeeping::{EXPORT_GUARD, EXPORT_MARKER, export_suffix};
use crate::link::{Link, LinkError, text_of};
use crate::redis::is_in_slots;

pub(super) struct Share {
    /// The first and last slot of each range, in order. Empty outside a Redis Cluster.
    pub(super) slots: Vec<(u16, u16)>,
    /// The names of the export's own keys on that server. The marker records its position, and the guard aborts a
    /// transaction whose keys may have expired.
    pub(super) marker: String,
    pub(super) guard: String,
}

impl Share {
    pub(super) fn new(slots: Vec<(u16, u16)>) -> Self {
        let suffix = export_suffix(slots.first().map(|(first, _)| *first));
        Self {
            slots,
            marker: format!("{EXPORT_MARKER}{suffix}"),
            guard: format!("{EXPORT_GUARD}{suffix}"),
        }
    }

    pub(super) fn is_of_cluster(&self) -> bool {
        !self.slots.is_empty()
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        !self.is_of_cluster() || is_in_slots(key, &self.slots)
    }

    pub(super) fn can_rename(&self, from: &[u8], to: &[u8]) -> bool {
        !self.is_of_cluster() || slot_of(from) == slot_of(to)
    }
}

/// Asks a master for its slots. Fails if it has none, or is moving one.
pub(super) fn own_slots(link: &mut Link) -> Result<Vec<(u16, u16)>, LinkError> {
    let nodes = text_of(&link.expect("CLUSTER NODES")?);
    let own = nodes
        .lines()
        .find(|line| line.contains(" myself,"))
        .unwrap_or_default();
    // A moving slot is listed in brackets, and so is no range.
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some((first.parse().ok()?, last.parse().ok()?))
    };
    // The slots follow the eight fixed fields of the line.
    let slots: Option<Vec<_>> = own.split_whitespace().skip(8).map(range).collect();
    slots.filter(|slots| !slots.is_empty()).ok_or_else(|| {
        LinkError::permanent(format!("{} is moving slots, or is no master any more", link.addr))
    })
}
