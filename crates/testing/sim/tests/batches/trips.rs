//! Counts the round trips between nodes that pipelines take, through each node.

use quorate_sim::Setup;

use super::Played;
use super::stage::{Stage, expect};

scenes! {
    a_write_takes_a_trip_to_its_leader_and_one_to_a_quorum
}

fn a_write_takes_a_trip_to_its_leader_and_one_to_a_quorum(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    for (node, trips) in ["1", "2", "2"].into_iter().enumerate() {
        let ((), taken) = stage.count_trips(|stage| stage.check(node, "set a 1", "OK"))?;
        expect(&taken.to_string(), trips)?;
    }
    stage.end()
}
