//! Commands on all keys: SCAN, KEYS, DBSIZE and the like. A connection serves them by a *walk* over the shards.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_proto::{Answer, ForwardBody, Op, Query};
use quorate_storage::StoreId;
use quorate_store::{ClientOutcome, Refusal, Target};

use super::{SHARDS, harness};
use crate::client_support::{FakeStore, Harness, Random};

/// Calls SCAN until the end. Returns the keys and the number of calls.
fn scan_all(node: &mut Harness, store: &mut FakeStore, options: &str) -> (Vec<String>, usize) {
    let (mut keys, mut calls, mut cursor) = (Vec::new(), 0, "0".to_owned());
    loop {
        let reply = node.ask(store, &format!("SCAN {cursor} {options}"));
        let lines: Vec<&str> = reply.split("\r\n").collect();
        assert_eq!(lines[0], "*2", "{reply}");
        cursor = lines[2].to_owned();
        keys.extend(lines[4..].iter().skip(1).step_by(2).map(ToString::to_string));
        calls += 1;
        assert!(calls < 10_000);
        if cursor == "0" {
            return (keys, calls);
        }
    }
}

fn fill(node: &mut Harness, store: &mut FakeStore, keys: usize) {
    for key in 0..keys {
        assert_eq!(node.ask(store, &format!("SET key:{key} x")), "+OK\r\n");
    }
}

#[test]
fn walks_cover_every_shard_and_every_key_once() {
    let (mut node, mut store) = harness();
    fill(&mut node, &mut store, 500);
    assert_eq!(node.ask(&mut store, "DBSIZE"), ":500\r\n");
    assert!(node.ask(&mut store, "KEYS *").starts_with("*500\r\n"));
    assert!(node.ask(&mut store, "KEYS key:1?").starts_with("*10\r\n"));
    for options in ["", "COUNT 1", "COUNT 100 TYPE string", "COUNT 1000000 MATCH *"] {
        let (mut keys, _) = scan_all(&mut node, &mut store, options);
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), 500, "{options}");
    }
    assert_eq!(scan_all(&mut node, &mut store, "COUNT 1000").1, 1);
    assert_eq!(scan_all(&mut node, &mut store, "MATCH key:49?").0.len(), 10);
    assert_eq!(
        scan_all(&mut node, &mut store, "TYPE list COUNT 1000"),
        (vec![], 1)
    );
    assert_eq!(
        node.ask(&mut store, "SCAN 70368744177664"),
        "*2\r\n$1\r\n0\r\n*0\r\n"
    );

    let slot = node.ask(&mut store, "CLUSTER KEYSLOT key:1");
    let slot = slot.trim_start_matches(':').trim_end();
    assert_ne!(
        node.ask(&mut store, &format!("CLUSTER COUNTKEYSINSLOT {slot}")),
        ":0\r\n"
    );

    assert_eq!(node.ask(&mut store, "FLUSHALL ASYNC"), "+OK\r\n");
    assert_eq!(node.ask(&mut store, "DBSIZE"), ":0\r\n");
}

#[test]
fn in_cluster_mode_walks_cover_the_shards_led_here() {
    let (mut node, mut store) = harness();
    fill(&mut node, &mut store, 500);
    let mut total = 0;
    for id in 1..=3 {
        node.view.store = StoreId(id);
        node.line("QUORATE MODE cluster");
        node.output();
        let (keys, _) = scan_all(&mut node, &mut store, "COUNT 7");
        let led = |key: &String| {
            let slot = quorate_model_redis::slot_of(key.as_bytes());
            node.view
                .route_of(slot)
                .is_some_and(|route| route.leader == Some(StoreId(id)))
        };
        assert!(keys.iter().all(led));
        let count = keys.len();
        total += count;
        assert_eq!(node.ask(&mut store, "DBSIZE"), format!(":{count}\r\n"));
        assert!(
            node.ask(&mut store, "KEYS *")
                .starts_with(&format!("*{count}\r\n"))
        );
    }
    assert_eq!(total, 500);
    node.line("FLUSHALL");
    let targets: Vec<Target> = node.requests.iter().map(|request| request.target).collect();
    let Range { start, end } = node.view.routes[2].span.slots();
    let probes = [3, 4].map(|shard| Target::Slot(SHARDS[shard]));
    assert_eq!(targets, [Target::Slots { start, end }, probes[0], probes[1]]);
}

fn in_cluster_mode(keys: usize) -> (Harness, FakeStore) {
    let (mut node, mut store) = harness();
    fill(&mut node, &mut store, keys);
    node.ask(&mut store, "QUORATE MODE cluster");
    node.view.leaders.follow(&node.view.routes, 0);
    (node, store)
}

fn lead(node: &mut Harness, shard: usize, leader: Option<u64>) {
    node.view.routes[shard].leader = leader.map(StoreId);
    node.view.leaders.follow(&node.view.routes, node.wall_ms);
}

/// A client asks one node after the other, and at some step a shard gets another leader or none.
#[test]
fn no_key_falls_between_two_nodes_when_a_leader_moves() {
    let mut refused = 0;
    for seed in 1..=400 {
        let mut random = Random(seed * 0x9e37_79b9);
        let command = ["SCAN", "KEYS *", "DBSIZE", "FLUSHALL"][seed as usize % 4];
        let (mut node, mut store) = in_cluster_mode(30);
        let (mut steps, moves_at) = (0, 1 + random.below(if command == "SCAN" { 20 } else { 10 }));
        let mut step = |node: &mut Harness, pause_ms: u64| {
            steps += 1;
            if steps == moves_at {
                let leader = Some(random.below(4) as u64).filter(|store| *store > 0);
                lead(node, [0, 1, 3, 4][random.below(4)], leader);
            }
            node.wall_ms += pause_ms;
        };
        let mut replies = String::new();
        for id in 1..=3 {
            node.view.store = StoreId(id);
            let mut cursor = 0u64;
            loop {
                step(&mut node, if cursor == 0 { 1_000 } else { 60_000 });
                node.line(&command.replace("SCAN", &format!("SCAN {cursor} COUNT 4")));
                while let Some(request) = node.requests.pop() {
                    step(&mut node, 60_000);
                    let answer = store.answer(&request, node.wall_ms);
                    node.complete(&request, ClientOutcome::Done(answer));
                }
                let reply = node.output();
                replies += &reply;
                if command == "SCAN" {
                    cursor = reply.lines().nth(2).unwrap().parse().unwrap();
                    assert!(cursor < 1 << 53);
                }
                if cursor == 0 {
                    break;
                }
            }
        }
        if replies.contains("the leaders of shards have changed") {
            refused += 1;
            continue;
        }
        let keys = replies.lines().filter(|line| line.starts_with("key:"));
        let sum =
            |text: &str| -> usize { text.lines().map(|line| line[1..].parse::<usize>().unwrap()).sum() };
        node.ask(&mut store, "QUORATE MODE proxy");
        let met = match command {
            "SCAN" => keys.collect::<BTreeSet<_>>().len(),
            "KEYS *" => keys.count(),
            "DBSIZE" => sum(&replies),
            _ => 30 - sum(&node.ask(&mut store, "DBSIZE")),
        };
        assert_eq!(met, 30, "{command}, seed {seed}");
    }
    assert!((100..250).contains(&refused), "{refused}");
}

/// Like redis-py, the client keeps the answers that it has, and retries the other nodes after `CLUSTERDOWN` or a timeout.
/// A store hangs from some step on, and later loses its shards; or a shard moves.
#[test]
fn a_client_that_keeps_its_answers_gets_an_error_or_all_keys() {
    for command in ["SCAN 0 COUNT 1000", "KEYS *", "DBSIZE", "FLUSHALL"] {
        // If the last store hangs only after the others have answered, no node gets another command.
        let hangs = [(1, 1), (2, 1), (3, 1), (2, 2), (3, 2)].map(|(store, from)| (Some(store), from));
        for (hanging, from) in hangs.into_iter().chain([(None, 2), (None, 3)]) {
            let (mut node, mut store) = in_cluster_mode(30);
            let led_by = |node: &Harness, id| {
                let is_led = |shard: &usize| node.view.routes[*shard].leader == Some(StoreId(id));
                Vec::from_iter((0..SHARDS.len()).filter(is_led))
            };
            let fail_over = |node: &mut Harness, id| {
                node.wall_ms += 1_000;
                for shard in led_by(node, id) {
                    lead(node, shard, Some(if id == 1 { 2 } else { 1 }));
                }
            };
            let mut replies = Vec::new();
            for id in 1..=3 {
                let hung = hanging.filter(|_| id >= from);
                if hanging.is_none() && id == from {
                    lead(&mut node, 2, Some(1));
                    lead(&mut node, 4, Some(3));
                }
                if hung == Some(id) {
                    fail_over(&mut node, id);
                    node.wall_ms += 5_000;
                    continue;
                }
                node.view.store = StoreId(id);
                let reply = loop {
                    node.line(command);
                    while let Some(request) = node.requests.pop() {
                        let is_asked = |shard: &usize| request.target == Target::Slot(SHARDS[*shard]);
                        if let Some(hung) = hung.filter(|hung| led_by(&node, *hung).iter().any(is_asked)) {
                            fail_over(&mut node, hung);
                        }
                        let answer = store.answer(&request, node.wall_ms);
                        node.complete(&request, ClientOutcome::Done(answer));
                    }
                    let reply = node.output();
                    if !reply.starts_with("-CLUSTERDOWN") {
                        break reply;
                    }
                    node.wall_ms += 250;
                    node.ask(&mut store, "CLUSTER SLOTS");
                };
                replies.push(reply);
            }
            if replies.iter().any(|reply| reply.starts_with('-')) {
                continue;
            }
            let count = |reply: &str| reply.trim_end()[1..].parse::<usize>().unwrap();
            let keys = replies.iter().flat_map(|reply| reply.lines());
            node.ask(&mut store, "QUORATE MODE proxy");
            let met = match command {
                "DBSIZE" => replies.iter().map(|reply| count(reply)).sum(),
                "FLUSHALL" => 30 - count(&node.ask(&mut store, "DBSIZE")),
                _ => BTreeSet::from_iter(keys.filter(|line| line.starts_with("key:"))).len(),
            };
            assert_eq!(met, 30, "{command}: {hanging:?} from store {from} on");
        }
    }
}

#[test]
fn a_client_that_may_not_know_a_leader_is_told_once() {
    for command in ["SCAN 0", "KEYS *", "DBSIZE", "FLUSHALL"] {
        for reads_map in [false, true] {
            let (mut node, mut store) = in_cluster_mode(0);
            lead(&mut node, 2, Some(1));
            lead(&mut node, 2, Some(3));
            node.wall_ms += 3_600_000;
            let first = node.ask(&mut store, if reads_map { "CLUSTER SLOTS" } else { command });
            assert_eq!(first.starts_with("-CLUSTERDOWN"), !reads_map, "{command}");
            assert!(!node.ask(&mut store, command).starts_with('-'), "{command}");
        }
    }
}

/// The shard goes to a node that the client has asked an hour ago.
#[test]
fn a_node_that_has_lost_a_shard_says_so_after_any_pause() {
    for command in ["SCAN", "KEYS *", "DBSIZE", "FLUSHALL"] {
        let (mut node, mut store) = in_cluster_mode(100);
        lead(&mut node, 0, Some(2));
        node.wall_ms += 3_600_000;
        if command == "SCAN" {
            assert_eq!(scan_all(&mut node, &mut store, "").0.len(), 100);
            assert!(scan_all(&mut node, &mut store, "").0.len() < 100);
        } else {
            assert!(
                node.ask(&mut store, command).starts_with("-CLUSTERDOWN"),
                "{command}"
            );
            assert!(!node.ask(&mut store, command).starts_with('-'), "{command}");
        }
    }
}

#[test]
fn wait_asks_also_the_shards_that_are_no_longer_led_here() {
    let (mut node, _) = in_cluster_mode(0);
    node.line("WAIT 2 0");
    let requests = node.take();
    assert_eq!(requests.len(), SHARDS.len());
    for request in requests {
        assert_eq!(node.output(), "");
        node.complete(&request, ClientOutcome::Done(Answer::Int(2)));
    }
    assert_eq!(node.output(), ":2\r\n");
}

#[test]
fn walks_cover_slots_whose_shard_is_not_known_yet() {
    for unknown in 0..SHARDS.len() {
        let (mut node, mut store) = harness();
        fill(&mut node, &mut store, 50);
        node.view.routes.remove(unknown);
        assert_eq!(node.ask(&mut store, "DBSIZE"), ":50\r\n");
        assert!(node.ask(&mut store, "INFO keyspace").contains("keys=50,"));
        assert_eq!(scan_all(&mut node, &mut store, "COUNT 7").0.len(), 50);
        assert_eq!(node.ask(&mut store, "FLUSHALL"), "+OK\r\n");
        assert_eq!(node.ask(&mut store, "DBSIZE"), ":0\r\n");
    }
}

#[test]
fn a_flush_is_not_repeated_on_slots_that_were_merged_after_it() {
    let (mut node, mut store) = in_cluster_mode(0);
    (0..SHARDS.len()).for_each(|shard| node.view.routes[shard].leader = Some(StoreId(1)));
    node.view.leaders = Default::default();
    node.ask(&mut store, "PING");
    node.line("FLUSHDB");
    let merged = Refusal::ShardEndsAt(node.view.routes[1].span.slots().end);
    let requests = node.take();
    node.complete(&requests[0], ClientOutcome::NotApplied(merged));
    for request in &requests[1..] {
        node.complete(request, ClientOutcome::Done(Answer::Ok));
    }
    let [scan] = &node.take()[..] else {
        panic!("one page is asked for")
    };
    let end = node.view.routes[0].span.slots().end;
    assert!(matches!(scan.body, ForwardBody::Read(Query::Scan { end_slot, .. }) if end_slot == end));
    let page = Answer::Page {
        next: None,
        keys: vec!["".into()],
        count: 1,
    };
    node.complete(scan, ClientOutcome::Done(page));
    let [delete] = &node.take()[..] else {
        panic!("one key is deleted")
    };
    assert_eq!(delete.body, ForwardBody::Write(Op::Delete { key: "".into() }));
    node.complete(delete, ClientOutcome::Done(Answer::Int(1)));
    assert_eq!(node.output(), "+OK\r\n");
}

#[test]
fn walks_fail_without_shards_and_without_progress() {
    let (mut node, _) = harness();
    node.view.routes.clear();
    node.line("SCAN 0");
    assert_eq!(node.output(), "-CLUSTERDOWN no shard holds the slot\r\n");

    let (mut node, _) = harness();
    node.line("KEYS *");
    let snapshot = node.take().remove(0);
    node.complete(&snapshot, ClientOutcome::Done(Answer::Ok));
    let stuck = Answer::Page {
        next: Some(Default::default()),
        keys: vec![],
        count: 0,
    };
    for request in node.take() {
        node.complete(&request, ClientOutcome::Done(stuck.clone()));
    }
    assert_eq!(node.output(), "-CLUSTERDOWN the scan made no progress\r\n");
}

#[test]
fn a_listing_whose_view_is_lost_begins_anew() {
    let (mut node, mut store) = harness();
    node.ask(&mut store, "SELECT 1");
    fill(&mut node, &mut store, 5);
    for (losses, reply) in [(3, ":5"), (4, "-CLUSTERDOWN")] {
        node.line("DBSIZE");
        for _ in 0..losses {
            let next = Some(quorate_proto::ScanPosition {
                slot: 0,
                hash: u32::MAX,
            });
            for answer in [
                Answer::Page {
                    next,
                    keys: vec![],
                    count: 1,
                },
                Answer::Nil,
            ] {
                let request = node.take().remove(0);
                node.complete(&request, ClientOutcome::Done(answer));
            }
        }
        node.settle(&mut store);
        assert!(node.output().starts_with(reply));
    }
}

#[test]
fn a_scan_of_fewer_keys_than_its_count_takes_one_call() {
    let (mut node, mut store) = super::harness();
    node.ask(&mut store, "MSET a 1 b 2 c 3");
    let all = "*2\r\n$1\r\n0\r\n*3\r\n$1\r\nb\r\n$1\r\nc\r\n$1\r\na\r\n";
    assert_eq!(node.ask(&mut store, "SCAN 0 COUNT 1000"), all);
    assert_eq!(node.ask(&mut store, "SCAN 0"), all);
    assert!(
        node.ask(&mut store, "SCAN 0 COUNT 2")
            .ends_with("*2\r\n$1\r\nb\r\n$1\r\nc\r\n")
    );
}
