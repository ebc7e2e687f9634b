//! Commands about the node, the cluster and the connection.

use quorate_proto::ForwardBody;
use quorate_resp::ClientSession;
use quorate_resp::wire::RespValue;
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, ClientRequest, Refusal, RouteMode};

use super::harness;
use crate::client_support::{FakeStore, Harness};

#[test]
fn other_quorate_commands_are_left_to_the_node() {
    let (mut node, _) = harness();
    node.send(b"QUORATE digest 1\r\nPING\r\nHELLO 3\r\nQUORATE SHARDS\r\n");
    let command = node.node_commands.remove(0);
    assert_eq!(command.args, ["QUORATE", "digest", "1"]);
    assert_eq!(node.output(), "");
    let value = RespValue::Map(vec![(RespValue::text("shard"), RespValue::Int(1))]);
    node.session.complete_node_command(command.id, value);
    node.with(ClientSession::process);
    let output = node.output();
    assert!(
        output.starts_with("*2\r\n$5\r\nshard\r\n:1\r\n+PONG\r\n%7\r\n"),
        "{output}"
    );
    assert!(
        output.contains("*5\r\n%5\r\n$5\r\nshard\r\n:1\r\n$10\r\nfirst-slot\r\n:0\r\n"),
        "{output}"
    );
}

#[test]
fn modes_are_per_connection_and_reset_forgets() {
    let (mut node, mut store) = harness();
    assert_eq!(node.ask(&mut store, "QUORATE MODE"), "$5\r\nproxy\r\n");
    assert_eq!(node.ask(&mut store, "QUORATE MODE cluster"), "+OK\r\n");
    assert_eq!(node.ask(&mut store, "CLIENT SETNAME me"), "+OK\r\n");
    assert!(node.ask(&mut store, "INFO cluster").contains("cluster_enabled:1"));
    node.line("GET a");
    assert_eq!(node.requests[0].mode, RouteMode::Redirect);
    node.settle(&mut store);
    node.output();
    assert_eq!(node.ask(&mut store, "RESET"), "+RESET\r\n");
    assert_eq!(node.ask(&mut store, "QUORATE MODE"), "$5\r\nproxy\r\n");
    assert_eq!(node.ask(&mut store, "CLIENT GETNAME"), "$-1\r\n");
}

#[test]
fn information_commands_answer_plausibly() {
    let (mut node, mut store) = harness();
    let info = node.ask(&mut store, "INFO");
    for field in [
        "# Server",
        "redis_version:7.4.0",
        "quorate_version:0.1.0",
        "tcp_port:7001",
        "role:master",
        "cluster_enabled:0",
        "# Keyspace",
        "shards:5",
        "shards_led:2",
    ] {
        assert!(info.contains(&format!("{field}\r\n")), "{field} in {info}");
    }
    let list = node.ask(&mut store, "CLIENT LIST");
    assert!(
        list.contains("id=7 addr=127.0.0.1:5555 laddr=10.0.0.1:7001 fd="),
        "{list}"
    );
    assert_eq!(
        node.ask(&mut store, "CONFIG GET Save maxm*m?ry"),
        "*4\r\n$9\r\nmaxmemory\r\n$1\r\n0\r\n$4\r\nsave\r\n$0\r\n\r\n"
    );
    // With three voters, every acknowledged write is on the leader and on one follower.
    assert_eq!(node.ask(&mut store, "WAIT 1 100"), ":1\r\n");
    assert_eq!(
        node.ask(&mut store, "TIME"),
        "*2\r\n$10\r\n1700000000\r\n$1\r\n0\r\n"
    );
    assert!(node.ask(&mut store, "COMMAND").len() > 10_000);
    assert!(node.ask(&mut store, "COMMAND DOCS").len() > 5_000);
    node.line("COMMAND COUNT");
    assert!(node.session.take_commands() > 5);
}

#[test]
fn writes_carry_relative_times_for_the_leader_to_fix() {
    use quorate_proto::{Expiry, Op, SetExpiry};
    let (mut node, _) = harness();
    node.line("SET a b EX 10");
    node.line("SET a b PXAT 5");
    let expiry = |request: &ClientRequest| match &request.body {
        ForwardBody::Write(Op::Set { expiry, .. }) => *expiry,
        other => panic!("{other:?}"),
    };
    let given: Vec<SetExpiry> = node.take().iter().map(expiry).collect();
    assert_eq!(
        given,
        [SetExpiry::Set(Expiry::In(10_000)), SetExpiry::Set(Expiry::At(5))]
    );
}

/// The line about the keys, which may be empty.
fn keyspace(node: &mut Harness, store: &mut FakeStore) -> String {
    let info = node.ask(store, "INFO keyspace");
    let (_, line) = info.split_once("# Keyspace\r\n").unwrap();
    line.trim().to_owned()
}

/// redis-cli --stat and the exporters for monitoring show this number.
#[test]
fn the_keyspace_is_counted() {
    let (mut node, mut store) = harness();
    assert_eq!(keyspace(&mut node, &mut store), "");
    node.ask(&mut store, "SET a 1");
    assert_eq!(keyspace(&mut node, &mut store), "db0:keys=1,expires=0,avg_ttl=0");
    let info = node.ask(&mut store, "INFO");
    let line = "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\n\r\n# Quorate\r\n";
    assert!(info.contains(line), "{info}");
    for n in 1..1000 {
        node.line(&format!("SET k{n} 1"));
        node.settle(&mut store);
    }
    // Writes that were sent before INFO on the same connection are counted.
    node.output();
    node.line("SET last 1");
    node.line("INFO keyspace");
    node.settle(&mut store);
    assert!(node.output().contains("db0:keys=1001,"));
}

#[test]
fn many_keys_are_estimated() {
    let (mut node, mut store) = harness();
    for n in 0..40_000 {
        node.line(&format!("SET k{n} 1"));
        node.settle(&mut store);
    }
    let line = keyspace(&mut node, &mut store);
    let keys: f64 = line
        .split([':', '=', ','])
        .nth(2)
        .and_then(|keys| keys.parse().ok())
        .unwrap();
    assert!((keys / 40_000.0 - 1.0).abs() < 0.05, "{line}");
}

/// Monitoring needs INFO even if shards do not answer.
#[test]
fn shards_that_do_not_answer_do_not_prevent_info() {
    let (mut node, mut store) = harness();
    for n in 0..100 {
        node.ask(&mut store, &format!("SET k{n} 1"));
    }
    let mut ask = |silent: usize| {
        node.line("INFO keyspace");
        for (part, request) in node.take().into_iter().enumerate() {
            assert!(request.timeout_ms <= 500);
            let outcome = if part < silent {
                ClientOutcome::NotApplied(Refusal::NoLeader(ShardId(1 + part as u64)))
            } else {
                ClientOutcome::Done(store.answer(&request, node.wall_ms))
            };
            node.complete(&request, outcome);
        }
        node.output()
    };
    let some = ask(2);
    let keys: i32 = some
        .split([':', '=', ','])
        .nth(2)
        .and_then(|keys| keys.parse().ok())
        .unwrap();
    assert!((70..130).contains(&keys), "{some}");
    assert!(
        ask(5).contains("# Keyspace\r\n\r\n"),
        "there is no line if nothing is known"
    );
}

#[test]
fn sections_are_given_as_asked_for() {
    let (mut node, mut store) = harness();
    let mut sections = |line: &str| -> Vec<String> {
        let info = node.ask(&mut store, line);
        let heads = info.lines().filter_map(|line| line.strip_prefix("# "));
        heads.map(str::to_owned).collect()
    };
    assert_eq!(sections("INFO cpu"), ["CPU"]);
    assert_eq!(sections("INFO commandSTATS cpu"), ["CPU", "Commandstats"]);
    let default = sections("INFO");
    assert!(!default.contains(&"Commandstats".to_owned()));
    assert_eq!(sections("INFO default cpu"), default);
    assert_eq!(sections("INFO everything").len(), default.len() + 2);
    assert_eq!(sections("INFO nothing"), [""; 0]);
    let stats = node.ask(&mut store, "INFO commandstats");
    assert!(stats.contains("cmdstat_info:calls="), "{stats}");
    assert!(
        node.ask(&mut store, "INFO clients")
            .contains("connected_clients:1\r\n"),
        "the client that asks is one"
    );
}

/// As in Redis, where the type differs from that of an empty list.
#[test]
fn subcommands_are_an_array_in_resp3() {
    let (mut node, mut store) = harness();
    node.ask(&mut store, "HELLO 3");
    let info = node.ask(&mut store, "COMMAND INFO config");
    assert!(info.contains("\r\n*5\r\n*10\r\n$10\r\nconfig|get\r\n"), "{info}");
    assert!(node.ask(&mut store, "COMMAND INFO get").ends_with("~0\r\n"));
}

#[test]
fn every_command_is_documented() {
    let (mut node, mut store) = harness();
    let names = node.ask(&mut store, "COMMAND LIST");
    let names: Vec<&str> = names.split("\r\n").skip(2).step_by(2).collect();
    assert!(names.len() > 80 && names.contains(&"client|list"), "{names:?}");
    for name in names {
        let docs = node.ask(&mut store, &format!("COMMAND DOCS {name}"));
        let info = node.ask(&mut store, &format!("COMMAND INFO {name}"));
        assert!(
            docs.contains("\r\ncomplexity\r\n") && !docs.contains("$0\r\n"),
            "{name}: {docs}"
        );
        // The number of words that it is called with, itself included.
        let words = 1 + name.matches('|').count();
        let takes_none = info.contains(&format!("\r\n{name}\r\n:{words}\r\n"));
        let is_container = docs.contains("\r\nsubcommands\r\n");
        let says_none = !docs.contains("\r\narguments\r\n");
        assert!(is_container || !takes_none || says_none, "{name}: {docs}");
        assert!(
            is_container || takes_none || !says_none || DOCS_LACK.contains(&name),
            "{name}: {docs}"
        );
    }
}

/// Redis's documentation lacks them, too.
const DOCS_LACK: [&str; 3] = ["command|getkeys", "debug", "quit"];
