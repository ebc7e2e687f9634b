//! Tests of sorted sets whose rank tree has several levels. The sets of random runs are too small for that.
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply.

use quorate_sim::{SECOND, Setup, Violation};

use super::scene::Scene;

scenes! {
    ranks_outlast_a_snapshot_and_a_split
}

fn ranks_outlast_a_snapshot_and_a_split(seed: u64) -> Result<(), Violation> {
    // Keys and borders have tails, and a page holds seven of them.
    let member = |number: u64| format!("{number:0130}");
    let mut scene = Scene::of(Setup::new(3).log_entries(8), seed)?;
    let [leader, _, late] = scene.nodes;
    scene.world.run_for(SECOND)?;
    scene.world.crash(late);
    for first in 0..40 {
        let added = Vec::from_iter((0..4).map(|nth| format!("0 {}", member(first + 40 * nth))));
        scene.ask(leader, &format!("zadd {{t}}z {}", added.join(" ")), "4")?;
    }
    scene.world.run_for(2 * SECOND)?;
    scene.world.start_node(late);
    scene.world.await_equal(1, 3 * SECOND)?;
    // It changes so many rows of the tree that its entry has a patch.
    scene.ask(
        leader,
        "eval return redis.call('zremrangebyrank', '{t}z', 20, 99)",
        "80",
    )?;
    scene.split()?;
    scene.ask(late, "copy {t}z {t}copy", "1")?;
    for key in ["{t}z", "{t}copy"] {
        scene.ask(late, &format!("zrank {key} {}", member(150)), "70")?;
        scene.ask(
            late,
            &format!("zlexcount {key} ({} [{}", member(10), member(110)),
            "20",
        )?;
    }
    // Leaves that lose most of their members, but not all.
    let thinned = Vec::from_iter((100..160).filter(|number| number % 6 > 0).map(member));
    scene.ask(late, &format!("zrem {{t}}copy {}", thinned.join(" ")), "50")?;
    // Thin out leaves from a script too, whose patch keeps the cells on both sides of each gap.
    let thin = "for rank = 78, 0, -3 do redis.call('zremrangebyrank', '{t}z', rank, rank) end return 0";
    scene.ask(leader, &format!("eval {thin}"), "0")?;
    scene.ask(late, &format!("zrank {{t}}z {}", member(150)), "46")?;
    scene.end()
}
