//! etcd's API on real nodes, through the JSON gateway. `scripts/etcd/check` has the tests with etcd's own clients.

mod clients;
mod import;
mod key_spaces;
mod locks;
mod monitoring;
mod outages;
mod retention;
mod snapshots;
mod users;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::archiver::{Archiver, verified};
use crate::support::{Cluster, ask, free_ports, metric, ok, page, quorate, until};

fn base64(text: impl AsRef<[u8]>) -> String {
    BASE64.encode(text.as_ref())
}

fn number(value: &Value) -> i64 {
    value.as_str().map_or(0, |digits| digits.parse().unwrap())
}

fn revision(response: &Value) -> i64 {
    number(&response["header"]["revision"])
}

/// A node's port for etcd's clients, and the token to send.
#[derive(Clone)]
struct Etcd(u16, String);

/// The responses of a call.
struct Responses(BufReader<TcpStream>);

impl Responses {
    /// Skips the head of the HTTP response.
    fn of(stream: TcpStream) -> Self {
        let mut reader = BufReader::new(stream);
        reader
            .by_ref()
            .lines()
            .find(|line| line.as_ref().unwrap().is_empty());
        Self(reader)
    }

    fn next(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let mut value: Value =
            serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line:?}: {error}"));
        value.get_mut("result").map(Value::take).unwrap_or(value)
    }

    /// The next events of a watch, each as its revision and its key, with a minus for a delete.
    fn events(&mut self, count: usize) -> Vec<String> {
        let mut events = Vec::new();
        while events.len() < count {
            let response = self.next();
            for event in response["events"]
                .as_array()
                .unwrap_or_else(|| panic!("{response}"))
            {
                let key = BASE64
                    .decode(event["kv"]["key"].as_str().unwrap().as_bytes())
                    .unwrap();
                let sign = if event["type"] == "DELETE" { "-" } else { "" };
                events.push(format!(
                    "{} {sign}{}",
                    number(&event["kv"]["mod_revision"]),
                    key.escape_ascii()
                ));
            }
        }
        events
    }
}

impl Etcd {
    /// HTTP/1.0 has no chunks, so each response of a stream is just a line.
    fn open_unread(&self, path: &str, body: &Value) -> TcpStream {
        self.open_with("", path, body)
    }

    /// Each of the further `headers` ends with a line break.
    fn open_with(&self, headers: &str, path: &str, body: &Value) -> TcpStream {
        let (mut stream, body) = (
            TcpStream::connect(("127.0.0.1", self.0)).unwrap(),
            body.to_string(),
        );
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        let token = if self.1.is_empty() {
            String::new()
        } else {
            format!("Authorization: {}\r\n", self.1)
        };
        let request = format!(
            "POST /v3/{path} HTTP/1.0\r\n{token}{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }

    fn open(&self, path: &str, body: &Value) -> Responses {
        Responses::of(self.open_unread(path, body))
    }

    /// The HTTP status for a request without a body.
    fn status_of(&self, verb: &str, path: &str) -> u16 {
        let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", self.0)).unwrap(), String::new());
        stream
            .write_all(format!("{verb} {path} HTTP/1.0\r\n\r\n").as_bytes())
            .unwrap();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().parse().unwrap()
    }

    fn call(&self, path: &str, body: Value) -> Value {
        self.open(path, &body).next()
    }

    fn put(&self, key: &str, value: &str, lease: i64) -> Value {
        self.call(
            "kv/put",
            json!({ "key": base64(key), "value": base64(value), "lease": lease }),
        )
    }

    fn all(&self) -> Value {
        self.call("kv/range", json!({ "key": "AA==", "range_end": "AA==" }))
    }

    /// Watches the keys from `/` up to `0`, and checks the confirmation.
    fn watch(&self, prefix: &str, start_revision: i64) -> Responses {
        let (key, range_end) = (base64(format!("{prefix}/")), base64(format!("{prefix}0")));
        let create = json!({ "key": key, "range_end": range_end, "start_revision": start_revision });
        let mut responses = self.open("watch", &json!({ "create_request": create }));
        let created = responses.next();
        assert!(
            created["created"] == true && created["canceled"].is_null(),
            "{created}"
        );
        responses
    }
}

/// The command with these words, for the cluster's first node.
fn command(cluster: &Cluster, words: &str) -> std::process::Command {
    let mut command = quorate();
    command
        .current_dir(cluster.dir.path())
        .args(words.split(' '))
        .args(["--endpoints", &cluster.nodes[0].addr()]);
    command
}

/// Runs a command, and checks its exit code and a part of its output.
fn expect(cluster: &Cluster, words: &str, code: i32, part: &str) {
    let output = command(cluster, words).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && said.contains(part),
        "{words}: {}: {said}",
        output.status
    );
}

/// A client whose user is bound to a key space, and has the same name.
fn bound(cluster: &Cluster, port: &Etcd, name: &str) -> Etcd {
    let rules = format!("ACL SETUSER {name} on >pw etcd={name} ~* &* +@all");
    assert_eq!(ask(&mut cluster.client(0), &rules), ok());
    let login = port.call("auth/authenticate", json!({ "name": name, "password": "pw" }));
    Etcd(port.0, login["token"].as_str().unwrap().to_owned())
}

fn start<const NODES: usize>() -> (Cluster, [Etcd; NODES]) {
    start_with(&[])
}

fn start_with<const NODES: usize>(flags: &[&str]) -> (Cluster, [Etcd; NODES]) {
    let (mut cluster, ports) = (Cluster::prepare(NODES as u16, flags), free_ports::<NODES>());
    for (node, port) in cluster.nodes.iter_mut().zip(ports) {
        node.args
            .extend(["--etcd-listen".to_owned(), format!("127.0.0.1:{port}")]);
        node.start();
    }
    cluster.wait_ready();
    let clients = ports.map(|port| Etcd(port, String::new()));
    for client in &clients {
        until("the key space exists", || revision(&client.all()) == 1);
    }
    (cluster, clients)
}

#[test]
fn writes_watches_and_leases_go_on_when_the_leader_is_killed() {
    let (mut cluster, etcd) = start::<3>();
    let leader = number(&etcd[0].call("maintenance/status", json!({}))["leader"]) as usize - 1;
    let (writer, watcher) = (&etcd[(leader + 1) % 3], &etcd[(leader + 2) % 3]);
    assert_eq!(
        watcher.call("cluster/member/list", json!({}))["members"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    let mut watch = watcher.watch("", 0);
    assert_eq!(revision(&writer.put("/a", "1", 0)), 2);
    assert_eq!(revision(&writer.put("other", "1", 0)), 3);
    let serializable = writer.call(
        "kv/range",
        json!({ "key": base64("other"), "serializable": true }),
    );
    assert_eq!(
        revision(&serializable),
        3,
        "a node shows what it has acknowledged"
    );
    cluster.nodes[leader].kill();
    assert_eq!(revision(&writer.put("/a", "2", 0)), 4);
    assert_eq!(
        writer.call("lease/grant", json!({ "ID": 5, "TTL": 3 }))["TTL"],
        "3"
    );
    assert_eq!(watcher.call("lease/keepalive", json!({ "ID": 5 }))["TTL"], "3");
    assert_eq!(revision(&writer.put("/b", "", 5)), 5);
    assert_eq!(watch.events(4), ["2 /a", "4 /a", "5 /b", "6 -/b"]);
    assert_eq!(
        writer.put("/b", "", 5)["message"],
        "etcdserver: requested lease not found"
    );

    assert_eq!(
        revision(&writer.call("kv/compaction", json!({ "revision": 5 }))),
        6
    );
    assert_eq!(watcher.watch("", 5).events(2), ["5 /b", "6 -/b"]);
    assert_eq!(watcher.watch("", 4).next()["compact_revision"], "5");
    assert!(page(&cluster.nodes[(leader + 2) % 3], "/metrics").contains("\netcd_server_has_leader 1\n"));
}

/// The values are more than the node keeps of recent events, and the last revision has more events than a page.
#[test]
fn a_watcher_that_does_not_read_misses_nothing_and_large_ranges_are_whole() {
    let (_cluster, [etcd]) = start::<1>();
    let (mut watch, value) = (etcd.watch("", 0), "v".repeat(400_000));
    for nth in 0..60 {
        assert_eq!(revision(&etcd.put(&format!("/{nth:02}"), &value, 0)), 2 + nth);
    }
    for (order, first) in [("ASCEND", "/00"), ("DESCEND", "/59")] {
        let range = etcd.call(
            "kv/range",
            json!({ "key": "AA==", "range_end": "AA==", "limit": 9, "sortOrder": order }),
        );
        let kvs = range["kvs"].as_array().unwrap();
        assert_eq!(
            (kvs.len(), number(&range["count"]), &range["more"]),
            (9, 60, &json!(true))
        );
        assert_eq!(kvs[0]["key"], base64(first));
    }
    let all = etcd.all();
    let is_whole = |pair: &Value| pair["value"] == base64(&value);
    assert_eq!(
        all["kvs"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|pair| is_whole(pair))
            .count(),
        60
    );
    let next = json!({ "key": base64("/08\0"), "range_end": "AA==", "limit": 1, "revision": 61 });
    assert_eq!(etcd.call("kv/range", next)["count"], "51");
    etcd.call("kv/deleterange", json!({ "key": "AA==", "range_end": "AA==" }));
    let puts = (0..60).map(|nth| format!("{} /{nth:02}", 2 + nth));
    assert_eq!(watch.events(60), Vec::from_iter(puts));
    assert_eq!(
        watch.next()["events"].as_array().unwrap().len(),
        60,
        "a revision is not divided"
    );
    assert_eq!(
        etcd.put("/long", &"v".repeat(1_600_000), 0)["message"],
        "etcdserver: request is too large"
    );
}

#[test]
fn the_keys_of_watches_are_charged_while_they_are_open() {
    let (cluster, [etcd]) = start::<1>();
    let create = json!({ "create_request": { "key": base64("k".repeat(2_000_000)) } });
    let mut open = Vec::new();
    let refusal = loop {
        let mut watch = etcd.open("watch", &create);
        let created = watch.next();
        if created["canceled"] == true {
            break created["cancel_reason"].to_string();
        }
        open.push(watch);
        assert!(open.len() < 50, "a tenant keeps at most 64 MiB");
    };
    assert!(
        refusal.contains("ResourceExhausted") && refusal.contains("open watches"),
        "{refusal}"
    );
    assert!(revision(&etcd.put("/large", &"v".repeat(1_000_000), 0)) > 0);
    let used = || metric(&cluster.nodes[0], "grpc_message_bytes");
    until("the keys are charged", || used() >= 2e6 * open.len() as f64);
    drop(open);
    until("their memory is free", || used() == 0.0);
}

#[test]
fn users_reach_only_their_prefix_with_a_token_from_any_node() {
    let (cluster, [one, other]) = start::<2>();
    let log_in = |password: &str| {
        one.call(
            "auth/authenticate",
            json!({ "name": "app", "password": password }),
        )
    };
    assert_eq!(
        log_in("pw")["message"],
        "etcdserver: authentication is not enabled"
    );
    one.call("lease/grant", json!({ "ID": 1, "TTL": 600 }));
    one.put("secret", "1", 1);
    let mut admin = cluster.client(0);
    assert_eq!(
        ask(
            &mut admin,
            "ACL SETUSER app on >pw keyspaces=etcd ~app/* +get +set +del"
        ),
        ok()
    );
    assert!(
        log_in("wrong")["message"]
            .as_str()
            .unwrap()
            .contains("authentication failed")
    );
    let app = Etcd(other.0, log_in("pw")["token"].as_str().unwrap().to_owned());
    let mut watch = app.watch("app", 0);
    assert_eq!(revision(&app.put("app/a", "1", 0)), 3);
    assert_eq!(watch.events(1), ["3 app/a"]);
    let nested = json!({ "failure": [{ "request_txn": { "compare": [{ "key": base64("secret") }] } }] });
    for refused in [
        app.put("secret", "2", 0),
        app.put("app/beside", "2", 1),
        app.all(),
        app.call("kv/txn", nested),
        app.call("kv/compaction", json!({ "revision": 2 })),
        app.call("lease/revoke", json!({ "ID": 1 })),
        app.call("lease/timetolive", json!({ "ID": 1, "keys": true })),
    ] {
        assert_eq!(refused["message"], "etcdserver: permission denied", "{refused}");
    }
    app.call("lease/grant", json!({ "ID": 2, "TTL": 600 }));
    app.put("app/leased", "1", 2);
    assert_eq!(watch.events(1), ["4 app/leased"]);
    assert_eq!(app.call("lease/keepalive", json!({ "ID": 2 }))["TTL"], "600");
    let mut refused = String::new();
    let renewal = app.open_unread("lease/keepalive", &json!({ "ID": 1 }));
    BufReader::new(renewal).read_to_string(&mut refused).unwrap();
    assert!(
        refused.starts_with("HTTP/1.0 403") && refused.contains("permission denied"),
        "{refused}"
    );

    assert_eq!(ask(&mut admin, "ACL SETUSER app resetpass >other"), ok());
    one.put("app/c", "1", 0);
    assert_eq!(watch.events(1), ["5 app/c"]);
    assert_eq!(ask(&mut admin, "ACL SETUSER app resetkeys"), ok());
    one.put("app/b", "1", 0);
    let cancelled = watch.next();
    assert!(
        cancelled["events"].is_null() && cancelled["canceled"] == true,
        "{cancelled}"
    );
    assert_eq!(ask(&mut admin, "ACL SETUSER app resetpass >new"), ok());
    assert_eq!(
        app.put("app/a", "2", 0)["message"],
        "etcdserver: invalid auth token"
    );
    assert_eq!(
        app.call("watch", json!({ "create_request": { "key": base64("app/a") } }))["cancel_reason"],
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    );
    assert_eq!(ask(&mut admin, "ACL SETUSER default resetpass >admin"), ok());
    assert_eq!(other.all()["message"], "etcdserver: user name is empty");
}

#[test]
fn a_restore_from_a_backup_or_an_archive_repeats_no_revision() {
    let (cluster, [etcd]) = start::<1>();
    let [file, archive] = ["backup", "archive"].map(|name| cluster.dir.path().join(name));
    let run =
        |words: &str, path: &std::path::Path| expect(&cluster, &format!("{words} {}", path.display()), 0, "");
    let archiver = Archiver::start(&cluster, &archive, &[]);
    etcd.call("lease/grant", json!({ "ID": 1, "TTL": 600 }));
    for (key, lease) in [("/a", 0), ("/a", 0), ("/b", 1)] {
        etcd.put(key, "1", lease);
    }
    let (saved, written_ms) = (etcd.all(), std::time::UNIX_EPOCH.elapsed().unwrap().as_millis());
    run("backup", &file);
    verified(&cluster, &archive, |report| {
        report["times"][0]["to-ms"].as_u64().map(u128::from) > Some(written_ms)
    });
    assert_eq!(archiver.terminate(), Some(0));
    assert_eq!(ask(&mut cluster.client(0), "FLUSHALL"), ok());
    for (words, path) in [
        ("restore --replace-ordered", &archive),
        ("restore --key-space etcd --replace-ordered", &file),
    ] {
        let lost = revision(&etcd.put("/lost", "1", 0));
        let mut watch = etcd.watch("", lost + 1);
        run(words, path);
        let restored = etcd.all();
        assert_eq!(restored["kvs"], saved["kvs"], "{words}");
        assert!(
            (lost + 1..10i64.pow(14)).contains(&revision(&restored)),
            "{restored}"
        );
        assert!(number(&watch.next()["compact_revision"]) > lost);
        assert_eq!(
            etcd.call("lease/timetolive", json!({ "ID": 1, "keys": true }))["keys"],
            json!([base64("/b")])
        );
    }
}

#[test]
fn linearizable_reads_ask_a_majority_whatever_the_clocks_say() {
    let (cluster, etcd) = start::<3>();
    etcd[0].put("a", "1", 0);
    let rounds = || -> f64 {
        cluster
            .nodes
            .iter()
            .map(|node| metric(node, "store_reads_by_round_total"))
            .sum()
    };
    let before = rounds();
    for client in etcd.iter().cycle().take(90) {
        assert_eq!(client.all()["count"], "1");
    }
    until("each read has taken a round", || rounds() >= before + 90.0);
}
