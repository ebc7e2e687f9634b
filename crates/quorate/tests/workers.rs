//! A node with several workers is one node to its clients, and may have another number of them after a restart.

use std::io::Write as _;
use std::net::TcpStream;

use quorate::client::{Client, Reply};
use rustix::process::Signal;

use crate::support::control::{done, shards};
use crate::support::{Cluster, Node, PATIENCE, ask, bulk, files_under, metric, ok, page, until};

const WORKERS: usize = 4;

fn alone(more: &[&str]) -> Cluster {
    Cluster::alone_with(&[&["--workers", &WORKERS.to_string()], more].concat())
}

/// New connections go to the worker with the fewest, so each worker gets one of these.
fn one_on_each(cluster: &Cluster) -> Vec<Client> {
    let connect = |_| {
        let mut client = cluster.client(0);
        ask(&mut client, "PING");
        client
    };
    (0..WORKERS).map(connect).collect()
}

fn text(client: &mut Client, command: &str) -> String {
    match ask(client, command) {
        Reply::Bulk(text) => String::from_utf8(text).unwrap(),
        other => panic!("{command}: {other:?}"),
    }
}

/// A connection that has sent a command whose reply may take long.
fn waiting(cluster: &Cluster, command: &str) -> (Client, i64) {
    let addr = cluster.nodes[0].addr();
    let mut socket = TcpStream::connect(&addr).unwrap();
    let mut client = Client::over(socket.try_clone().unwrap(), &addr, PATIENCE);
    let Reply::Int(id) = ask(&mut client, "CLIENT ID") else {
        panic!("no id");
    };
    socket.write_all(format!("{command}\r\n").as_bytes()).unwrap();
    (client, id)
}

fn set_workers(node: &mut Node, workers: usize) {
    if let Some(at) = node.args.iter().position(|arg| arg == "--workers") {
        node.args.drain(at..at + 2);
    }
    node.args.extend(["--workers".to_owned(), workers.to_string()]);
}

#[test]
fn the_number_of_workers_changes_at_a_restart_and_nothing_is_lost() {
    let mut cluster = Cluster::start(3, &["--workers", "1"]);
    for (round, workers) in [[4, 1, 2], [3, 3, 1], [1, 2, 5]].into_iter().enumerate() {
        // The new shard belongs to any worker.
        done(&cluster, round, &format!("split {}", round + 1));
        let mut client = cluster.client(round);
        for key in 0..100 {
            assert_eq!(
                ask(&mut client, &format!("INCR {key}")),
                Reply::Int(round as i64 + 1)
            );
        }
        cluster
            .nodes
            .iter_mut()
            .zip(workers)
            .for_each(|(node, workers)| set_workers(node, workers));
        cluster.restart();

        for (node, workers) in cluster.nodes.iter().zip(workers) {
            assert_eq!(metric(node, "workers"), workers as f64);
            assert_eq!(metric(node, "store_replicas_rebuilt_total"), 0.0);
            let (logs, of) = (files_under(&node.data.join("log")), format!("of{workers}."));
            let mut names = logs
                .iter()
                .map(|path| path.file_name().unwrap().to_str().unwrap());
            assert!(
                names.all(|name| name == "LOCK" || name.contains(&of) || round == 0 && workers == 1),
                "{logs:?}"
            );
        }
    }
    assert_eq!(
        shards(&cluster, 0).iter().filter(|shard| shard.id > 0).count(),
        11
    );
    for node in 0..3 {
        let mut client = cluster.client(node);
        assert_eq!(ask(&mut client, "DBSIZE"), Reply::Int(100));
        (0..100).for_each(|key| assert_eq!(ask(&mut client, &format!("GET {key}")), bulk("3")));
    }
}

#[test]
fn workers_reach_their_peers_without_the_first_one() {
    let mut cluster = Cluster::prepare(3, &[]);
    for (node, workers) in cluster.nodes.iter_mut().zip([WORKERS, 2, WORKERS]) {
        set_workers(node, workers);
        node.start();
    }
    for round in 1..=2 {
        cluster.wait_ready();
        let mut clients = one_on_each(&cluster);
        for key in 0..32 {
            assert_eq!(
                ask(&mut clients[key % WORKERS], &format!("INCR {key}")),
                Reply::Int(round)
            );
        }
        if round == 1 {
            cluster.nodes[1].kill();
            cluster.nodes[1].start();
        }
    }
    until("the node with fewer workers hands messages on", || {
        metric(&cluster.nodes[1], "store_messages_handed_on_total") > 0.0
    });
    for node in &cluster.nodes {
        assert_eq!(metric(node, "store_messages_relayed_total"), 0.0);
    }
    // A probe is among the few messages that are relayed.
    let mut subscribers = one_on_each(&cluster);
    subscribers
        .iter_mut()
        .for_each(|client| drop(ask(client, "SUBSCRIBE news")));
    until("probes are counted", || {
        metric(&cluster.nodes[0], "store_messages_relayed_total") > 0.0
    });
}

#[test]
fn every_connection_sees_the_whole_node() {
    // Unlike `--shards`, this keeps the shards apart and gives the cluster a coordinator from the start.
    let mut cluster = Cluster::alone_by_default(&["--workers", &WORKERS.to_string(), "--merge-after-s=0"]);
    let mut clients = one_on_each(&cluster);
    for key in 0..64 {
        assert_eq!(
            ask(&mut clients[key % WORKERS], &format!("SET {key} {key}")),
            ok()
        );
        assert_eq!(
            text(&mut clients[(key + 1) % WORKERS], &format!("GET {key}")),
            key.to_string()
        );
    }
    let mut ids = Vec::new();
    for client in &mut clients {
        assert!(matches!(ask(client, "QUORATE STATUS"), Reply::Array(rows) if rows.len() == 10));
        for shard in 1..=8 {
            assert!(matches!(
                ask(client, &format!("QUORATE DIGEST {shard}")),
                Reply::Array(_)
            ));
        }
        let all = format!("connected_clients:{WORKERS}\r");
        until("all connections are counted", || {
            text(client, "INFO clients").contains(&all)
        });
        ids.push(ask(client, "CLIENT ID"));
    }
    assert!(
        ids.windows(2)
            .all(|pair| matches!(pair, [Reply::Int(one), Reply::Int(next)] if one < next)),
        "{ids:?}"
    );

    let node = &mut cluster.nodes[0];
    until("the commands of all are counted", || {
        metric(node, "client_commands_total") >= 128.0
    });
    // Nothing has left the node, so nothing has needed a session.
    assert_eq!(metric(node, "store_forwards_total"), 0.0);
    assert_eq!(page(node, "/status").matches("\"lease_held\"").count(), 10);
    node.signal(Signal::TERM);
    assert!(node.wait_exit(PATIENCE).success());
}

#[test]
fn messages_and_waits_cross_workers() {
    let cluster = alone(&[]);
    let mut subscribers = one_on_each(&cluster);
    let mut others = one_on_each(&cluster);
    for (before, subscriber) in subscribers.iter_mut().enumerate() {
        ask(subscriber, "SUBSCRIBE news sports");
        subscriber.receive().unwrap();
        let counted = Reply::Array(vec![bulk("news"), Reply::Int(before as i64 + 1)]);
        others
            .iter_mut()
            .for_each(|other| assert_eq!(ask(other, "PUBSUB NUMSUB news"), counted));
    }
    let channel = |nth: usize| ["news", "sports"][nth % 2];
    for nth in 0..200 {
        let published = ask(
            &mut others[nth % WORKERS],
            &format!("PUBLISH {} {nth}", channel(nth)),
        );
        assert_eq!(published, Reply::Int(WORKERS as i64));
    }
    for subscriber in &mut subscribers {
        for nth in 0..200 {
            let message = vec![bulk("message"), bulk(channel(nth)), bulk(&nth.to_string())];
            assert_eq!(subscriber.receive().unwrap(), Reply::Array(message));
        }
    }
    drop(subscribers);
    until("no subscriber is left", || {
        ask(&mut others[0], "PUBSUB CHANNELS") == Reply::Array(Vec::new())
    });

    let mut blocked: Vec<_> = (0..2 * WORKERS)
        .map(|nth| waiting(&cluster, &format!("BLPOP {nth} 0")))
        .collect();
    let all = format!("blocked_clients:{}\r", blocked.len());
    until("all wait", || text(&mut others[0], "INFO clients").contains(&all));
    for (nth, (client, id)) in blocked.iter_mut().enumerate() {
        if nth < WORKERS {
            ask(&mut others[0], &format!("RPUSH {nth} job"));
            assert_eq!(
                client.receive().unwrap(),
                Reply::Array(vec![bulk(&nth.to_string()), bulk("job")])
            );
        } else {
            assert_eq!(
                ask(&mut others[1], &format!("CLIENT UNBLOCK {id} ERROR")),
                Reply::Int(1)
            );
            assert!(matches!(client.receive().unwrap(), Reply::Error(text) if text.starts_with("UNBLOCKED")));
        }
    }
    assert_eq!(ask(&mut others[2], "CLIENT UNBLOCK 100000"), Reply::Int(0));
}

#[test]
fn a_change_of_users_holds_on_every_worker_when_it_is_answered() {
    let cluster = alone(&[]);
    let (mut admins, mut users) = (one_on_each(&cluster), one_on_each(&cluster));
    assert_eq!(ask(&mut admins[0], "ACL SETUSER reader on >right +get"), ok());
    for user in &mut users {
        assert!(matches!(ask(user, "AUTH reader wrong"), Reply::Error(_)));
        assert_eq!(ask(user, "AUTH reader right"), ok());
    }
    for admin in &mut admins {
        let log = format!("{:?}", ask(admin, "ACL LOG"));
        assert!(
            log.contains(&format!("{:?}, Int({WORKERS})", bulk("count"))),
            "{log}"
        );
    }
    for (nth, admin) in admins.iter_mut().enumerate() {
        assert_eq!(ask(admin, &format!("ACL SETUSER reader resetkeys ~{nth}")), ok());
        for user in &mut users {
            assert!(!matches!(ask(user, &format!("GET {nth}")), Reply::Error(_)));
            assert!(matches!(
                ask(user, &format!("GET {}", nth + WORKERS - 1)),
                Reply::Error(_)
            ));
        }
    }
}

#[test]
fn the_limit_of_connections_is_that_of_the_node() {
    let cluster = alone(&["--connections-max", "6"]);
    let is_served = |client: &mut Client| matches!(client.command(&[b"PING"]), Ok(Reply::Simple(_)));
    let mut clients = Vec::new();
    until("six are served", || {
        clients.extend(
            Some(cluster.client(0))
                .into_iter()
                .filter_map(|mut new| is_served(&mut new).then_some(new)),
        );
        clients.len() == 6
    });
    assert!((0..2 * WORKERS).all(|_| !is_served(&mut cluster.client(0))));
    assert!(clients.iter_mut().all(is_served));
    clients.remove(0);
    until("there is room again", || is_served(&mut cluster.client(0)));
}

#[test]
fn a_log_that_fails_on_one_worker_ends_the_process() {
    let mut cluster = alone(&["--log-segment-bytes", "1MiB"]);
    let mut client = cluster.client(0);
    // The last worker cannot begin another segment: directories have the names that it would give them.
    let log = cluster.nodes[0].data.join("log");
    for sequence in 1..200 {
        for kind in ["raft", "spare"] {
            let _ = std::fs::create_dir(log.join(format!("set1.3of4.{kind}-{sequence:016x}.log")));
        }
    }
    let value = vec![b'v'; 64 << 10];
    let mut keys = (0..1000).map(|key| key.to_string());
    let failed = keys.position(|key| {
        !client
            .command(&[b"SET", key.as_bytes(), &value])
            .is_ok_and(|reply| reply == ok())
    });
    let node = &mut cluster.nodes[0];
    assert_eq!(node.wait_exit(PATIENCE).code(), Some(1));
    let said = std::fs::read_to_string(node.log()).unwrap();
    assert!(
        said.contains("the node stops, because nothing more can be acknowledged safely"),
        "{said}"
    );

    for entry in std::fs::read_dir(&log).unwrap() {
        let _ = std::fs::remove_dir(entry.unwrap().path());
    }
    node.start();
    cluster.wait_ready();
    let mut client = cluster.client(0);
    (0..failed.unwrap())
        .for_each(|key| assert_eq!(ask(&mut client, &format!("STRLEN {key}")), Reply::Int(64 << 10)));
}
