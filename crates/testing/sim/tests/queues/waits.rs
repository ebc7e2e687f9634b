//! Scripted tests of blocking commands (rules W): blocked clients are served once and in order, across leader changes,
//! splits and retries.
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_proto::Manage;
use quorate_sim::script::{Fate, FilterId, MILLISECOND, MessageKind, Ticket};
use quorate_sim::{SECOND, Setup, Violation};
use quorate_storage::StoreId;

use super::scene::{ELECTED_US, SOON_US, Scene};

const POP: &str = "blpop {t}q 0";

scenes! {
    a_push_wakes_no_more_than_it_can_serve
    who_comes_later_does_not_overtake
    the_line_keeps_its_order_under_a_new_leader
    waits_leave_a_leader_that_is_cut_off
    waits_go_on_after_a_split
    waits_follow_a_shard_that_moves
    a_client_that_hangs_up_takes_nothing
    a_turn_that_is_not_used_goes_to_the_next
    a_repeat_gets_the_element_whose_reply_was_lost
    a_repeat_that_gives_up_ends_the_first_attempt_too
    an_entry_of_a_stream_wakes_all_who_can_read_it
    a_swap_of_databases_wakes
    a_key_of_another_type_ends_no_wait
    those_who_are_woken_together_pop_in_order
    a_pop_that_is_held_too_long_gives_no_error
}

/// Blocks `N` clients, alternating between the two followers.
fn line<const N: usize>(scene: &mut Scene) -> Result<Vec<Ticket>, Violation> {
    (0..N)
        .map(|at| scene.block(scene.nodes[1 + at % 2], POP))
        .collect()
}

/// Pushes one element at a time, and asserts that each goes to the next blocked client.
fn serve(scene: &mut Scene, line: &[Ticket]) -> Result<(), Violation> {
    for (at, ticket) in line.iter().enumerate() {
        scene.ask(scene.nodes[1], &format!("rpush {{t}}q {at}"), "1")?;
        scene.expect(*ticket, SOON_US, &format!("{{t}}q {at}"))?;
    }
    Ok(())
}

/// A node gets the leader's answers late, or never.
fn hinder_answers(scene: &mut Scene, to: usize, verdict: Fate) -> FilterId {
    scene.world.filter(move |passing| {
        if passing.to == to && passing.kind() == MessageKind::Response {
            verdict
        } else {
            Fate::Pass
        }
    })
}

fn a_push_wakes_no_more_than_it_can_serve(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let line = line::<6>(&mut scene)?;
    let last = |scene: &Scene| {
        scene
            .world
            .replica(scene.nodes[0], 1)
            .map_or(0, |replica| replica.last.0)
    };
    let before = last(&scene);
    serve(&mut scene, &line)?;
    assert_eq!(last(&scene) - before, 12, "an element takes one push and one pop");
    scene.end()
}

fn who_comes_later_does_not_overtake(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, far, _] = scene.nodes;
    let first = scene.block(far, POP)?;
    hinder_answers(&mut scene, far, Fate::Delay(SOON_US));
    scene.ask(leader, "rpush {t}q a", "1")?;
    let second = scene.block(leader, POP)?;
    scene.expect(first, SECOND, "{t}q a")?;
    serve(&mut scene, &[second])?;
    scene.end()
}

fn the_line_keeps_its_order_under_a_new_leader(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let line = line::<6>(&mut scene)?;
    scene.world.transfer_leader(1, scene.nodes[2])?;
    scene.world.run_for(SOON_US)?;
    serve(&mut scene, &line)?;
    scene.end()
}

fn waits_leave_a_leader_that_is_cut_off(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let line = line::<4>(&mut scene)?;
    // No connection breaks.
    let [leader, others @ ..] = scene.nodes;
    others
        .iter()
        .for_each(|other| scene.world.cut_one_way(leader, *other));
    scene.world.run_for(ELECTED_US)?;
    serve(&mut scene, &line)?;
    scene.end()
}

fn waits_go_on_after_a_split(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let mut line = line::<3>(&mut scene)?;
    line.push(scene.block(scene.nodes[0], POP)?);
    scene.split()?;
    scene.world.run_for(SECOND)?;
    serve(&mut scene, &line)?;
    scene.end()
}

fn waits_follow_a_shard_that_moves(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::of(Setup::new(6).replicas(3), seed)?;
    let line: Vec<_> = (0..6)
        .map(|node| scene.block(node, POP))
        .collect::<Result<_, _>>()?;
    let remove = scene.world.holders(1);
    let others: Vec<usize> = (0..6)
        .filter(|node| !remove.contains(&StoreId(*node as u64 + 1)))
        .collect();
    let add = others.iter().map(|node| StoreId(*node as u64 + 1)).collect();
    scene
        .world
        .wish(scene.nodes[0], 1, Manage::Change { add, remove });
    scene.world.await_held_by(1, &others, 5 * SECOND)?;
    scene.world.run_for(SECOND)?;
    serve(&mut scene, &line)?;
    scene.end()
}

fn a_client_that_hangs_up_takes_nothing(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let line = line::<3>(&mut scene)?;
    scene.world.hang_up(line[0]);
    scene.world.run_for(SOON_US)?;
    serve(&mut scene, &line[1..2])?;
    // A blocked client whose node has died does not hold up the queue either.
    let last = scene.block(scene.nodes[0], POP)?;
    scene.world.crash(scene.nodes[1]);
    scene.world.run_for(SOON_US)?;
    scene.ask(scene.nodes[0], "rpush {t}q a", "1")?;
    scene.expect(last, SOON_US, "{t}q a")?;
    scene.end()
}

fn a_turn_that_is_not_used_goes_to_the_next(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let line = line::<2>(&mut scene)?;
    let [leader, deaf, _] = scene.nodes;
    hinder_answers(&mut scene, deaf, Fate::Drop);
    scene.ask(leader, "rpush {t}q a", "1")?;
    scene.expect(line[1], SECOND, "{t}q a")?;
    scene.world.crash(deaf);
    scene.end()
}

fn a_repeat_gets_the_element_whose_reply_was_lost(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, first, second] = scene.nodes;
    let once = scene.once(POP);
    let ticket = scene.repeat(first, &once);
    scene.world.run_for(SOON_US)?;
    // Its first attempt finds nothing, because its reservation expires, and a plain pop takes the element.
    let slow = hinder_answers(&mut scene, first, Fate::Delay(7 * SOON_US));
    scene.ask(leader, "rpush {t}q a", "1")?;
    scene.ask(leader, "lpop {t}q", "a")?;
    scene.world.unfilter(slow);
    scene.world.run_for(4 * SOON_US)?;
    scene.world.vanish(ticket);
    scene.ask(leader, "rpush {t}q b", "1")?;
    scene.world.run_for(SOON_US)?;
    scene.ask(leader, "llen {t}q", "0")?;
    let repeat = scene.repeat(second, &once);
    scene.expect(repeat, SOON_US, "{t}q b")?;
    scene.end()
}

fn a_repeat_that_gives_up_ends_the_first_attempt_too(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, first, second] = scene.nodes;
    let once = scene.once("blpop {t}q 0.2");
    // The first attempt is woken, and hears of it late.
    hinder_answers(&mut scene, first, Fate::Delay(SECOND));
    let ticket = scene.repeat(first, &once);
    scene.world.run_for(SOON_US)?;
    scene.world.vanish(ticket);
    scene.ask(leader, "rpush {t}q a", "1")?;
    scene.ask(leader, "lpop {t}q", "a")?;
    let repeat = scene.repeat(second, &once);
    scene.expect(repeat, SECOND / 2, "nil")?;
    scene.ask(leader, "rpush {t}q b", "1")?;
    scene.world.run_for(2 * SECOND)?;
    scene.ask(leader, "lpop {t}q", "b")?;
    scene.end()
}

fn an_entry_of_a_stream_wakes_all_who_can_read_it(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    scene.ask(node, "xadd {t}s 1-1 job old", "1-1")?;
    scene.ask(node, "xgroup create {t}s workers $", "OK")?;
    let ahead = scene.block(node, "xread block 0 streams {t}s 5-0")?;
    let member = "xreadgroup group workers one block 0 streams {t}s >";
    let members = [scene.block(node, member)?, scene.block(node, member)?];
    let reader = scene.block(node, "xread block 0 streams {t}s $")?;
    for (id, woken) in [("2-1", [members[0], reader]), ("6-1", [members[1], ahead])] {
        scene.ask(node, &format!("xadd {{t}}s {id} job new"), id)?;
        for ticket in woken {
            scene.expect(ticket, SOON_US, &format!("{{t}}s {id} job new"))?;
        }
    }
    scene.end()
}

fn a_swap_of_databases_wakes(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    scene.database = 1;
    let ticket = scene.block(node, POP)?;
    scene.database = 2;
    scene.ask(node, "rpush {t}q a", "1")?;
    scene.ask(node, "swapdb 1 2", "OK")?;
    scene.expect(ticket, SOON_US, "{t}q a")?;
    scene.end()
}

fn a_key_of_another_type_ends_no_wait(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    let ticket = scene.block(node, POP)?;
    scene.ask(node, "set {t}q text", "OK")?;
    scene.ask(node, POP, "WRONGTYPE")?;
    scene.ask(node, "del {t}q", "1")?;
    serve(&mut scene, &[ticket])?;
    scene.end()
}

fn those_who_are_woken_together_pop_in_order(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let line = line::<2>(&mut scene)?;
    let [leader, far, _] = scene.nodes;
    hinder_answers(&mut scene, far, Fate::Delay(SOON_US));
    scene.ask(leader, "rpush {t}q a b", "2")?;
    scene.expect(line[0], SECOND, "{t}q a")?;
    scene.expect(line[1], SECOND, "{t}q b")?;
    scene.end()
}

/// The first blocked client never collects its element, and its reservation outlasts the second client's request
/// timeout.
fn a_pop_that_is_held_too_long_gives_no_error(seed: u64) -> Result<(), Violation> {
    for node in [0, 2] {
        let mut scene = Scene::new(seed)?;
        let [leader, deaf, _] = scene.nodes;
        scene.block(deaf, POP)?;
        let mut hurried = scene.commands(&[POP]);
        hurried.timeout_ms = 150;
        let second = scene.world.send(scene.nodes[node], hurried);
        scene.world.run_for(SOON_US)?;
        hinder_answers(&mut scene, deaf, Fate::Drop);
        scene.ask(leader, "rpush {t}q a b", "2")?;
        scene.expect(second, SECOND, "{t}q a")?;
        scene.world.crash(deaf);
        scene.end()?;
    }
    Ok(())
}

/// Every client gets an element of its own. Returns the writes that this took.
fn many_waiters_outlive_their_leader(count: u64) -> Result<u64, Violation> {
    let mut scene = Scene::new(1)?;
    let [leader, others @ ..] = scene.nodes;
    let line: Vec<_> = (0..count)
        .map(|at| scene.send(others[at as usize % 2], POP))
        .collect();
    scene.world.run_for(SECOND)?;
    scene.world.crash(leader);
    scene.world.run_for(ELECTED_US)?;
    let last = |scene: &Scene| scene.world.logged_writes(others[0], 1);
    let before = last(&scene);
    let elements: Vec<_> = (0..count).map(|element| element.to_string()).collect();
    scene.ask(
        others[0],
        &format!("rpush {{t}}q {}", elements.join(" ")),
        &count.to_string(),
    )?;
    let replies = line.iter().map(|ticket| scene.reply(*ticket, 200 * MILLISECOND));
    let replies: BTreeSet<_> = replies.collect::<Result<_, _>>()?;
    assert_eq!(
        replies,
        elements
            .iter()
            .map(|element| format!("{{t}}q {element}"))
            .collect()
    );
    Ok(last(&scene) - before)
}

#[test]
fn ten_thousand_waiters_outlive_their_leader() {
    assert_eq!(many_waiters_outlive_their_leader(10_000), Ok(10_001));
}
