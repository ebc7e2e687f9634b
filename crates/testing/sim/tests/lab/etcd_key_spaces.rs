//! Scripted tests of the creation, deletion, automatic compaction and recovery of etcd's key spaces, and of what becomes of their shards.
//!
//! `close` ends all faults, and checks liveness and linearizability.

use prost::Message;
use quorate_model_etcd::messages::etcd::{Empty, PutRequest, TxnRequest, TxnResponse};
use quorate_model_etcd::messages::inner::{
    Create, EventsPage, EventsQuery, LeaseCall, LeaseStatus, Quota, SetRetention, State,
};
use quorate_model_etcd::{Error, Read, Write, decode_answer};
use quorate_proto::{Answer, CommandError, ForwardBody, KeySpace, Manage, Retention};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_store::Target;

use super::key_spaces::{ask, outcome, scene_tests};
use super::support::{CLUSTER_SEEDS, close, move_to, row};

scene_tests!(
    only_the_shards_of_deleted_key_spaces_are_merged,
    a_new_leader_finishes_a_purge,
    no_other_key_space_renews_a_lease,
    a_forced_recovery_repeats_no_revision,
    a_retention_outlasts_its_leaders_and_wakes_its_shard,
    no_put_is_refused_for_history_under_a_retention,
);

fn start(seed: u64) -> Result<World, Violation> {
    start_with(seed, Retention::Forever)
}

fn start_with(seed: u64, retention: Retention) -> Result<World, Violation> {
    let mut setup = Setup::new(3).seed(seed).scheduled();
    setup.plan.store.etcd_retention = retention;
    (setup.plan.store.split_bytes, setup.plan.store.sleep_after_ticks) = (64 << 20, 10);
    if let Some(policy) = &mut setup.plan.store.schedule {
        (policy.load_window_us, policy.merge_after_us) = (2 * SECOND, 10 * SECOND);
    }
    let mut world = setup.start();
    world.await_nodes()?;
    Ok(world)
}

fn told<M: Message + Default>(world: &mut World, body: ForwardBody) -> Result<Result<M, Error>, Violation> {
    ask(world, 0, body).map(decode_answer)
}

fn create(world: &mut World, name: &[u8]) -> Result<Result<u64, Error>, Violation> {
    Ok(told::<State>(world, Write::Create(Create::default()).body(name))?.map(|state| state.id))
}

fn delete(world: &mut World, name: &[u8]) -> Result<State, Violation> {
    told(world, Write::Delete(Empty {}).body(name)).map(Result::unwrap)
}

/// The names at which shards begin.
fn borders(world: &World) -> Vec<String> {
    let regions = world.regions(0, KeySpace::Etcd);
    regions
        .iter()
        .map(|region| region.span.start_key().escape_ascii().to_string())
        .collect()
}

fn only_the_shards_of_deleted_key_spaces_are_merged(seed: u64) -> Result<(), Violation> {
    const LASTS: &str = "a key space lasts until it is deleted";
    let mut world = start(seed)?;
    for name in [b"c", b"a", b"b", b"d"] {
        create(&mut world, name)?.unwrap();
    }
    delete(&mut world, b"b")?;
    delete(&mut world, b"d")?;
    // By now the border is released.
    world.run_for(SECOND / 2)?;
    create(&mut world, b"d")?.unwrap();
    let [left, right] = [0, 1].map(|nth| world.regions(0, KeySpace::Etcd)[nth].shard);
    for (shard, request) in [
        (right, Manage::ReleaseStart),
        (
            left,
            Manage::Merge {
                right,
                is_automatic: false,
            },
        ),
    ] {
        let id = world.request(0, Target::Shard(shard), ForwardBody::Manage(request));
        assert_eq!(
            outcome(&mut world, id)?,
            Some(Answer::Error(CommandError::BorderInUse)),
            "{LASTS}"
        );
    }
    world.run_for(60 * SECOND)?;
    assert_eq!(borders(&world), ["", "a", "c", "d"], "{LASTS}");
    create(&mut world, b"b")?.unwrap();
    close(world)
}

fn a_new_leader_finishes_a_purge(seed: u64) -> Result<(), Violation> {
    let mut world = start(seed)?;
    create(&mut world, b"a")?.unwrap();
    let put = |nth: u32| {
        PutRequest {
            key: nth.to_string().into(),
            ..PutRequest::default()
        }
        .into()
    };
    let txn = TxnRequest {
        success: (0..5_000).map(put).collect(),
        ..TxnRequest::default()
    };
    told::<TxnResponse>(&mut world, Write::Txn(txn).body(b"a"))?.unwrap();
    assert!(!delete(&mut world, b"a")?.clear_from.is_empty());
    world.power_loss_everywhere();
    world.run_for(10 * SECOND)?;
    assert!(create(&mut world, b"a")?.is_ok(), "a deleted key space is purged");
    close(world)
}

/// The calls of a deleted key space still reach the leader: under the same name, or under one whose shard it has merged.
fn no_other_key_space_renews_a_lease(seed: u64) -> Result<(), Violation> {
    let mut world = start(seed)?;
    let lease = || LeaseCall {
        id: 7,
        ttl: 3,
        ..LeaseCall::default()
    };
    let old_id = create(&mut world, b"a")?.unwrap();
    delete(&mut world, b"a")?;
    create(&mut world, b"a")?.unwrap();
    told::<LeaseStatus>(&mut world, Write::Grant(lease()).body(b"a"))?.unwrap();
    for _ in 0..5 {
        world.run_for(SECOND)?;
        for (name, id) in [(b"a", Some(old_id)), (b"b", None)] {
            let renewed = told::<LeaseStatus>(&mut world, Read::KeepAlive(lease()).body_with_id(name, id))?;
            assert_eq!(renewed, Err(Error::UnknownKeySpace));
        }
        assert_eq!(create(&mut world, b"a")?, Err(Error::KeySpaceExists));
    }
    let status: LeaseStatus = told(&mut world, Read::Lease(lease()).body(b"a"))?.unwrap();
    assert_eq!(status.ttl, 0, "a lease expires");
    close(world)
}

fn put_in(
    world: &mut World,
    name: &[u8],
    value_bytes: usize,
) -> Result<Result<TxnResponse, Error>, Violation> {
    let put = PutRequest {
        key: "k".into(),
        value: vec![0; value_bytes].into(),
        ..PutRequest::default()
    };
    told(world, Write::Txn(TxnRequest::of(put)).body(name))
}

fn state_of(world: &mut World, name: &[u8]) -> Result<State, Violation> {
    told(world, Read::State(Empty {}).body(name)).map(Result::unwrap)
}

/// No leader lasts as long as the age. The last writes are compacted while the shard would hibernate.
fn a_retention_outlasts_its_leaders_and_wakes_its_shard(seed: u64) -> Result<(), Violation> {
    const AGE_US: u64 = 30 * SECOND;
    const KEEPS: &str = "a retention keeps the history of its age";
    const COMPACTS: &str = "a retention compacts older history";
    let mut world = start_with(seed, Retention::Age(AGE_US / 1000))?;
    create(&mut world, b"a")?.unwrap();
    create(&mut world, b"kept")?.unwrap();
    let retention = Some(Retention::Forever.into());
    told::<State>(
        &mut world,
        Write::SetRetention(SetRetention { retention }).body(b"kept"),
    )?
    .unwrap();
    let mut sent_us = Vec::new();
    for round in 0..40 {
        sent_us.push(world.now_us());
        put_in(&mut world, b"a", 1)?.unwrap();
        put_in(&mut world, b"kept", 1)?.unwrap();
        if round % 10 == 5 {
            world.power_loss_everywhere();
            world.run_for(3 * SECOND)?;
        }
        world.run_for(2 * SECOND)?;
        let compacted = state_of(&mut world, b"a")?.compacted.max(1);
        let revision_before =
            |us: u64| 1 + sent_us.partition_point(|sent_us| sent_us + us <= world.now_us()) as i64;
        assert!(compacted <= revision_before(AGE_US - SECOND), "{KEEPS}");
        assert!(compacted >= revision_before(AGE_US + 15 * SECOND), "{COMPACTS}");
    }
    world.run_for(AGE_US + 10 * SECOND)?;
    let state = state_of(&mut world, b"a")?;
    assert!(
        state.compacted == state.revision && !state.has_garbage(),
        "{COMPACTS}"
    );
    assert_eq!(state_of(&mut world, b"kept")?.compacted, -1, "{KEEPS}");
    close(world)
}

fn no_put_is_refused_for_history_under_a_retention(seed: u64) -> Result<(), Violation> {
    const RULE: &str = "history gives way under a retention";
    let mut world = start_with(seed, Retention::Age(3_600_000))?;
    create(&mut world, b"a")?.unwrap();
    let quota = Quota {
        bytes: 10_000,
        ..Quota::default()
    };
    told::<State>(&mut world, Write::SetQuota(quota).body(b"a"))?.unwrap();
    for _ in 0..100 {
        assert!(put_in(&mut world, b"a", 1_000)?.is_ok(), "{RULE}");
    }
    assert!(state_of(&mut world, b"a")?.used_bytes() < 10_000, "{RULE}");
    close(world)
}

fn a_forced_recovery_repeats_no_revision(seed: u64) -> Result<(), Violation> {
    const RULE: &str = "a revision has one meaning";
    let (mut world, survivor, lost) = (Setup::new(5).replicas(3).seed(seed).start(), 2, [3, 4]);
    world.await_nodes()?;
    let put = |world: &mut World| {
        let put = TxnRequest::of(PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        });
        let response = told::<TxnResponse>(world, Write::Txn(put).body(b""))?;
        Ok::<_, Violation>(response.unwrap().header.unwrap().revision)
    };
    let kept = put(&mut world)?;
    let shard = world.regions(0, KeySpace::Etcd)[0].shard.0;
    move_to(&mut world, shard, [survivor, lost[0], lost[1]])?;
    world.run_for(SECOND)?;
    world.crash(survivor);
    put(&mut world)?;
    let seen = put(&mut world)?;
    for node in lost {
        world.crash(node);
        world.lose(node);
    }
    world.start_node(survivor);
    world.wait_until("the losses are known", 60 * SECOND, |world| {
        matches!(world.losses(&lost), Some(Ok(_)))
    })?;
    let losses = world.losses(&lost).and_then(Result::ok).unwrap_or_default();
    assert_ne!(world.give_up(shard, survivor), [], "the survivor lacks writes");
    let (operator, recoveries) = (
        world.client("operator"),
        losses.into_iter().filter_map(|loss| loss.recovery),
    );
    assert!(world.recover(operator, &lost, recoveries.collect())?.is_done());

    let state = |world: &mut World| told::<State>(world, Read::State(Empty {}).body(b"")).map(Result::unwrap);
    let raised = state(&mut world)?.revision;
    assert!(raised > seen, "{RULE}");
    assert_eq!(put(&mut world)?, raised + 1);
    for revision in [kept, seen + 1] {
        let query = EventsQuery {
            key: "k".into(),
            revision,
            follows: true,
            ..EventsQuery::default()
        };
        let page: EventsPage = told(&mut world, Read::Events(query).body(b""))?.unwrap();
        assert!(page.next_revision == 0, "{RULE}");
    }
    world.crash(survivor);
    world.start_node(survivor);
    assert_eq!(
        state(&mut world)?.revision,
        raised + 1,
        "a further leader raises nothing"
    );
    Ok(())
}
