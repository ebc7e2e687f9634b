//! What etcd's clients and tools rely on, beyond the results of their calls.

use serde_json::json;

use super::{base64, number, revision, start};

#[test]
fn a_new_key_space_has_a_size_and_its_members_have_peer_urls() {
    let (_cluster, [etcd]) = start::<1>();
    assert!(number(&etcd.call("maintenance/status", json!({}))["dbSize"]) > 0);
    assert!(etcd.call("cluster/member/list", json!({}))["members"][0]["peerURLs"][0].is_string());
}

#[test]
fn the_gateway_runs_no_other_verb_than_post_and_drops_no_operation() {
    let (_cluster, [etcd]) = start::<1>();
    for verb in ["GET", "PUT", "OPTIONS"] {
        assert_eq!(etcd.status_of(verb, "/v3/lease/grant"), 501, "{verb}");
    }
    assert!(etcd.call("lease/leases", json!({}))["leases"].is_null());
    let key = json!({ "key": base64("k") });
    let both = json!({ "success": [{ "request_put": key, "request_delete_range": key }] });
    assert_eq!(
        etcd.call("kv/txn", json!({ "failure": [{ "request_txn": both }] }))["message"],
        "an object may have either request_put or request_delete_range, not both"
    );
}

#[test]
#[ignore = "needs curl"]
fn the_gateway_also_speaks_http_2() {
    let (_cluster, [etcd]) = start::<1>();
    let value = "v".repeat(1_000_000);
    etcd.put("k", &value, 0);
    let curl = |path: &str, arguments: &[&str]| {
        let output = std::process::Command::new("curl")
            .args([
                "--silent",
                "--noproxy",
                "*",
                "--http2-prior-knowledge",
                "--max-time",
                "60",
            ])
            .arg(format!("http://127.0.0.1:{}{path}", etcd.0))
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };
    assert_eq!(
        curl("/v3/kv/put", &["--data", "{}", "--header", "Origin: null"])["code"],
        7
    );
    assert_eq!(curl("/health", &[])["health"], "true");
    assert!(curl("/v3/kv/range", &["--data", r#"{"key": "aw=="}"#])["kvs"][0]["value"] == base64(&value));
    assert_eq!(
        curl("/v3/kv/put", &["--data", "{}"])["message"],
        "etcdserver: key is not provided"
    );
}

#[test]
#[ignore = "needs curl"]
fn the_log_says_why_a_list_of_addresses_is_no_authority() {
    let (cluster, [etcd]) = start::<1>();
    for _ in 0..2 {
        let status = std::process::Command::new("curl")
            .args(["--silent", "--noproxy", "*", "--http2-prior-knowledge"])
            .args(["--max-time", "60", "--header", "Host: 127.0.0.1:1,127.0.0.1:2"])
            .arg(format!("http://127.0.0.1:{}/health", etcd.0))
            .status();
        assert!(!status.unwrap().success());
    }
    let log = std::fs::read_to_string(cluster.nodes[0].log()).unwrap();
    let lines = Vec::from_iter(
        log.lines()
            .filter(|line| line.contains("127.0.0.1:1,127.0.0.1:2")),
    );
    assert!(matches!(lines[..], [line] if line.contains("WARN")), "{log}");
}

#[test]
fn the_pages_of_a_list_have_their_counts_whichever_node_serves_them() {
    let (_cluster, etcd) = start::<3>();
    let put = |nth| json!({ "request_put": { "key": base64(format!("{nth:03}")) } });
    let at = revision(&etcd[0].call("kv/txn", json!({ "success": Vec::from_iter((0..100).map(put)) })));
    etcd[0].call(
        "kv/deleterange",
        json!({ "key": base64("02"), "range_end": base64("05") }),
    );
    for (page, node) in (0..10).zip(etcd.iter().cycle()) {
        let key = base64(format!("{:03}", 10 * page));
        let range = node.call(
            "kv/range",
            json!({ "key": key, "range_end": "AA==", "limit": 10, "revision": at }),
        );
        assert_eq!(number(&range["count"]), 100 - 10 * page);
    }
}
