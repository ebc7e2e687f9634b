//! Monitoring: the HTTP routes, the metrics, the files in `ops/`, and the status page.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate::client::Reply;
use serde_json::{Value, json};

use crate::support::http::{http, send};
use crate::support::{Cluster, Node, ask, metric, ok, page, until};

const SMALL_LOG: [&str; 2] = ["--log-segment-bytes", "1MiB"];

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Runs a command that must succeed. Returns all that it printed.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}

fn status(node: &Node) -> Value {
    serde_json::from_str(&page(node, "/status")).unwrap()
}

/// Repeats a change until it is done.
fn post(node: &Node, path: &str, body: &Value) -> Value {
    let mut answer = Value::Null;
    until(&format!("{path} takes {body}"), || {
        let code;
        (code, answer) = http(node, "POST", path, &body.to_string());
        code == 200
    });
    answer
}

#[test]
fn wrong_requests_are_told_what_is_right() {
    let cluster = Cluster::alone_with(&SMALL_LOG);
    let node = &cluster.nodes[0];
    for (method, path, body, code, part) in [
        ("GET", "/nothing", "", 404, "GET /v1 lists"),
        ("GET", "/v1/nodes", "", 404, "no /v1/nodes"),
        (
            "GET",
            "/v1/drain",
            "",
            405,
            r#"takes POST, not GET, with a body such as {"store": 4}"#,
        ),
        ("POST", "/v1/stores", "{}", 405, "takes GET"),
        (
            "POST",
            "/v1/move",
            r#"{"shard":3,"group":1,"dry_run":true}"#,
            400,
            "/v1/move?dry_run=true",
        ),
        (
            "POST",
            "/v1/split?dry_run=true",
            r#"{"shard":3}"#,
            400,
            "no dry run",
        ),
        (
            "POST",
            "/v1/split",
            r#"{"shard":3,"slot":70000}"#,
            400,
            "not such as",
        ),
        ("POST", "/v1/split", r#"{"shard":99}"#, 409, "shard"),
        (
            "POST",
            "/v1/transfer",
            r#"{"shard":3}"#,
            400,
            "missing field `store`",
        ),
        ("POST", "/v1/recover", r#"{"lost":[]}"#, 400, "names no store"),
        (
            "POST",
            "/v1/recover",
            r#"{"lost":[1]}"#,
            400,
            "?dry_run=true first",
        ),
        (
            "POST",
            "/v1/recover",
            r#"{"lost":[1],"tokens":["x"]}"#,
            409,
            "a token is not",
        ),
    ] {
        let (got, answer) = http(node, method, path, body);
        assert!(
            got == code && answer["error"].as_str().unwrap().contains(part),
            "{method} {path}: {got} {answer}"
        );
    }
    for route in http(node, "GET", "/v1", "").1.as_array().unwrap() {
        let (method, path) = (route["method"].as_str().unwrap(), route["path"].as_str().unwrap());
        let wanted = match (method, path) {
            // The only node of a cluster is never dispensable.
            (_, "/v1/may-stop") => 503,
            ("GET", _) => 200,
            _ => 400,
        };
        until(&format!("{route} answers {wanted}"), || {
            send(node, method, path, "Content-Type: application/json\r\n", "").0 == wanted
        });
    }
}

#[test]
fn status_names_the_nodes_and_shards_are_led_elsewhere_and_split() {
    let cluster = Cluster::start(3, &[&SMALL_LOG[..], &["--schedule", "off"]].concat());
    let node = &cluster.nodes[0];
    let version = env!("CARGO_PKG_VERSION");
    let peers = [2, 3].map(|id| json!({"store": id, "client": cluster.nodes[id - 1].addr(), "connected": true, "version": version}));
    until("the other nodes are listed", || {
        status(node)["node"]["peers"] == json!(peers)
    });
    assert_eq!(status(node)["node"]["addresses"]["client"], node.addr());

    let shard = |id: &Value| http(node, "GET", &format!("/v1/shards?shard={id}"), "").1[0].clone();
    for store in [2, 3] {
        until("the leader changes", || {
            http(
                node,
                "POST",
                "/v1/transfer",
                &json!({"shard": 1, "store": store}).to_string(),
            );
            shard(&json!(1))["leader"] == store
        });
    }
    let new = post(node, "/v1/split", &json!({"shard": 3, "slot": 5000}))["new-shard"].clone();
    until("shard 3 ends sooner", || shard(&json!(3))["last-slot"] == 4999);
    // A busy node may not have heard of it in time.
    until("the new shard has the rest", || {
        new.is_null() || shard(&new)["first-slot"] == 5000
    });
}

#[test]
fn lost_shards_are_recovered_with_the_tokens_of_a_dry_run() {
    let mut cluster = Cluster::start(3, &[&SMALL_LOG[..], &["--replicas", "1"]].concat());
    until("the controller knows every store", || {
        let stores = http(&cluster.nodes[0], "GET", "/v1/stores", "").1;
        (0..3).all(|at| stores[at]["state"] == "up" && stores[at]["leads"].as_u64() > Some(0))
    });
    cluster.nodes[2].kill();
    let node = &cluster.nodes[0];
    let plan = post(node, "/v1/recover?dry_run=true", &json!({"lost": [3]}));
    let tokens: Vec<&Value> = plan.as_array().unwrap().iter().map(|row| &row["token"]).collect();
    assert!(!tokens.is_empty());
    let unled = || metric(node, "cluster_shards_without_leader");
    until("they count as without a leader", || {
        unled() == tokens.len() as f64
    });
    post(node, "/v1/recover", &json!({"lost": [3], "tokens": tokens}));
    until("all have a leader", || unled() == 0.0);
}

#[test]
fn commands_are_timed_by_family() {
    let cluster = Cluster::alone_with(&SMALL_LOG);
    let (node, mut client) = (&cluster.nodes[0], cluster.client(0));
    let Reply::Bulk(session) = ask(&mut client, "ONCE OPEN") else {
        panic!("no session")
    };
    let once = format!("ONCE {} 1 SET a 1", String::from_utf8(session).unwrap());
    assert_eq!(ask(&mut client, &once), ok());
    for command in [
        "MSET a 1 b 2 c 3",
        "MGET a b c",
        "GET a",
        "GET b",
        "HSET h f v",
        "MULTI",
        "INCR a",
        "EXEC",
    ] {
        assert!(!matches!(ask(&mut client, command), Reply::Error(_)), "{command}");
    }
    let of = |part: &str, family: &str, access: &str| {
        metric(
            node,
            &format!("client_command_duration_seconds_{part}{{family=\"{family}\",access=\"{access}\"}}"),
        )
    };
    until("the last command is counted", || {
        page(node, "/metrics").contains("\"transactions\",access=\"write\"")
    });
    assert_eq!(of("count", "string", "write"), 2.0);
    assert_eq!(of("count", "string", "read"), 3.0);
    assert_eq!(of("count", "hash", "write"), 1.0);
    assert!(
        of("sum", "string", "read") > 0.0,
        "also what is answered within a turn takes time"
    );
    assert!(metric(node, "log_sync_duration_seconds_count") >= 4.0);
    until("a rate is shown", || {
        ask(&mut client, "GET a");
        status(node)["rates"]["reads_per_s"].as_f64() > Some(0.0)
    });
}

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words
        .filter(|word| word.starts_with("quorate_") || word.starts_with("process_"))
        .collect()
}

#[test]
#[ignore = "needs promtool"]
fn promtool_has_nothing_to_say_and_board_and_alerts_use_what_there_is() {
    let cluster = Cluster::alone_with(&SMALL_LOG);
    let _archiver = crate::archiver::Archiver::start(&cluster, &cluster.dir.path().join("archive"), &[]);
    let mut backup = crate::support::quorate();
    run(backup
        .args(["backup", "--endpoints", &cluster.nodes[0].addr()])
        .arg(cluster.dir.path().join("backup")));
    let mut metrics = String::new();
    until("the controller has told of replicas, archive and backup", || {
        metrics = page(&cluster.nodes[0], "/metrics");
        let names = [
            "cluster_shards_under_replicated",
            "archive_age_seconds",
            "backup_age_seconds",
        ];
        names
            .iter()
            .all(|name| metrics.contains(&format!("\nquorate_{name} ")))
    });
    let read = |path| fs::read_to_string(in_repository(path)).unwrap();
    let (rules, board) = (
        read("ops/prometheus/alerts.yml"),
        read("ops/grafana/quorate.json"),
    );
    let missing = &(&metric_names(&rules) | &metric_names(&board)) - &metric_names(&metrics);
    assert!(missing.is_empty(), "{missing:?}");
    let manual = read("docs/monitoring.md");
    for alert in rules.lines().filter_map(|line| line.split("- alert: ").nth(1)) {
        assert!(
            manual.contains(&format!("`{alert}`")),
            "docs/monitoring.md lacks {alert}"
        );
    }
    let file = |name: &str, text: &str| {
        let path = cluster.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path
    };
    let check = |what: &str| {
        let mut command = Command::new("promtool");
        command.args(["check", what]);
        command
    };
    assert_eq!(
        run(check("metrics").stdin(File::open(file("metrics", &metrics)).unwrap())),
        ""
    );
    assert!(run(check("config").arg(in_repository("ops/prometheus/prometheus.yml"))).contains("rules found"));
    // As rules, the board's queries are parsed too.
    let board: Value = serde_json::from_str(&board.replace("$__rate_interval", "1m")).unwrap();
    let panels = board["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let rules = targets
        .zip(0..)
        .map(|(target, at)| json!({"record": format!("query_{at}"), "expr": target["expr"]}));
    let rules = json!({"groups": [{"name": "board", "rules": rules.collect::<Vec<_>>()}]});
    run(check("rules").arg(file("board.yml", &rules.to_string())));
}

#[test]
#[ignore = "needs Chromium and Python"]
fn the_page_tells_of_nodes_that_fail_and_of_too_few_zones() {
    let script = in_repository("scripts/page-check");
    run(Command::new(script)
        .args([env!("CARGO_BIN_EXE_quorate"), "three", "zones"])
        .env("no_proxy", "*"));
}
