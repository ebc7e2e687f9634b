//! The table of mutants, which are deliberate bugs that the tests must catch. Each has a name, what it breaks, the
//! suite and the check that are expected to catch it, and the text that it replaces. Each module has the mutants of one
//! subject.
//!
//! The checks' messages state the property that should hold, such as "a master that serves stays". To see what one
//! tests, search `crates/` for its text.

mod admission;
mod applies;
mod archives;
mod arrival_order;
mod backlog;
mod bad_disks;
mod batches;
mod blocked;
mod budgets;
mod clients;
mod consensus;
mod coordinators;
mod counts;
mod databases;
mod directed;
mod etcd;
mod fast_path;
mod fields;
mod followers;
mod health;
mod holds;
mod key_spaces;
mod limits;
mod links;
mod listeners;
mod merges;
mod message_order;
mod module_types;
mod one_phase;
mod one_shard;
mod ordered;
mod panics;
mod patterns;
mod persistence;
mod pipelines;
mod placement;
mod queues;
mod read_jobs;
mod recovery;
mod restores;
mod revisions;
mod scheduling;
mod scripts;
mod search;
mod sentinel;
mod shards;
mod sizes;
mod sleep;
mod strings;
mod trees;
mod types;
mod users;
mod watches;
mod workers;
mod zones;

/// The suites that are not profiles of the simulator:
///
/// - `admission`: overload, and the rule for timeouts, `crates/testing/sim/tests/admission.rs`
/// - `bad-disks`: disks that are slow or hang, `crates/testing/sim/tests/bad_disks.rs`
/// - `archiver`: what an archiver makes of the shards' answers, `crates/archive/tests/archiver.rs`
/// - `archives`: an archiver returns after writes, merges, moves and restarts, `crates/testing/sim/tests/lab/archives.rs`
/// - `batches`: races of transactions over shards, `crates/testing/sim/tests/batches`
/// - `controller`: its state machine records splits and recoveries, `crates/cluster/controller/tests/orders.rs` and `recoveries.rs`
/// - `core`: groups of bare Raft cores that also change members, `crates/raft/tests/safety`
/// - `health`: which replicas count as current, and whether a node may stop, `crates/cluster/registry/tests/store/health.rs`
/// - `holds`: the scenes of holds, jobs and the fast path, `crates/cluster/registry/tests/store`
/// - `databases`: a database gets a shard of its own, `crates/testing/sim/tests/lab/databases.rs`
/// - `etcd-clients`: etcd's front end, with clients that hold locks and watch, `crates/testing/sim/tests/lab/etcd_clients`
/// - `etcd-key-spaces`: creations, deletions and automatic compaction, `crates/testing/sim/tests/lab/etcd_key_spaces.rs`
/// - `etcd-leases`: leases while the leadership changes, `crates/testing/sim/tests/lab/etcd_leases.rs`
/// - `example`: the example model, with its long polls and its expiry, `crates/testing/sim/tests/lab/example_model.rs`
/// - `key-spaces`: ordered shards begin, split, move and are repaired, `crates/testing/sim/tests/lab/key_spaces.rs`
/// - `locks`: pushed commits, rollbacks without keys and deadlocks, `crates/testing/sim/tests/lab/locks.rs`
/// - `log`: the Raft log on a disk that loses power, `crates/replication/storage/tests/log_power_loss.rs`
/// - `merges`: two shards merge, with a fault at each step, `crates/testing/sim/tests/lab/merges`
/// - `one-phase`: late timestamps of one-phase commits, and a deposed oracle, `crates/testing/sim/tests/lab/one_phase.rs`
/// - `recovery`: shards that lost their majority for ever, `crates/testing/sim/tests/lab/lost_majority.rs` and `left_behind.rs`
/// - `restores`: archives of generated histories, restored to many times, `crates/archive/tests/replay`
/// - `revisions`: commands whose results depend on the cluster version, `crates/models/redis/tests/redis/corrected.rs`
/// - `roles`: etcd's calls for users and roles, `crates/frontends/acl/tests/roles.rs`
/// - `scenes`: races of scripts, waits, messages and watches, `crates/testing/sim/tests/queues`
/// - `schedulers`: most stores are down for long, `crates/testing/sim/tests/lab/schedulers.rs`
/// - `search`: random documents and queries beside a scan of all documents, `crates/models/redis/tests/search/random.rs`
/// - `sentinel`: the election of the Sentinels' master, `crates/frontends/resp/tests/sentinel_election.rs`
/// - `sessions`: clients' sessions without sockets, `crates/frontends/resp/tests/session_streams.rs`, `cross_shard.rs`, `own_answers.rs`, `pushes.rs` and `unblocking.rs`
/// - `routes`: one random program by every route, `crates/testing/sim/tests/routes`
/// - `sizes`: sizes, loads and the pace of snapshots, `crates/testing/sim/tests/sizes.rs`
/// - `slow-links`: links that are slower than their senders, `crates/testing/sim/tests/slow_links.rs`
/// - `timing`: a node with other timing than the rest, `crates/testing/sim/tests/timing.rs`
/// - `usage`: loads, sizes and disks on a model of a cluster, `crates/cluster/controller/tests/usage`
/// - `workers`: a store's workers and their logs, `crates/testing/sim/tests/workers.rs` and `crates/replication/storage/tests/log_set.rs`
/// - `zones`: stores in zones join, drain and die, `crates/testing/sim/tests/lab/zones.rs`
pub const COMPONENT_SUITES: [&str; 37] = [
    "admission",
    "bad-disks",
    "archiver",
    "archives",
    "batches",
    "controller",
    "core",
    "databases",
    "etcd-clients",
    "etcd-key-spaces",
    "etcd-leases",
    "example",
    "follower-scenes",
    "health",
    "holds",
    "key-spaces",
    "locks",
    "log",
    "merges",
    "one-phase",
    "recovery",
    "repairs",
    "restores",
    "revisions",
    "routes",
    "roles",
    "scenes",
    "schedulers",
    "search",
    "sentinel",
    "sessions",
    "sizes",
    "slow-links",
    "timing",
    "usage",
    "workers",
    "zones",
];

/// A deliberate bug.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// The part of the system.
    pub area: &'static str,
    /// Its unique name, for `--only`.
    pub name: &'static str,
    /// The bug in words, after the code of the rule in `docs/internals/rules.md` that it breaks, if there is one.
    pub breaks: &'static str,
    /// The tests that should catch it: a profile of the simulator, or one of the [`COMPONENT_SUITES`].
    pub suite: &'static str,
    /// The beginning of the failure message that is expected. Another check may catch the mutant first.
    pub check: &'static str,
    /// The file that it changes.
    pub file: &'static str,
    /// A text that occurs in the file once. The part between backquotes is what the mutant replaces, and the rest only
    /// locates it. Backquotes with nothing between them are a place to insert something. White space and
    /// comments do not count.
    pub original: &'static str,
    /// The code that runs in place of the backquoted part while the mutant is active.
    pub replacement: &'static str,
}

/// All mutants, by subject.
#[must_use]
pub fn mutants() -> Vec<Mutant> {
    [
        consensus::MUTANTS,
        persistence::MUTANTS,
        admission::MUTANTS,
        applies::MUTANTS,
        archives::MUTANTS,
        clients::MUTANTS,
        fast_path::MUTANTS,
        pipelines::MUTANTS,
        shards::MUTANTS,
        key_spaces::MUTANTS,
        databases::MUTANTS,
        placement::MUTANTS,
        scheduling::MUTANTS,
        recovery::MUTANTS,
        types::MUTANTS,
        strings::MUTANTS,
        users::MUTANTS,
        ordered::MUTANTS,
        one_phase::MUTANTS,
        directed::MUTANTS,
        queues::MUTANTS,
        blocked::MUTANTS,
        listeners::MUTANTS,
        merges::MUTANTS,
        message_order::MUTANTS,
        patterns::MUTANTS,
        watches::MUTANTS,
        counts::MUTANTS,
        fields::MUTANTS,
        trees::MUTANTS,
        module_types::MUTANTS,
        followers::MUTANTS,
        read_jobs::MUTANTS,
        arrival_order::MUTANTS,
        panics::MUTANTS,
        holds::MUTANTS,
        backlog::MUTANTS,
        health::MUTANTS,
        bad_disks::MUTANTS,
        batches::MUTANTS,
        coordinators::MUTANTS,
        one_shard::MUTANTS,
        workers::MUTANTS,
        sizes::MUTANTS,
        sleep::MUTANTS,
        zones::MUTANTS,
        etcd::MUTANTS,
        limits::MUTANTS,
        budgets::MUTANTS,
        links::MUTANTS,
        restores::MUTANTS,
        revisions::MUTANTS,
        scripts::MUTANTS,
        search::MUTANTS,
        sentinel::MUTANTS,
    ]
    .concat()
}

/// All texts that are replaced: one for each mutant, and another one for a bug that takes two.
#[must_use]
pub fn places() -> Vec<Mutant> {
    [
        &mutants(),
        consensus::SECOND_PLACES,
        followers::SECOND_PLACES,
        one_phase::SECOND_PLACES,
    ]
    .concat()
}
