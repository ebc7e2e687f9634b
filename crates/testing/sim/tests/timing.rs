//! Scripted tests in which one node has a different lease timing from the others (L5).
//!
//! Codes such as L5 name rules in `docs/internals/rules.md`.

use quorate_sim::{Call, Retry, SECOND, Setup, Violation, World};
use quorate_store::LeaseTiming;

/// Three nodes, of which the first has the odd timing.
fn led_by(leader: usize, seed: u64, change: fn(&mut LeaseTiming)) -> World {
    let mut setup = Setup::new(3).seed(seed);
    let mut timing = setup.plan.store.lease_timing();
    change(&mut timing);
    setup.plan.odd_timing = Some((0, timing));
    let mut world = setup.start();
    world.run_for(3 * SECOND).unwrap();
    if world.await_leader(1).unwrap() != leader {
        world.transfer_leader(1, leader).unwrap();
    }
    world
}

/// The leader's election timeout is ten times that of its followers. It is partitioned, and they continue without it.
pub(crate) fn cut_off_a_patient_leader(seed: u64) -> Result<(), Violation> {
    let mut world = led_by(0, seed, |timing| timing.election_ticks *= 10);
    let (stays, moves) = (world.client("stays"), world.client("moves"));
    world.limit_client(stays, &[0]);
    world.limit_client(moves, &[1, 2]);
    assert!(world.ask(stays, Call::put("k", "old"))?.is_done());
    world.partition(&[&[0], &[1, 2]]);
    assert!(world.ask(moves, Call::put("k", "new"))?.is_done());
    let read = Call::get("k").retry(Retry::Never).within_ms(100);
    assert_eq!(world.ask(stays, read)?.bytes(), None, "a stale read");
    Ok(())
}

#[test]
fn a_leader_with_a_longer_timeout_gives_no_stale_read() {
    (1..=4).try_for_each(cut_off_a_patient_leader).unwrap();
}

#[test]
fn no_lease_is_used_while_a_node_with_other_timing_is_connected() {
    let changes: [fn(&mut LeaseTiming); 4] = [
        |timing| timing.tick_us *= 2,
        |timing| timing.election_ticks -= 2,
        |timing| timing.leases = false,
        |timing| timing.clock_drift_max = 0.2,
    ];
    for (seed, change) in (1..).zip(changes) {
        let mut world = led_by(1, seed, change);
        let client = world.client("reader");
        assert!(world.ask(client, Call::put("k", "v")).unwrap().is_done());
        assert_eq!(
            world.ask(client, Call::get("k")).unwrap().bytes(),
            Some(&b"v"[..])
        );
        assert!(!world.replica(1, 1).unwrap().lease, "seed {seed}");
        world.crash(0);
        world.run_for(5 * SECOND).unwrap();
        assert!(
            world.replica(1, 1).unwrap().lease,
            "seed {seed}: the other two agree"
        );
    }
}
