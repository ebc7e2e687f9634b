//! The counters of a worker (event-loop thread), which are exported as metrics, and the macro that declares them. The
//! store, the controller and all data models count in this one table.

/// A counter as operators see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counter {
    /// Its name in `/metrics`.
    pub metric: &'static str,
    /// Its key in `/status`.
    pub key: &'static str,
    /// Its HELP text, with which its row in `docs/reference/metrics.md` begins, too.
    pub help: &'static str,
    /// Times are in microseconds.
    pub value: u64,
}

/// Declares counters. Each is one line, and becomes a plain field that the code counts up, a metric and a key of `/status`.
///
/// ```text
/// counters! {
///     pub struct Counters {
///         "quorate_store_" {
///             splits: "Splits of shards applied here.",
///             sessions as "quorate_store_sessions": "Sessions that are remembered now.",
///         }
///         /// Snapshots that a follower was asked to send.
///         pub snapshots_asked: u64,
///     }
/// }
/// ```
///
/// - `splits` is `quorate_store_splits_total` in `/metrics`, and `splits` in `/status`.
/// - `as` gives the metric another name. One that does not end with `_total` is a gauge.
/// - Ordinary fields may follow. Operators do not see them.
#[macro_export]
macro_rules! counters {
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $($prefix:literal { $($counter:ident $(as $metric:literal)?: $help:literal,)+ })+
            $($(#[$field_meta:meta])* pub $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub struct $name {
            $($(#[doc = $help] pub $counter: u64,)+)+
            $($(#[$field_meta])* pub $field: $type,)*
        }

        impl $name {
            /// Adds the counters that operators see.
            pub fn add_shown(&mut self, other: &Self) {
                $($(self.$counter += other.$counter;)+)+
            }

            /// The counters that are declared here, as operators see them.
            #[must_use]
            pub fn shown(&self) -> Vec<$crate::metrics::Counter> {
                vec![$($($crate::metrics::Counter {
                    // `as` comes first, if it is there.
                    metric: [$($metric,)? concat!($prefix, stringify!($counter), "_total")][0],
                    key: stringify!($counter),
                    help: $help,
                    value: self.$counter,
                },)+)+]
            }
        }
    };
}

counters! {
    /// Totals since the store was opened.
    pub struct Counters {
        "quorate_store_" {
            reads_by_lease: "Linearizable reads under a lease.",
            reads_by_round: "Linearizable reads by ReadIndex.",
            timestamp_rounds: "Rounds in which this node has fetched transaction timestamps and confirmed the oracle's leader itself.",
            one_phase_commits: "Transactions on ordered keys that leaders on this node have proposed to commit in one phase.",
            reads_by_follower: "Linearizable reads that a follower here has answered.",
            reads_stale: "Reads answered here without asking a leader, because their clients accept stale data.",
            reads_left_to_leader: "Reads that a follower here was asked for, and passed to the leader.",
            commands_across_shards: "Commands of this node's clients that were sent to the coordinator.",
            forwards: "Requests forwarded to a shard's leader.",
            prolonged: "Times that a request got more time because what it waited for made progress.",
            requests_queued: "Requests that have waited for their turn here: writes for admission, long reads for a thread.",
            queued_us as "quorate_store_queued_seconds_total": "The sum of those waits.",
            messages_sent: "Messages sent to other nodes.",
            messages_received: "Messages received from other nodes.",
            messages_relayed: "Messages to peers that the first worker has sent for another.",
            messages_handed_on: "Messages of peers that came to one worker and were for another.",
            proposals: "Entries proposed here.",
            early_answers: "Plain SETs, or batches of them, that were answered while their entries waited for the disk.",
            rows_written: "Rows that applied entries have written to the state engine or deleted from it.",
            scripts: "Commands and transactions with scripts that shards led here have run.",
            script_rounds: "Rounds of scripts begun here.",
            request_panics: "Bugs that a read, script or transaction has met here. Each failed at most that request; the log has it.",
            jobs as "quorate_store_jobs": "Jobs that run beside the reactors now, or wait for a thread.",
            short_jobs: "Jobs for reads that needed the disk.",
            medium_jobs: "Jobs for reads that passed the reactor's budget.",
            long_jobs: "Jobs for reads that were too long for a medium job.",
            reads_preempted: "Long jobs that were stopped and begun anew, so that another tenant or connection got a thread.",
            reads_cancelled: "Reads that waited for a job or a script thread, and were ended because their callers had gone.",
            apply_jobs: "Jobs that apply entries.",
            background_jobs: "Jobs for which no client waits, such as searches for expired keys.",
            batches_committed: "Batches of transactions over slots that the coordinator here has committed.",
            batches_aborted: "Batches that it has given up. Their transactions run in another one.",
            batch_transactions: "Transactions in the batches that it has committed.",
            batch_conflicts: "Times that a transaction has left a batch because another batch had locked one of its keys.",
            batch_passes: "Runs over a batch: one, and one more whenever rows were missing.",
            holds: "Batches over shards that shards led here have held slots for.",
            holds_timed_out: "Holds that ended because their coordinator was silent.",
            requests_parked: "Requests that waited for held slots.",
            receipts_overdue: "Times that a shard has stopped waiting for a node with subscribers, which had not acknowledged its messages.",
            elections: "Elections begun here.",
            wakes: "Times that a sleeping replica here has woken.",
            orders_taken: "Scheduling operations accepted by shards led here.",
            orders_void: "Scheduling operations rejected here as stale.",
            splits: "Splits of shards applied here.",
            merges: "Merges of two shards carried out here.",
            merges_rolled_back: "Times that a replica here was frozen for a merge that did not happen.",
            rows_copied: "Rows that merges have copied here, because the two shards were stored apart.",
            rerouted: "Requests rerouted because a split gave their slot to another shard.",
            snapshots_sent: "Snapshots that followers of shards led here have installed.",
            snapshots_begun: "Outgoing snapshots started.",
            snapshots_fed: "Snapshots sent to a follower for the leader, which asked for it.",
            snapshot_bytes_sent: "Bytes of snapshots sent.",
            snapshot_chunks_resent: "Chunks of snapshots sent again, because they may have been lost.",
            snapshot_chunks_put_off: "Snapshot chunks deferred because the disk did not keep up.",
            snapshots_installed: "Snapshots installed.",
            replicas_rebuilt: "Replicas with a damaged log that were rebuilt from their peers.",
            memberships_changed: "Membership changes that local replicas applied.",
            replicas_created: "Replicas created here by a message from their leader.",
            replicas_removed: "Replicas removed from here.",
            changes_turned_round: "Membership changes rolled back because new voters were unreachable.",
        }
        "quorate_controller_" {
            operators_given: "Scheduling operations created while this node led the controller.",
            operators_done: "Completed scheduling operations.",
            operators_void: "Superseded scheduling operations.",
            operators_failed: "Scheduling operations that were rolled back.",
            operators_timed_out: "Scheduling operations that did not start or finish in time.",
            moves_for_space: "Replicas that the scheduler has moved off disks that were filling.",
            moves_for_load: "Leaders and replicas that the scheduler has moved off busy stores.",
            moves_for_distance: "Leaders that the scheduler has moved off far stores.",
            splits_ordered: "Splits that the scheduler has made for load, including moves of databases.",
            merges_ordered: "Merges that the scheduler has made, on its own or on request.",
            repairs_blocked as "quorate_controller_repairs_blocked":
                "Filling disks and missing replicas for which no store has room; 0 unless this node leads the controller.",
            safe_point_us as "quorate_controller_safe_point_timestamp_seconds":
                "The safe point of txn as Unix time; 0 unless this node leads the controller.",
            collected_us as "quorate_controller_collected_timestamp_seconds":
                "The safe point of the last whole collection; 0 unless this node leads the controller.",
        }
        /// Snapshots that a follower was asked to send.
        pub snapshots_asked: u64,
        /// Shards told of in heartbeats to the controller's leader.
        pub shard_heartbeats_sent: u64,
        /// Shards told of in heartbeats that were refused here, as they were older than what was known.
        pub shard_heartbeats_refused: u64,
    }
}
