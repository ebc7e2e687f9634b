//! Finishes prepared batches whose Finish does not come, by asking their coordinator (rules C).

use quorate_proto::{Answer, Finish, ForwardBody, Op, Query};
use quorate_request::COORDINATOR_SLOT;

use super::Store;
use crate::api::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode, Target};
use crate::error::StoreError;
use crate::model;
use crate::replica::Replica;
use crate::time::Times;

/// The gateway follows a change of the coordinator by itself, so this only matters if a message is lost.
const TIMEOUT_MS: u32 = 2_000;

impl Store {
    /// Asks about the batches that have been prepared for a tick.
    pub(super) fn ask_for_decisions(&mut self, times: Times) -> Result<(), StoreError> {
        for nth in 0..self.shards.awake_places().len() {
            let at = self.shards.awake_places()[nth];
            if let Some(batch) = self.shards[at].model.locks().and_then(|locks| locks.in_doubt())
                && !self.host.is_stopping()
                && let Some(id) = self.inquiries.begin(batch)
            {
                let request = ClientRequest {
                    id,
                    stream: id.0,
                    target: Target::Slot(COORDINATOR_SLOT),
                    body: ForwardBody::Read(Query::Decision(batch)),
                    session: None,
                    mode: RouteMode::Proxy,
                    read_from: ReadFrom::Leader,
                    timeout_ms: TIMEOUT_MS,
                };
                self.client(times, request)?;
            }
        }
        Ok(())
    }

    /// Takes the outcome of such a question. Without a decision, the next tick asks again.
    pub(super) fn take_decision(&mut self, times: Times, id: RequestId, outcome: &ClientOutcome) {
        let (Some(batch), ClientOutcome::Done(Answer::Int(decision))) = (self.inquiries.end(id), outcome)
        else {
            return;
        };
        for replica in self.shards.awake_mut() {
            if replica.serves() && replica.model.locks().and_then(|locks| locks.in_doubt()) == Some(batch) {
                let finish = Finish {
                    at: replica.descriptor().span.start().clone(),
                    batch,
                    commits: *decision == 1,
                };
                replica.take_sweep(&mut self.host, times, Op::Finish(Box::new(finish)));
            }
        }
    }

    /// The slots that batches hold or have prepared in the shards that are led here.
    #[must_use]
    pub fn held_slots(&self) -> u32 {
        self.holds().map(|(slots, _)| slots).sum()
    }

    /// For how long the oldest of these batches has had them, rounded down to ticks.
    #[must_use]
    pub fn longest_hold_ms(&self) -> u64 {
        let each = self.shards.awake().map(|replica| self.held_ms(replica));
        each.max().unwrap_or(0)
    }

    pub(super) fn held_ms(&self, replica: &Replica) -> u64 {
        let held = replica
            .model
            .locks()
            .and_then(|locks| locks.held(replica.descriptor()));
        held.map_or(0, |(_, ticks)| ticks.saturating_sub(1)) * self.host.options.tick_us / 1000
    }

    /// How many replicas here have a prepared row, or cannot read it. For checks.
    #[must_use]
    pub fn prepared_batches(&self) -> usize {
        let rows = self
            .shards
            .iter()
            .map(|replica| model::prepared::load(&*self.host.engine, replica.descriptor()));
        rows.filter(|row| !matches!(row, Ok(None))).count()
    }

    fn holds(&self) -> impl Iterator<Item = (u32, u64)> {
        self.shards.awake().filter_map(|replica| {
            replica
                .model
                .locks()
                .and_then(|locks| locks.held(replica.descriptor()))
        })
    }
}
