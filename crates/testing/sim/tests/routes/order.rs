//! Checks that a connection's commands take effect in their order, on each *route* (shape and use of a simulated cluster).
//!
//! The programs of `program` cannot show that, because each client has its keys to itself. Here one client increments a few
//! counters in turn, so the value of any of them tells roughly how far it has come. The other clients read the counters, and
//! must never see it go back.

use bytes::Bytes;
use quorate_random::Rng;

use super::cluster::Cluster;
use super::program::{CLIENTS, Round, on_key};
use super::replies::{content, has_error, show};
use super::route::Route;
use super::step::{Step, Wrapper};
use super::{Checked, fail};

const ROUNDS: u64 = 8;
/// The longest pipeline.
const STEPS_MAX: u64 = 60;

/// The tags of a round's counters: in one shard unless a split parts them, far apart, and with a key of slot 0.
const TAGS: [&[&str]; 4] = [
    &["{a}", "{e}"],
    &["{e}", "{a}", "{a}2"],
    &["{a}", "{b}", "{e}", "{c}"],
    &["{b}", "{3560}", "{a}"],
];

pub(super) fn check(route: Route, seed: u64) -> Checked {
    let (mut cluster, mut rng) = (Cluster::start(route.with_default_order(), seed)?, Rng::new(seed));
    for number in 0..ROUNDS {
        let tags = rng.pick(&TAGS).iter();
        let counters = Vec::from_iter(tags.map(|tag| Bytes::from(format!("{tag}counter{number}"))));
        let round = draw_round(number, &counters, &mut rng);
        cluster.run_together(&round)?;
        for steps in &round.pipelines {
            check_pipeline(&cluster, steps, &counters).or_else(|failure| {
                fail(
                    failure.property,
                    format!("{}\n{}", failure.detail, cluster.transcript(&round)),
                )
            })?;
        }
    }
    Ok(())
}

fn draw_round(number: u64, counters: &[Bytes], rng: &mut Rng) -> Round {
    let (writer, mut id) = (rng.below(CLIENTS as u64) as usize, number << 32);
    let mut step = |command: &str, key: &Bytes| {
        id += 1;
        Step::new(id, 0, vec![on_key(command, key)], Wrapper::None)
    };
    let mut pipelines = vec![Vec::new(); CLIENTS];
    for (client, steps) in pipelines.iter_mut().enumerate() {
        let writer_reads = rng.one_in(3);
        for next in counters.iter().cycle().take(rng.range(2, STEPS_MAX) as usize) {
            if client == writer {
                steps.push(step("incr", next));
            }
            if client != writer || writer_reads && rng.one_in(3) {
                steps.push(step("get", rng.pick(counters)));
            }
        }
    }
    Round {
        seed: rng.next_u64(),
        database: 0,
        gap_us: *rng.pick(&[0, 500, 500, 1_000]),
        blocked: Vec::new(),
        pipelines,
    }
}

/// Each reply bounds the number of increments that had taken effect, and that number must not fall along the pipeline.
fn check_pipeline(cluster: &Cluster, steps: &[Step], counters: &[Bytes]) -> Checked {
    let mut at_least = 0;
    for step in steps {
        let reply = &cluster.ended[&step.id].replies[0];
        if has_error(reply) {
            return fail("a healthy cluster serves", format!("{step} gets {}", show(reply)));
        }
        let value: usize = String::from_utf8_lossy(&content(reply)).parse().unwrap_or(0);
        let counter = counters
            .iter()
            .position(|key| *key == step.commands[0].keys[0])
            .unwrap();
        // The counter's next increment comes after so many others.
        let at_most = value * counters.len() + counter;
        if at_most < at_least {
            let detail = format!("{step} gets {value}, after its connection has seen {at_least} increments");
            return fail("a connection's commands take effect in order", detail);
        }
        at_least = at_least.max((at_most + 1).saturating_sub(counters.len()));
    }
    Ok(())
}
