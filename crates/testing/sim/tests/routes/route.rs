//! The *routes* of a differential test. A random Redis *program* runs by each route, and must give the same results
//! as by `PLAINEST`. A route is a simulated cluster, how clients use it, and what an operator does meanwhile. A
//! *step* of a program is one command, transaction or script. ONCE is Quorate's prefix for exactly-once writes.

use quorate_random::Rng;
use quorate_resp::PipelineOrder;
use quorate_sim::Setup;
use quorate_testing::resp::Reply;

use super::commands::{Words, words};
use super::operator::Change;
use super::replies::{as_through_lua, elements};
use super::step::{Feature, Step, Wrapper};

#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) name: &'static str,
    /// Shards have at most three replicas, so a fourth node has none of some.
    pub(super) nodes: usize,
    shards: u16,
    workers: usize,
    order: PipelineOrder,
    /// The most steps that a client has in flight.
    pub(super) depth: usize,
    pub(super) reads_from_followers: bool,
    /// Whether keyspace events and tracking are on. Without them, shards need not collect what they change.
    pub(super) has_listeners: bool,
    /// Whether single commands are put into transactions and scripts, or sent twice under ONCE.
    wraps_commands: bool,
    pub(super) changes: &'static [Change],
}

/// The reference. Its clients also take turns, and the cluster comes to rest after each step.
pub(super) const PLAINEST: Route = Route {
    name: "plainest",
    nodes: 1,
    shards: 1,
    workers: 1,
    order: PipelineOrder::Full,
    depth: 1,
    reads_from_followers: false,
    has_listeners: true,
    wraps_commands: false,
    changes: &[],
};

const PIPELINED: Route = Route {
    depth: usize::MAX,
    shards: 3,
    ..PLAINEST
};

pub(super) const ROUTES: [Route; 9] = [
    Route {
        name: "unpipelined",
        nodes: 2,
        depth: 1,
        has_listeners: false,
        ..PIPELINED
    },
    Route {
        name: "one-shard",
        shards: 1,
        has_listeners: false,
        ..PIPELINED
    },
    Route {
        name: "one-node",
        shards: 8,
        ..PIPELINED
    },
    Route {
        name: "wrapped",
        workers: 2,
        wraps_commands: true,
        ..PIPELINED
    },
    Route {
        name: "work-order",
        workers: 3,
        order: PipelineOrder::Work,
        changes: &[Change::Split, Change::Merge, Change::MoveDatabase],
        ..PIPELINED
    },
    Route {
        name: "followers",
        nodes: 3,
        depth: 3,
        order: PipelineOrder::Slot,
        reads_from_followers: true,
        ..PIPELINED
    },
    Route {
        name: "splits-and-merges",
        nodes: 3,
        workers: 2,
        changes: &[Change::Split, Change::Merge],
        ..PIPELINED
    },
    Route {
        name: "database-moves",
        nodes: 3,
        changes: &[Change::MoveDatabase],
        ..PIPELINED
    },
    Route {
        name: "replica-moves",
        nodes: 4,
        changes: &[Change::MoveLeader, Change::MoveReplica],
        ..PIPELINED
    },
];

impl Route {
    pub(super) fn is_plainest(&self) -> bool {
        self.name == PLAINEST.name
    }

    /// The same cluster under the default order, with clients that send whole pipelines of bare commands.
    pub(super) fn with_default_order(self) -> Self {
        Self {
            order: PipelineOrder::default(),
            depth: usize::MAX,
            wraps_commands: false,
            ..self
        }
    }

    /// The followers of each shard.
    pub(super) fn followers(&self) -> usize {
        self.nodes.min(3) - 1
    }

    /// The cluster. Settings that should not matter are drawn at random.
    pub(super) fn setup(&self, rng: &mut Rng) -> Setup {
        let mut setup = Setup::new(self.nodes as u64)
            .seed(rng.next_u64())
            .shards(self.shards)
            .replicas(3);
        let plan = &mut setup.plan;
        plan.workers = vec![self.workers];
        plan.transactions.get_or_insert_default().limits.pipeline_order = self.order;
        plan.log.segment_bytes = 1 << 20;
        plan.store.durable_every_bytes = 1 << 18;
        plan.store.snapshot_chunk_bytes = 1 << 18;
        plan.store.snapshot_bytes_per_second = Some(0);
        // The checks of Raft's invariants would take most of the time, and other tests run them.
        plan.has_oracles = false;
        if self.is_plainest() {
            plan.disk.sync_us_max = plan.disk.sync_us_min;
            (plan.round_us, plan.job_us) = (Some(100), Some(100));
        } else {
            plan.round_us = *rng.pick(&[None, Some(100), Some(1_000)]);
            plan.store.leases = !rng.one_in(4);
            plan.store.coordinators_min = *rng.pick(&[1, 1, 2]);
            // With few rows most work runs in background jobs, and a database moves in many steps.
            plan.store.work_rows_max = *rng.pick(&[2, 16, 1024]);
            // With slow commits, scripts run on entries that are not applied yet.
            plan.disk.sync_us_max = *rng.pick(&[1_000, 8_000]);
            plan.disk.sync_us_min = plan.disk.sync_us_max / 2;
            plan.net.wire = true;
        }
        setup
    }

    /// What a client sends for a step.
    pub(super) fn prepare(&self, step: &Step, is_resp3: bool, rng: &mut Rng) -> (Vec<Words>, Envelope) {
        let mut lines = step.lines.clone();
        if step.has(Feature::Watch) && self.changes.contains(&Change::MoveDatabase) {
            // EXEC may return null if the watched key's database has moved.
            lines[0] = words("unwatch");
        }
        let is_bare = step.wrapper == Wrapper::None && step.commands.len() == 1 && !step.has(Feature::Once);
        if !self.wraps_commands || !is_bare || step.has(Feature::Blocked) {
            return (lines, Envelope::None);
        }
        let wrapped = |wrapper| Step::new(step.id, step.database, step.commands.clone(), wrapper);
        // Lua converts the types of RESP3.
        let fits_script = !is_resp3 && !step.is_large;
        if step.fits_once() && rng.one_in(3) {
            let mut once = step.clone();
            once.put_under_once();
            ([once.lines.clone(), once.lines].concat(), Envelope::Twice)
        } else if fits_script {
            let script = Wrapper::Script {
                call: "evalsha",
                declared: rng.below(3) as usize,
                prefers_read_only: rng.one_in(2),
            };
            (wrapped(script).lines, Envelope::Array)
        } else {
            (wrapped(Wrapper::Transaction).lines, Envelope::Array)
        }
    }
}

/// How the replies to what a route has sent contain those of the step.
#[derive(Clone, Copy)]
pub(super) enum Envelope {
    None,
    /// The last reply is an array around the command's.
    Array,
    /// The command's reply comes twice.
    Twice,
}

impl Envelope {
    /// Pairs each reply that the plainest route has given with the one that must match it.
    pub(super) fn pair(self, expected: &[Reply], got: &[Reply]) -> Vec<(Reply, Reply)> {
        match self {
            Self::None | Self::Twice => expected
                .iter()
                .cycle()
                .cloned()
                .zip(got.iter().cloned())
                .collect(),
            Self::Array => {
                let last = got.last().unwrap();
                vec![(
                    as_through_lua(&expected[0]),
                    as_through_lua(elements(last).first().unwrap_or(last)),
                )]
            }
        }
    }
}
