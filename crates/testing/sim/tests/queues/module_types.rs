//! Tests of JSON documents that are stored in several chunks, and of Bloom filters with several layers. The
//! simulator's random runs do not check their replies.
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply.

use quorate_sim::{SECOND, Setup, Violation};

use super::scene::Scene;

scenes! {
    documents_and_filters_outlast_a_snapshot_and_a_split
}

fn documents_and_filters_outlast_a_snapshot_and_a_split(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::of(Setup::new(3).log_entries(8), seed)?;
    let [leader, _, late] = scene.nodes;
    scene.world.run_for(SECOND)?;
    scene.world.crash(late);
    scene.ask(leader, "json.set {t}j $ []", "OK")?;
    scene.ask(leader, "bf.reserve {t}f 0.000001 2", "OK")?;
    for nth in 1..=20 {
        let element = format!(r#"{{"n":{nth},"text":"{}"}}"#, "x".repeat(2000));
        scene.ask(
            leader,
            &format!("json.arrappend {{t}}j . {element}"),
            &nth.to_string(),
        )?;
        scene.ask(
            leader,
            &format!("eval return redis.call('bf.add', '{{t}}f', {nth})"),
            "1",
        )?;
    }
    scene.world.run_for(2 * SECOND)?;
    scene.world.start_node(late);
    scene.world.await_equal(1, 3 * SECOND)?;
    scene.ask(
        leader,
        "eval return redis.call('json.del', '{t}j', '$[3:17]')",
        "14",
    )?;
    // This reply is an error only in RESP2, and must end a script like any other.
    let fails = "eval return pcall(redis.call, 'json.numincrby', '{t}j', '.missing', 1) and 1 or 0";
    scene.ask(leader, fails, "0")?;
    scene.split()?;
    scene.ask(late, "copy {t}j {t}copy", "1")?;
    scene.ask(late, "json.del {t}copy $..text", "6")?;
    for key in ["{t}j", "{t}copy"] {
        scene.ask(late, &format!("json.get {key} $..n"), "[1,2,3,18,19,20]")?;
    }
    let count = "local n = 0 for i = 1, 40 do n = n + redis.call('bf.exists', '{t}f', i) end return n";
    scene.ask(late, &format!("eval {count}"), "20")?;
    scene.end()
}
