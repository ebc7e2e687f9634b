//! Nodes that disagree on a setting, and settings that have no effect.
//!
//! One such setting is `--redis-mode`: in the mode `single`, clients number the databases differently. Codes
//! such as L6 name rules in `docs/internals/rules.md`.

use std::time::{Duration, Instant};

use quorate::client::Reply;

use crate::support::{Cluster, Node, ask, bulk, metric, ok, page, quorate, until};

const SINGLE: [&str; 2] = ["--redis-mode", "single"];

/// The exit code of a command to the first node, and all that it prints.
fn run(cluster: &Cluster, line: &str) -> (Option<i32>, String) {
    let mut command = quorate();
    command
        .env("QUORATE_ENDPOINTS", cluster.nodes[0].addr())
        .current_dir(&cluster.dir);
    let output = command.args(line.split(' ')).output().unwrap();
    (
        output.status.code(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

fn has_logged(node: &Node, text: &str) -> bool {
    std::fs::read_to_string(node.log()).unwrap().contains(text)
}

#[test]
fn nodes_without_a_mode_take_the_numbering_of_the_cluster_and_keep_it() {
    let mut cluster = Cluster::prepare(3, &["--schedule", "off"]);
    for node in &mut cluster.nodes {
        // That one has several workers.
        if node.id != 2 {
            node.args.extend(SINGLE.map(str::to_owned));
        }
    }
    cluster.nodes[1].start();
    until("it listens", || has_logged(&cluster.nodes[1], "node started"));
    let mut early = [0; 3].map(|_| cluster.client(1));
    for client in &mut early {
        assert_eq!(ask(client, "QUORATE MODE"), bulk("proxy"));
    }
    cluster.nodes[0].start();
    cluster.nodes[2].start();
    cluster.wait_ready();
    cluster.add(&["--schedule", "off", "--join", &cluster.nodes[1].addr()]);
    cluster.wait_ready();
    until("the lock is taken", || {
        ask(&mut cluster.client(0), "SET lock 1") == ok()
    });
    for client in &mut early {
        assert!(
            client.command(&[b"SET", b"lock", b"2", b"NX"]).is_err(),
            "it counts in the old way"
        );
    }
    for restarts in [false, true] {
        if restarts {
            cluster.restart();
        }
        for node in [1, 3] {
            until("it sees the lock", || {
                ask(&mut cluster.client(node), "GET lock") == bulk("1")
            });
            assert_ne!(ask(&mut cluster.client(node), "SET lock 3 NX"), ok());
        }
    }
    assert!(!cluster.nodes.iter().any(|node| has_logged(node, "disagree")));
}

#[test]
fn other_numbering_or_timing_is_a_fault_until_it_is_mended() {
    let mut cluster = Cluster::start(3, &[]);
    let usual = cluster.nodes[2].args.clone();
    let restart = |cluster: &mut Cluster, more: &str| {
        let node = &mut cluster.nodes[2];
        node.kill();
        node.args = usual
            .iter()
            .cloned()
            .chain(more.split(' ').map(str::to_owned))
            .collect();
        node.start();
        cluster.wait_ready();
    };
    restart(
        &mut cluster,
        "--redis-mode single --election-ticks 12 --frame-bytes-max 1MiB --replicas 5",
    );
    for fault in [
        "nodes disagree on redis_mode: not single on stores 1, 2 and single on store 3;",
        "nodes disagree on election_ticks: 10 on stores 1, 2 and 12 on store 3;",
    ] {
        until(fault, || {
            let (code, text) = run(&cluster, "ctl status --wide");
            let node = &cluster.nodes[2];
            code == Some(1)
                && text.contains(&format!("problem: {fault}"))
                && has_logged(node, fault)
                && page(node, "/overview").contains(fault)
        });
    }
    for warning in [
        "frame_bytes_max is 1MiB on store 3 and 64MiB on stores 1, 2",
        "warning: store 3: replicas is ignored",
    ] {
        until(warning, || run(&cluster, "ctl status --wide").1.contains(warning));
    }
    let sum = |cluster: &Cluster, name| {
        cluster
            .nodes
            .iter()
            .map(|node| metric(node, name) as u64)
            .sum::<u64>()
    };
    until("each counts both", || sum(&cluster, "peer_disagreements") == 6);
    until("there are leaders and no leases", || {
        sum(&cluster, "shard_leading_bool") == 9 && sum(&cluster, "shard_lease_held_bool") == 0
    });

    // Cluster mode has the numbers of proxy mode.
    restart(&mut cluster, "--redis-mode cluster");
    until("all is well", || {
        run(&cluster, "ctl status").1.ends_with("all is well\n")
    });
    until("leases are back", || sum(&cluster, "shard_lease_held_bool") > 0);
}

/// L6. The bound is a lower one, which a slow machine cannot break.
#[test]
fn a_node_that_gets_a_shorter_timeout_keeps_its_earlier_promise() {
    let mut cluster = Cluster::alone_with(&["--election-ticks", "60"]);
    let node = &mut cluster.nodes[0];
    node.kill();
    node.args.clear();
    let began = Instant::now();
    node.start();
    cluster.wait_ready();
    assert!(began.elapsed() >= Duration::from_secs(3));
    assert!(has_logged(&cluster.nodes[0], "earlier timing have ended ms=3000"));
}

#[test]
fn settings_without_effect_are_named() {
    let mut cluster = Cluster::alone();
    let join = format!("--join {}", cluster.nodes[0].addr());
    for (flags, key) in [
        ("node-1 --shards 4".to_owned(), "shards"),
        ("node-1 --new-cluster".to_owned(), "new_cluster"),
        (format!("node-1 {join}"), "join"),
        (format!("new {join} --shards 4"), "shards"),
        (format!("new {join} --store-id 7"), "store_id"),
        ("new --bootstrap-token t".to_owned(), "bootstrap_token"),
        ("new --join-token a.b".to_owned(), "join_token"),
        ("new --plain-peers".to_owned(), "plain_peers"),
        (
            "new --schedule off --replace-after-s 60".to_owned(),
            "replace_after_s",
        ),
        ("new --cache-bytes 4096GiB".to_owned(), "cache_bytes"),
    ] {
        let (code, text) = run(&cluster, &format!("serve --check --data {flags}"));
        assert!(
            code == Some(0) && text.contains(&format!("warning: {key} is ignored")),
            "{flags}: {text}"
        );
    }
    assert!(
        !run(&cluster, "serve --check --data new --shards 4")
            .1
            .contains("ignored")
    );

    std::fs::write(cluster.dir.path().join("node.toml"), "data = ''").unwrap();
    let (code, text) = run(&cluster, "serve --check --config node.toml");
    assert!(
        code == Some(2) && text.contains("the data directory is missing"),
        "{text}"
    );

    cluster.nodes[0].args = vec!["--shards=4".to_owned()];
    cluster.restart();
    assert!(has_logged(&cluster.nodes[0], "shards is ignored"));
}

#[test]
fn commands_on_keys_can_number_databases_as_redis_clients_do() {
    for mode in ["single", "proxy"] {
        let cluster = Cluster::alone_with(&["--redis-mode", mode]);
        let mut client = cluster.client(0);
        for database in [0, 15] {
            assert_eq!(ask(&mut client, &format!("SELECT {database}")), ok());
            assert_eq!(
                run(&cluster, &format!("set --select {database} k {database}")).0,
                Some(0)
            );
            assert_eq!(
                ask(&mut client, "APPEND k !"),
                Reply::Int(if database == 0 { 2 } else { 3 })
            );
            assert_eq!(
                run(&cluster, &format!("get --select {database} k")),
                (Some(0), format!("{database}!"))
            );
        }
        until("the note, in single mode only", || {
            run(&cluster, "get absent").1.contains("give --select 0") == (mode == "single")
        });
        assert_eq!(run(&cluster, "get --select 0 --database 1 k").0, Some(2));
    }
}
