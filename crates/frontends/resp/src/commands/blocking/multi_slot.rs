//! A blocking command whose keys lie in several slots. It waits at each of them, and takes through the coordinator.
//!
//! To [`Blocked`](quorate_store::Blocked) those waits are one: it ends when the first is woken, or when all are over.

use std::collections::BTreeMap;

use quorate_model_redis::waits;
use quorate_proto::{Answer, COORDINATOR_SLOT, CrossShard, ForwardBody, Op, Query};
use quorate_store::ClientOutcome;

use crate::connection::Part;

/// The most slots on which one command may wait. Each wait is a request, of which a node takes only so many.
pub(super) const SLOTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct MultiSlotWait {
    /// The slots of the waits under way, by the numbers of their requests.
    waits: BTreeMap<u32, u16>,
    /// The slot that has woken the client, and keeps an element for it.
    reserved: Option<u16>,
}

impl MultiSlotWait {
    /// The requests, with their numbers, for one that would go to a single slot. `aside` gives numbers outside of the ring.
    pub(super) fn divide(
        &mut self,
        (entry_id, request): (u32, Part),
        stream: u64,
        mut detached_id: impl FnMut() -> u32,
    ) -> Vec<(u32, Part)> {
        let to_coordinator =
            |run, writes| Part::to_slot(COORDINATOR_SLOT, CrossShard::of(stream, 0, run).into_body(writes));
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
                waits::by_slot(&wait).into_iter().map(ask).collect()
            }
            ForwardBody::Read(Query::Run(run)) => vec![(entry_id, to_coordinator(run, false))],
            ForwardBody::Write(Op::Run(run)) => vec![(entry_id, to_coordinator(*run, true))],
            _ => vec![(entry_id, request)],
        }
    }

    /// Takes the outcome of a wait. If that ends the waiting, it returns the slots that are to be left.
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

    /// The slots that know of the client. A leader does not see that a transaction was the pop that it has promised.
    pub(super) fn slots_to_leave(&mut self) -> Vec<u16> {
        self.waits.values().copied().chain(self.reserved.take()).collect()
    }
}
