//! Authentication between nodes: cluster secrets, certificates and join tokens.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate::client::Reply;
use quorate_client::{Options, blocking};
use rustix::process::Signal;

use super::keys::{Keys, PASSWORD, assert_has, connect, error, log, url, words};
use crate::support::{Cluster, TIMEOUT, ask, bulk, metric, until};

#[test]
fn an_open_cluster_is_locked_node_by_node_and_clients_see_no_error() {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (keys, mut cluster, ends) = (Keys::new(), Cluster::start(3, &[]), AtomicBool::new(false));
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.client).collect();
    let (counted, written) = std::thread::scope(|scope| {
        let own = scope.spawn(|| {
            let options = Options::default().deadline(6 * TIMEOUT);
            let client = blocking::Client::connect(ports.iter().map(|port| url(*port)), options).unwrap();
            let counts = (1..).take_while(|_| !ends.load(Ordering::Relaxed));
            counts
                .inspect(|count| {
                    assert_eq!(
                        client.run(async |client| client.increment("n", 1).await),
                        Ok(*count)
                    )
                })
                .count()
        });
        // Any other client connects again when its node has stopped. No reply may be an error.
        let plain = ports.iter().map(|port| {
            scope.spawn(|| {
                let mut written = 0;
                while !ends.load(Ordering::Relaxed) {
                    std::thread::sleep(TIMEOUT / 200);
                    let Ok(mut client) =
                        quorate::client::Client::connect(&format!("127.0.0.1:{}", *port), 3 * TIMEOUT)
                    else {
                        continue;
                    };
                    let mut reply = client.command(&[b"AUTH", b"default", PASSWORD.as_bytes()]);
                    while let Ok(answer) = reply
                        && !ends.load(Ordering::Relaxed)
                    {
                        assert_eq!(answer, crate::support::ok());
                        written += 1;
                        reply = client.command(&[b"SET", (written % 100).to_string().as_bytes(), b"x"]);
                    }
                }
                written
            })
        });
        let plain: Vec<_> = plain.collect();
        let stop = Stop(&ends);
        let first = cluster.nodes[0].args.len();
        for more in ["--plain-peers", ""] {
            for at in [1, 0, 2] {
                let node = &mut cluster.nodes[at];
                node.signal(Signal::TERM);
                assert!(node.wait_exit(3 * TIMEOUT).success());
                node.args.truncate(first);
                node.args.extend(keys.locked(&format!(
                    "--tls-listen {} --tls-ca @ca.crt --open-metrics {more}",
                    node.addr()
                )));
                node.start();
                cluster.wait_ready();
                until("all are connected", || {
                    metric(&cluster.nodes[at], "peer_connected") == 2.0
                });
                until("the cluster has the password", || {
                    log(&cluster.nodes[1]).contains("user changed")
                });
            }
        }
        drop(stop);
        (
            own.join().unwrap(),
            plain
                .into_iter()
                .map(|client| client.join().unwrap())
                .sum::<u64>(),
        )
    });
    println!("{counted} increments and {written} other commands, no error");
    for (at, port) in ports.into_iter().enumerate() {
        assert_has(error(&mut cluster.client(at), "GET n"), "NOAUTH");
        assert_eq!(
            ask(&mut connect(port, Some(keys.tls(None))).unwrap(), "GET n"),
            bulk(&counted.to_string())
        );
        let log = log(&cluster.nodes[at]);
        let last_start = log.rsplit("node started").next().unwrap();
        assert!(
            last_start.contains("tls=true") && !last_start.contains("tls=false"),
            "{last_start}"
        );
    }
}

#[test]
fn a_node_without_the_secret_is_not_taken() {
    let (keys, others) = (Keys::new(), Keys::new());
    let flag = "--cluster-secret-file @cluster.secret";
    let mut cluster = Cluster::start(3, &words(&keys.flags(flag)));
    let first = cluster.nodes[2].args.len() - 2;
    for (flags, told) in [
        (Vec::new(), "all nodes need --cluster-secret-file"),
        (others.flags(flag), "cluster secret"),
    ] {
        let node = &mut cluster.nodes[2];
        node.kill();
        node.args.splice(first.., flags);
        node.start();
        until(told, || log(node).contains(told));
        assert!(
            !log(node)
                .rsplit("node started")
                .next()
                .unwrap()
                .contains("peer connection ready")
        );
    }
    // Secrets are replaced by trusting both for a while.
    let [one, other] =
        [&keys, &others].map(|keys| std::fs::read_to_string(keys.path("cluster.secret")).unwrap());
    std::fs::write(keys.path("cluster.secret"), format!("{one}{other}")).unwrap();
    std::fs::write(others.path("cluster.secret"), format!("{other}{one}")).unwrap();
    cluster.wait_ready();
}

#[test]
fn a_clients_certificate_does_not_make_a_node() {
    let keys = Keys::new();
    let cluster = Cluster::alone_with(&words(&keys.locked("--tls-ca @ca.crt")));
    let node = &cluster.nodes[0];
    for (identity, told) in [
        (None, "peer sent no certificates"),
        (Some("client.app"), "node.quorate"),
        (Some("node"), "not a Quorate peer"),
    ] {
        assert!(!log(node).contains("not a Quorate peer"));
        assert!(connect(node.peer, Some(keys.tls(identity))).is_err());
        until(told, || log(node).contains(told));
    }
}

#[test]
fn a_node_joins_only_with_a_token_that_holds() {
    let keys = Keys::new();
    let flag = "--cluster-secret-file @cluster.secret";
    let mut cluster = Cluster::alone_with(&words(&keys.flags(flag)));
    let mut admin = cluster.client(0);
    let [revoked, good, expired] =
        [600, 600, 1].map(
            |seconds| match ask(&mut admin, &format!("QUORATE TOKEN {seconds}")) {
                Reply::Bulk(token) => String::from_utf8(token).unwrap(),
                other => panic!("{other:?}"),
            },
        );
    let login = |token: &str| format!("AUTH {}", token.replace('.', " "));
    until("the token expires", || {
        error(&mut cluster.client(0), &login(&expired)).contains("WRONGPASS")
    });
    assert_eq!(
        ask(
            &mut admin,
            &format!("ACL DELUSER {}", revoked.split('.').next().unwrap())
        ),
        Reply::Int(1)
    );
    let join = format!("{flag} --join {}", cluster.nodes[0].addr());
    for token in [
        String::new(),
        format!("--join-token {expired}"),
        format!("--join-token {revoked}"),
    ] {
        cluster.add(&words(&keys.flags(&format!("{join} {token}"))));
        let node = cluster.nodes.last_mut().unwrap();
        assert_eq!(node.wait_exit(3 * TIMEOUT).code(), Some(1));
        assert_has(log(node), "quorate ctl token");
    }
    cluster.add(&words(&keys.flags(&format!("{join} --join-token {good}"))));
    cluster.wait_ready();
    assert!(matches!(ask(&mut admin, "QUORATE REGISTRY"), Reply::Array(stores) if stores.len() == 2));
    let mut holder = cluster.client(4);
    assert_eq!(error(&mut holder, &login(&good)), "");
    assert_has(error(&mut holder, "GET a"), "NOPERM");
}
