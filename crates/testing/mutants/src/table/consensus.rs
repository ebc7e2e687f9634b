//! Mutants of Raft: elections, replication, reads, leader leases, and the order of its output.
//!
//! Without a lease, a leader confirms each read with a *round* of heartbeats (ReadIndex). For the lease, followers
//! *echo* the leader's send time, and it begins at the newest time that a quorum has echoed. An *ordering queue*
//! holds the requests of one connection that must keep their order. "Raft 5.2" and "thesis 9.6" are sections of the
//! Raft paper and of Ongaro's thesis.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`; empty backquotes insert
//! it. `suite` must then fail, usually with a message that begins with `check`. Codes such as R2 name rules in
//! `docs/internals/rules.md`.

use super::*;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "elections",
        name: "two-votes-in-a-term",
        breaks: "Raft 5.2: a replica votes for every candidate that asks",
        suite: "everything",
        check: "one vote per",
        file: "crates/raft/src/step.rs",
        original: "let can_vote = `self.vote == Some(from)`",
        replacement: "true",
    },
    Mutant {
        area: "elections",
        name: "vote-not-persisted",
        breaks: "Raft 5.2: a vote is not persisted if its term is already on disk",
        suite: "everything",
        check: "a vote is remembered",
        file: "crates/replication/member/src/member.rs",
        original: "`batch.ops.push(LogOp::HardState { shard, replica, state, });`",
        replacement: "let vote = if state.term == self.logged.term { self.logged.vote } else { state.vote };
            let state = HardState { vote, ..state };
            batch.ops.push(LogOp::HardState { shard, replica, state });",
    },
    Mutant {
        area: "elections",
        name: "vote-forgotten-at-open",
        breaks: "Raft 5.2: a restarted node forgets its persisted vote",
        suite: "everything",
        check: "a vote is remembered",
        file: "crates/cluster/store/src/store/open.rs",
        original: "let mut hard_state = log.hard_state;``",
        replacement: "hard_state.vote = None;",
    },
    Mutant {
        area: "elections",
        name: "vote-before-sync",
        breaks: "Raft 5.2: a vote is sent before it is durable",
        suite: "crashy",
        check: "a vote is remembered",
        file: "crates/replication/member/src/member.rs",
        original: "return Ok(appended); } ``let waits_for =",
        replacement: "let is_early = |message: &Message| {
                message.to != self.core.id() && matches!(message.body, quorate_raft::MessageBody::VoteResponse { .. })
            };
            if responses.iter().any(is_early) {
                appended.answers = Some(self.release(responses, done)?);
                return Ok(appended);
            }",
    },
    Mutant {
        area: "elections",
        name: "log-comparison-reversed",
        breaks: "Raft 5.4.1: the longer log wins, whatever its last term",
        suite: "everything",
        check: "leader completeness",
        file: "crates/raft/src/raft_log.rs",
        original: "Ok(`term > last_term` ||",
        replacement: "index > last || (index == last && term >= last_term)",
    },
    Mutant {
        area: "elections",
        name: "log-comparison-by-term-alone",
        breaks: "Raft 5.4.1: of two logs with equal last terms the shorter one may win",
        suite: "everything",
        check: "leader completeness",
        file: "crates/raft/src/raft_log.rs",
        original: "(term == last_term && `index >= last`)",
        replacement: "true",
    },
    Mutant {
        area: "elections",
        name: "half-is-a-majority",
        breaks: "Raft 5.2: half of an even number of voters decides",
        suite: "everything",
        check: "election safety",
        file: "crates/raft/src/quorum.rs",
        original: "`self.ids.len() / 2 + 1`",
        replacement: "self.ids.len().div_ceil(2)",
    },
    Mutant {
        area: "elections",
        name: "pre-vote-counted-as-vote",
        breaks: "thesis 9.6: a late pre-vote counts as a vote",
        suite: "everything",
        check: "log matching",
        file: "crates/raft/src/follower.rs",
        original: "MessageBody::PreVoteResponse { reject } if `self.role == Role::PreCandidate`",
        replacement: "true",
    },
    Mutant {
        area: "replication",
        name: "stale-leader-obeyed",
        breaks: "Raft 5.1: a follower accepts an append from an earlier term",
        suite: "everything",
        check: "term fell from",
        file: "crates/raft/src/step.rs",
        original: "} else if `message.term < self.term` && message.term != Term(0)",
        replacement: "message.term < self.term && !matches!(message.body, MessageBody::Append { .. })",
    },
    Mutant {
        area: "replication",
        name: "old-term-committed-by-counting",
        breaks: "Raft 5.4.2: a leader commits an entry of an earlier term by counting its replicas",
        suite: "everything",
        check: "a leader commits by counting in its own",
        file: "crates/raft/src/raft.rs",
        original: "|| !`self.log.matches(index, self.term)?`",
        replacement: "true",
    },
    Mutant {
        area: "replication",
        name: "conflicting-entries-kept",
        breaks: "Raft 5.3: a follower keeps an entry whose term conflicts with the leader's",
        suite: "everything",
        check: "log matching",
        file: "crates/raft/src/raft_log.rs",
        original: "agreed < known && `self.matches(entries[agreed].index, entries[agreed].term)?`",
        replacement: "true",
    },
    Mutant {
        area: "replication",
        name: "conflict-tail-not-cut",
        breaks: "Raft 5.3: a follower replaces a conflicting entry, but keeps the entries after it",
        suite: "everything",
        check: "log matching",
        file: "crates/raft/src/raft_log.rs",
        original: "entries.drain(..agreed); } ``self.append(entries);",
        replacement: "let end = self.last_index().next(); entries.extend(self.slice(last_new.next(), end, u64::MAX)?);",
    },
    Mutant {
        area: "replication",
        name: "old-append-cuts-newer-entries",
        breaks: "Raft 5.3: a delayed append with no new entries truncates the follower's log",
        suite: "everything",
        check: "a process stops only for what its disks do",
        file: "crates/raft/src/raft_log.rs",
        original: "``if let Some(entry) = entries.get(agreed)",
        replacement: "if agreed == entries.len() { agreed = (self.commit.0.max(prev.0) - prev.0).min(agreed as u64) as usize; }",
    },
    Mutant {
        area: "replication",
        name: "commit-from-a-refused-append",
        breaks: "Raft 5.3: a follower takes the commit index from an append that it rejects",
        suite: "everything",
        check: "state machine safety",
        file: "crates/raft/src/raft_log.rs",
        original: "if !self.matches(prev, prev_term)? { ``return Ok(None);",
        replacement: "self.commit_to(commit.min(self.last_index()))?;",
    },
    Mutant {
        area: "replication",
        name: "heartbeat-commits-past-the-match",
        breaks: "Raft 5.3: heartbeats carry a commit index beyond the follower's match",
        suite: "everything",
        check: "a process stops only for what its disks do",
        file: "crates/raft/src/raft.rs",
        original: "let commit = `progress.matched.min(self.log.commit)`;",
        replacement: "self.log.commit",
    },
    Mutant {
        area: "replication",
        name: "sent-taken-for-stored",
        breaks: "Raft 5.3: a leader counts the entries in flight to a follower as stored there",
        suite: "everything",
        check: "a process stops only for what its disks do",
        file: "crates/raft/src/leader.rs",
        original: "self.accepted(at, `index`)",
        replacement: "index.max(self.tracker.progress.at(at).next.prev())",
    },
    Mutant {
        area: "reads",
        name: "read-index-without-a-round",
        breaks: "Raft 8: a leader answers a read without confirming its leadership",
        suite: "everything",
        check: "clients see a linearizable history",
        file: "crates/raft/src/leader.rs",
        original: "if `self.config.read_only == ReadOnlyOption::LeaseBased` {",
        replacement: "true",
    },
    Mutant {
        area: "reads",
        name: "read-before-the-terms-entry",
        breaks: "R2: a new leader answers before an entry of its term is committed",
        suite: "everything",
        check: "clients see a linearizable history",
        file: "crates/raft/src/leader.rs",
        original: "if !`self.committed_in_term()` { if !self.early_reads",
        replacement: "true",
    },
    Mutant {
        area: "reads",
        name: "read-joins-a-round-in-flight",
        breaks: "R1: a read is confirmed by a round that was sent before the read arrived",
        suite: "everything",
        check: "shard",
        file: "crates/replication/member/src/reads.rs",
        original: "return None; } ``self.last_round = rounds.begin();",
        replacement: "if let Some((_, waiting)) = self.rounds.iter_mut().next_back() {
                waiting.append(&mut self.new);
                return None;
            }",
    },
    Mutant {
        area: "reads",
        name: "read-before-applying",
        breaks: "R2: a read does not wait for its index to be applied",
        suite: "everything",
        check: "a connection's requests take effect in order",
        file: "crates/replication/member/src/reads.rs",
        original: "true => `state.index.max(waiting.after)`,",
        replacement: "Index(0)",
    },
    Mutant {
        area: "reads",
        name: "unconfirmed-read-answered-on-stepping-down",
        breaks: "R: a leader that steps down answers the reads that no round has confirmed",
        suite: "everything",
        check: "a connection's requests take effect in order",
        file: "crates/cluster/store/src/store/turn.rs",
        original: "``self.handle_role_change(times, replica_index, has_blocked)",
        replacement: "if self.shards[replica_index].raft.role() != Role::Leader {
                for read in self.shards[replica_index].raft.reads_mut().take_all() {
                    let (mut context, queue, _) = self.read_context();
                    queue.serve(&mut context, times, replica_index, read)?;
                }
            }",
    },
    Mutant {
        area: "leases",
        name: "drift-ignored",
        breaks: "L1: the lease lasts a whole election timeout, with no margin for clock drift",
        suite: "lossy",
        check: "one lease at a time",
        file: "crates/cluster/store/src/options.rs",
        original: "``let timeout = self.tick_us * u64::from(self.election_ticks.saturating_sub(1));",
        replacement: "return self.election_timeout_us();",
    },
    Mutant {
        area: "leases",
        name: "lease-counted-from-the-answer",
        breaks: "L1: the lease begins when the response arrives, instead of when the request was sent",
        suite: "lossy",
        check: "one lease at a time",
        file: "crates/cluster/store/src/store/peers.rs",
        original: ".echoed(term, sender, own, `envelope.sent_at_us`,",
        replacement: "times.mono_us",
    },
    Mutant {
        area: "leases",
        name: "lease-by-the-newest-echo",
        breaks: "L1: one follower's echo renews the lease, without a quorum",
        suite: "everything",
        check: "one lease at a time",
        file: "crates/cluster/store/src/replica/lease.rs",
        original: "`is_quorum(&|replica| replica == own || echoes.get(&replica).is_some_and(|echo| echo >= time))`",
        replacement: "true",
    },
    Mutant {
        area: "leases",
        name: "echo-of-another-leaders-clock",
        breaks: "L1: a follower echoes the send time of another term's leader",
        suite: "everything",
        check: "one lease at a time",
        file: "crates/cluster/store/src/replica/lease.rs",
        original: "Some(heard) if `heard.term == term` =>",
        replacement: "true",
    },
    Mutant {
        area: "leases",
        name: "votes-inside-a-lease-after-a-restart",
        breaks: "L2: a restarted node votes at once, although the leader's lease may depend on it",
        suite: "everything",
        check: "no vote right after a start",
        file: "crates/cluster/store/src/replica/lease.rs",
        original: "now_us < `heard.max(alone_since_us)`.saturating_add",
        replacement: "heard",
    },
    Mutant {
        area: "leases",
        name: "lease-despite-other-timing",
        breaks: "L5: a leader keeps its lease although a peer with other timing settings may vote sooner",
        suite: "timing",
        check: "one lease at a time",
        file: "crates/cluster/store/src/store/peers.rs",
        original: "is_response && `self.host.peers.agree_on_timing()`",
        replacement: "true",
    },
    Mutant {
        area: "leases",
        name: "lease-after-timeout-now",
        breaks: "L3: a leader keeps its lease after it has sent TimeoutNow to transfer its leadership",
        suite: "everything",
        check: "one lease at a time",
        file: "crates/cluster/store/src/replica/lease.rs",
        original: "`self.off_in = Some(term);`",
        replacement: "",
    },
    Mutant {
        area: "leases",
        name: "lease-before-the-terms-entry",
        breaks: "L3: a lease begins before the term's first entry is applied",
        suite: "everything",
        check: "no lease before the term's first entry",
        file: "crates/cluster/store/src/replica/mod.rs",
        original: "`self.applied.term == term` && self.lease.holds(",
        replacement: "true",
    },
    Mutant {
        area: "leases",
        name: "lease-kept-after-stepping-down",
        breaks: "L3: a leader that has stepped down serves reads until its lease expires",
        suite: "disk",
        check: "only a leader reads under a lease",
        file: "crates/cluster/store/src/replica/reads.rs",
        original: "`self.holds_lease(host.options.lease_us(), times.mono_us)`",
        replacement: "let (before, lease_us) = (quorate_raft::Term(self.raft.term().0.saturating_sub(1)), host.options.lease_us());
            self.holds_lease(lease_us, times.mono_us) || self.lease.holds(before, lease_us, times.mono_us)",
    },
    Mutant {
        area: "order",
        name: "write-does-not-wait-for-reads",
        breaks: "a write is sent while an earlier read of its ordering queue is unanswered",
        suite: "everything",
        check: "a connection's requests take effect in order",
        file: "crates/cluster/store/src/requests/ordering_queues.rs",
        original: "ticket.write && `self.reads > 0`",
        replacement: "false",
    },
    Mutant {
        area: "order",
        name: "deferred-read-loses-its-place",
        breaks: "a read that is retried for its long answer loses its place in its ordering queue",
        suite: "everything",
        check: "a connection's requests take effect in order",
        file: "crates/cluster/store/src/requests/ordering_queues.rs",
        original: "`routed.room = AnswerLimit::Deferred;`",
        replacement: "routed.room = AnswerLimit::Deferred;
            let ordering_queue = self.queues.get_mut(&ticket.ordering_queue).unwrap();
            if let Some(next) = ordering_queue.waiting.iter_mut().find(|next| next.order > routed.order) && ordering_queue.reads == 1 {
                std::mem::swap(&mut next.order, &mut routed.order);
            }",
    },
    Mutant {
        area: "order",
        name: "read-does-not-wait-for-writes",
        breaks: "a leader answers a read before the earlier writes of its ordering queue are applied",
        suite: "everything",
        check: "a connection's requests take effect in order",
        file: "crates/cluster/store/src/requests/ordering_queues.rs",
        original: "in_order: `busy` }",
        replacement: "false",
    },
    Mutant {
        area: "persistence",
        name: "small-batch-written-over-a-large-one",
        breaks: "P: a small log batch is written into the gap before a large one even if it does not fit",
        suite: "log",
        check: "recovered what never was",
        file: "crates/replication/storage/src/log/large_batch.rs",
        original: "if !`fits` {",
        replacement: "true",
    },
    Mutant {
        area: "persistence",
        name: "gap-before-a-large-batch-left-open",
        breaks: "P: the unused gap before a large log batch gets no filler",
        suite: "log",
        check: "recovered what never was",
        file: "crates/replication/storage/src/log/large_batch.rs",
        original: "if `end < place.offset` {",
        replacement: "false",
    },
];

/// Further changes for those mutants above that must alter more than one place.
pub(super) const SECOND_PLACES: &[Mutant] = &[
    Mutant {
        // The request must come to the replica that has stepped down, and be answered there.
        name: "lease-kept-after-stepping-down",
        file: "crates/cluster/store/src/requests/gateway.rs",
        original: "let ticket = routed.ticket(); let to = `self.server_for(host, shards, place, &routed)`;",
        replacement: "let has_old_lease = |at: usize| {
                let before = quorate_raft::Term(shards[at].raft.term().0.saturating_sub(1));
                shards[at].lease.holds(before, host.options.lease_us(), times.mono_us)
            };
            match place {
                Some(ShardLocation::Here(at)) if !ticket.write && has_old_lease(at) => Some(Server::Leader(host.id())),
                _ => self.server_for(host, shards, place, &routed),
            }",
        ..MUTANTS[0]
    },
    Mutant {
        // The log has a tombstone too.
        name: "tombstone-forgotten",
        file: "crates/cluster/store/src/repair/losses.rs",
        original: "if let Some(removed) = `log.tombstone.max(earlier)` {",
        replacement: "earlier.filter(|_| false)",
        ..MUTANTS[0]
    },
];
