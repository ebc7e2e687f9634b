//! Connects a replica to the [`Leader`](crate::models::Leader) of its model, which lives for one term.

use quorate_proto::RECOVERY_STRIDE;

use super::Replica;
use crate::host::Host;
use crate::model::Leading;
use crate::model::leader::LeaderState;
use crate::pending::waiting::{Interruption, Timeouts};

impl Replica {
    /// Whether requests pass through [`Self::leading`].
    #[inline]
    pub(crate) fn has_leaders(&self) -> bool {
        self.leaders.is_some()
    }

    /// The model's leader for the present term, and what it may know. `None` unless the replica leads, and its model has one.
    pub(crate) fn leading<'a>(
        &'a mut self,
        host: &'a mut Host,
    ) -> Option<(&'a mut Leading, LeaderState<'a>)> {
        self.end_past_term(host);
        let (serves, last_taken) = (self.serves(), self.last_taken());
        let leading = self
            .leaders
            .as_mut()
            .filter(|_| serves)?
            .in_term(self.raft.term())?;
        let state = LeaderState {
            span: &self.descriptor.span,
            applied: self.applied.index,
            last_taken,
            recoveries: self.raft.term().0 / RECOVERY_STRIDE,
            cluster_version: host.version.in_force(),
            election_timeout_us: host.options.election_timeout_us(),
            counters: &mut host.counters,
        };
        Some((leading, state))
    }

    /// Drops the model's leader if the replica no longer leads in its term, and returns its requests to their nodes.
    fn end_past_term(&mut self, host: &mut Host) {
        let term = self.serves().then(|| self.raft.term());
        let past = self
            .leaders
            .as_mut()
            .and_then(|leaders| leaders.last.take_if(|leading| Some(leading.term()) != term));
        for request in past.into_iter().flat_map(|mut leading| leading.take_back_all()) {
            host.interrupt(request, self.not_leader());
        }
    }

    /// Ends the waits of all requests that the model's leader keeps.
    pub(super) fn interrupt_kept(&mut self, host: &mut Host, cause: Interruption) {
        for request in self.last_leading().into_iter().flat_map(Leading::take_back_all) {
            host.interrupt(request, cause);
        }
        self.end_past_term(host);
    }

    /// Ends the kept requests whose time is over.
    pub(crate) fn time_out_kept(
        &mut self,
        host: &mut Host,
        timeouts: Timeouts,
        cause: impl Fn() -> Interruption,
    ) {
        let late = |leading: &mut Leading| leading.take_back(|request| request.has_expired(timeouts));
        for request in self.last_leading().into_iter().flat_map(late) {
            host.interrupt(request, cause());
        }
    }

    /// The cost of the writes that the model's leader keeps.
    pub(crate) fn kept_rows(&mut self) -> u64 {
        self.last_leading().map_or(0, |leading| leading.kept_rows())
    }

    fn last_leading(&mut self) -> Option<&mut Leading> {
        self.leaders.as_mut()?.last.as_mut()
    }
}
