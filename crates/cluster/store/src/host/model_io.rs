//! Implements `Io` for the store's `Host`. Through that trait a data model (the code that gives commands their meaning)
//! answers requests, and reaches other stores, other workers and the driver (the server or the simulator).

use bytes::Bytes;
use quorate_model_common::metrics::Counters;
use quorate_model_common::txn::Budget;
use quorate_proto::{Feature, Outcome, PeerMessage, limits};
use quorate_storage::engine::EngineError;
use quorate_storage::{ShardId, StoreId};

use super::Host;
use crate::api::{ClientOutcome, RequestId};
use crate::model::io::Io;
use crate::opaque::Opaque;
use crate::options::StoreOptions;
use crate::pending::cost::Costs;
use crate::pending::deadline::Deadline;
use crate::pending::tasks::Task;
use crate::pending::waiters::Waiter;
use crate::pending::waiting::Timeouts;
use crate::time::Times;
use crate::workers::notes::Note;

impl Io for Host {
    fn id(&self) -> StoreId {
        Host::id(self)
    }

    fn place(&self) -> (u8, u8) {
        (self.worker().number as u8, self.worker().count as u8)
    }

    fn options(&self) -> &StoreOptions {
        &self.options
    }

    fn ticks(&self) -> u64 {
        Host::ticks(self)
    }

    fn is_stopping(&self) -> bool {
        Host::is_stopping(self)
    }

    fn is_short_of_memory(&self) -> bool {
        self.is_short_of_memory
    }

    fn budget(&self) -> Budget {
        Budget {
            bytes: self.budget_bytes([]),
            rows: limits::current().work_rows,
        }
    }

    fn cluster_version(&self) -> u16 {
        self.version.in_force()
    }

    fn peers(&self) -> Vec<StoreId> {
        self.peers.all_up().collect()
    }

    fn is_connected(&self, store: StoreId) -> bool {
        self.peers.is_up(store)
    }

    fn peer_knows(&self, store: StoreId, feature: Feature) -> bool {
        self.peers.version(store) >= Some(feature.since())
    }

    fn send(&mut self, to: StoreId, message: PeerMessage) {
        self.pass(to, message);
    }

    fn pass_to_worker(&mut self, worker: u8, message: PeerMessage) {
        let from = Host::id(self);
        self.team.tell(worker.into(), Note::Peer { from, message });
    }

    fn tell_workers(&mut self, note: Opaque) {
        self.team.tell_all(Note::Model(note));
    }

    fn answer(&mut self, waiter: Waiter, outcome: Outcome) {
        Host::answer(self, waiter, outcome);
    }

    fn reply(&mut self, id: RequestId, outcome: ClientOutcome) {
        self.out.replies.push((id, outcome));
    }

    fn timeouts(&self, times: Times) -> Timeouts {
        Host::timeouts(self, times)
    }

    fn renew(&mut self, waiter: &Waiter, deadline: &mut Deadline, progress_us: u64, now_us: u64) {
        Host::renew(self, waiter, deadline, progress_us, now_us);
    }

    fn begin_script(&mut self, task: Task) {
        self.out.tasks.push(task);
    }

    fn costs(&mut self) -> &mut Costs {
        &mut self.costs
    }

    fn counters(&mut self) -> &mut Counters {
        &mut self.counters
    }

    fn note_panic(&mut self, panic: EngineError) {
        Host::note_panic(self, panic);
    }

    fn keep(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        let batch = self.write(vec![(key, Some(value))])?;
        // The empty drop only makes the engine flush this batch. No Raft log has the row, so it could not be replayed.
        self.drop_data(batch, ShardId(0), Vec::new());
        Ok(())
    }
}
