//! Tests that no command waits for a timer on an idle cluster.
//!
//! If a node forgets to signal pending work, its next tick finds it. No reply is wrong, and under load other messages
//! hide the delay, so it only shows on an idle cluster, as a latency of tens of milliseconds. These tests stop the
//! ticks while a command runs, so that such a command never ends.
//!
//! `Stage` is a simulated cluster, in which node `A` leads the shard of the key `a`.

use quorate_proto::{Answer, Topic, TopicKind};
use quorate_sim::script::Connection;
use quorate_sim::{SECOND, Setup, Violation};
use quorate_store::ClientOutcome;

use super::Played;
use super::stage::{A, Stage};

scenes! {
    no_single_command_waits_for_a_tick
    no_pipeline_waits_for_a_tick
    no_command_on_a_sleeping_shard_waits_for_a_tick
    no_blocked_client_is_woken_by_a_tick
    no_change_of_users_or_subscriptions_waits_for_a_tick
}

const LIBRARY: &str = "#!lua~name=shop\nredis.register_function{function_name='peek',flags={'no-writes'},\
                       callback=function(keys)~return~redis.call('get',keys[1])~end}";

/// How the keys of a run are placed: the database, and whether a hash tag keeps them in one slot.
const PLACEMENTS: [(u8, bool); 3] = [(0, false), (0, true), (1, false)];

fn lines() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("commands.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn commands_of(line: &str) -> Vec<Vec<String>> {
    let words = |command: &str| Vec::from_iter(command.split(' ').map(|word| word.replace('~', " ")));
    line.trim_start_matches("! ").split("; ").map(words).collect()
}

/// A cluster in which the key spaces that are created at their first use exist.
fn stage_of(setup: Setup, seed: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::of(setup, seed)?;
    stage.check(A, "raw get k", "nil")?;
    stage.check(A, "txn get 1 k", "nil")?;
    stage.pass(1000)?;
    // Once a function has been called, a change of libraries waits for the leases on it to run out. So this comes first.
    for node in 0..stage.world.node_count() {
        let connection = stage.world.connect(node).unwrap();
        run_without_ticks(
            &mut stage,
            node,
            connection,
            &[format!("function load replace {LIBRARY}")],
        )?;
    }
    Ok(stage)
}

/// All lines, with keys that no other run has.
fn script(
    stage: &mut Stage,
    run: usize,
    (database, is_one_slot): (u8, bool),
) -> Result<Vec<String>, Violation> {
    let prefix = if is_one_slot {
        format!("{{{run}}}:")
    } else {
        format!("{run}:")
    };
    let values = [
        ("@", prefix),
        ("$session", stage.ask(A, "once open")?),
        ("$start", stage.ask(A, "txn timestamp")?),
        ("$commit", stage.ask(A, "txn timestamp")?),
    ];
    let fill = |line: &str| {
        values
            .iter()
            .fold(line.to_owned(), |line, (name, value)| line.replace(name, value))
    };
    let select = format!("select {database}");
    Ok([select].into_iter().chain(lines().map(fill)).collect())
}

/// Sends lines at once, and demands their replies while no node ticks.
fn run_without_ticks(stage: &mut Stage, node: usize, connection: Connection, lines: &[String]) -> Played {
    let mut sent = Vec::new();
    for line in lines {
        sent.extend(
            commands_of(line)
                .into_iter()
                .map(|command| (command, line.starts_with('!'))),
        );
    }
    let before = stage.world.replies(connection).len();
    // A timeout is judged below, where the command can be named.
    let ended = stage.world.without_ticks(|world| {
        world.say(
            connection,
            &Vec::from_iter(sent.iter().map(|(command, _)| command.clone())),
        );
        world.wait_until("no command waits for a tick", 4 * SECOND, |world| {
            world.replies(connection).len() >= before + sent.len()
        })
    });
    let replies = stage.world.replies(connection).split_off(before);
    if let Err(mut violation) = ended {
        let stuck = sent.get(replies.len()).map(|(command, _)| command.join(" "));
        violation.detail = format!("{stuck:?} through node {}: {}", node + 1, violation.detail);
        return Err(violation);
    }
    for ((command, must_fail), reply) in sent.iter().zip(replies) {
        // A command that is refused has not gone its usual way, and would show nothing.
        let code = reply.split_once(' ').map_or("", |(code, _)| code);
        let has_failed = code.len() > 2 && code.bytes().all(|byte| byte.is_ascii_uppercase());
        assert_eq!(
            has_failed,
            *must_fail,
            "{command:?} through node {}: {reply}",
            node + 1
        );
    }
    Ok(())
}

/// Runs all lines through each node, so many at a time, with a pause of `pause_ms` before each batch.
fn run_everywhere(mut stage: Stage, placements: &[(u8, bool)], batch: usize, pause_ms: u64) -> Played {
    for node in 0..stage.world.node_count() {
        for (nth, placement) in placements.iter().enumerate() {
            let lines = script(&mut stage, node * placements.len() + nth, *placement)?;
            let connection = stage.world.connect(node).unwrap();
            for lines in lines.chunks(batch) {
                stage.pass(pause_ms)?;
                run_without_ticks(&mut stage, node, connection, lines)?;
            }
            // The next FLUSHALL would be slowed until the data of this one is removed.
            stage.pass(500)?;
        }
    }
    Ok(())
}

fn no_single_command_waits_for_a_tick(seed: u64) -> Played {
    run_everywhere(stage_of(Setup::new(3), seed)?, &PLACEMENTS, 1, 0)
}

fn no_pipeline_waits_for_a_tick(seed: u64) -> Played {
    run_everywhere(stage_of(Setup::new(3), seed)?, &PLACEMENTS, usize::MAX, 0)
}

fn no_command_on_a_sleeping_shard_waits_for_a_tick(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup.plan.store.sleep_after_ticks = 5;
    run_everywhere(stage_of(setup, seed)?, &PLACEMENTS[..1], 8, 1000)
}

fn no_blocked_client_is_woken_by_a_tick(seed: u64) -> Played {
    let mut stage = stage_of(Setup::new(3), seed)?;
    stage.check(A, "xgroup create s workers $ mkstream", "OK")?;
    let pairs = [
        ("blpop a 0", "rpush a 1"),
        ("brpop a b 0", "rpush b 1"),
        ("blmove a b left left 0", "multi; rpush a 1; del b; exec"),
        ("bzpopmin z 0", "eval return~redis.call('zadd','z',1,'m') 0"),
        ("xread block 0 streams s $", "xadd s * f 1"),
        ("xreadgroup group workers one block 0 streams s 0", "ping"),
        (
            "xgroup setid s workers $; xreadgroup group workers one block 0 streams s >",
            "xadd s * f 1",
        ),
    ];
    for node in 0..stage.world.node_count() {
        for (waits, wakes) in pairs {
            stage.ask(A, "del b")?;
            let (waiter, commands) = (stage.world.connect(node).unwrap(), commands_of(waits));
            let waker = stage.world.connect((node + 1) % 3).unwrap();
            let woken = stage.world.without_ticks(|world| {
                world.say(waiter, &commands);
                world.run_for(SECOND / 20)?;
                world.say(waker, &commands_of(wakes));
                world.wait_until("no blocked client is woken by a tick", SECOND / 10, |world| {
                    world.replies(waiter).len() == commands.len()
                })
            });
            woken.map_err(|violation| Violation {
                detail: format!("{waits} through node {}: {}", node + 1, violation.detail),
                ..violation
            })?;
            assert!(
                stage
                    .world
                    .replies(waiter)
                    .last()
                    .is_some_and(|reply| reply != "nil"),
                "{waits}"
            );
            stage.pass(50)?;
        }
    }
    Ok(())
}

/// What ACL SETUSER, SUBSCRIBE and CLIENT TRACKING need of the store.
fn no_change_of_users_or_subscriptions_waits_for_a_tick(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    for round in 0..30 {
        let (node, is_on) = (round % 3, round % 2 == 0);
        let topic = Topic {
            kind: TopicKind::Channel,
            name: "news".into(),
        };
        stage.world.without_ticks(|world| {
            world.subscribe(node, topic, is_on.into());
            world.track(node, is_on);
            for id in [world.confirm(node), world.change_users(node, round as u64 + 1)] {
                world.wait_until("no confirmation waits for a tick", SECOND / 10, |world| {
                    world.told(id) == Some(&ClientOutcome::Done(Answer::Ok))
                })?;
            }
            Ok(())
        })?;
        stage.pass(50)?;
    }
    Ok(())
}

/// Commands that the server's reactor answers, which the simulator does not have. The test above and the test `quiet`
/// on real nodes cover them.
#[cfg(test)]
const OF_THE_SERVER: &str = "acl client config info latency monitor psubscribe pubsub punsubscribe quorate slowlog \
                             ssubscribe subscribe sunsubscribe unsubscribe";

#[test]
fn every_command_is_tried() {
    let listed = Stage::new(1).unwrap().ask(A, "command list").unwrap();
    let listed = listed
        .trim_matches(['[', ']'])
        .split(' ')
        .filter(|name| !name.contains('|'));
    let listed = Vec::from_iter(listed);
    let mut tried = std::collections::BTreeSet::from_iter(
        lines().flat_map(commands_of).map(|command| command[0].clone()),
    );
    tried.extend(OF_THE_SERVER.split(' ').map(String::from));
    // The simulator shows a text up to its first underscore, so a missing EVAL_RO shows only in the count.
    let is_tried = |name: &str| tried.iter().any(|own| own.split('_').next() == Some(name));
    let missing = Vec::from_iter(listed.iter().filter(|name| !is_tried(name)));
    assert!(missing.is_empty(), "commands.txt lacks {missing:?}");
    assert_eq!(tried.len(), listed.len());
}
