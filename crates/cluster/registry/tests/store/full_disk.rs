//! A leader with a full disk runs the scripts that add no data, and refuses the others whole (H1 in
//! `docs/internals/rules.md`).

use quorate_proto::{Answer, ForwardBody};
use quorate_redis_shard::{RedisStore as _, Round};
use quorate_store::{ClientOutcome, Input, Refusal};

use super::jobs::{Caller, script};
use super::scene::{NIL, Named, Scene, expire, get, scenes, value};

scenes! {
    a_full_disk_judges_scripts_by_their_commands
}

/// Sends requests in one turn, and runs their scripts.
fn outcomes<const N: usize>(scene: &mut Scene, bodies: [ForwardBody; N]) -> Vec<ClientOutcome> {
    bodies.into_iter().for_each(|body| scene.send(body, None));
    scene.cluster.run();
    while let Some(round) = scene.store().effects().tasks.pop().map(Round::from) {
        let times = scene.cluster.times;
        scene.store().round_ended(times, round.run(&mut Caller)).unwrap();
        scene.cluster.run();
    }
    scene.outcomes_at(scene.leader)
}

fn a_full_disk_judges_scripts_by_their_commands(scene: &mut Scene) {
    for node in &mut scene.cluster.nodes {
        let full = Input::DiskSpace {
            available_bytes: 0,
            capacity_bytes: None,
        };
        node.store.handle(scene.cluster.times, full).unwrap();
    }
    scene.cluster.run();
    let refused = ClientOutcome::NotApplied(Refusal::DiskFull);
    let mut deletes_and_adds = script(&["del", "b"]);
    deletes_and_adds
        .commands
        .extend(script(&["set", "b", "3"]).commands);
    deletes_and_adds.is_transaction = true;
    let scripts = [deletes_and_adds, script(&["get", "a"]), script(&["del", "a"])];
    let ended = outcomes(scene, scripts.map(|run| run.into_body(0, true)));
    assert!(
        matches!(&ended[..], [first, ClientOutcome::Done(_), ClientOutcome::Done(_)] if *first == refused),
        "{ended:?}"
    );
    assert_eq!(scene.ask([get("a"), get("b")]), [NIL, value("2")]);
    assert_eq!(scene.ask([expire("b", 10_000)]), [Answer::Int(1)]);
}
