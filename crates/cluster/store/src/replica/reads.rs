//! Reads that wait for a quorum's confirmation, or for an index to be applied (rules R).

use quorate_proto::{Outcome, ReadIndex};
use quorate_raft::Index;

use super::Replica;
use crate::api::{ClientOutcome, Refusal};
use crate::host::Host;
use crate::host::pending_actions::RequestEvent;
use crate::model;
use crate::pending::waiters::{PendingRead, Waiter};
use crate::time::Times;

impl Replica {
    /// Takes a read, and returns it if it can be answered now. `in_order` says that earlier requests of its connection
    /// are under way, which it must not overtake.
    #[inline(always)]
    pub(crate) fn take_read(
        &mut self,
        host: &mut Host,
        times: Times,
        in_order: bool,
        read: PendingRead,
    ) -> Option<PendingRead> {
        let lease_us = host.options.lease_us();
        let leased = host.options.leases && !model::needs_quorum(&read.query)
            && self.holds_lease(lease_us, times.mono_us)
            // An earlier read may wait for a round.
            && !(in_order && self.raft.reads().awaits_round());
        let after = if in_order {
            // The earlier requests: writes up to this index, and reads that wait for no more than that.
            self.last_taken()
        } else {
            self.shown_by_followers()
        };
        let by = if leased {
            &mut host.counters.reads_by_lease
        } else {
            &mut host.counters.reads_by_round
        };
        *by += 1;
        self.load.serve(1);
        match (leased, after <= self.applied.index) {
            (true, true) => return Some(read),
            // The lease confirms the leadership. Applying those writes does not: their acknowledgements may be older
            // than the read.
            (true, false) => self.raft.reads_mut().wait_for(after, read),
            (false, _) => {
                self.raft.reads_mut().ask(read, after);
                self.mark_dirty(host);
            }
        }
        None
    }

    /// R5: a follower with a faster disk may have applied all that is committed, and shown it.
    #[inline]
    fn shown_by_followers(&self) -> Index {
        if self.shares_reads_in == self.applied.term {
            self.raft.commit()
        } else {
            Index(0)
        }
    }

    /// Whether a leader may answer from its applied state now. The only member of a shard has nobody to ask for a lease.
    #[inline]
    pub(crate) fn reads_at_once(&self, host: &Host, times: Times) -> bool {
        let is_confirmed = match self.descriptor.membership.members[..] {
            // The ordinary way wakes it, so that its load is reported.
            [_] => self.applied.term == self.raft.term() && !self.is_asleep(),
            _ => self.holds_lease(host.options.lease_us(), times.mono_us),
        };
        is_confirmed && host.options.leases && self.shown_by_followers() <= self.applied.index
    }

    #[inline]
    pub(crate) fn count_leased_read(&mut self, host: &mut Host) {
        host.counters.reads_by_lease += 1;
        self.load.serve(1);
    }

    /// Answers a follower's question, which is confirmed like any read (R4).
    pub(crate) fn give_read_index(&mut self, times: Times) -> ReadIndex {
        self.shares_reads_in = self.applied.term;
        ReadIndex {
            index: self.applied.index,
            term: self.applied.term,
            wall_ms: times.wall_ms,
        }
    }

    /// Whether it has a state of its shard that can be read, however old.
    pub(crate) fn is_readable(&self) -> bool {
        self.is_initialized() && self.takes_part() && !self.is_installing() && !self.is_being_rebuilt()
    }

    /// Sends back a read that this replica can no longer answer.
    pub(crate) fn retry_read(&self, host: &mut Host, read: PendingRead) {
        let leader = self.leader_store().filter(|_| !self.is_leader());
        match read.request {
            Some(request) => host
                .pending_actions
                .tell_requests(RequestEvent::NotProposed(request)),
            None => host.answer(read.waiter, Outcome::NotLeader { leader }),
        }
    }

    /// Takes out all reads that wait here. None of them may be answered: those that wait for a write were not confirmed
    /// either.
    pub(crate) fn take_reads(&mut self) -> Vec<PendingRead> {
        self.model.reads_abandoned();
        let mut reads = self.raft.reads_mut().take_all();
        reads.extend(self.model.take_adopted());
        reads
    }

    /// Answers the reads whose deadline has passed.
    pub(crate) fn end_late_reads(&mut self, host: &mut Host, times: Times) {
        let is_late = |read: &PendingRead| host.deadlines.is_late(read.deadline_us, times.mono_us);
        for read in self.raft.reads_mut().take_late(is_late) {
            match read.waiter {
                Waiter::Client(ticket) => {
                    let refusal = Refusal::NoLeader(self.descriptor.shard);
                    host.finish(ticket, ClientOutcome::NotApplied(refusal));
                }
                waiter => host.answer(waiter, Outcome::Busy),
            }
        }
    }
}
