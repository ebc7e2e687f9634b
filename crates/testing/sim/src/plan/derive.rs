//! Derives a plan from a seed. Optional features draw from separate random streams (the seed XOR a constant), so that
//! adding a feature does not change the rest of a seed's plan.

use quorate_resp::{ClientLimits, PipelineOrder};
use quorate_storage::log::LogOptions;
use quorate_store::StoreOptions;
use quorate_store::rsm::{Limits, Policy};
use quorate_transport::QueueLimits;

use super::fault::is_used;
use super::workloads::Workloads;
use super::{
    BulkPlan, ClientNetPlan, Delays, DiskPlan, Fault, LoadPlan, NetPlan, Options, OrderedPlan, Plan, Profile,
    QueuePlan, Size, TransactionPlan, UpgradePlan,
};
use crate::rng::Rng;

/// The minimum number of operations in a full run.
const OPERATIONS_MIN: u64 = 2_000;
/// The minimum number of faults in a full run, except in the profile `calm`.
const FAULTS_MIN: u64 = 5;
/// More log than any run writes.
const AMPLE_LOG_BYTES: u64 = 1 << 32;

impl Plan {
    /// Derives the plan of a seed. Fixing a value in `options` does not change the other random draws.
    #[must_use]
    pub fn derive(seed: u64, profile: Profile, options: &Options) -> Self {
        let (mut rng, mut extra_rng) = (Rng::new(seed ^ 0xC0FF_EE00), Rng::new(seed ^ 0x4D45_4D42));
        let (rng, extra_rng) = (&mut rng, &mut extra_rng);
        let is_full = options.size == Size::Full;
        let workloads = Workloads::draw(seed, profile);
        let nodes = *rng.pick(sizes(profile, is_full));
        let nodes = options.nodes.unwrap_or(nodes);
        let shards = *rng.pick(&[1, 1, 2, 3, 4]);
        let shards = match profile {
            // Placement groups need several shards to share.
            Profile::Placement => Rng::new(seed ^ 0x5AAD).range(2, 9) as u16,
            // Reads and writes should contend on few keys.
            Profile::Followers => 1,
            _ if workloads.transactions => shards.max(2),
            // Ordered keys have shards of their own.
            _ if workloads.ordered => 1,
            _ => shards,
        };
        let mut store = store_options(seed, profile, rng);
        let log = LogOptions {
            segment_bytes: rng.range_log(8_192, 131_072),
            recycled_segments_max: rng.below(3) as usize,
        };
        let (spares, placing) = placing(seed, profile);
        let is_placed = spares > 0;
        let mut faults = faults_of(profile, store.leases, rng);
        faults.extend(operations_of(profile, workloads, placing, extra_rng));
        if workloads.moves_databases {
            let others: u64 = faults.iter().map(|(_, weight)| weight).sum();
            faults.push((Fault::MoveDatabase, others / 2 + 1));
        }
        // Rot may hit several nodes, which is only a minority of each shard while no shard moves. `add_damage` covers
        // moving shards.
        if faults.iter().any(|(fault, _)| fault.moves()) {
            faults.retain(|(fault, _)| *fault != Fault::Rot);
        }
        if faults.iter().all(|(fault, _)| *fault != Fault::Rot) {
            store.schedule = schedule(seed, profile, is_placed);
        }
        faults.extend(UpgradePlan::is_drawn(seed, profile).then_some((Fault::Upgrade, 0)));
        let uses = |fault| is_used(&faults, options.faults.as_ref(), fault);
        let bulk = BulkPlan::derive(seed, uses, &mut store, &log);
        let mut net = net_plan(profile, &store, uses, rng);
        slow_links(seed, profile, &bulk, &mut net);
        let mut disk = disk_plan(seed, profile, rng);
        // The log sets 1 MiB aside for each large batch. If small batches counted as large, four would use up the reserve of
        // a small disk.
        disk.large_batch_bytes.take_if(|_| bulk.disk_bytes > 0);
        let mut load = load_plan(is_full, rng, extra_rng);
        let (fault_ms, fault_gap_us) = if is_full {
            (rng.range(60_000, 70_000), rng.range_log(200_000, 5_000_000))
        } else {
            (rng.range(3_000, 9_000), rng.range_log(50_000, 2_000_000))
        };
        // Size the bursts around faults so that they about double the number of requests.
        let strikes = fault_ms * 1000 / fault_gap_us + 1;
        let again = if is_full { 4_000 } else { 600 };
        load.burst = (again / (strikes * load.clients)).clamp(1, 16);
        load.break_ppm = if uses(Fault::BreakLink) { 20_000 } else { 0 };
        load.clients = options.clients.unwrap_or(u64::MAX).min(load.clients);
        load.change_users_us_max =
            (profile == Profile::Users).then(|| extra_rng.range_log(100_000, 4_000_000));
        if profile == Profile::Followers {
            (load.keys, load.read_percent, load.follower_percent) =
                (1, extra_rng.range(50, 80), extra_rng.range(50, 90));
        } else if workloads.follower_reads {
            load.follower_percent = extra_rng.range(20, 90);
        }
        let queues = (workloads.queues && load.clients > 0).then(|| queue_plan(seed, profile, is_full));
        if queues.is_some() {
            // With a limit of two requests, two blocked clients would starve all others.
            store.requests_max = store.requests_max.max(1_000);
        }
        let ordered = (workloads.ordered && load.clients > 0)
            .then(|| ordered_plan(seed, profile, extra_rng, !uses(Fault::BadClock)));
        if ordered.is_some() {
            store.requests_max = store.requests_max.max(1_000);
            store.txn_retention_ms = *extra_rng.pick(&[0, 300, 1_000, 2_000]);
            // Snapshot reads, like all lease reads, are only guaranteed while clocks stay within the drift bound.
            store.leases &= !uses(Fault::BadClock) && !uses(Fault::PausedMachine);
        }
        let has_idle_periods = profile != Profile::Calm && (1..=3).contains(&store.sleep_after_ticks);
        let is_whole = is_full && options.is_whole();
        let mut plan = Self {
            models: (quorate_registry::MODELS, quorate_registry::SERVICES),
            nodes,
            first: first_stores(seed, nodes, is_placed),
            spares,
            zones: Vec::new(),
            shards: options.shards.unwrap_or(shards),
            is_merged: false,
            // Usually fewer replicas than nodes, if there are enough nodes.
            replicas: options
                .replicas
                .unwrap_or(*Rng::new(seed ^ 0x5245_504C).pick(&[3, 3, 3, 2, 9])),
            workers: options
                .workers
                .map_or_else(|| workers(seed, profile), |count| vec![count.into()]),
            fault_us: options.fault_ms.unwrap_or(fault_ms) * 1000,
            fault_gap_us,
            only_faults: options.faults.clone(),
            skip_faults: options.skip_faults.clone(),
            down_us_max: rng.range_log(20_000, 4_000_000),
            die_at_start_ppm: rate(rng, uses(Fault::DieAtStart), 1, 300_000),
            operations_min: if is_whole { OPERATIONS_MIN } else { 0 },
            faults_min: if is_whole && profile != Profile::Calm {
                FAULTS_MIN
            } else {
                0
            },
            faults,
            store,
            odd_timing: None,
            log,
            net,
            client_net: ClientNetPlan::default(),
            disk,
            bulk,
            load,
            queues,
            ordered,
            transactions: None,
            shrunk_limits: None,
            crowd: None,
            upgrade: None,
            round_us: None,
            job_us: None,
            row_us: None,
            prices: None,
            has_oracles: true,
            has_idle_periods,
        };
        plan.add_damage(seed, profile, options);
        if has_idle_periods {
            // Keep the number of operations despite the idle periods.
            plan.load.think_us_max = plan.load.think_us_max * 2 / 3;
        }
        if profile == Profile::Followers || workloads.ordered {
            plan.condense(options);
        }
        if workloads.transactions {
            plan.load_with_transactions(options, extra_rng);
        }
        if profile == Profile::Overload {
            plan.overload(seed, options);
        }
        plan.add_merges(seed);
        plan.upgrade = UpgradePlan::derive(seed, &plan).filter(|_| plan.uses(Fault::Upgrade));
        if matches!(profile, Profile::Everything | Profile::Transactions) && seed % 2 == 1 {
            plan.faults.push((Fault::LastingCut, 0));
        }
        plan
    }

    /// Gives a quarter of the seeds an archiver, and most of those a log budget that never runs out. Scenarios that
    /// derive a plan do not call this.
    pub(crate) fn add_archiver(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0xA2C4_17E0);
        // An archiver relies on linearizable reads.
        if rng.one_in(4) && !self.lease_reads_may_be_stale() && self.crowd.is_none() {
            self.faults.push((Fault::Archiver, 0));
        }
        if self.uses(Fault::Archiver) && !self.uses(Fault::SmallDisk) && !rng.one_in(3) {
            self.store.log_retention_store_bytes = AMPLE_LOG_BYTES;
        }
    }

    /// Whether the stores must keep every entry until the archiver has it. They need not if the budget or a disk runs
    /// out, logs are lost, wall clocks are wrong, or stores come and go.
    pub(crate) fn promises_whole_archive(&self) -> bool {
        use Fault::{
            BadClock, Birth, Damage, Drain, FullDisk, PausedMachine, Rot, Upgrade, WallJump, WallVisit,
        };
        let excuses = [
            FullDisk,
            Rot,
            Damage,
            WallJump,
            WallVisit,
            BadClock,
            PausedMachine,
            Birth,
            Drain,
            Upgrade,
        ];
        self.store.log_retention_store_bytes == AMPLE_LOG_BYTES
            && !self.grows()
            && !excuses.into_iter().any(|fault| self.uses(fault))
    }

    /// In two thirds of the seeds that split shards, a quarter of the faults are merges.
    fn add_merges(&mut self, seed: u64) {
        let has_splits = self.faults.iter().any(|(fault, _)| *fault == Fault::Split);
        // Most merges come with a fault.
        if has_splits && !self.is_only_overloaded() && !Rng::new(seed ^ 0x3E26_ED00).one_in(3) {
            let striking = self.faults.iter().filter(|(fault, _)| fault.strikes());
            let weight = striking.map(|(_, weight)| weight).sum::<u64>().div_ceil(3);
            self.faults.push((Fault::Merge, weight));
        }
    }

    /// Shortens a run. A long run mostly simulates the heartbeats of idle shards, so many short runs with few splits
    /// find more bugs in the same time.
    fn condense(&mut self, options: &Options) {
        if options.fault_ms.is_none() {
            self.fault_us = if options.size == Size::Full {
                12_000_000
            } else {
                6_000_000
            };
        }
        self.fault_gap_us = self.fault_gap_us.clamp(400_000, 1_500_000);
        (self.operations_min, self.faults_min) = (self.operations_min / 10, self.faults_min.min(1));
        if self.ordered.is_some() {
            // Both values only concern the Redis workload.
            (self.load.clients, self.operations_min) = (1, 0);
        }
    }

    /// Sets up the cross-shard transaction workload. Its runs are short and dense, so that faults and other clients hit
    /// the steps of a batch, which take only milliseconds.
    fn load_with_transactions(&mut self, options: &Options, rng: &mut Rng) {
        let commit_us = 2 * self.net.delay_us_max + self.disk.sync_us_max;
        self.transactions = Some(TransactionPlan {
            writers: rng.range(3, 6).min(options.clients.unwrap_or(u64::MAX)),
            think_us_max: rng
                .range(40_000, 80_000)
                .saturating_sub(4 * commit_us)
                .max(10_000),
            limits: ClientLimits {
                request_timeout_ms: rng.range_log(400, 3_000) as u32,
                pipeline_order: *rng.pick(&[
                    PipelineOrder::Slot,
                    PipelineOrder::Work,
                    PipelineOrder::Full,
                    PipelineOrder::Full,
                    PipelineOrder::Full,
                ]),
                ..ClientLimits::default()
            },
        });
        self.load.clients = 0;
        // Otherwise heartbeats are most of the work.
        self.store.tick_us = self.store.tick_us.max(20_000);
        self.fault_us = 1000
            * options
                .fault_ms
                .unwrap_or(if options.size == Size::Full { 8_000 } else { 4_000 });
        self.fault_gap_us = rng.range(2, 5) * self.store.election_timeout_us().clamp(100_000, 300_000);
        (self.operations_min, self.faults_min) = (self.operations_min / 5, self.faults_min.min(1));
        let others: u64 = self.faults.iter().map(|(_, weight)| weight).sum();
        self.faults.push((Fault::MidBatch, others / 2));
        self.store.requests_max = self.store.requests_max.max(1_000);
        // Lease reads are only guaranteed while clocks stay within the drift bound.
        self.store.leases &= !self.lease_reads_may_be_stale();
    }
}

/// Draws the rate of a continuous fault, in parts per million. Consumes a random number even if the fault is unused.
fn rate(rng: &mut Rng, is_used: bool, low: u64, high: u64) -> u64 {
    let ppm = rng.range_log(low, high);
    if is_used { ppm } else { 0 }
}

/// Half of the seeds have one worker, a quarter have three, and a quarter change the number at each restart.
fn workers(seed: u64, profile: Profile) -> Vec<usize> {
    match Rng::new(seed ^ 0x3031_4E75).below(4) {
        _ if profile == Profile::Calm => vec![1],
        0 => vec![3],
        1 => vec![1, 3, 2, 2, 4],
        _ => vec![1],
    }
}

/// The cluster sizes to pick from.
fn sizes(profile: Profile, is_full: bool) -> &'static [u64] {
    match profile {
        Profile::Overload => &[1, 3, 3, 3, 3, 3, 4, 5],
        Profile::Followers | Profile::Transactions | Profile::Limits => &[3, 3, 3, 4, 5],
        _ if !is_full => &[1, 2, 3, 3, 3, 3, 3, 3, 4, 5],
        Profile::Everything | Profile::Moves | Profile::Splits | Profile::Queues => {
            &[3, 3, 3, 3, 4, 5, 5, 5, 6, 7]
        }
        Profile::Ordered | Profile::Etcd => &[3, 3, 3, 4, 4, 5],
        Profile::Placement => &[3, 4, 5, 5, 6, 6, 7],
        _ => &[1, 2, 3, 3, 3, 3, 4, 5, 5, 7],
    }
}

fn store_options(seed: u64, profile: Profile, rng: &mut Rng) -> StoreOptions {
    let is_calm = profile == Profile::Calm;
    let tick_us = *rng.pick(&[10_000, 20_000, 50_000]);
    let election_ticks = *rng.pick(&[6, 10, 10, 14]);
    // With short logs, even a briefly absent node needs a snapshot.
    let is_short = !is_calm && rng.one_in(2);
    let retention = |rng: &mut Rng, short: [u64; 2], usual: [u64; 2]| {
        let [low, high] = if is_short { short } else { usual };
        rng.range_log(low, high)
    };
    let (session_ttl_ms, sessions_max, session_bytes_max) = session_bounds(seed);
    let (admitted_rows_max, forwarded_bytes_max, read_jobs_min) = admission_bounds(seed);
    StoreOptions {
        tick_us,
        heartbeat_ticks: *rng.pick(&[1, 2, 2, 3]),
        election_ticks,
        leases: !rng.one_in(if is_calm { 8 } else { 2 }),
        clock_drift_max: *rng.pick(&[0.001, 0.01, 0.05]),
        log_retention_bytes: retention(rng, [500, 5_000], [2_000, 200_000]),
        log_retention_store_bytes: rng.range_log(5_000, 1_000_000),
        log_retention_entries: retention(rng, [3, 60], [10, 2_000]),
        log_compaction: true,
        durable_every_bytes: rng.range_log(500, 50_000),
        append_bytes_max: rng.range_log(200, 100_000),
        snapshot_chunk_bytes: rng.range_log(64, 8_192) as usize,
        session_ttl_ms,
        sessions_max,
        session_bytes_max,
        snapshot_bytes_per_second: if rng.one_in(2) {
            Some(0)
        } else {
            // The adaptive rate takes the place of the highest ones.
            Some(rng.range_log(20_000, 10_000_000)).filter(|rate| *rate < 2_000_000)
        },
        split_bytes: if profile == Profile::Splits {
            split_bytes(seed)
        } else {
            0
        },
        frozen_copy_bytes_max: *Rng::new(seed ^ 0xF802).pick(&[0, 1 << 20]),
        txn_retention_ms: 0,
        etcd_retention: quorate_proto::Retention::Forever,
        requests_max: if rng.one_in(8) { 2 } else { 1_000 },
        admitted_rows_max,
        forwarded_bytes_max,
        read_jobs_min,
        budget_bytes: StoreOptions::default().budget_bytes,
        // So small that some groups of codes do not fit.
        index_cache_bytes: 4 << 10,
        spill_from_bytes: *Rng::new(seed ^ 0x5B11).pick(&[0, 300, 20_000, 8 << 20]),
        work_rows_max: *Rng::new(seed ^ 0x10B5).pick(&[0, 2, 8, 32, 1024, 1024]),
        coordinators_min: *Rng::new(seed ^ 0xC00D).pick(&[1, 2, 3, 4]),
        low_space_bytes: 64 << 10,
        // Short enough for shards to hibernate in the idle periods.
        sleep_after_ticks: *Rng::new(seed ^ 0x51EE_9E25).pick(&[0, 2, 2, 3, 5, 12]),
        automatic_first_borders: false,
        converts_old_data: true,
        hold_upgrades: false,
        spread_leaders: rng.one_in(2),
        schedule: None,
        seed: 0,
    }
}

/// Draws a limit between `low` and `high` in a third of the cases, and keeps the `usual` one otherwise.
fn sometimes_tight(rng: &mut Rng, usual: u64, low: u64, high: u64) -> u64 {
    let tight = rng.range_log(low, high);
    if rng.one_in(3) { tight } else { usual }
}

/// Draws the limits for the lifetime, number and bytes of sessions. Tight limits exercise eviction. Wide limits expose
/// bugs that eviction would hide.
fn session_bounds(seed: u64) -> (u64, u64, u64) {
    let mut rng = Rng::new(seed ^ 0x5E55_1045);
    let usual = StoreOptions::default();
    let mut tight = |usual, low, high| sometimes_tight(&mut rng, usual, low, high);
    (
        tight(usual.session_ttl_ms, 500, 60_000),
        tight(usual.sessions_max, 1, 50),
        tight(usual.session_bytes_max, 100, 20_000),
    )
}

/// Draws the limits of admission control: a shard's window, the bytes in flight to a leader, and a worker's reads in the
/// background. In a third of the seeds each is so tight that ordinary load has to wait for it.
fn admission_bounds(seed: u64) -> (u64, usize, usize) {
    let mut rng = Rng::new(seed ^ 0xAD31_5510);
    let usual = StoreOptions::default();
    let mut tight = |usual, low, high| sometimes_tight(&mut rng, usual, low, high);
    (
        tight(usual.admitted_rows_max, 1, 200),
        tight(usual.forwarded_bytes_max as u64, 16, 4_096) as usize,
        tight(usual.read_jobs_min as u64, 1, 2) as usize,
    )
}

/// The size above which shards split automatically. Zero (off) in half of the seeds.
fn split_bytes(seed: u64) -> u64 {
    let mut rng = Rng::new(seed ^ 0x5B11_7B17);
    let bytes = rng.range_log(200, 20_000);
    if rng.one_in(2) { 0 } else { bytes }
}

/// The number of spare machines, and the placement operations with their weights. Half of the seeds of the profile
/// `everything` have none.
fn placing(seed: u64, profile: Profile) -> (u64, Vec<(Fault, u64)>) {
    let mut rng = Rng::new(seed ^ 0x91AC_E0F5);
    let spares = rng.range(1, 3);
    let faults = [Fault::Place, Fault::Drain, Fault::Birth, Fault::MidChange];
    let faults = faults.map(|fault| (fault, rng.range(2, 6))).to_vec();
    let is_placed = match profile {
        Profile::Placement => true,
        Profile::Everything => rng.one_in(2),
        Profile::Queues | Profile::Ordered | Profile::Etcd | Profile::Transactions => rng.one_in(4),
        _ => false,
    };
    if is_placed {
        (spares, faults)
    } else {
        (0, Vec::new())
    }
}

/// The number of founding stores. A quarter of the seeds with placement operations begin with one store and grow.
fn first_stores(seed: u64, nodes: u64, is_placed: bool) -> u64 {
    let grows = Rng::new(seed ^ 0x6203_0111).one_in(4);
    if is_placed && grows { 1 } else { nodes }
}

/// The schedulers' policy. Half of the seeds that move shards at random run without schedulers. An aggressive policy
/// replaces a store that was only briefly away.
fn schedule(seed: u64, profile: Profile, is_placed: bool) -> Option<Policy> {
    let mut rng = Rng::new(seed ^ 0x5C4E_D01E);
    let mut usage_rng = Rng::new(seed ^ 0x05A6_E016);
    let may = matches!(profile, Profile::Everything | Profile::Moves | Profile::Splits);
    let policy = Policy {
        replace_after_us: rng.range_log(1_500_000, 60_000_000),
        round_us: rng.range_log(50_000, 1_000_000),
        limits: Limits {
            changes: rng.range(1, 4) as usize,
            incoming: rng.range(1, 3) as usize,
            leaders: rng.range(1, 4) as usize,
        },
        // Short enough for a run of a few seconds to have splits by load and merges.
        load_window_us: usage_rng.range_log(300_000, 8_000_000),
        busy_us: usage_rng.range_log(100, 2_000),
        split_by_load: !usage_rng.one_in(4),
        dedicate_shards: usage_rng.one_in(2),
        merge_after_us: usage_rng.range_log(500_000, 10_000_000),
    };
    (is_placed || may && rng.one_in(2)).then_some(policy)
}

/// Picks the fault kinds and their weights. Most seeds use about half of the kinds (swarm testing), so that one kind
/// cannot mask the bugs that another would find.
fn faults_of(profile: Profile, leases: bool, rng: &mut Rng) -> Vec<(Fault, u64)> {
    let mut allowed = profile.faults();
    allowed.retain(|fault| !fault.moves());
    let all = rng.one_in(4);
    let mut used = Vec::new();
    for fault in &allowed {
        // With leases, these faults switch some checks off, so they are chosen rarely.
        let chosen = match fault {
            Fault::BadClock | Fault::PausedMachine if leases => {
                rng.one_in(if profile == Profile::Clock { 3 } else { 8 })
            }
            _ => rng.one_in(2) || all,
        };
        let weight = rng.range(1, 5);
        if chosen {
            used.push((*fault, weight));
        }
    }
    if !used.iter().any(|(fault, _)| fault.strikes()) {
        let strikes = allowed.into_iter().filter(|fault| fault.strikes());
        used = strikes.map(|fault| (fault, 1)).collect();
    }
    used
}

/// The administrative operations, each with its weight.
fn operations_of(
    profile: Profile,
    workloads: Workloads,
    placing: Vec<(Fault, u64)>,
    extra_rng: &mut Rng,
) -> Vec<(Fault, u64)> {
    let mut used = Vec::new();
    match profile {
        // The clients of ordered keys request splits themselves.
        _ if workloads.ordered => used.extend([(Fault::Split, 1), (Fault::Members, extra_rng.range(2, 8))]),
        Profile::Users => used.push((Fault::Members, 2)),
        Profile::Moves => used.push((Fault::Members, 12)),
        Profile::Everything => {
            if extra_rng.one_in(2) {
                used.push((Fault::Members, extra_rng.range(2, 8)));
            }
            if extra_rng.one_in(3) {
                used.push((Fault::Split, extra_rng.range(2, 8)));
            }
        }
        // These seeds have no moves, so that their disks may rot.
        Profile::Transactions if extra_rng.one_in(4) => {}
        Profile::Queues | Profile::Transactions | Profile::Limits => used.extend([
            (Fault::Split, extra_rng.range(2, 8)),
            (Fault::Members, extra_rng.range(2, 8)),
        ]),
        Profile::Followers | Profile::Overload => used.extend([(Fault::Split, 2), (Fault::Members, 2)]),
        Profile::Splits => {
            used.push((Fault::Split, extra_rng.range(4, 12)));
            if extra_rng.one_in(2) {
                used.push((Fault::Members, extra_rng.range(2, 8)));
            }
        }
        _ => {}
    }
    used.extend(placing);
    if profile == Profile::Placement {
        if extra_rng.one_in(2) {
            used.push((Fault::Split, extra_rng.range(2, 6)));
        }
        if extra_rng.one_in(4) {
            used.push((Fault::Members, extra_rng.range(1, 4)));
        }
    }
    used
}

fn net_plan(profile: Profile, store: &StoreOptions, uses: impl Fn(Fault) -> bool, rng: &mut Rng) -> NetPlan {
    let delay_us_min = rng.range_log(20, 1_000);
    NetPlan {
        delay_us_min,
        delay_us_max: delay_us_min + rng.range_log(50, store.tick_us / 3),
        delays: *rng.pick(&[Delays::Uniform, Delays::Skewed, Delays::Bimodal]),
        tail_ppm: rate(rng, uses(Fault::Delay), 100, 100_000),
        tail_us: rng.range_log(store.tick_us, store.election_timeout_us() * 3),
        drop_ppm: rate(rng, uses(Fault::Loss), 100, 150_000),
        duplicate_ppm: rate(rng, uses(Fault::Repetition), 1_000, 200_000),
        reorder: uses(Fault::Reordering),
        late_answers: false,
        held_one_in: if profile == Profile::Calm {
            8
        } else {
            *rng.pick(&[8, 8, 3, 1])
        },
        wire: rng.one_in(4),
        bytes_per_ms: 0,
        queues: QueueLimits::default(),
    }
}

/// Limits the links' bandwidth in the seeds with large values, and in a sixth of the others. There the transport's
/// thresholds are so low that ordinary messages wait, take turns and travel in pieces.
fn slow_links(seed: u64, profile: Profile, bulk: &BulkPlan, net: &mut NetPlan) {
    let mut rng = Rng::new(seed ^ 0x510E_114C);
    // Enough for all that a run sends besides its large values.
    let bytes_per_ms = rng.range_log(300, 3_000);
    if bulk.bytes_per_ms > 0 {
        net.limit_bandwidth(bytes_per_ms + bulk.bytes_per_ms);
    } else if profile != Profile::Calm && rng.one_in(6) {
        net.limit_bandwidth(bytes_per_ms);
        net.queues.piece_bytes = rng.range_log(48, 256) as usize;
        net.queues.short_bytes = rng.range_log(16, net.queues.piece_bytes as u64 / 2) as usize;
    }
}

/// The profile `queues` has more and busier clients of this workload than `everything`.
fn queue_plan(seed: u64, profile: Profile, is_full: bool) -> QueuePlan {
    let mut rng = Rng::new(seed ^ 0x0B10_CCED);
    let (clients, think_us) = match profile {
        Profile::Queues => (4, 100_000),
        _ => (3, 300_000),
    };
    let think_us = if is_full { 2 * think_us } else { think_us / 2 };
    QueuePlan {
        producers: rng.range(2, clients),
        workers: rng.range(2, clients + 1),
        think_us_max: rng.range(think_us, 3 * think_us),
    }
}

fn ordered_plan(seed: u64, profile: Profile, rng: &mut Rng, has_sound_clocks: bool) -> OrderedPlan {
    let clients = rng.range(3, 6);
    let has_etcd =
        profile == Profile::Etcd || profile == Profile::Everything && Rng::new(seed ^ 0xE7CD).one_in(2);
    OrderedPlan {
        clients: if profile == Profile::Etcd { 0 } else { clients },
        etcd_clients: if has_etcd { clients } else { 0 },
        has_sound_clocks,
        think_us_max: rng.range(100_000, 300_000),
        lock_ttl_ms: rng.range_log(30, 500),
        mishap_one_in: rng.range(4, 16),
    }
}

fn disk_plan(seed: u64, profile: Profile, rng: &mut Rng) -> DiskPlan {
    let mut large = Rng::new(seed ^ 0x1A26_EBA7);
    let sync_us_min = rng.range_log(20, 2_000);
    DiskPlan {
        sync_us_min,
        sync_us_max: sync_us_min + rng.range_log(20, 10_000),
        durable_us_max: rng.range_log(100, 200_000),
        // No simulated batch comes near the server's threshold of 4 MiB, so half of the seeds lower it.
        large_batch_bytes: (profile != Profile::Calm && large.one_in(2)).then(|| large.range_log(80, 2_000)),
    }
}

fn load_plan(is_full: bool, rng: &mut Rng, extra_rng: &mut Rng) -> LoadPlan {
    let timeout_ms_min = rng.range_log(20, 500) as u32;
    let clients = if is_full {
        rng.range(4, 12)
    } else {
        rng.range(1, 8)
    };
    let wanted = clients * 2_000_000 / rng.range_log(50, 200);
    let short = rng.range_log(10_000, 100_000);
    LoadPlan {
        clients,
        think_us_max: if is_full { wanted } else { short },
        keys: rng.range(1, 3),
        read_percent: rng.range(10, 80),
        follower_percent: 0,
        timeout_ms_min,
        timeout_ms_max: timeout_ms_min + rng.range_log(100, 3_000) as u32,
        break_ppm: 0,
        burst: 0,
        take_ids_us_max: Some(extra_rng.range_log(100_000, 3_000_000)),
        change_users_us_max: None,
    }
}
