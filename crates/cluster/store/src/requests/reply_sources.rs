//! Remembers which store streams each long reply. Only that store has the reply's snapshot, so the further parts are
//! requested there, also if the shard has another leader by then.

use std::collections::BTreeMap;

use quorate_proto::{Answer, ForwardBody, Outcome, Query};
use quorate_storage::StoreId;

use crate::host::Host;
use crate::model::REPLY_IDLE_US_MAX;
use crate::pending::routed::Routed;

/// By a reply's slot and number: its store, and the time by which that store has dropped the snapshot.
#[derive(Debug, Default)]
pub(super) struct ReplySources(BTreeMap<(u16, u64), (StoreId, u64)>);

impl ReplySources {
    /// Takes a store's response to a forwarded request.
    #[inline]
    pub(super) fn note(&mut self, routed: &Routed, from: StoreId, outcome: &Outcome) {
        match (outcome, &routed.request.body) {
            (Outcome::Done(Answer::Part { rest: Some(rest), .. }), _) => {
                let until_us = routed.deadline_us.saturating_add(REPLY_IDLE_US_MAX);
                self.0.insert((rest.slot, rest.number), (from, until_us));
            }
            // Releases up to 0.1.3 serve parts only while they lead.
            (Outcome::NotLeader { leader: Some(_) }, ForwardBody::Read(Query::Rest(rest))) => {
                self.0.remove(&(rest.slot, rest.number));
            }
            _ => {}
        }
    }

    /// The peer that must get a request, if that asks for a further part and the peer is connected.
    #[inline]
    pub(super) fn store_for(&self, host: &Host, body: &ForwardBody) -> Option<StoreId> {
        let ForwardBody::Read(Query::Rest(rest)) = body else {
            return None;
        };
        let (store, _) = *self.0.get(&(rest.slot, rest.number))?;
        (store != host.id() && host.peers.is_up(store)).then_some(store)
    }

    pub(super) fn forget_expired(&mut self, now_us: u64) {
        self.0.retain(|_, (_, until_us)| now_us < *until_us);
    }
}
