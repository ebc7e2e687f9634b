//! Ends the long reads whose callers have gone (J6), also on the stores and workers to which they were forwarded.
//!
//! Only reads that wait for a job or a script are ended, since all others take a bounded time. They end as if they had timed out, so
//! their outcomes take the usual way back. A forwarded read may not have become a job yet when its cancellation arrives, and
//! that may be lost. So it is repeated at each tick until the read has an outcome.
//!
//! Codes such as J6 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{Delay, Feature, PeerMessage};
use quorate_storage::StoreId;

use super::Store;
use super::reader::Caller;
use crate::api::RequestId;
use crate::error::StoreError;
use crate::pending::waiting::Interruption;
use crate::time::Times;
use crate::workers::notes::Note;

/// The most ids in one message.
const IDS_MAX: usize = 4096;

const CANCELLED: Interruption = Interruption::Delayed(Delay::Read);

impl Store {
    /// Called before each tick. `has_gone` says of a read that is under way whether nobody waits for its outcome any more.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn cancel_reads(
        &mut self,
        times: Times,
        mut has_gone: impl FnMut(RequestId) -> bool,
    ) -> Result<(), StoreError> {
        let mut has_gone = |id: RequestId| !id.is_own() && has_gone(id);
        let mut forwarded = BTreeMap::<StoreId, Vec<u64>>::new();
        for (to, id, _) in (self.requests.forwarded_reads()).filter(|(.., request)| has_gone(*request)) {
            forwarded.entry(to).or_default().push(id);
        }
        let (mut context, queue, _) = self.read_context();
        queue.cancel(
            &mut context,
            times,
            CANCELLED,
            |caller| matches!(caller, Caller::Client(id) if has_gone(id)),
        );
        for (to, ids) in forwarded {
            (ids.chunks(IDS_MAX)).for_each(|ids| self.cancel_forwards(times, to, ids));
        }
        self.run_queues(times)
    }

    /// Tells a store, which may be this one, that nobody waits for these forwarded requests.
    pub(super) fn cancel_forwards(&mut self, times: Times, to: StoreId, ids: &[u64]) {
        let message = PeerMessage::CancelReads(ids.to_vec());
        if to == self.host.id() {
            self.host.team.tell_all(Note::Peer { from: to, message });
            self.take_cancellation(times, to, ids);
        } else if self.host.understands(to, Feature::CancelledReads) {
            self.host.send((to, message));
        }
    }

    pub(super) fn take_cancellation(&mut self, times: Times, from: StoreId, ids: &[u64]) {
        let ids = BTreeSet::from_iter(ids);
        let has_gone =
            |caller| matches!(caller, Caller::Forward(store, id) if store == from && ids.contains(&id));
        let (mut context, queue, _) = self.read_context();
        queue.cancel(&mut context, times, CANCELLED, has_gone);
    }

    /// Ends the reads of a store whose connection has broken. That store makes new attempts.
    pub(super) fn cancel_reads_of(&mut self, times: Times, peer: StoreId) {
        let has_gone = |caller| matches!(caller, Caller::Forward(store, _) if store == peer);
        let (mut context, queue, _) = self.read_context();
        queue.cancel(&mut context, times, Interruption::Busy, has_gone);
    }
}
