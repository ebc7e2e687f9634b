//! Runs the example model, which the store knows nothing of, under the simulator's faults.
//!
//! `close` ends all faults, and checks liveness and linearizability. `wish` sends an operator's request to a node,
//! and `told` returns a request's outcome.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_example_model::{self as registry, Entry, KEY_SPACE, REGISTRY};
use quorate_proto::{Answer, BackupStep, ForwardBody, Manage, Query, Token, decode_pairs};
use quorate_request::Address;
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_storage::StoreId;
use quorate_store::{ClientOutcome, ReadFrom, RequestId, Target};

use super::key_spaces::{ask, five, key, outcome, scene_tests, send, split};
use super::support::{CLUSTER_SEEDS, Chance, close, row, split_in_two};

const KEYS: u64 = 12;

scene_tests!(
    revisions_and_expiry_survive_faults,
    a_watch_waits_for_a_change,
    a_hibernating_shard_keeps_watches_and_wakes_for_expiry,
    a_backup_has_the_entries_of_one_moment
);

fn start(mut setup: Setup) -> Result<World, Violation> {
    let (models, services) = &mut setup.plan.models;
    (models.ordered, services.ordered) = (|_| REGISTRY, Vec::new);
    let mut world = setup.start();
    world.await_nodes()?;
    put(&mut world, 0, None)?;
    Ok(world)
}

/// Returns the write's revision.
fn put(world: &mut World, n: u64, ttl_ms: Option<u64>) -> Result<u64, Violation> {
    match ask(world, 0, registry::put(&key(n), b"value", ttl_ms))? {
        Answer::Int(revision) => Ok(revision as u64),
        other => panic!("{other:?}"),
    }
}

fn entry_of(answer: &Answer) -> Option<Entry> {
    match answer {
        Answer::Bulk(bytes) => Some(Entry::decode(bytes.clone()).unwrap()),
        Answer::Nil => None,
        other => panic!("{other:?}"),
    }
}

/// The shard of the first keys, with its leader and a follower.
fn first_shard(world: &mut World) -> Result<(u64, usize, usize), Violation> {
    let region = world.regions(0, KEY_SPACE).remove(0);
    let leader = world.await_leader(region.shard.0)?;
    let mut nodes = region.members.iter().map(|(_, store)| store.0 as usize - 1);
    Ok((
        region.shard.0,
        leader,
        nodes.find(|node| *node != leader).unwrap(),
    ))
}

/// A request that is under way.
struct Open {
    id: RequestId,
    key: u64,
    /// The value of a write.
    value: Option<Bytes>,
    /// The highest revision of the key that any client had seen when it was sent.
    seen: u64,
}

/// What the clients have been told.
#[derive(Default)]
struct History {
    open: Vec<Open>,
    seen: BTreeMap<u64, u64>,
    values: BTreeMap<(u64, u64), Bytes>,
}

impl History {
    /// Odd keys are written with a TTL.
    fn begin(&mut self, world: &mut World, chance: &mut Chance, node: usize) {
        let n = chance.below(KEYS);
        let seen = self.seen.get(&n).copied().unwrap_or(0);
        let value = chance
            .percent(50)
            .then(|| Bytes::from(chance.below(u64::MAX).to_string()));
        let body = match &value {
            Some(value) => registry::put(&key(n), value, (n % 2 == 1).then(|| chance.below(800))),
            None if chance.percent(50) => registry::watch(&key(n), seen),
            None => registry::get(&key(n)),
        };
        let id = match chance.percent(50) {
            true => world.request_from(node, ReadFrom::Follower, Target::of_ordered(&body), body),
            false => send(world, node, body),
        };
        self.open.push(Open {
            id,
            key: n,
            value,
            seen,
        });
    }

    /// Checks that each key is linearizable, by its revisions.
    fn check(&mut self, world: &World) {
        for open in self.open.extract_if(.., |open| world.told(open.id).is_some()) {
            let Some(ClientOutcome::Done(answer)) = world.told(open.id) else {
                continue;
            };
            let (revision, value) = match (open.value, answer) {
                (Some(value), Answer::Int(revision)) => {
                    assert!(*revision as u64 > open.seen, "a write gets a new revision");
                    (*revision as u64, value)
                }
                (_, answer) => match entry_of(answer) {
                    Some(entry) => (entry.revision, entry.value),
                    None if open.key % 2 == 1 => continue,
                    None => (0, Bytes::new()),
                },
            };
            assert!(
                revision >= open.seen,
                "a read shows what was acknowledged before it"
            );
            let first = self
                .values
                .entry((open.key, revision))
                .or_insert_with(|| value.clone());
            assert_eq!(*first, value, "a revision has one value");
            self.seen
                .entry(open.key)
                .and_modify(|seen| *seen = revision.max(*seen))
                .or_insert(revision);
        }
    }
}

fn disturb(world: &mut World, chance: &mut Chance, node: usize) {
    let regions = world.regions(node, KEY_SPACE);
    let first = chance.below(regions.len().max(1) as u64) as usize;
    match (chance.below(10), regions.get(first), regions.get(first + 1)) {
        (0, ..) => world.crash_power(node),
        (1, ..) => split_in_two(world, chance),
        (2, ..) => _ = world.lose_engine(node),
        (3 | 4, ..) => _ = send(world, node, split(KEY_SPACE, 1 + chance.below(KEYS))),
        (5, Some(left), Some(right)) => {
            let merge = Manage::Merge {
                right: right.shard,
                is_automatic: false,
            };
            world.wish(node, left.shard.0, merge);
        }
        (6, Some(region), _) => {
            let (add, remove) = (vec![StoreId(1 + chance.below(5))], vec![region.members[0].1]);
            world.wish(node, region.shard.0, Manage::Change { add, remove });
        }
        _ => {
            world.heal_network();
            world.start_all();
        }
    }
}

fn revisions_and_expiry_survive_faults(seed: u64) -> Result<(), Violation> {
    let (mut world, mut chance) = (start(five(seed).log_entries(16))?, Chance::new(seed));
    let mut history = History::default();
    for _ in 0..1_500 {
        let node = chance.below(5) as usize;
        if chance.percent(3) {
            disturb(&mut world, &mut chance, node);
        } else if world.is_up(node) {
            history.begin(&mut world, &mut chance, node);
        }
        world.run_for(chance.below(20 * MILLISECOND))?;
        history.check(&world);
    }
    assert!(history.values.len() > 50, "only {} writes", history.values.len());
    world.heal_and_check()?;
    world.run_for(3 * SECOND)?;
    for n in 0..KEYS {
        let revision = entry_of(&ask(&mut world, 0, registry::get(&key(n)))?).map(|entry| entry.revision);
        match n % 2 {
            0 => assert!(
                revision >= history.seen.get(&n).copied().filter(|seen| *seen > 0),
                "key {n} stays"
            ),
            _ => assert_eq!(revision, None, "key {n} expires"),
        }
    }
    Ok(())
}

/// At the leader, at a follower, and through a node without a replica.
fn a_watch_waits_for_a_change(seed: u64) -> Result<(), Violation> {
    let mut world = start(five(seed))?;
    let revision = put(&mut world, 0, None)?;
    world.run_for(SECOND / 2)?;
    let body = registry::watch(&key(0), revision);
    let watch_everywhere =
        |world: &mut World, body: &ForwardBody| {
            Vec::from_iter((0..5).map(|node| {
                world.request_from(node, ReadFrom::Follower, Target::of_ordered(body), body.clone())
            }))
        };
    let watches = watch_everywhere(&mut world, &body);
    world.run_for(SECOND)?;
    assert!(
        watches.iter().all(|id| world.told(*id).is_none()),
        "a watch waits while nothing changes"
    );
    let revision = put(&mut world, 0, None)?;
    // A follower learns of the commit with the next heartbeat.
    world.run_for(60 * MILLISECOND)?;
    let is_done = |world: &World, id: &RequestId| matches!(world.told(*id), Some(ClientOutcome::Done(_)));
    assert!(
        watches.iter().all(|id| is_done(&world, id)),
        "a change ends a watch"
    );
    assert_eq!(entry_of(&ask(&mut world, 0, body)?).unwrap().revision, revision);

    for id in watch_everywhere(&mut world, &registry::watch(&key(0), revision)) {
        let answer = outcome(&mut world, id)?.expect("a watch ends with an answer before its timeout");
        assert_eq!(entry_of(&answer).unwrap().revision, revision);
    }
    close(world)
}

fn a_hibernating_shard_keeps_watches_and_wakes_for_expiry(seed: u64) -> Result<(), Violation> {
    let mut setup = five(seed);
    setup.plan.store.sleep_after_ticks = 10;
    let mut world = start(setup)?;
    let (revision, written_us) = (put(&mut world, 1, Some(10_000))?, world.now_us());
    let (shard, leader, follower) = first_shard(&mut world)?;
    let sleeps = |world: &World| world.replica(leader, shard).is_some_and(|replica| replica.asleep);
    world.wait_until("the shard hibernates", 5 * SECOND, sleeps)?;
    let body = registry::watch(&key(1), revision);
    let watch = world.request_from(follower, ReadFrom::Follower, Target::of_ordered(&body), body);
    world.run_for(100 * MILLISECOND)?;
    world.wait_until("the shard hibernates again", SECOND + SECOND / 2, sleeps)?;
    assert_eq!(world.told(watch), None);

    let applied = |world: &World| world.replica(leader, shard).unwrap().applied;
    let before = applied(&world);
    world.wait_until("the key is removed unasked", 15 * SECOND, |world| {
        applied(world) > before
    })?;
    assert!(world.now_us() - written_us > 9 * SECOND);
    world.run_for(SECOND)?;
    assert_eq!(ask(&mut world, 0, registry::get(&key(1)))?, Answer::Nil);
    close(world)
}

fn a_backup_has_the_entries_of_one_moment(seed: u64) -> Result<(), Violation> {
    let mut world = start(five(seed))?;
    put(&mut world, 1, None)?;
    let start = Address::from_key(KEY_SPACE, b"");
    let step = |step| {
        ForwardBody::Read(Query::RawBackup {
            start: start.clone(),
            step,
        })
    };
    let Answer::Reply(opened) = ask(&mut world, 0, step(BackupStep::Open))? else {
        panic!("no view")
    };
    let Some(Token::Int(view)) = opened.tokens().nth(1) else {
        panic!("{opened:?}")
    };
    put(&mut world, 2, None)?;
    let Answer::Bulk(page) = ask(&mut world, 0, step(BackupStep::Page { view, page: 0 }))? else {
        panic!("no page")
    };
    assert!(
        decode_pairs(page)
            .map(|pair| pair.unwrap().0)
            .eq([key(0), key(1)])
    );
    assert_eq!(
        ask(&mut world, 0, step(BackupStep::Page { view, page: 1 }))?,
        Answer::Ok
    );
    close(world)
}
