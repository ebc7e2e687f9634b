//! Simulates one seed, and reports the result. The seed and a *profile* (a named set of faults and workloads) decide
//! the run's parameters, its `Plan`. Faults are injected in the *safety phase*. In the *liveness phase* they stop, and
//! the cluster must recover.

use std::fmt;

use quorate_proto::limits;

use crate::counts::Counts;
use crate::heal::Recovery;
use crate::linearizability::History;
use crate::panics;
use crate::plan::{Fault, Options, Plan, Profile};
use crate::violation::Violation;
use crate::workload::Outcomes;
use crate::world::World;

/// The property that a panic violates.
pub(crate) const ASSERTION: &str = "no assertion fails";

/// The safety phase is extended to at most this multiple of its planned length if clients completed too few operations.
const LONGEST: u64 = 8;

/// The result of a run that violated no property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// Its seed.
    pub seed: u64,
    /// Its profile.
    pub profile: Profile,
    /// The number of stores.
    pub nodes: u64,
    /// A hash over everything that happened: equal for equal seeds.
    pub digest: u64,
    /// Events in the trace.
    pub events: u64,
    /// Virtual microseconds simulated.
    pub virtual_us: u64,
    /// Counters of what happened.
    pub counts: Counts,
    /// How requests ended.
    pub outcomes: Outcomes,
    /// How fast the cluster recovered. `None` if the run was stopped early.
    pub recovery: Option<Recovery>,
}

/// The result of a run that violated a property.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// Its profile.
    pub profile: Profile,
    /// The options that the caller set.
    pub options: Options,
    /// The parameters derived from the seed.
    pub plan: Plan,
    /// The virtual time of the violation, in microseconds.
    pub at_us: u64,
    /// The sequence numbers of the faults injected until then.
    pub strikes: Vec<u64>,
    /// The violated property.
    pub violation: Violation,
}

impl Failure {
    /// Identifies a failure, so that the search for a smaller failing run can tell whether it has met the same one: the
    /// property, and for an assertion also its source location.
    pub(crate) fn signature(&self) -> (&'static str, &str) {
        let place = if self.violation.property == ASSERTION {
            self.violation.detail.lines().next().unwrap_or_default()
        } else {
            ""
        };
        (self.violation.property, place)
    }

    /// The command line that replays this run with a trace.
    #[must_use]
    pub fn replay(&self) -> String {
        format!(
            "quorate sim --profile {} --seed {}{}",
            self.profile,
            self.seed,
            self.options.flags()
        )
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {} of profile {} failed: {}",
            self.seed, self.profile, self.violation.property
        )?;
        let at = self.at_us;
        writeln!(f, "  at       {}.{:06} s", at / 1_000_000, at % 1_000_000)?;
        writeln!(f, "  seen     {}", self.violation.detail)?;
        writeln!(f, "  plan     {:?}", self.plan)?;
        write!(f, "  replay   {}", self.replay())
    }
}

impl std::error::Error for Failure {}

/// Simulates one seed: the safety phase with faults, the liveness phase, and the final history checks.
///
/// # Errors
///
/// The first property that did not hold; a panic of the code under test is one of them.
pub fn run(seed: u64, profile: Profile, options: &Options) -> Result<Report, Box<Failure>> {
    run_recorded(seed, profile, options).0
}

/// Like [`run`], but also returns the clients' history up to the end of the run or the violation.
///
/// # Errors
///
/// As [`run`].
pub fn run_recorded(
    seed: u64,
    profile: Profile,
    options: &Options,
) -> (Result<Report, Box<Failure>>, History) {
    let mut plan = Plan::derive(seed, profile, options);
    plan.add_archiver(seed);
    plan.store.automatic_first_borders = seed.is_multiple_of(3);
    plan.shrink_limits(seed, profile, options);
    let limits = plan.shrunk_limits.unwrap_or(&limits::DEFAULT);
    limits::with(limits, || run_plan(seed, profile, options, plan))
}

fn run_plan(
    seed: u64,
    profile: Profile,
    options: &Options,
    plan: Plan,
) -> (Result<Report, Box<Failure>>, History) {
    // The world is created outside of the closure, so that its state can still be reported after a panic.
    let mut world = World::new(seed, plan.clone(), options.trace.clone());
    world.stop_at(options.until_us);
    let result = panics::caught(|| both_phases(&mut world, &plan))
        .unwrap_or_else(|said| Violation::err(ASSERTION, said));
    let history = world.load.workload.take_history();
    let result = match result {
        Ok(recovery) => Ok(Report {
            seed,
            profile,
            nodes: plan.nodes,
            digest: world.digest(),
            events: world.cluster.sim.trace.events(),
            virtual_us: world.now_us(),
            counts: world.counts(),
            outcomes: world.outcomes(),
            recovery,
        }),
        Err(violation) => Err(Box::new(Failure {
            seed,
            profile,
            options: options.clone(),
            plan,
            at_us: world.now_us(),
            strikes: world.faults.struck().to_vec(),
            violation,
        })),
    };
    (result, history)
}

/// Runs the safety phase for its planned time and until the clients have done enough operations, then the liveness
/// phase.
fn both_phases(world: &mut World, plan: &Plan) -> Result<Option<Recovery>, Violation> {
    if plan.uses(Fault::LastingCut) {
        world.run_until(plan.fault_us / 3 * 2)?;
        world.cut_any_link_for_good();
    }
    world.run_until(plan.fault_us)?;
    let mut lengths = 1;
    let operations = |world: &World| world.outcomes().done_or_unknown();
    while operations(world) < plan.operations_min && world.now_us() < plan.fault_us * LONGEST {
        // The clients have done too little. Make the network milder with each extension of the phase.
        if world.now_us() >= plan.fault_us * lengths {
            lengths += 1;
            world.cluster.network.ease();
        }
        world.run_until(world.now_us() + 1_000_000)?;
    }
    if world.is_over() {
        return Ok(None);
    }
    let recovery = world.heal_and_check()?;
    if world.is_over() {
        return Ok(None);
    }
    let (operations, faults) = (operations(world), world.counts().faults);
    if operations < plan.operations_min || faults < plan.faults_min {
        let detail = format!(
            "{operations} operations and {faults} faults in {} us",
            world.now_us()
        );
        return Violation::err("a run is not idle", detail);
    }
    Ok(Some(recovery))
}
