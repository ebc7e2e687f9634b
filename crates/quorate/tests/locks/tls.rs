//! TLS for clients.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use quorate::client::Reply;
use quorate_client::{Options, Tls, blocking};
use quorate_tls::make::{self, Holder};

use super::keys::{Keys, assert_has, connect, error, log, run, url, words};
use crate::support::{Cluster, TIMEOUT, ask, free_ports, metric, ok, page, until};

#[test]
fn large_values_pass_through_full_sockets_of_clients_and_peers() {
    let keys = Keys::new();
    let cluster = Cluster::start(
        3,
        &words(&keys.locked("--tls-ca @ca.crt --request-timeout-ms 30000")),
    );
    let value: Vec<u8> = (0..20_000_003_u32).map(|at| (at % 251) as u8).collect();
    let options = Options::default()
        .tls(keys.tls(None))
        .connect_max(TIMEOUT)
        .deadline(6 * TIMEOUT)
        .attempt_max(3 * TIMEOUT);
    let client = blocking::Client::connect([url(cluster.nodes[0].client) + "/2"], options).unwrap();
    client.run(async |client| client.set("a", &value).await).unwrap();
    assert!(client.run(async |client| client.get("a").await).unwrap().unwrap() == value);
    for node in &cluster.nodes {
        let mut client = connect(node.client, Some(keys.tls(None))).unwrap();
        assert_eq!(ask(&mut client, "SELECT 2"), ok());
        assert!(ask(&mut client, "GET a") == Reply::Bulk(value.clone()));
    }
    let bench = format!(
        "bench --cacert @ca.crt --cluster -c 2 -P 50 --ops 1000 --warmup 0 --endpoints {}",
        url(cluster.nodes[0].client)
    );
    assert_eq!(run(&keys.flags(&bench)).0, Some(0));
}

#[test]
fn each_port_takes_what_the_settings_say() {
    let (keys, others, [port]) = (Keys::new(), Keys::new(), free_ports());
    let cluster = Cluster::alone_with(&words(
        &keys.locked(&format!("--tls-client-ca @ca.crt --tls-listen 127.0.0.1:{port}")),
    ));
    connect(cluster.nodes[0].client, None).unwrap();
    assert_has(connect(port, None).unwrap_err(), "TLS only");
    let (_, said) = run(&keys.flags(&format!("ctl status --endpoints 127.0.0.1:{port}")));
    assert_has(said, "TLS only");
    for port in [port, cluster.nodes[0].client] {
        connect(port, Some(keys.tls(Some("client.app")))).unwrap();
        assert_has(
            connect(port, Some(others.tls(None))).unwrap_err(),
            "not from an authority that is trusted",
        );
        let foreign = Tls {
            authority: keys.tls(None).authority,
            ..others.tls(Some("client.app"))
        };
        assert_has(connect(port, Some(foreign)).unwrap_err(), "does not trust");
        assert_has(
            connect(port, Some(keys.tls(None))).unwrap_err(),
            "wants a client certificate",
        );
    }
}

#[test]
fn a_certificate_expires_and_is_replaced_while_the_node_runs() {
    let keys = Keys::new();
    let cluster = Cluster::alone_with(&words(&keys.locked("")));
    let node = &cluster.nodes[0];
    let anew = || connect(node.client, Some(keys.tls(None)));
    let mut early = anew().unwrap();
    let holder = Holder::Node(&["127.0.0.1".to_owned()]);
    let brief = make::certificate(
        &keys.path("ca.crt"),
        &keys.path("ca.key"),
        holder,
        Duration::from_secs(4),
    )
    .unwrap();
    std::fs::write(keys.path("node.crt"), brief.certificate).unwrap();
    until("half a change is told", || {
        log(node).contains("the earlier ones stay")
    });
    anew().unwrap();
    std::fs::write(keys.path("node.key"), brief.key).unwrap();
    until("it expires", || {
        anew().is_err_and(|error| error.to_string().contains("has expired"))
    });
    until("that is told", || {
        log(node).contains("the node's certificate has expired")
    });
    assert_eq!(error(&mut early, "PING"), "");
    keys.make("node 127.0.0.1");
    until("the new one is used", || anew().is_ok());
}

#[test]
fn ten_thousand_half_handshakes_keep_nobody_out() {
    let keys = Keys::new();
    let cluster = Cluster::alone_with(&words(
        &keys.locked("--tls-ca @ca.crt --connections-max 200 --open-metrics"),
    ));
    let node = &cluster.nodes[0];
    let mut early = connect(node.client, Some(keys.tls(None))).unwrap();
    let hello = super::fuzz::client_hello(&keys);
    // More stay open than a port has places, and fewer than a process may have.
    let mut open = std::collections::VecDeque::new();
    for (port, count) in [(node.http, 1000), (node.peer, 1000), (node.client, 10_000)] {
        for number in 0..count {
            let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let _ = socket.write(&hello[..number % 3 * hello.len() / 2]);
            open.push_front(socket);
            open.truncate(600);
        }
        assert_eq!(page(node, "/healthz"), "ok\n");
    }
    assert_eq!(ask(&mut early, "SET a 1"), ok());
    connect(node.client, Some(keys.tls(None))).unwrap();
    open[0].set_read_timeout(Some(6 * TIMEOUT)).unwrap();
    open[0].read_to_end(&mut Vec::new()).unwrap();
    until("all are closed", || {
        metric(node, "client_connections_open") == 1.0
    });
    assert!(log(node).lines().count() < 60, "{}", log(node));
}

#[test]
fn files_that_cannot_be_used_are_named_before_anything_is_written() {
    let keys = Keys::new();
    for (name, text, mode) in [
        ("open", "hush", 0o644),
        ("short", "hush", 0o600),
        ("open.toml", "requirepass = 'hush'", 0o640),
        ("number.toml", "requirepass = 271828", 0o600),
    ] {
        std::fs::write(keys.path(name), text).unwrap();
        std::fs::set_permissions(keys.path(name), std::fs::Permissions::from_mode(mode)).unwrap();
    }
    for (flags, told) in [
        ("--requirepass-file @open", "chmod 600"),
        ("--cluster-secret-file @open", "chmod 600"),
        ("--tls-cert @node.crt --tls-key @open", "chmod 600"),
        ("--config @open.toml", "chmod 600"),
        ("--config @number.toml", "in quotes"),
        ("--requirepass=", "1 to 16384 bytes"),
        ("--requirepass-file /dev/zero", "too large"),
        ("--cluster-secret-file @short", "32 characters"),
        ("--tls-cert @node.crt", "--tls-key"),
        ("--tls-cert @node.key --tls-key @node.key", "no whole certificate"),
        (
            "--tls-cert @node.crt --tls-key @ca.key",
            "cannot be used with the key",
        ),
        (
            "--tls-cert @client.app.crt --tls-key @client.app.key --tls-ca @ca.crt",
            "other nodes would refuse it",
        ),
        ("--join 127.0.0.1:1 --join-token a.hush", "--cluster-secret-file"),
        ("--join redis://a:hush@127.0.0.1:x", "host and port"),
    ] {
        let (code, said) = run(&keys.flags(&format!("serve --data @data {flags}")));
        assert_has(&said, told);
        assert!(
            code == Some(2) && !said.contains("hush") && !said.contains("271828"),
            "{flags}: {said}"
        );
        assert!(!keys.path("data").exists());
    }
}
