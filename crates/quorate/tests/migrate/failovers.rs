//! `import --follow` from a source whose replicas are promoted or lost.

use quorate::client::{Client, Reply};
use rustix::process::Signal;

use super::command;
use super::logs::text;
use super::redis::{PASSWORD, Redis};
use super::replica::{Follower, master, node};
use crate::support::{Cluster, ask, bulk, until};

/// A master that sends no pings, so that only writes move its offset.
fn quiet_master(more: &[&str]) -> Redis {
    master(
        &[
            &["--repl-ping-replica-period", "3600", "--masterauth", PASSWORD],
            more,
        ]
        .concat(),
    )
}

fn replica_of(upstream: &Redis) -> Redis {
    let replica = quiet_master(&["--replicaof", "127.0.0.1", &upstream.port.to_string()]);
    await_info(&replica, "master_link_status:up");
    replica
}

fn await_info(server: &Redis, words: &str) {
    until(words, || text(&server.run(&["INFO"])).contains(words));
}

/// Starts a follower, and waits until its checkpoint names all of `peers`.
fn follow(cluster: &Cluster, ours: &mut Client, arguments: &str, peers: &[&Redis]) -> Follower {
    let follower = Follower::start(cluster, arguments);
    follower.wait_for("following:");
    until("the checkpoint names the source's servers", || {
        let checkpoint = text(&ask(ours, "GET quorate-import:checkpoint"));
        let known = checkpoint.split_once("peers").unwrap_or_default().1;
        checkpoint.contains("following") && peers.iter().all(|peer| known.contains(&addr(peer)))
    });
    follower
}

fn addr(server: &Redis) -> String {
    format!("127.0.0.1:{}", server.port)
}

fn import_warning(cluster: &Cluster) -> Option<String> {
    let output = command(cluster, "ctl status").output().unwrap();
    let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let findings = status["findings"].as_array().unwrap();
    let found = findings.iter().find(|finding| finding["kind"] == "import");
    found.map(|finding| finding["text"].to_string())
}

#[test]
#[ignore = "needs Redis 8"]
fn a_promoted_replica_with_writes_prevents_the_cutover_also_after_a_restart() {
    let ((cluster, mut ours), old) = (node(), quiet_master(&[]));
    let new = replica_of(&old);
    let follower = follow(&cluster, &mut ours, &old.url(), &[&new]);
    new.run(&["REPLICAOF NO ONE", "SET paid 1"]);
    let concern = format!("{} is a master too", addr(&new));
    follower.wait_for(&format!("warning: {concern}"));
    drop(follower);
    assert!(import_warning(&cluster).unwrap().contains(&addr(&old)));

    // The old master no longer lists its replica, and a new copy from it is no answer.
    let follower = follow(&cluster, &mut ours, &format!("{} --copy-again", old.url()), &[]);
    follower.signal(Signal::TERM);
    follower.ends(1, &format!("cannot cut over: {concern}"));

    old.run(&["SET stale 1"]);
    Follower::start(&cluster, &format!("{} --ignore-server {}", old.url(), addr(&new))).cut_over();
    assert_eq!(ask(&mut ours, "KEYS *"), Reply::Array(vec![bulk("stale")]));
    assert_eq!(import_warning(&cluster), None);
}

#[test]
#[ignore = "needs Redis 8"]
fn the_url_of_a_promoted_sibling_of_the_followed_replica_settles_which_master_counts() {
    let ((cluster, mut ours), old) = (node(), quiet_master(&[]));
    let (followed, sibling) = (replica_of(&old), replica_of(&old));
    let follower = follow(&cluster, &mut ours, &followed.url(), &[&sibling]);
    sibling.run(&["REPLICAOF NO ONE", "SET paid 1"]);
    follower.signal(Signal::TERM);
    follower.ends(1, &format!("cannot cut over: {} is a master too", addr(&sibling)));

    old.run(&["SET stale 1"]);
    Follower::start(&cluster, &sibling.url()).cut_over();
    assert_eq!(ask(&mut ours, "KEYS *"), Reply::Array(vec![bulk("paid")]));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_lost_replica_leaves_a_doubt_and_one_that_was_promoted_without_writes_does_not() {
    let ((cluster, mut ours), source) = (node(), quiet_master(&[]));
    let (lost, idle) = (replica_of(&source), replica_of(&source));
    let follower = follow(&cluster, &mut ours, &source.url(), &[&lost, &idle]);
    idle.run(&["REPLICAOF NO ONE"]);
    follower.cut_over();

    let follower = follow(&cluster, &mut ours, &source.url(), &[&lost]);
    let doubt = format!("may be missing: {} is no longer attached", addr(&lost));
    lost.run(&["REPLICAOF NO ONE", "SET paid 1"]);
    drop(lost);
    follower.signal(Signal::TERM);
    follower.ends(1, &doubt);
}

#[test]
#[ignore = "needs Valkey"]
fn a_master_of_a_redis_cluster_that_is_cut_off_from_its_promoted_replica_is_not_believed() {
    let (cluster, mut ours) = node();
    let buses = crate::support::free_ports::<2>().map(|port| port.to_string());
    let [old, new] = buses.each_ref().map(|bus| {
        let flags = format!(
            "--cluster-enabled yes --cluster-port {bus} --masterauth {PASSWORD} --repl-diskless-sync-delay 0"
        );
        Redis::start_of(
            &std::env::var("QUORATE_VALKEY").unwrap(),
            &Vec::from_iter(flags.split(' ')),
        )
    });
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", new.port, buses[1]);
    let Reply::Bulk(id) = old.run(&["CLUSTER ADDSLOTSRANGE 0 16383", &meet, "CLUSTER MYID"]) else {
        panic!()
    };
    let replicate = format!("CLUSTER REPLICATE {}", id.escape_ascii());
    until("the replica knows its master", || {
        !matches!(ask(&mut new.client(), &replicate), Reply::Error(_))
    });
    await_info(&new, "master_link_status:up");
    until("the replica knows the slots", || {
        text(&new.run(&["CLUSTER INFO"])).contains("state:ok")
    });
    let follower = follow(&cluster, &mut ours, &old.url(), &[&new]);
    // The old master ignores all messages of the cluster bus from here on. Only Valkey can be told to.
    old.run(&["DEBUG DROP-CLUSTER-PACKET-FILTER -2"]);
    new.run(&["CLUSTER FAILOVER TAKEOVER"]);
    until("the new master takes a write", || {
        !matches!(ask(&mut new.client(), "SET paid 1"), Reply::Error(_))
    });
    follower.signal(Signal::TERM);
    follower.ends(1, &format!("cannot cut over: {} is a master too", addr(&new)));
}

#[test]
#[ignore = "needs Redis 8"]
fn users_come_from_the_successor_and_a_dead_source_does_not_prevent_the_cutover() {
    let ((cluster, mut ours), old) = (node(), quiet_master(&[]));
    let (new, arguments) = (replica_of(&old), format!("{} --users", old.url()));
    old.run(&["SET session 1 EX 500", "WAIT 1 0"]);
    drop(follow(&cluster, &mut ours, &arguments, &[&new]));
    drop(old);
    new.run(&["REPLICAOF NO ONE", "ACL SETUSER app on nopass"]);
    Follower::start(&cluster, &arguments).cut_over();
    assert!(text(&ask(&mut ours, "ACL USERS")).contains("app"));

    let ((cluster, mut ours), arguments) = (node(), format!("{} --users", new.url()));
    drop(follow(&cluster, &mut ours, &arguments, &[]));
    drop(new);
    let follower = Follower::start(&cluster, &arguments);
    follower.wait_for("cannot read the users");
    follower.signal(Signal::TERM);
    follower.ends(1, "users are missing");
    assert!(matches!(ask(&mut ours, "TTL session"), Reply::Int(1..=500)));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_master_that_is_demoted_late_leads_to_its_successor() {
    let ((cluster, mut ours), old) = (node(), quiet_master(&[]));
    let new = replica_of(&old);
    let follower = follow(&cluster, &mut ours, &old.url(), &[&new]);
    new.run(&["REPLICAOF NO ONE", "SET paid 1"]);
    old.run(&["SET stale 1"]);
    until("the old master's replica is forgotten", || {
        text(&ask(&mut ours, "GET quorate-import:checkpoint")).contains(r#"replicas\":[]"#)
    });
    old.run(&[&format!("REPLICAOF 127.0.0.1 {}", new.port)]);
    until("it has copied anew", || ask(&mut ours, "GET paid") == bulk("1"));
    follower.cut_over();
    assert_eq!(ask(&mut ours, "KEYS *"), Reply::Array(vec![bulk("paid")]));
}
