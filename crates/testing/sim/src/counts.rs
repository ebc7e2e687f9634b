//! What happened in numbers.

/// Declares numbers that can be added up over runs.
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
    /// What happened in numbers.
    Counts {
        /// Messages delivered.
        messages: u64,
        /// Turns.
        turns: u64,
        /// Starts of processes.
        starts: u64,
        /// Deaths of processes.
        deaths: u64,
        /// Faults that struck.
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
        /// Collections that were spread when a replica's rows were checked.
        spread: u64,
        /// What was judged of groups of keys.
        groups: GroupCounts,
        /// What was judged of scripts, waits and messages.
        queues: QueueCounts,
        /// What was judged of ordered keys.
        ordered: OrderedCounts,
        /// What was judged of transactions over shards.
        transactions: TransactionCounts,
        /// Times that a disk was found to be nearly full.
        filled: u64,
        /// What became of the placement.
        placement: PlacementCounts,
        /// How often certain paths of the product were taken.
        coverage: Coverage,
        /// Damage to stored data, and its repair.
        damage: DamageCounts,
        /// What happened while links were cut.
        links: LinkCounts,
    }
}

counts! {
    /// Coverage marks: how often a run has taken paths that no property would miss if no seed reached them any more.
    Coverage {
        /// Requests that the sessions of Redis clients have made of their stores.
        session_requests: u64,
        /// Reads that a session has had answered on the fast path.
        fast_reads: u64,
        /// Writes that a session has made on the fast path.
        fast_writes: u64,
        /// Writes of sessions in the databases from 1 on.
        writes_in_databases: u64,
        /// Times that a session has asked to be woken for a blocking command.
        waits: u64,
        /// Reads that were deferred, and that their session has resumed.
        deferred_reads: u64,
        /// Log batches that became durable before an older, larger one.
        log_overtakes: u64,
        /// Messages between nodes of different releases.
        mixed_messages: u64,
        /// Runs in which a rolling upgrade raised the cluster's version while faults struck.
        upgrades_under_faults: u64,
    }
}

counts! {
    /// Damage to stored data and its repair, in numbers.
    DamageCounts {
        /// Logs in which bits flipped.
        flipped_logs: u64,
        /// How many of these logs were written by several workers.
        flipped_with_workers: u64,
        /// Logs that were lost.
        lost_logs: u64,
        /// Engines that were lost.
        lost_engines: u64,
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
        /// How many of these replicas did not know their shard's members when they entered it.
        rebuilt_after_changes: u64,
    }
}

counts! {
    /// What happened while links were cut, in numbers.
    LinkCounts {
        /// Links that stayed cut through all checks of the second phase.
        lasting_cuts: u64,
        /// Lasting cuts that began without a reset, in one direction or in both.
        silent_cuts: u64,
        /// Messages that arrived through a third node.
        relayed: u64,
        /// Nodes that served commands over shards during a lasting cut.
        nodes_served: u64,
    }
}

counts! {
    /// Operations on groups of keys that the model has accepted, in numbers.
    GroupCounts {
        /// All of them.
        judged: u64,
        /// Those in the databases from 1 on.
        in_databases: u64,
        /// Transactions in which a command failed.
        partly_failed: u64,
        /// Transactions that ran after WATCH.
        watches_held: u64,
        /// Transactions that WATCH kept from running.
        watches_broken: u64,
        /// Whole groups for which the checker's budget did not suffice.
        unjudged: u64,
    }
}

counts! {
    /// What was judged of scripts, waits and messages, in numbers.
    QueueCounts {
        /// Writes with scripts that ran.
        scripts: u64,
        /// Writes with a script that was cut off.
        cut_off: u64,
        /// Blocking commands that found something.
        pops: u64,
        /// Writes that got their answer by a repeat, after an attempt without an outcome.
        repeated: u64,
        /// Entries whose messages were delivered.
        messages: u64,
        /// Times that a node got messages only when they were sent again.
        late: u64,
        /// Messages whose order at a subscriber was judged.
        ordered: u64,
        /// Keys whose expiry was delivered.
        expired: u64,
        /// Lines of waits that were served in order in the last phase.
        lines: u64,
    }
}

counts! {
    /// What was judged of ordered keys, in numbers.
    OrderedCounts {
        /// Transactions that wrote and committed.
        commits: u64,
        /// Reads and scans of transactions.
        reads: u64,
        /// Transactions whose outcome stayed unknown to their client.
        unknown: u64,
        /// Clients that died in a transaction.
        deaths: u64,
        /// Transactions and snapshots that the safe point had passed.
        too_old: u64,
        /// Splits at a key.
        splits: u64,
        /// Reads and writes of raw keys.
        raw: u64,
    }
}

counts! {
    /// What was judged of transactions over shards, in numbers.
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
        /// Flushes.
        flushes: u64,
        /// Backups.
        backups: u64,
        /// Transactions that wrote after WATCH.
        watches_held: u64,
        /// Transactions that WATCH kept from running.
        watches_broken: u64,
        /// Writes that got their reply by a repeat.
        repeats: u64,
        /// Writes whose status was told.
        statuses: u64,
        /// Locks that were seen to expire, and whose leader's clock was known.
        locks_expired: u64,
        /// Faults that were aimed at a step of a batch.
        strikes: u64,
        /// Sets of keys, each with a history of its own.
        histories: u64,
        /// Those for which the search gave up.
        unjudged: u64,
    }
}

counts! {
    /// What became of the placement, in numbers.
    PlacementCounts {
        /// Configs in which groups came.
        joins: u64,
        /// Configs from which groups went.
        leaves: u64,
        /// Shards that got another group.
        moves: u64,
        /// Configs in which the stores of a group changed.
        regroups: u64,
        /// Stores that were to be emptied.
        drains: u64,
        /// Stores that were removed.
        removals: u64,
        /// Machines that became stores.
        births: u64,
        /// Times that a removed store was told so.
        told_gone: u64,
        /// Strikes at the controller's leader in the middle of a change.
        controllers_struck: u64,
        /// Strikes at other stores in the middle of a change.
        others_struck: u64,
    }
}
