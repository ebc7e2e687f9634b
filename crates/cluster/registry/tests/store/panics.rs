//! A panic in code that has changed nothing fails one request, and the store goes on (O4 in
//! `docs/internals/rules.md`).

use quorate_proto::{Answer, CommandError, ForwardBody, Query, Reply, Wait};
use quorate_redis_shard::{RedisStore as _, Round};
use quorate_store::ReadFrom;

use super::jobs::{Caller, script};
use super::scene::*;

scenes! {
    a_read_that_panics_fails_alone_and_is_not_repeated
    a_script_that_panics_leaves_nothing_and_the_others_of_its_round_go_on
    a_wait_that_panics_fails_and_the_next_one_is_woken
}

const FAILED: Answer = Answer::Error(CommandError::Internal);

impl Scene {
    /// Makes every read of the key `poison` panic.
    fn poison(&mut self) {
        for node in &self.cluster.nodes {
            node.disk.panic_at_reads_of(Some(b"poison"));
        }
    }

    fn panics(&self) -> u64 {
        let nodes = self.cluster.nodes.iter();
        nodes.map(|node| node.store.counters().request_panics).sum()
    }
}

fn a_read_that_panics_fails_alone_and_is_not_repeated(scene: &mut Scene) {
    let (leader, follower) = (scene.leader, scene.followers()[0]);
    scene.cluster.tick(3);
    scene.poison();
    // Cold reads are done by jobs, and others on the store's own thread.
    for cold in [0, 1] {
        scene
            .cluster
            .nodes
            .iter()
            .for_each(|node| node.disk.set_cold(cold, 0));
        for (node, from) in [
            (leader, ReadFrom::Leader),
            (follower, ReadFrom::Leader),
            (follower, ReadFrom::Stale),
        ] {
            for read in [
                get("poison"),
                command(&["lrange", "poison", "0", "-1"]).into_body(0, false),
            ] {
                let before = scene.panics();
                for read in [get("a"), read, get("b")] {
                    scene.cluster.ask_from(from, node, 1, read);
                }
                scene.cluster.tick(3);
                assert_eq!(scene.answers_at(node), [value("1"), FAILED, value("2")]);
                assert_eq!(scene.panics(), before + 1);
            }
        }
    }
}

fn a_script_that_panics_leaves_nothing_and_the_others_of_its_round_go_on(scene: &mut Scene) {
    scene.poison();
    let mut failing = script(&["incr", "a"]);
    failing.commands.extend(script(&["get", "{a}poison"]).commands);
    for run in [script(&["incr", "a"]), failing, script(&["incr", "a"])] {
        scene.send(run.into_body(0, true), None);
    }
    scene.cluster.run();
    while let Some(round) = scene.store().effects().tasks.pop().map(Round::from) {
        let times = scene.cluster.times;
        scene.store().round_ended(times, round.run(&mut Caller)).unwrap();
        scene.cluster.run();
    }
    let number = |number| Answer::Reply(Reply::of(|reply| reply.int(number)));
    let error = Reply::of(|reply| reply.error(CommandError::Internal.to_string().as_bytes()));
    assert_eq!(scene.ask([]), [number(2), Answer::Reply(error), number(3)]);
    assert_eq!(scene.panics(), 1);
    scene.digest();
}

fn a_wait_that_panics_fails_and_the_next_one_is_woken(scene: &mut Scene) {
    scene.ask([command(&["rpush", "q", "x"]).into_body(0, true)]);
    scene.poison();
    let wait = |key, seed| {
        let mut run = command(&["blpop", key, "0"]);
        run.seed = seed;
        ForwardBody::Read(Query::Wait(Box::new(Wait {
            database: 0,
            run,
            since_ms: seed,
            session: None,
        })))
    };
    assert_eq!(scene.ask([wait("poison", 1), wait("q", 2)]), [FAILED, OK]);
    assert_eq!((scene.after(3), scene.panics()), (Vec::new(), 1));
}
