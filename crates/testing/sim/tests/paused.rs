//! Scripted tests of a virtual machine that is paused together with its clocks. The node cannot detect the pause, so a
//! lease that expired meanwhile still looks valid. The only permitted consequence is stale lease reads on that node
//! until the lease ends by its own clock. Without leases nothing is stale.

use quorate_sim::script::ClientId;
use quorate_sim::{Call, Fault, Retry, SECOND, Setup, World};

/// Pauses the leader's machine until another leader has overwritten a value. When it resumes, it hears its clients
/// before the other nodes. Returns the old leader and its client.
fn resumed(leases: bool) -> (World, usize, ClientId) {
    let mut setup = Setup::new(3).leases(leases);
    // Weight 0 injects no random pauses, but tells the checkers that lease reads may be stale.
    setup.plan.faults.push((Fault::PausedMachine, 0));
    let mut world = setup.start();
    let old = world.await_leader(1).unwrap();
    let others: Vec<usize> = (0..3).filter(|node| *node != old).collect();
    let (stays, moves) = (world.client("stays"), world.client("moves"));
    world.limit_client(stays, &[old]);
    world.limit_client(moves, &others);
    assert!(world.ask(stays, Call::put("k", "old")).unwrap().is_done());
    let read = world.ask(stays, Call::get("k")).unwrap();
    assert_eq!(read.bytes(), Some(&b"old"[..]), "the lease is fresh");

    let pause_us = 5 * SECOND;
    let resumes_at = world.now_us() + pause_us;
    world.freeze_machine(old, pause_us);
    world.partition(&[&[old], &others]);
    assert!(world.ask(moves, Call::put("k", "new")).unwrap().is_done());
    assert!(world.now_us() < resumes_at, "written during the pause");
    let left_us = resumes_at - world.now_us();
    world.run_for(left_us).unwrap();
    (world, old, stays)
}

fn read_of(world: &mut World, client: ClientId, node: usize) -> Option<Vec<u8>> {
    let call = Call::get("k").via(node).retry(Retry::Never).within_ms(100);
    let ended = world.ask(client, call).unwrap();
    ended.bytes().map(<[u8]>::to_vec)
}

#[test]
fn a_lease_allows_one_stale_read_after_a_pause_that_no_clock_shows() {
    let (mut world, old, stays) = resumed(true);
    assert_eq!(read_of(&mut world, stays, old).as_deref(), Some(&b"old"[..]));
    // The lease ends by the clock of the node itself, whether or not it hears of the others.
    world.run_for(SECOND).unwrap();
    assert_eq!(read_of(&mut world, stays, old), None);
    world.heal_network();
    world.await_leader(1).unwrap();
    let read = world.ask(stays, Call::get("k")).unwrap();
    assert_eq!(read.bytes(), Some(&b"new"[..]));
    world.heal_and_check().unwrap();
}

#[test]
fn without_leases_nothing_is_stale_after_a_pause() {
    let (mut world, old, stays) = resumed(false);
    assert_eq!(read_of(&mut world, stays, old), None);
    world.heal_network();
    let read = world.ask(stays, Call::get("k")).unwrap();
    assert_eq!(read.bytes(), Some(&b"new"[..]));
    world.heal_and_check().unwrap();
}
