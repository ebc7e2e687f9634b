//! Scripted tests of races in cross-shard transactions that random runs rarely hit (rules C). Each test (a *scene*)
//! holds back certain messages, and accepts every outcome that a single Redis could have given. The coordinator runs
//! such transactions in *batches*, by two-phase commit. Other files here test pipelines, scripts and pub/sub across
//! shards, on the same simulated cluster (`stage`).
//!
//! The rules are listed in `docs/internals/rules.md`.

type Played = Result<(), quorate_sim::Violation>;

/// Makes a test of each function, and lists them for the mutants. With an even seed, nodes have three workers.
macro_rules! scenes {
    ($($name:ident)*) => {
        pub(super) const SCENES: &[fn(u64) -> super::Played] = &[$($name),*];

        #[cfg(test)]
        mod tests {
            $(
                #[test]
                fn $name() {
                    for seed in 1..3 {
                        super::$name(seed).unwrap();
                    }
                }
            )*
        }
    };
}

#[cfg(test)]
mod all_shards;
mod blocked;
mod bystanders;
mod clients;
mod clocks;
mod coordinators;
mod databases;
mod decisions;
mod gathered;
mod handovers;
mod holds;
mod links;
mod listeners;
mod messages;
mod one_shard;
mod order;
mod order_outages;
mod panics;
mod passes;
mod patterns;
mod placement;
mod progress;
mod quiet;
mod script_reads;
mod script_rounds;
mod search;
mod shared_entries;
mod stage;
mod trips;

pub(crate) fn all() -> Vec<fn(u64) -> Played> {
    [
        holds::SCENES,
        decisions::SCENES,
        clients::SCENES,
        progress::SCENES,
        quiet::SCENES,
        messages::SCENES,
        links::SCENES,
        panics::SCENES,
        script_reads::SCENES,
        script_rounds::SCENES,
        shared_entries::SCENES,
        clocks::SCENES,
        passes::SCENES,
        placement::SCENES,
        one_shard::SCENES,
        trips::SCENES,
        gathered::SCENES,
        bystanders::SCENES,
        coordinators::SCENES,
        databases::SCENES,
        blocked::SCENES,
        handovers::SCENES,
        patterns::SCENES,
        order::SCENES,
        order_outages::SCENES,
        listeners::SCENES,
        search::SCENES,
    ]
    .concat()
}

/// The entry point for mutation testing. Consecutive seeds cycle through all scenes.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Played {
    let scenes = all();
    let count = scenes.len() as u64;
    scenes[(seed % count) as usize](1 + seed / count)
}
