//! Scripted tests of etcd's leases, whose time only the leader knows, while the leadership changes.
//!
//! `close` ends all faults, and checks liveness and linearizability. `told` returns a request's outcome.

use prost::Message;
use quorate_model_etcd::messages::etcd::{DeleteRangeRequest, PutRequest, TxnRequest};
use quorate_model_etcd::messages::inner::{LeaseCall, LeaseStatus, Revoke};
use quorate_model_etcd::{Error, Read, Write, decode_answer};
use quorate_proto::{ForwardBody, KeySpace};
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Setup, Violation, World};

use super::key_spaces::{ask, scene_tests, send};
use super::support::{CLUSTER_SEEDS, close, row};

scene_tests!(
    a_renewed_lease_lasts_and_a_failover_takes_no_time_from_it,
    a_long_lease_expires_although_its_leader_keeps_moving,
    a_lease_expires_although_no_leader_lasts_for_its_ttl,
    a_renewal_passes_a_slow_write_but_no_revocation,
    a_refused_grant_renews_nothing_and_a_new_one_begins_anew,
    a_hibernating_shard_wakes_for_an_expiry,
);

const ID: i64 = 7;

fn call(ttl: i64) -> LeaseCall {
    LeaseCall {
        id: ID,
        ttl,
        ..LeaseCall::default()
    }
}

fn told<M: Message + Default>(world: &mut World, body: ForwardBody) -> Result<Result<M, Error>, Violation> {
    let via = (0..3).find(|node| world.is_up(*node)).expect("a node is up");
    ask(world, via, body).map(decode_answer)
}

fn grant(world: &mut World, ttl: i64) -> Result<Result<LeaseStatus, Error>, Violation> {
    told(world, Write::Grant(call(ttl)).body(b""))
}

fn exists(world: &mut World) -> Result<bool, Violation> {
    Ok(told::<LeaseStatus>(world, Read::Lease(call(0)).body(b""))?
        .unwrap()
        .ttl
        > 0)
}

/// Renews the lease as the front end does.
fn renew(world: &mut World) -> Result<(), Violation> {
    let mut status: LeaseStatus = told(world, Read::KeepAlive(call(0)).body(b""))?.unwrap();
    if status.has_checkpoint {
        status = told(world, Write::Renew(call(0)).body(b""))?.unwrap();
    }
    assert!(status.ttl > 0, "a lease lasts for its TTL");
    Ok(())
}

/// A cluster with one lease, and the shard that has it.
fn start(setup: Setup, ttl: i64) -> Result<(World, u64), Violation> {
    let mut world = setup.start();
    world.await_nodes()?;
    grant(&mut world, ttl)?.unwrap();
    let shard = world.regions(0, KeySpace::Etcd)[0].shard.0;
    Ok((world, shard))
}

fn move_leader(world: &mut World, shard: u64) -> Result<(), Violation> {
    let leader = world.await_leader(shard)?;
    world.transfer_leader(shard, (leader + 1) % 3).map(drop)
}

fn a_renewed_lease_lasts_and_a_failover_takes_no_time_from_it(seed: u64) -> Result<(), Violation> {
    let (mut world, shard) = start(Setup::new(3).seed(seed), 3)?;
    for _ in 0..5 {
        world.run_for(2 * SECOND)?;
        renew(&mut world)?;
    }
    let (renewed_us, leader) = (world.now_us(), world.await_leader(shard)?);
    world.crash(leader);
    world.run_for(SECOND)?;
    let status: LeaseStatus = told(&mut world, Read::Lease(call(0)).body(b""))?.unwrap();
    let until_us = world.now_us() + status.left_ms as u64 * MILLISECOND;
    assert!(until_us >= renewed_us + 3 * SECOND, "a lease lasts for its TTL");
    while exists(&mut world)? {
        assert!(world.now_us() < renewed_us + 10 * SECOND, "a lease expires");
        world.run_for(100 * MILLISECOND)?;
    }
    assert!(
        world.now_us() > renewed_us + 3 * SECOND,
        "a lease lasts for its TTL"
    );
    world.start_all();
    close(world)
}

fn a_long_lease_expires_although_its_leader_keeps_moving(seed: u64) -> Result<(), Violation> {
    let (mut world, shard) = start(Setup::new(3).seed(seed), 50)?;
    // The renewal erases the checkpoint of the first 30 s.
    world.run_for(35 * SECOND)?;
    renew(&mut world)?;
    move_leader(&mut world, shard)?;
    world.run_for(35 * SECOND)?;
    assert!(exists(&mut world)?, "a lease lasts for its TTL");
    move_leader(&mut world, shard)?;
    world.run_for(14 * SECOND)?;
    assert!(exists(&mut world)?, "a lease lasts for its TTL");
    world.run_for(9 * SECOND)?;
    assert!(!exists(&mut world)?, "a lease expires");
    close(world)
}

fn a_lease_expires_although_no_leader_lasts_for_its_ttl(seed: u64) -> Result<(), Violation> {
    let (mut world, shard) = start(Setup::new(3).seed(seed), 6)?;
    let granted_us = world.now_us();
    while exists(&mut world)? {
        assert!(world.now_us() < granted_us + 20 * SECOND, "a lease expires");
        move_leader(&mut world, shard)?;
        world.run_for(2500 * MILLISECOND)?;
    }
    assert!(
        world.now_us() > granted_us + 6 * SECOND,
        "a lease lasts for its TTL"
    );
    close(world)
}

fn a_renewal_passes_a_slow_write_but_no_revocation(seed: u64) -> Result<(), Violation> {
    let (mut world, shard) = start(Setup::new(3).seed(seed).work_rows(100), 20)?;
    for nth in 0..200 {
        let put = TxnRequest::of(PutRequest {
            key: format!("{nth}").into(),
            ..PutRequest::default()
        });
        ask(&mut world, 0, Write::Txn(put).body(b""))?;
    }
    renew(&mut world)?;
    let leader = world.await_leader(shard)?;
    let all = TxnRequest::of(DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: false,
    });
    world.set_job_us(2 * SECOND);
    let delete = send(&mut world, leader, Write::Txn(all).body(b""));
    world.run_for(200 * MILLISECOND)?;
    world.set_job_us(100);
    renew(&mut world)?;
    assert!(world.told(delete).is_none(), "a renewal waits for no write");

    let revoke = Revoke {
        id: ID,
        ..Revoke::default()
    };
    send(&mut world, leader, Write::Revoke(revoke).body(b""));
    world.run_for(200 * MILLISECOND)?;
    let status: LeaseStatus = told(&mut world, Read::KeepAlive(call(0)).body(b""))?.unwrap();
    assert!(status.ttl == 0, "a lease whose end is in the log is not renewed");
    close(world)
}

/// Some applications use a lease with a fixed id as a lock, and try to grant it until that succeeds.
fn a_refused_grant_renews_nothing_and_a_new_one_begins_anew(seed: u64) -> Result<(), Violation> {
    let (mut world, _) = start(Setup::new(3).seed(seed), 3)?;
    renew(&mut world)?;
    let renewed_us = world.now_us();
    while grant(&mut world, 5)? == Err(Error::LeaseExists) {
        assert!(world.now_us() < renewed_us + 4 * SECOND, "a lease expires");
        world.run_for(200 * MILLISECOND)?;
    }
    world.run_for(4 * SECOND)?;
    assert!(exists(&mut world)?, "a lease lasts for its TTL");
    world.run_for(2 * SECOND)?;
    assert!(!exists(&mut world)?, "a lease expires");
    close(world)
}

fn a_hibernating_shard_wakes_for_an_expiry(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(3).seed(seed);
    setup.plan.store.sleep_after_ticks = 10;
    let (mut world, shard) = start(setup, 10)?;
    let (granted_us, leader) = (world.now_us(), world.await_leader(shard)?);
    let applied = |world: &World| world.replica(leader, shard).unwrap().applied;
    let sleeps = |world: &World| world.replica(leader, shard).unwrap().asleep;
    world.wait_until("the shard hibernates", 5 * SECOND, sleeps)?;
    let before = applied(&world);
    world.wait_until("a lease expires", 12 * SECOND, |world| applied(world) > before)?;
    assert!(
        world.now_us() > granted_us + 9 * SECOND,
        "a lease lasts for its TTL"
    );
    assert!(!exists(&mut world)?, "a lease expires");
    close(world)
}
