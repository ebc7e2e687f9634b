//! Counters of what happened in a simulated run. Tests use them to make sure that the seeds still reach the
//! interesting cases.
//!
//! A *key group* is a few keys with one hash tag. A *gathered pipeline* is several commands of a connection that
//! travel as one request. The *fast path* skips routing if the shard's leader is on the client's own thread. A
//! *config* is a version of the assignment of shards to groups of stores. An *archiver* copies the Raft logs, in
//! *rounds*, for point-in-time restores. A check is *unjudged* if its search ran out of steps or memory.

/// Declares a struct of counters that can be summed over runs.
macro_rules! counts {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $number:ty,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub struct $name {
            $($(#[$doc])* pub $field: $number,)*
        }

        impl std::ops::AddAssign for $name {
            fn add_assign(&mut self, other: Self) {
                $(self.$field += other.$field;)*
            }
        }
    };
}

counts! {
    /// Counters of what happened in a run.
    Counts {
        /// Messages delivered.
        messages: u64,
        /// Iterations of the nodes' event loops.
        turns: u64,
        /// Starts of processes.
        starts: u64,
        /// Deaths of processes.
        deaths: u64,
        /// Faults injected.
        faults: u64,
        /// Entries applied, on all replicas.
        applied: u64,
        /// Snapshots installed.
        snapshots: u64,
        /// Snapshots that a follower has sent for its leader.
        snapshots_by_followers: u64,
        /// Reads that followers have served.
        follower_reads: u64,
        /// Changes of leader.
        elections: u64,
        /// Digests compared.
        digests: u64,
        /// Collections that were stored in several rows when a replica's rows were checked.
        spread: u64,
        /// Parts of search indexes that were compared with ones built anew.
        indexes: u64,
        /// Checked operations on key groups.
        groups: GroupCounts,
        /// Checked scripts, blocking commands and pub/sub messages.
        queues: QueueCounts,
        /// Checked operations on ordered (TiKV) keys.
        ordered: OrderedCounts,
        /// Checked cross-shard transactions.
        transactions: TransactionCounts,
        /// Checked elements and replies around the size limits.
        limits: LimitCounts,
        /// Times that a disk was found to be nearly full.
        filled: u64,
        /// Periodic checks at which a store considered its disk slow.
        seen_slow: u64,
        /// Periodic checks at which a store considered its disk hung. They also count as slow.
        seen_hung: u64,
        /// Changes of the placement.
        placement: PlacementCounts,
        /// How many times certain paths of the product were taken.
        coverage: Coverage,
        /// Damage to stored data, and its repair.
        damage: DamageCounts,
        /// What happened on links that were cut or slow.
        links: LinkCounts,
        /// What the archiver has recorded, and the checked restores.
        archive: ArchiveCounts,
    }
}

counts! {
    /// Counters of the workload around the size limits.
    LimitCounts {
        /// Elements that a limit has refused.
        refused: u64,
        /// Elements that were stored and read back.
        stored: u64,
        /// Those that were also backed up and restored.
        restored: u64,
        /// Those that were then popped.
        popped: u64,
        /// Replies that were longer than a session table may be.
        long_replies: u64,
        /// Retries that found such an answer dropped.
        dropped_answers: u64,
        /// Retries in another session that got their answer.
        retried: u64,
        /// Collections beyond the budget that were copied, renamed and trimmed.
        large: u64,
        /// Transactions that the budget has refused.
        over_budget: u64,
        /// Turns in which a node was short of memory.
        short_turns: u64,
    }
}

counts! {
    /// Counters of the archiver and of restores.
    ArchiveCounts {
        /// Complete rounds.
        rounds: u64,
        /// Complete rounds at a time when a gap would have failed the run.
        promised_rounds: u64,
        /// Times that a shard's entries did not continue.
        breaks: u64,
        /// Archived merges.
        merges: u64,
        /// Pages of entries that a shard's leader lacked, and another store had.
        older_pages: u64,
        /// Times that were restored.
        restores: u64,
        /// The shards of all those restores.
        shards_restored: u64,
        /// Restored shards whose content was compared with a replica's.
        shards_compared: u64,
    }
}

counts! {
    /// Coverage counters for code paths that could drop out of all seeds without any property failing.
    Coverage {
        /// Requests that the sessions of Redis clients have made of their stores.
        session_requests: u64,
        /// Reads that a session has had answered on the fast path.
        fast_reads: u64,
        /// Writes that a session has made on the fast path.
        fast_writes: u64,
        /// Applied entries that several writes share, on all replicas.
        shared_entries: u64,
        /// Gathered pipelines within one slot or database that sessions have sent.
        gathered_in_slot: u64,
        /// Gathered pipelines with several slots or with ONCE that sessions have sent.
        gathered_across_slots: u64,
        /// Writes of sessions in the databases from 1 on.
        writes_in_databases: u64,
        /// Applied steps that copy a database for a dedicated shard.
        steps_of_moves: u64,
        /// Applied splits that give a database a dedicated shard.
        database_splits: u64,
        /// Times that a session has asked to be woken for a blocking command.
        waits: u64,
        /// Reads that were deferred, and that their session has resumed.
        deferred_reads: u64,
        /// Commands of an overloading client that succeeded after more than their timeout, in runs without faults.
        long_waits: u64,
        /// Log batches that became durable before an older, larger one.
        log_overtakes: u64,
        /// Messages between nodes of different releases.
        mixed_messages: u64,
        /// Runs in which a rolling upgrade raised the cluster's version during the safety phase.
        upgrades_under_faults: u64,
        /// Merges of two shards.
        merges: u64,
        /// Replicas that were frozen for a merge, and served again.
        merge_rollbacks: u64,
        /// Faults that were aimed at a step of a merge.
        merge_strikes: u64,
    }
}

counts! {
    /// Counters of damage to stored data and of its repair.
    DamageCounts {
        /// Logs in which bits flipped.
        flipped_logs: u64,
        /// Logs with flipped bits that were written by several workers.
        flipped_with_workers: u64,
        /// Logs that were lost.
        lost_logs: u64,
        /// Losses of all segments of one of several workers.
        lost_worker_logs: u64,
        /// Losses of a part of a log, for which it was refused.
        lost_segments: u64,
        /// Files of a log that were cut short.
        cut_files: u64,
        /// Engines that were lost.
        lost_engines: u64,
        /// Starts that were refused, because the engine was lost and the log was lost or damaged.
        refused_starts: u64,
        /// Replicas on a damaged node whose shard was made by a split.
        after_splits: u64,
        /// Replicas on a damaged node whose shard had changed its members.
        after_moves: u64,
        /// Replicas on a damaged node whose shard had left that node and come back.
        after_returns: u64,
        /// Starts with a replica in quarantine, other than the first start after the damage.
        restarts: u64,
        /// Replicas that have left quarantine.
        rebuilt: u64,
        /// Rebuilt replicas that did not know their shard's members when they entered quarantine.
        rebuilt_after_changes: u64,
    }
}

counts! {
    /// Counters of what happened on links that were cut or slow.
    LinkCounts {
        /// Links that stayed cut during the whole liveness phase.
        lasting_cuts: u64,
        /// Lasting cuts that began without a reset, in one direction or in both.
        silent_cuts: u64,
        /// Messages that arrived through a third node.
        relayed: u64,
        /// Nodes that served cross-shard commands during a lasting cut.
        nodes_served: u64,
        /// Connections between nodes that have broken.
        broken: u64,
        /// Messages that had to wait for a link with limited bandwidth.
        queued: u64,
        /// Messages that such a link has dropped.
        dropped: u64,
        /// Pieces of long messages that have crossed such a link.
        pieces: u64,
    }
}

counts! {
    /// Counters of the operations on key groups that the Redis model accepted.
    GroupCounts {
        /// All accepted operations.
        judged: u64,
        /// Operations in databases other than 0.
        in_databases: u64,
        /// Writes that ran in a gathered pipeline.
        gathered: u64,
        /// Transactions in which a command failed.
        partly_failed: u64,
        /// Transactions that ran after WATCH.
        watches_held: u64,
        /// Transactions that WATCH aborted.
        watches_broken: u64,
        /// Whole groups for which the checker's budget did not suffice.
        unjudged: u64,
    }
}

counts! {
    /// Counters of checked scripts, blocking commands and pub/sub messages.
    QueueCounts {
        /// Writes with scripts that ran.
        scripts: u64,
        /// Writes that ran in a gathered pipeline.
        gathered: u64,
        /// Writes with a script that was cut off.
        cut_off: u64,
        /// Blocking commands that found something.
        pops: u64,
        /// Writes that were answered on a retry, after an attempt with an unknown outcome.
        repeated: u64,
        /// Entries whose messages were delivered.
        messages: u64,
        /// Times that a node got messages only when they were sent again.
        late: u64,
        /// Messages whose order at a subscriber was checked.
        ordered: u64,
        /// Keys whose expiry was delivered.
        expired: u64,
        /// Queues of blocked clients that were served in order in the liveness phase.
        lines: u64,
    }
}

counts! {
    /// Counters of checked operations on ordered (TiKV) keys.
    OrderedCounts {
        /// Transactions that wrote and committed.
        commits: u64,
        /// Requests that were answered with a commit in one phase.
        one_phase: u64,
        /// Reads and scans of transactions.
        reads: u64,
        /// Transactions whose outcome stayed unknown to their client.
        unknown: u64,
        /// Clients that died in a transaction.
        deaths: u64,
        /// Transactions and snapshots that were older than the garbage collection safe point.
        too_old: u64,
        /// Commits that were repeated, because a reader had pushed their timestamp.
        pushed: u64,
        /// Rollbacks without keys of another transaction's pessimistic locks.
        range_rollbacks: u64,
        /// Deadlocks that were reported to a waiter.
        deadlocks: u64,
        /// Revisions of etcd's key space that were checked.
        etcd_revisions: u64,
        /// Leases of etcd that have expired.
        etcd_expiries: u64,
        /// Key spaces of etcd that were created, checked and deleted.
        etcd_deletions: u64,
        /// Splits at a key.
        splits: u64,
        /// Reads and writes of raw keys.
        raw: u64,
    }
}

counts! {
    /// Counters of checked cross-shard transactions.
    TransactionCounts {
        /// Writes that were done.
        writes: u64,
        /// Reads that were done.
        reads: u64,
        /// Writes whose outcome stayed unknown.
        unknown: u64,
        /// Attempts that ended with an error of the cluster.
        errors: u64,
        /// Scripts that wrote.
        scripts: u64,
        /// Blocking pops that found something.
        pops: u64,
        /// Searches that found documents.
        searches: u64,
        /// Flushes.
        flushes: u64,
        /// Backups.
        backups: u64,
        /// Transactions that wrote after WATCH.
        watches_held: u64,
        /// Transactions that WATCH aborted.
        watches_broken: u64,
        /// Writes that got their reply on a retry.
        repeats: u64,
        /// Writes whose outcome was learned from a status query.
        statuses: u64,
        /// Locks that were seen to expire, and whose leader's clock was known.
        locks_expired: u64,
        /// Transactions that were sent to a coordinator other than the first, on another node.
        spread: u64,
        /// Times that a transaction has left its batch because another had one of its keys.
        conflicts: u64,
        /// Faults that were aimed at a step of a cross-shard batch.
        strikes: u64,
        /// Sets of keys, each with a history of its own.
        histories: u64,
        /// Histories for which the linearizability checker ran out of budget.
        unjudged: u64,
    }
}

counts! {
    /// Counters of placement changes.
    PlacementCounts {
        /// Configs that added groups.
        joins: u64,
        /// Configs that removed groups.
        leaves: u64,
        /// Shards that moved to another group.
        moves: u64,
        /// Configs in which the stores of a group changed.
        regroups: u64,
        /// Stores that began to drain.
        drains: u64,
        /// Stores that were removed.
        removals: u64,
        /// Spare machines that joined as stores.
        births: u64,
        /// Times that a removed store was told so.
        told_gone: u64,
        /// Faults aimed at the controller's leader in the middle of a change.
        controllers_struck: u64,
        /// Faults aimed at other stores in the middle of a change.
        others_struck: u64,
    }
}
