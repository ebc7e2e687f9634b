//! Implements the interface through which a model sends messages to other stores, to other workers and to the driver
//! (the server or the simulator).

use bytes::Bytes;
use quorate_proto::{Answer, Feature, PeerMessage, Published, Topic};
use quorate_storage::engine::EngineError;
use quorate_storage::{ShardId, StoreId};

use super::Host;
use crate::api::{ClientOutcome, Notice, RequestId};
use crate::model::WorkerIo;
use crate::workers::notes::Note;

impl WorkerIo for Host {
    fn id(&self) -> StoreId {
        self.process.identity().store
    }

    fn is_first(&self) -> bool {
        self.worker().is_first()
    }

    fn has_other_workers(&self) -> bool {
        self.worker().has_other_workers()
    }

    fn place(&self) -> (u8, u8) {
        (self.worker().number as u8, self.worker().count as u8)
    }

    fn election_timeout_us(&self) -> u64 {
        self.options.election_timeout_us()
    }

    fn is_in_force(&self, feature: Feature) -> bool {
        self.knows(feature)
    }

    fn peer_knows(&self, store: StoreId, feature: Feature) -> bool {
        self.peers.version(store) >= Some(feature.since())
    }

    fn send_back(&mut self, to: StoreId, message: PeerMessage) {
        self.pass(to, message);
    }

    fn peers(&self) -> Vec<StoreId> {
        self.peers.all_up().collect()
    }

    fn send_if_known(&mut self, to: StoreId, feature: Feature, message: PeerMessage) {
        if self.peer_knows(to, feature) {
            self.send((to, message));
        }
    }

    fn pass_to_worker(&mut self, worker: u8, message: PeerMessage) {
        let from = self.id();
        self.team.tell(worker.into(), Note::Peer { from, message });
    }

    fn tell_subscribers(&mut self, topic: Topic, before: u32, now: u32) {
        self.team.tell_all(Note::Subscribers { topic, before, now });
    }

    fn deliver(&mut self, published: Published) {
        self.out.published.push(published);
    }

    fn notify(&mut self, notice: Notice) {
        self.out.notices.push(notice);
    }

    fn confirm(&mut self, id: RequestId) {
        self.out.replies.push((id, ClientOutcome::Done(Answer::Ok)));
    }

    fn keep(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError> {
        let batch = self.write(vec![(key, Some(value))])?;
        // The empty drop only makes the engine flush this batch. No Raft log has the row, so it could not be replayed.
        self.drop_data(batch, ShardId(0), Vec::new());
        Ok(())
    }
}
