//! The leader's part of one-phase commits on ordered keys (D4, docs/adr/0054).
//!
//! A reader with a timestamp above a transaction's commit timestamp must see that transaction. In two phases it meets the
//! locks, because the client takes the commit timestamp after it has locked the keys. Here the leader does the same in
//! memory:
//!
//! 1. It *marks* the keys. Later requests for them wait.
//! 2. It fetches a timestamp. Every request that has passed the keys before has a lower one.
//! 3. It proposes the write with that timestamp, in the term of the marks. Later writes follow it in the log, and later
//!    reads wait until it is applied.
//!
//! The marks need not survive the leader: its successor applies the entry before it serves a read, or the entry is never
//! committed. Nor need they follow a split, after which the entry is refused. A write that is tried again begins anew.
//!
//! Codes such as D4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::ordered::KeyRange;
use quorate_proto::{Answer, ForwardBody, Op, Query};
use quorate_raft::Index;
use quorate_storage::ShardId;

use super::Store;
use super::marks::{Commits, Queued, Wait, commit_of};
use crate::api::{ClientOutcome, ClientRequest, RequestId, Requester, Target};
use crate::error::StoreError;
use crate::model::rsm::CONTROLLER;
use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::pending::waiting::{Interruption, Waiting};
use crate::time::Times;

impl Store {
    /// Takes a write of ordered keys that has passed the leader's checks.
    pub(super) fn lead_ordered_write(
        &mut self,
        times: Times,
        at: usize,
        in_order: bool,
        mut write: QueuedWrite,
    ) -> Result<(), StoreError> {
        let (host, replica, all) = (&mut self.host, &mut self.shards[at], &mut self.one_phase);
        let (shard, span) = (replica.descriptor().shard, &replica.descriptor().span);
        let commits = all.current(host, shard, Some(replica));
        let must_queue = matches!((&commits, &write.op), (Some(commits), Op::Ordered(call))
            if commits.wait_of(call.keys(), call.range(), in_order, replica.applied().index) == Wait::Queue);
        let (mut awaits, mut keys) = (None, Vec::new());
        if let Some(call) = commit_of(&mut write.op) {
            call.commit_ts = 0;
            keys.extend(
                call.prewrite
                    .mutations
                    .iter()
                    .map(|mutation| mutation.key.clone()),
            );
            // A write that only prewrites needs no timestamp, nor does one that will be refused for keys of other shards.
            let own = KeyRange::new(span.start_key().to_vec(), span.end_key().to_vec());
            if call.max_commit_ts > 0 && keys.iter().all(|key| own.contains(key)) {
                all.requests_sent += 1;
                awaits = Some(Requester::OnePhase.id(all.requests_sent));
            }
        }
        if !must_queue && awaits.is_none() {
            replica.take_or_queue_write(host, times, write.op, write.session, write.write);
            return Ok(());
        }
        let commits = all.shards.entry(shard).or_insert_with(|| Commits {
            term: replica.raft.term(),
            marks: BTreeMap::new(),
            queue: VecDeque::new(),
        });
        for key in keys {
            commits.marks.entry(key).or_default().queued += 1;
        }
        replica.admission.held.add_ahead(write.write.cost);
        let request = Waiting::Write(write);
        commits.queue.push_back(Queued { request, awaits });
        let Some(id) = awaits else { return Ok(()) };
        all.asked.insert(id, shard);
        // Readers wait meanwhile, so the commit does not hold on to its keys while the oracle has no leader.
        let timeout_ms = (host.options.election_timeout_us() / 1000) as u32;
        let body = ForwardBody::Read(Query::TxnTimestamps { count: 1 });
        self.client(
            times,
            ClientRequest::own(id, Target::Shard(CONTROLLER), body, timeout_ms),
        )
    }

    /// Takes a read while some shard of this worker has marks.
    #[inline(never)]
    pub(super) fn lead_read_past_marks(
        &mut self,
        times: Times,
        at: usize,
        read: PendingRead,
    ) -> Result<(), StoreError> {
        let (replica, in_order) = (&self.shards[at], read.in_order);
        let (shard, applied) = (replica.descriptor().shard, replica.applied().index);
        let Some(commits) = self.one_phase.current(&mut self.host, shard, Some(replica)) else {
            return self.lead_read(times, at, in_order, read);
        };
        let wait = match &read.query {
            Query::Ordered(call) => commits.wait_of(call.keys().iter(), call.range(), in_order, applied),
            // A follower may read any key at the index that it is given.
            Query::ReadIndex => commits.wait_of([].iter(), None, true, applied).max(Wait::Log),
            _ => Wait::Nothing,
        };
        if wait < Wait::Queue {
            return self.lead_read(times, at, in_order || wait == Wait::Log, read);
        }
        let request = Waiting::Read(read);
        commits.queue.push_back(Queued {
            request,
            awaits: None,
        });
        Ok(())
    }

    /// Takes the outcome of a commit's request for its timestamp. Without a timestamp the commit is tried again.
    pub(super) fn take_commit_timestamp(
        &mut self,
        times: Times,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), StoreError> {
        let Some(shard) = self.one_phase.asked.remove(&id) else {
            return Ok(());
        };
        if let Some(commits) = self.one_phase.shards.get_mut(&shard)
            && let Some(at) = commits.queue.iter().position(|queued| queued.awaits == Some(id))
        {
            if let ClientOutcome::Done(Answer::Int(commit_ts)) = *outcome
                && let Waiting::Write(write) = &mut commits.queue[at].request
                && let Some(call) = commit_of(&mut write.op)
            {
                call.commit_ts = commit_ts as u64;
                commits.queue[at].awaits = None;
                self.host.counters.one_phase_commits += 1;
            } else if let Some(request) = commits.remove(at, Index(0)) {
                self.host.interrupt(request, Interruption::Busy);
            }
        }
        self.release_commits(times, shard)
    }

    /// Lets a shard's queued requests go on, up to the first commit that lacks its timestamp.
    fn release_commits(&mut self, times: Times, shard: ShardId) -> Result<(), StoreError> {
        while let Some(commits) = self
            .one_phase
            .current(&mut self.host, shard, self.shards.get(shard))
            && let Some(at) = self.shards.find(shard)
            && commits.queue.front().is_some_and(|first| first.awaits.is_none())
        {
            // A write begins a new entry, or joins the last one.
            match commits.remove(0, self.shards[at].last_taken().next()) {
                Some(Waiting::Read(read)) => self.lead_read(times, at, true, read)?,
                Some(Waiting::Write(QueuedWrite {
                    op, session, write, ..
                })) => self.shards[at].take_or_queue_write(&mut self.host, times, op, session, write),
                None => {}
            }
        }
        Ok(())
    }

    /// Ends the queued requests whose time is over, and removes the marks of applied commits.
    pub(super) fn tick_one_phase(&mut self, times: Times) -> Result<(), StoreError> {
        let timeouts = self.host.timeouts(times);
        for shard in Vec::from_iter(self.one_phase.shards.keys().copied()) {
            let replica = self.shards.get(shard);
            let (Some(commits), Some(replica)) =
                (self.one_phase.current(&mut self.host, shard, replica), replica)
            else {
                continue;
            };
            let mut at = 0;
            while let Some(queued) = commits.queue.get(at) {
                if !queued.request.has_expired(timeouts) {
                    at += 1;
                } else if let Some(request) = commits.remove(at, Index(0)) {
                    self.host
                        .interrupt(request, Interruption::Timeout(Some(CONTROLLER)));
                }
            }
            // A mark's index may be beyond the log, if its write has joined an entry or Raft has refused it.
            let (applied, last) = (replica.applied().index, replica.last_taken());
            (commits.marks).retain(|_, mark| mark.queued > 0 || mark.index.min(last) > applied);
            if commits.marks.is_empty() && commits.queue.is_empty() {
                self.one_phase.shards.remove(&shard);
            }
            self.release_commits(times, shard)?;
        }
        Ok(())
    }
}
