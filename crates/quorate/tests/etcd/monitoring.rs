//! What operators see of etcd's clients: the verdict on health, the metrics, the slow log and the hot keys.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use super::{Etcd, base64, bound, expect, start, start_with};
use crate::support::http::http;
use crate::support::{ask, metric, ok, page, until};

/// The whole response to a scrape of etcd's port, with these headers.
fn scrape(port: &Etcd, headers: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", port.0)).unwrap(), String::new());
    write!(stream, "GET /metrics HTTP/1.0\r\n{headers}\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_key_space_is_reported_before_and_while_it_is_full() {
    let (cluster, [port]) = start_with::<1>(&["--replicas", "1"]);
    expect(&cluster, "ctl etcd create alpha --quota 1MiB", 0, "");
    let (node, alpha, value) = (
        &cluster.nodes[0],
        bound(&cluster, &port, "alpha"),
        "v".repeat(100_000),
    );
    for (puts, condition, headline) in [
        (8, "well", "all is well"),
        (1, "nearly full", "serving, but a key space is nearly full"),
        (3, "full", "serving, but a key space is full"),
    ] {
        (0..puts).for_each(|_| _ = alpha.put("/a", &value, 0));
        until(condition, || {
            let (_, health) = http(node, "GET", "/v1/health?rows", "");
            health["key-space-rows"][0]["condition"] == condition && health["headline"] == headline
        });
        expect(&cluster, "ctl status", 0, headline);
        if condition == "nearly full" {
            for (retention, effect) in [
                ("1h", "history may end earlier"),
                ("forever", "puts are refused at"),
            ] {
                expect(&cluster, &format!("ctl etcd retention alpha {retention}"), 0, "");
                until(effect, || {
                    http(node, "GET", "/v1/health", "").1.to_string().contains(effect)
                });
            }
        }
    }
    let (_, health) = http(node, "GET", "/v1/health?rows", "");
    let row = &health["key-space-rows"][0];
    assert_eq!(
        json!([row["name"], row["calls"], row["errors"], row["users"]]),
        json!(["alpha", 12, 1, 1])
    );
    assert_eq!(health["store-rows"][0]["etcd"], format!("127.0.0.1:{}", port.0));
    let metrics = page(node, "/metrics");
    for line in [
        "quorate_etcd_size_bytes{key_space=\"alpha\"} 1100726",
        "quorate_etcd_quota_bytes{key_space=\"alpha\"} 1048576",
        "quorate_etcd_calls_total{key_space=\"alpha\",access=\"write\"} 12",
        "quorate_etcd_errors_total{key_space=\"alpha\"} 1",
    ] {
        assert!(metrics.contains(&format!("\n{line}\n")), "{line} in {metrics}");
    }

    assert_eq!(
        ask(&mut cluster.client(0), "ACL SETUSER scraper on >pw etcd=alpha"),
        ok()
    );
    let own = scrape(
        &port,
        &format!("Authorization: Basic {}\r\n", base64("scraper:pw")),
    );
    for line in [
        "content-type: text/plain; version=0.0.4\r",
        "etcd_server_has_leader 1",
        "etcd_mvcc_db_total_size_in_bytes 1100726",
        "etcd_server_quota_backend_bytes 1048576",
        "etcd_server_proposals_failed_total 1",
        "grpc_server_handled_total{grpc_code=\"ResourceExhausted\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1",
    ] {
        assert!(own.contains(&format!("\n{line}\n")), "{line} in {own}");
    }
    assert!(
        scrape(
            &port,
            &format!("Authorization: Basic {}\r\n", base64("alpha:guess"))
        )
        .contains(" 401 ")
    );
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER default >secret"), ok());
    let anonymous = scrape(&port, "");
    assert!(
        anonymous.contains("\netcd_server_has_leader 1\n") && !anonymous.contains("etcd_mvcc_db"),
        "{anonymous}"
    );
}

#[test]
fn calls_count_as_commands_and_show_in_the_slow_log_and_the_hot_keys() {
    let (cluster, [etcd]) = start::<1>();
    let node = &cluster.nodes[0];
    assert_eq!(
        ask(&mut cluster.client(0), "CONFIG SET slowlog-log-slower-than 0"),
        ok()
    );
    let put = json!({ "request_put": { "key": base64("/hot\n<b>") } });
    etcd.call("kv/txn", json!({ "success": [put] }));
    etcd.call(
        "kv/txn",
        json!({ "success": [{ "request_range": { "key": base64("/a") } }] }),
    );
    expect(&cluster, "ctl slowlog", 0, r#"KV/Txn default "/hot\n<b>""#);
    until("the write is counted", || {
        page(node, "/metrics")
            .contains("quorate_client_command_duration_seconds_count{family=\"etcd\",access=\"write\"} 1\n")
    });
    let mut calls = 0.0;
    until("the key is hot", || {
        (0..200).for_each(|_| _ = etcd.call("kv/range", json!({ "key": base64("/hot key") })));
        calls += 200.0;
        let (_, hot) = http(node, "GET", "/v1/hotkeys", "");
        let key = &hot["keys"][0];
        json!([key["key"], key["key-space"], key["database"]]) == json!(["\"/hot key\"", "default", null])
    });
    until("the calls are counted", || {
        metric(node, "client_commands_total") >= calls
    });
}
