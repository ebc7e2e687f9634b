//! Remembers which store streams each long reply, or the pages of a shard for KEYS. Only that store has the snapshot, so
//! the further parts are requested there, also if the shard has another leader by then.

use std::collections::BTreeMap;

use quorate_proto::{Answer, ForwardBody, Outcome, Query};
use quorate_storage::StoreId;

use crate::host::Host;
use crate::model::REPLY_IDLE_US_MAX;
use crate::pending::routed::Routed;

/// By the slot and number of a reply, or the end slot and number of a listing: the store, and the time by which it has
/// dropped the snapshot.
#[derive(Debug, Default)]
pub(super) struct ReplySources(BTreeMap<(u16, u64), (StoreId, u64)>);

impl ReplySources {
    /// Takes a store's response to a forwarded request.
    #[inline]
    pub(super) fn note(&mut self, routed: &Routed, from: StoreId, outcome: &Outcome) {
        let source = || (from, routed.deadline.at_us().saturating_add(REPLY_IDLE_US_MAX));
        match (outcome, &routed.request.body) {
            (Outcome::Done(Answer::Part { rest: Some(rest), .. }), _) => {
                self.0.insert((rest.slot, rest.number), source());
            }
            // Releases up to 0.1.3 serve parts only while they lead.
            (Outcome::NotLeader { leader: Some(_) }, ForwardBody::Read(Query::Rest(rest))) => {
                self.0.remove(&(rest.slot, rest.number));
            }
            (_, ForwardBody::Read(Query::Listing { number, page })) if page.database == 0 => {
                let snapshot = (page.end_slot, *number);
                match outcome {
                    Outcome::Done(Answer::Page { next: Some(next), .. }) if next.slot < page.end_slot => {
                        self.0.insert(snapshot, source())
                    }
                    _ => self.0.remove(&snapshot),
                };
            }
            _ => {}
        }
    }

    /// The peer that must get a request, if that asks for a further part and the peer is connected.
    #[inline]
    pub(super) fn store_for(&self, host: &Host, body: &ForwardBody) -> Option<StoreId> {
        let snapshot = match body {
            ForwardBody::Read(Query::Rest(rest)) => (rest.slot, rest.number),
            ForwardBody::Read(Query::Listing { number, page }) => (page.end_slot, *number),
            _ => return None,
        };
        let (store, _) = *self.0.get(&snapshot)?;
        (store != host.id() && host.peers.is_up(store)).then_some(store)
    }

    pub(super) fn forget_expired(&mut self, now_us: u64) {
        self.0.retain(|_, (_, until_us)| now_us < *until_us);
    }
}
