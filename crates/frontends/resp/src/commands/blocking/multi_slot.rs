//! A blocking command whose keys are in several slots. It waits at each of their shards, and takes the element in a cross-shard
//! transaction.
//!
//! The store's [`Blocked`](quorate_redis_shard::Blocked) sees these waits as one, which ends when the first is woken or when
//! all have timed out.
//!
//! A *wait* is a long poll that a shard's leader answers when one of the keys has data, which it then
//! *reserves* for this client. A `Part` is one request for the store. The *coordinator* runs cross-shard
//! transactions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::request::wire::BodyView;
use quorate_model_redis::request::{router, wire};
use quorate_model_redis::{slot_of, waits};
use quorate_proto::{Answer, ForwardBody, Query};
use quorate_store::{ClientOutcome, Target};

use crate::connection::{NodeView, Part};
use crate::failure::{Failure, Handled};

/// The most waits of one command. Each is a request, and a node limits its open requests.
const WAITS_MAX: usize = 1024;

/// The first slot of the keys that share a wait with this slot.
fn group_of(node: &NodeView, slot: u16) -> u16 {
    node.route_of(slot).map_or(slot, |route| route.span.first_slot())
}

/// Refuses a command that would need too many waits.
pub(super) fn check_size(node: &NodeView, keys: &[Bytes]) -> Handled {
    let groups = keys.iter().map(|key| group_of(node, slot_of(key)));
    if keys.len() <= WAITS_MAX || BTreeSet::from_iter(groups).len() <= WAITS_MAX {
        return Ok(());
    }
    Err(Failure::Fixed(
        "ERR a command can block on keys of at most 1024 shards",
    ))
}

#[derive(Debug, Default)]
pub(super) struct MultiSlotWait {
    /// The slots by which the waits in flight were routed, by request id.
    waits: BTreeMap<u32, u16>,
    /// The slot that has woken the client, and has reserved an element for it.
    reserved: Option<u16>,
}

impl MultiSlotWait {
    /// Turns a request for a single slot into a wait for each shard, or a request to the coordinator. Returns the
    /// requests with their ids. `detached_id` supplies ids that have no entry in the reply queue.
    pub(super) fn divide(
        &mut self,
        (entry_id, mut request): (u32, Part),
        node: &NodeView,
        stream: u64,
        mut detached_id: impl FnMut() -> u32,
    ) -> Vec<(u32, Part)> {
        match request.body {
            ForwardBody::Read(Query::Wait(wait)) => {
                let ask = |(slot, wait)| {
                    let entry_id = detached_id();
                    self.waits.insert(entry_id, slot);
                    (
                        entry_id,
                        Part::to_slot(slot, ForwardBody::Read(Query::Wait(Box::new(wait)))),
                    )
                };
                waits::divide(&wait, |slot| group_of(node, slot))
                    .into_iter()
                    .map(ask)
                    .collect()
            }
            _ => {
                let address = |command| router::address(&command, || node.dedicated());
                if let Some(destination) = BodyView::of(&request.body).map(address) {
                    wire::readdress(&mut request.body, destination, stream);
                    request.target = Target::Slot(destination.slot());
                }
                vec![(entry_id, request)]
            }
        }
    }

    /// Takes the outcome of one wait. If that ends the waiting, returns the slots whose waits must be cancelled.
    pub(super) fn take(&mut self, entry_id: u32, outcome: &ClientOutcome) -> Option<Vec<u16>> {
        let slot = self.waits.remove(&entry_id)?;
        match outcome {
            ClientOutcome::Done(Answer::Ok) => self.reserved = Some(slot),
            ClientOutcome::Done(Answer::Error(_)) => {}
            ClientOutcome::Done(_) if !self.waits.is_empty() => return None,
            _ => {}
        }
        Some(std::mem::take(&mut self.waits).into_values().collect())
    }

    /// The slots that must be told that the client waits no longer. They include the reserved one, because its leader
    /// cannot tell that a transaction was the pop for which it has reserved an element.
    pub(super) fn slots_to_leave(&mut self) -> Vec<u16> {
        self.waits.values().copied().chain(self.reserved.take()).collect()
    }
}
