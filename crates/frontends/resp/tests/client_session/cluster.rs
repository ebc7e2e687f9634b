//! The slot maps that cluster clients get.

use std::collections::BTreeMap;

use quorate_client::resp::{Reply, decode};
use quorate_resp::NodeView;
use quorate_storage::StoreId;

use super::{SHARDS, harness};
use crate::client_support::{FakeStore, Harness, Random, view};

/// The owners of each slot.
type Owners = Vec<Vec<String>>;

struct Maps {
    slots: Owners,
    shards: Owners,
    nodes: Owners,
    /// Roles by address, as in CLUSTER SLOTS, SHARDS and NODES.
    roles: [BTreeMap<String, &'static str>; 3],
}

fn items(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Array(items) => items,
        other => panic!("{other:?}"),
    }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        Reply::Int(number) => number.to_string(),
        other => panic!("{other:?}"),
    }
}

fn number(reply: &Reply) -> usize {
    text(reply).parse().unwrap()
}

fn ask(node: &mut Harness, line: &str) -> Reply {
    node.line(line);
    let output = node.session.output().split();
    let (reply, length) = decode(&output).unwrap().unwrap();
    assert_eq!(length, output.len());
    reply
}

fn maps(node: &mut Harness) -> Maps {
    let none = || vec![Vec::new(); 16384];
    let (mut slots, mut shards, mut nodes) = (none(), none(), none());
    let mut roles: [BTreeMap<String, &str>; 3] = Default::default();
    for range in items(&ask(node, "CLUSTER SLOTS")) {
        let range = items(range);
        for (at, server) in range[2..].iter().enumerate() {
            let server = items(server);
            let address = format!("{}:{}", text(&server[0]), text(&server[1]));
            assert_ne!(number(&server[1]), 0, "clients cannot connect to {address}");
            if at == 0 {
                (number(&range[0])..=number(&range[1])).for_each(|slot| slots[slot].push(address.clone()));
            }
            let role = if at == 0 { "master" } else { "replica" };
            let before = roles[0].insert(address.clone(), role);
            assert!(before.is_none_or(|before| before == role), "{address} is both");
        }
    }
    for shard in items(&ask(node, "CLUSTER SHARDS")) {
        let shard = items(shard);
        for (at, server) in items(&shard[3]).iter().enumerate() {
            let fields: Vec<String> = items(server).iter().map(text).collect();
            let field = |name: &str| {
                let at = fields.iter().step_by(2).position(|field| field == name).unwrap();
                fields[2 * at + 1].clone()
            };
            let address = format!("{}:{}", field("endpoint"), field("port"));
            let role = if field("role") == "master" {
                "master"
            } else {
                "replica"
            };
            assert_eq!(role == "master", at == 0);
            if at == 0 {
                for range in items(&shard[1]).chunks(2) {
                    (number(&range[0])..=number(&range[1]))
                        .for_each(|slot| shards[slot].push(address.clone()));
                }
            }
            roles[1].insert(address, role);
        }
    }
    for line in text(&ask(node, "CLUSTER NODES")).lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let address = fields[1].split('@').next().unwrap().to_owned();
        for range in &fields[8..] {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last): (usize, usize) = (first.parse().unwrap(), last.parse().unwrap());
            (first..=last).for_each(|slot| nodes[slot].push(address.clone()));
        }
        let is_replica = fields[2].contains("slave");
        assert_eq!(is_replica, fields[3] != "-", "{line}");
        roles[2].insert(address, if is_replica { "replica" } else { "master" });
    }
    Maps {
        slots,
        shards,
        nodes,
        roles,
    }
}

/// A node that does not know all leaders and shards, and is not connected to all stores.
fn random_view(random: &mut Random) -> NodeView {
    let mut view = view(&SHARDS);
    for route in &mut view.routes {
        if random.below(3) == 0 {
            route.leader = None;
        }
    }
    for store in &mut view.stores[1..] {
        store.up = random.below(3) > 0;
        if !store.up && random.below(2) == 0 {
            store.client_port = 0;
        }
    }
    if random.below(4) == 0 {
        let at = random.below(view.routes.len());
        view.routes.remove(at);
    }
    if random.below(20) == 0 {
        view.routes.clear();
    }
    view
}

/// redis-py, Jedis and Lettuce refuse a map with holes, even during a failover or a start.
#[test]
fn every_slot_has_one_owner_at_every_moment() {
    let mut random = Random(1);
    for _ in 0..200 {
        let view = random_view(&mut random);
        for mode in ["proxy", "cluster"] {
            let mut node = Harness::new(view.clone(), 7);
            if mode == "cluster" {
                node.line("QUORATE MODE cluster");
                node.output();
            }
            let maps = maps(&mut node);
            assert!(
                maps.slots.iter().all(|owners| owners.len() == 1),
                "{mode}: {view:?}"
            );
            assert_eq!(maps.slots, maps.shards, "{mode}: {view:?}");
            assert_eq!(maps.slots, maps.nodes, "{mode}: {view:?}");
            assert_eq!(maps.roles[0], maps.roles[1], "{mode}: {view:?}");
            for (address, role) in &maps.roles[0] {
                assert_eq!(maps.roles[2].get(address), Some(role), "{mode}: {view:?}");
            }
            if mode == "proxy" {
                assert!(maps.slots.iter().all(|owners| *owners == maps.slots[0]));
            }
        }
    }
}

fn owner(node: &mut Harness) -> String {
    maps(node).slots[0][0].clone()
}

/// A cluster client sends SCAN, KEYS and DBSIZE to each owner, and in proxy mode each node answers for all keys. With
/// several owners it would get each key several times.
#[test]
fn a_proxy_has_one_owner_and_all_nodes_name_the_same() {
    for asked in 1..=3 {
        let mut view = view(&SHARDS);
        view.store = StoreId(asked);
        let mut node = Harness::new(view, 7);
        assert_eq!(owner(&mut node), "10.0.0.1:7001");
        // Store 1 stops: other stores lead its shards, though it is still up.
        for route in &mut node.view.routes {
            route.leader = route.leader.filter(|leader| leader.0 != 1).or(Some(StoreId(3)));
        }
        assert_eq!(owner(&mut node), "10.0.0.2:7002");
        // Store 2 dies: so far, only the connection to it is lost.
        if asked != 2 {
            node.view.stores[1].up = false;
            assert_eq!(owner(&mut node), "10.0.0.3:7003");
        }
        let info = text(&ask(&mut node, "CLUSTER INFO"));
        assert!(
            info.contains("cluster_state:ok\r\n") && info.contains("cluster_size:1\r\n"),
            "{info}"
        );
    }
}

/// The library itself would refuse commands on keys of several slots.
#[test]
fn stack_exchange_gets_no_slot_map_in_proxy_mode() {
    for introduction in [
        "CLIENT SETINFO LIB-NAME SE.Redis",
        "CLIENT SETINFO LIB-NAME SE.Redis-OutputCache",
        "CLIENT SETNAME host(SE.Redis-v2.6.122.38350)",
    ] {
        let (mut node, mut store) = harness();
        assert_eq!(node.ask(&mut store, introduction), "+OK\r\n");
        for what in ["NODES", "SLOTS", "SHARDS", "INFO"] {
            assert_eq!(
                node.ask(&mut store, &format!("CLUSTER {what}")),
                "-ERR This instance has cluster support disabled\r\n"
            );
        }
        node.ask(&mut store, "QUORATE MODE cluster");
        assert!(node.ask(&mut store, "CLUSTER NODES").contains("myself,master"));
    }
}

/// Quorate's own client finds the leaders by itself, and takes holes for elections.
#[test]
fn a_client_that_has_chosen_a_mode_gets_only_the_known_leaders() {
    let (mut node, mut store) = harness();
    node.view.routes[1].leader = None;
    node.view.stores[2].up = false;
    assert_eq!(node.ask(&mut store, "QUORATE MODE proxy"), "+OK\r\n");
    let maps = maps(&mut node).slots;
    let leader = |slot: usize| maps[slot].first().map_or("", String::as_str);
    assert_eq!(
        [0, 3000, 6000, 9000].map(leader),
        ["10.0.0.1:7001", "", "10.0.0.3:7003", "10.0.0.1:7001"]
    );
}

#[test]
fn cluster_info_distinguishes_an_election_from_a_lost_majority() {
    let (mut node, mut store): (Harness, FakeStore) = harness();
    node.ask(&mut store, "QUORATE MODE cluster");
    node.view.routes[1].leader = None;
    let info = node.ask(&mut store, "CLUSTER INFO");
    for field in [
        "state:ok",
        "slots_ok:13384",
        "slots_pfail:3000",
        "slots_fail:0",
        "size:3",
    ] {
        assert!(info.contains(&format!("cluster_{field}\r\n")), "{field}: {info}");
    }
    // Two of three stores are down.
    node.view.stores[1].up = false;
    node.view.stores[2].up = false;
    let info = node.ask(&mut store, "CLUSTER INFO");
    assert!(info.contains("cluster_state:fail\r\n"), "{info}");
    let id = node.view.cluster_node_id(StoreId(1));
    assert!(id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    assert_eq!(node.ask(&mut store, "CLUSTER MYID"), format!("$40\r\n{id}\r\n"));
}

#[test]
fn a_node_can_be_set_to_deny_that_it_is_a_cluster() {
    let (mut node, mut store) = super::harness();
    let links = node.ask(&mut store, "CLUSTER LINKS");
    assert!(
        links.starts_with("*4\r\n") && links.contains(&node.view.cluster_node_id(node.view.stores[2].id))
    );
    node.view.answers_cluster_probes = false;
    for probe in ["SLOTS", "SHARDS", "NODES", "INFO", "LINKS"] {
        let reply = node.ask(&mut store, &format!("CLUSTER {probe}"));
        assert_eq!(reply, "-ERR This instance has cluster support disabled\r\n");
    }
    // Quorate's own client and tools still get the map.
    assert!(
        node.ask(&mut store, "QUORATE MODE proxy\r\nCLUSTER SLOTS")
            .starts_with("+OK\r\n*5")
    );
}

#[test]
fn libraries_that_guess_the_mode_are_told_that_there_is_no_cluster() {
    for library in ["SE.Redis", "rueidis", "rueidis(centrifuge)"] {
        let (mut node, mut store) = super::harness();
        assert_eq!(
            node.ask(
                &mut store,
                &format!("CLIENT SETINFO lib-name {library}\r\nCLUSTER SLOTS")
            ),
            "+OK\r\n-ERR This instance has cluster support disabled\r\n"
        );
    }
}
