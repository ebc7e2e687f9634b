//! Decides how a leader makes a read linearizable (rules R and L; Raft thesis §6.4).
//!
//! A leader may have been deposed without knowing it, so it must confirm its leadership for each read. Under a leader lease
//! that costs nothing. Otherwise a round of heartbeats does it (read index). [`Replica::read_policy`] makes this choice,
//! for the fast path too. The other choices on a read's way are independent of it:
//!
//! 1. `requests::follower_choice` sends the read to a follower, if the client allows that. The follower's request for a
//!    read index comes here like any other read.
//! 2. The model may make the read wait for locks, or for earlier requests of its connection.
//! 3. The policy confirms the leadership. Meanwhile the read waits for earlier writes to its keys, but not for long (R8).
//! 4. `store::read_queue` reads the rows: on the reactor, or in a job if they are many or not in memory.
//!
//! Codes such as R5 name rules in `docs/internals/rules.md`.

use quorate_proto::{KeySpace, Query, ReadIndex, properties};
use quorate_raft::Index;

use super::{AwaitedEntries, Replica};
use crate::host::Host;
use crate::model::{Extent, ShardEvent};
use crate::pending::waiters::{NewWrite, OrderingQueueId, PendingRead, Waiter};
use crate::time::Times;

/// What must happen before a leader answers a read from its applied state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadPolicy {
    /// Nothing: the lease holds, and the state is new enough.
    Local,
    /// The lease holds, but this index must be applied first.
    LocalAfter(Index),
    /// A quorum must confirm the leadership. Then the commit index and this index must be applied.
    ReadIndex(Index),
}

/// What a read must not overtake at its leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Follows {
    Nothing,
    /// The earlier requests of its ordering queue. A pipeline of reads then waits for no other client's writes.
    Queue(OrderingQueueId),
    /// All writes that the leader has taken, and so also the reads that wait for them.
    Log,
}

impl Follows {
    pub(crate) fn log_if(condition: bool) -> Self {
        if condition { Self::Log } else { Self::Nothing }
    }
}

impl ReadPolicy {
    /// The same policy, but `index` must be applied too.
    fn after(self, index: Index) -> Self {
        match self {
            Self::Local => Self::LocalAfter(index),
            Self::LocalAfter(own) => Self::LocalAfter(own.max(index)),
            Self::ReadIndex(own) => Self::ReadIndex(own.max(index)),
        }
    }
}

impl Replica {
    /// Whether the leadership is certain without a round of heartbeats.
    #[inline(always)]
    fn is_confirmed(&self, host: &Host, times: Times) -> bool {
        host.options.leases
            && match self.descriptor.membership.members[..] {
                // The only member cannot be deposed. If it hibernates, a round wakes it, so that its load is reported.
                [_] => self.applied.term == self.raft.term() && !self.is_asleep(),
                // etcd's clients are promised linearizable reads whatever the clocks do, as in a paused virtual machine.
                _ if self.descriptor.span.key_space() == Some(KeySpace::Etcd) => false,
                _ => self.holds_lease(host.options.lease_us(), times.mono_us),
            }
    }

    /// The policy for a read at this leader. If it must not overtake earlier requests, `earlier` is the last entry that
    /// these have written or wait for. They may also wait for a round.
    #[inline(always)]
    pub(crate) fn read_policy(
        &self,
        host: &Host,
        times: Times,
        query: &Query,
        earlier: Option<Index>,
    ) -> ReadPolicy {
        let is_confirmed = self.is_confirmed(host, times);
        let after = earlier.unwrap_or_else(|| self.shown_by_followers());
        let after = after.max(self.answered_early(Some(query)));
        let follows_round = earlier.is_some() && self.raft.reads().awaits_round();
        if !is_confirmed || follows_round || properties::needs_quorum(query) {
            // Applying earlier writes would not confirm the leadership: their acknowledgements may be older than the read.
            ReadPolicy::ReadIndex(after)
        } else if after <= self.applied.index {
            ReadPolicy::Local
        } else {
            ReadPolicy::LocalAfter(after)
        }
    }

    /// The last entry that a read must follow if it is in order. For a lock that is the last write of its slots (C2).
    #[inline]
    fn last_write_before(&self, query: &Query) -> Index {
        if let Some(index) = self
            .model
            .last_write(&self.descriptor, self.applied.index, query, true)
        {
            // Writes that Raft has refused never got their index.
            return index.min(self.last_taken()).max(self.shown_by_followers());
        }
        self.last_taken()
    }

    /// What a read must follow so as not to overtake its ordering queue. An earlier read that a round has confirmed waits
    /// for no more than the commit index.
    fn awaited_by(&self, queue: OrderingQueueId) -> AwaitedEntries {
        let awaited = self
            .writes
            .awaited_by_queues
            .get(&queue)
            .copied()
            .unwrap_or_default();
        AwaitedEntries {
            required: awaited.required.min(self.last_taken()).max(self.raft.commit()),
            optional: awaited.optional.min(self.last_taken()),
        }
    }

    /// Records that a request of an ordering queue waits for the entry at `index`.
    fn note_awaited(&mut self, queue: Option<OrderingQueueId>, index: Index, is_optional: bool) {
        if let Some(queue) = queue.filter(|_| index > self.applied.index) {
            let awaited = self.writes.awaited_by_queues.entry(queue).or_default();
            let last = if is_optional {
                &mut awaited.optional
            } else {
                &mut awaited.required
            };
            *last = index.max(*last);
        }
    }

    /// The ordering queue of a forwarded write, for [`Self::note_taken`]. This worker's own queues know of their writes.
    #[inline]
    pub(super) fn forwarding_queue(write: &NewWrite) -> Option<OrderingQueueId> {
        matches!(write.waiter, Waiter::Peer { .. }).then(|| write.ordering_queue())?
    }

    /// Records that the last write that was taken is of this ordering queue.
    #[inline]
    pub(super) fn note_taken(&mut self, queue: Option<OrderingQueueId>) {
        self.note_awaited(queue, self.last_taken(), false);
    }

    /// Forgets the ordering queues that need no unapplied entry.
    pub(crate) fn forget_served_queues(&mut self) {
        let applied = self.applied.index;
        (self.writes.awaited_by_queues).retain(|_, awaited| awaited.required.max(awaited.optional) > applied);
    }

    /// Takes a read and follows its policy. Returns the read if it can be served now.
    #[inline(always)]
    pub(crate) fn take_read(
        &mut self,
        host: &mut Host,
        times: Times,
        follows: Follows,
        mut read: PendingRead,
    ) -> Option<PendingRead> {
        let (earlier, optional) = match follows {
            Follows::Nothing => (None, self.logged_write(&read.query)),
            Follows::Queue(queue) => {
                let AwaitedEntries { required, optional } = self.awaited_by(queue);
                (Some(required), Some(optional).max(self.logged_write(&read.query)))
            }
            // The log has the writes of its keys.
            Follows::Log => (Some(self.last_write_before(&read.query)), None),
        };
        let mut policy = self.read_policy(host, times, &read.query, earlier);
        if let Some(index) = optional.filter(|index| *index > self.applied.index) {
            // A read that gives up must not pass an earlier one that cannot.
            read.is_wait_optional = earlier.is_none() || policy == ReadPolicy::Local;
            policy = policy.after(index);
        }
        if let ReadPolicy::LocalAfter(index) | ReadPolicy::ReadIndex(index) = policy {
            self.note_awaited(read.ordering_queue(), index, read.is_wait_optional);
        }
        match policy {
            ReadPolicy::Local => {
                self.count_leased_read(host, &read.query);
                return Some(read);
            }
            ReadPolicy::LocalAfter(index) => {
                self.count_leased_read(host, &read.query);
                self.raft.reads_mut().wait_for(index, read);
            }
            ReadPolicy::ReadIndex(index) => {
                host.counters.reads_by_round += 1;
                self.count_read(&read.query);
                self.raft.reads_mut().ask(read, index);
                self.mark_dirty(host);
            }
        }
        None
    }

    /// R10: takes a read that this term's unapplied writes cannot affect, so it waits only for a quorum's confirmation.
    /// Returns the read instead if entries of earlier terms may still be unapplied.
    pub(crate) fn take_unaffected_read(&mut self, host: &mut Host, read: PendingRead) -> Option<PendingRead> {
        if self.applied.term != self.raft.term() {
            return Some(read);
        }
        host.counters.reads_by_round += 1;
        self.count_read(&read.query);
        self.raft.reads_mut().ask_for_leadership(read);
        self.mark_dirty(host);
        None
    }

    /// Takes an archiver's read. It waits for nothing in the model. It is no load, so an idle shard hibernates all the same,
    /// and then confirms the read by a round of heartbeats without waking (Z1).
    pub(crate) fn take_archive_read(&mut self, host: &mut Host, times: Times, read: PendingRead) {
        let commit = self.raft.commit();
        if self.is_confirmed(host, times) {
            self.raft.reads_mut().wait_for(commit, read);
        } else {
            self.raft.reads_mut().ask(read, commit);
            self.mark_dirty(host);
        }
    }

    /// R8: the index of the last unapplied entry that writes a key of this read.
    #[inline]
    pub(crate) fn logged_write(&self, query: &Query) -> Option<Index> {
        let index = self
            .model
            .last_write(&self.descriptor, self.applied.index, query, false)?;
        // Writes that Raft has refused never got their index.
        Some(index.min(self.last_taken())).filter(|index| *index > self.applied.index)
    }

    /// R8: lets the reads that have waited long enough for other connections' writes go on without them. They still wait
    /// for all that linearizability requires.
    pub(crate) fn give_up_optional_waits(&mut self, host: &mut Host, times: Times) {
        let timeouts = host.timeouts(times);
        let has_waited = |read: &PendingRead| read.has_waited_enough(timeouts);
        for read in self.tell_model(host, ShardEvent::EndOptionalWaits(timeouts)) {
            if let Some(read) = self.take_read(host, times, Follows::Nothing, read) {
                self.raft.reads_mut().wait_for(self.applied.index, read);
            }
        }
        let required = if self.is_confirmed(host, times) {
            self.shown_by_followers().max(self.answered_early(None))
        } else {
            self.raft.commit()
        };
        self.raft.reads_mut().shorten_waits(required, has_waited);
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

    #[inline]
    pub(crate) fn count_leased_read(&mut self, host: &mut Host, query: &Query) {
        host.counters.reads_by_lease += 1;
        self.count_read(query);
    }

    #[inline(always)]
    fn count_read(&mut self, query: &Query) {
        self.load
            .read(|| Extent::of_query(self.models, &self.descriptor.span, query));
    }

    /// Answers a follower's request for a read index. The request has been confirmed like any read (R4).
    pub(crate) fn give_read_index(&mut self, times: Times) -> ReadIndex {
        self.shares_reads_in = self.applied.term;
        ReadIndex {
            index: self.applied.index,
            term: self.applied.term,
            wall_ms: times.wall_ms,
        }
    }

    /// Whether the replica has a consistent state to read from, however stale.
    pub(crate) fn is_readable(&self) -> bool {
        self.is_initialized() && self.takes_part() && !self.is_installing() && !self.is_being_rebuilt()
    }
}
