//! Remembers which store streams each long reply, or each *listing* of a shard (the pages of a KEYS). Only that store has
//! the engine snapshot from which they are read, so the further parts are requested there, also if the shard has another
//! leader by then.

use std::collections::BTreeMap;

use quorate_proto::continuation::{IDLE_US_MAX, SnapshotName};
use quorate_proto::{ForwardBody, Outcome, continuation};
use quorate_storage::StoreId;

use crate::host::Host;
use crate::pending::routed::Routed;

/// For each snapshot: its store, and the time by which that has dropped it.
#[derive(Debug, Default)]
pub(super) struct ReplySources(BTreeMap<SnapshotName, (StoreId, u64)>);

impl ReplySources {
    /// Takes a store's response to a forwarded request.
    #[inline]
    pub(super) fn note(&mut self, routed: &Routed, from: StoreId, outcome: &Outcome) {
        // The flag says whether further parts follow.
        match continuation::after_response(&routed.request.body, outcome) {
            Some((snapshot, true)) => {
                _ = self.0.insert(
                    snapshot,
                    (from, routed.deadline.at_us().saturating_add(IDLE_US_MAX)),
                )
            }
            Some((snapshot, false)) => _ = self.0.remove(&snapshot),
            None => {}
        }
    }

    /// The peer that must get a request, if that asks for a further part and the peer is connected.
    #[inline]
    pub(super) fn store_for(&self, host: &Host, body: &ForwardBody) -> Option<StoreId> {
        let (store, _) = *self.0.get(&continuation::snapshot_of(body)?)?;
        (store != host.id() && host.peers.is_up(store)).then_some(store)
    }

    pub(super) fn forget_expired(&mut self, now_us: u64) {
        self.0.retain(|_, (_, until_us)| now_us < *until_us);
    }
}
