//! Builds the commands of the *crowd*: the connections that overload a simulated cluster, each with one long pipeline of
//! costly commands.

use crate::cluster::POLL_ROWS;
use crate::plan::{CrowdPlan, Heavy, ROW_BYTES};

pub(super) type Words = Vec<String>;

/// A script polls its stop flag once in this many iterations of an empty loop.
const ITERATIONS_PER_POLL: u64 = 1024;

pub(super) fn words(line: &str) -> Words {
    line.split(' ').map(Into::into).collect()
}

/// The hash tag of a connection's keys. Connections share three.
fn tag(connection: usize) -> String {
    format!("{{crowd{}}}", connection % 3)
}

/// Creates the set on which the connection works. Repeating it does no harm.
pub(super) fn preparation(plan: &CrowdPlan, connection: usize) -> Words {
    let mut command = words(&format!("sadd {}set", tag(connection)));
    command.extend((0..plan.rows).map(|member| format!("m{member}")));
    command
}

/// A connection's pipeline. Each costly command is followed by an `INCR` in its slot, whose replies show the order.
pub(super) fn pipeline(plan: &CrowdPlan, connection: usize) -> Vec<Words> {
    let (tag, other) = (tag(connection), tag(connection + 1));
    let costly = match plan.connections[connection] {
        Heavy::Copies => words(&format!("copy {tag}set {tag}copy replace")),
        Heavy::Values => words(&format!(
            "set {tag}value {}",
            "v".repeat((plan.rows * ROW_BYTES) as usize)
        )),
        Heavy::Scripts => {
            let iterations = plan.rows / POLL_ROWS * ITERATIONS_PER_POLL;
            let script = format!("for i = 1, {iterations} do end return redis.call('incr', KEYS[1])");
            vec!["eval".into(), script, "1".into(), format!("{tag}scripts")]
        }
        Heavy::Reads => words(&format!("sort_ro {tag}set alpha limit 0 1")),
        Heavy::Unions => words(&format!("sunionstore {other}union {tag}set")),
    };
    let count = words(&format!("incr {tag}count{connection}"));
    // A write waits for the earlier reads of its connection, which would leave only one of them in flight.
    let (run, runs) = match plan.connections[connection] {
        Heavy::Reads => (plan.depth as usize, 1),
        _ => (1, plan.depth as usize),
    };
    let mut commands = vec![costly; run];
    commands.push(count);
    std::iter::repeat_n(commands, runs).flatten().collect()
}
