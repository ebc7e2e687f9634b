//! Search indexes on real nodes: with users, timeouts and restarts.

use std::time::Duration;

use quorate::client::Reply;
use rustix::process::Signal;

use crate::support::{Cluster, ask, ok, until};

fn create(cluster: &Cluster, definition: &str) {
    until("the cluster has search", || {
        ask(&mut cluster.client(0), &format!("FT.CREATE {definition}")) == ok()
    });
}

#[test]
fn users_reach_only_the_indexes_whose_keys_they_may_read() {
    let cluster = Cluster::alone();
    create(&cluster, "all SCHEMA n NUMERIC");
    let mut client = cluster.client(0);
    for command in ["HSET a1 n 1", "HSET b1 n 2"] {
        assert_eq!(ask(&mut client, command), Reply::Int(1));
    }
    let allowed = [
        "FT.ALIASADD theirs all",
        "ACL SETUSER u on nopass %R~a* +@all",
        "AUTH u any",
        "FT.CREATE own PREFIX 1 a SCHEMA n NUMERIC",
        "FT.ALTER own SCHEMA ADD t TAG",
        "FT.ALIASADD mine own",
    ];
    for command in allowed {
        assert_eq!(ask(&mut client, command), ok(), "{command}");
    }
    let one = Reply::Array(vec![Reply::Int(1)]);
    assert_eq!(ask(&mut client, "FT.SEARCH mine * LIMIT 0 0"), one);

    let refused = [
        "FT.SEARCH all * LIMIT 0 0",
        "FT.AGGREGATE theirs *",
        "FT.INFO all",
        "FT.TAGVALS all n",
        "FT.CREATE wide PREFIX 2 a b SCHEMA n NUMERIC",
        "FT.CREATE theirs PREFIX 1 a SCHEMA n NUMERIC",
        "FT.ALTER all SCHEMA ADD n TAG",
        "FT.DROPINDEX all",
        "FT.DROPINDEX own DD",
        "FT.ALIASDEL theirs",
        "FT.ALIASUPDATE theirs own",
        "FT.ALIASUPDATE mine all",
        "EVAL return(redis.pcall('FT.SEARCH','all','*')) 0",
        "EVAL return(redis.pcall('FT.DROPINDEX','all')) 0",
    ];
    let mut assert_refused = |before: &[&str], command: &str| {
        before
            .iter()
            .for_each(|command| assert_eq!(ask(&mut client, command), ok()));
        let reply = format!("{:?}", ask(&mut client, command));
        assert!(
            reply.contains("NOPERM") || reply.contains("ACL failure"),
            "{command}: {reply}"
        );
    };
    refused.iter().for_each(|command| assert_refused(&[], command));
    assert_refused(&["MULTI"], "FT.SEARCH all *");
    assert_refused(&["DISCARD", "FT.DROPINDEX own"], "FT.DROPINDEX theirs");
}

#[test]
fn a_query_ends_at_its_timeout_and_an_index_goes_with_its_documents() {
    for mode in ["proxy", "cluster"] {
        let cluster = Cluster::alone_with(&["--redis-mode", mode]);
        create(&cluster, "i SCHEMA t TAG");
        let mut client = cluster.client(0);
        let tags = Vec::from_iter((0..200).map(|tag| tag.to_string())).join(",");
        for nth in 0..600 {
            assert_eq!(ask(&mut client, &format!("HSET k{nth} t {tags}")), Reply::Int(1));
        }
        let slow = "FT.AGGREGATE i * APPLY split(@t) AS a GROUPBY 2 @a @a TIMEOUT 20";
        assert_eq!(
            ask(&mut client, slow),
            Reply::Error("Timeout limit was reached".into())
        );
        for command in ["FT.ALIASADD live i", "FT.DROPINDEX live DD"] {
            assert_eq!(ask(&mut client, command), ok());
        }
        assert_eq!(ask(&mut client, "FT._LIST"), Reply::Array(Vec::new()));
        assert_eq!(ask(&mut client, "DBSIZE"), Reply::Int(0));
    }
}

#[test]
fn a_restarted_node_answers_without_filling_its_index_again() {
    let mut cluster = Cluster::alone();
    // An index that was rebuilt would have this document too.
    assert_eq!(ask(&mut cluster.client(0), "HSET before n 1"), Reply::Int(1));
    create(&cluster, "i SKIPINITIALSCAN SCHEMA n NUMERIC");
    let mut client = cluster.client(0);
    for nth in 0..200 {
        assert_eq!(ask(&mut client, &format!("HSET k{nth} n {nth}")), Reply::Int(1));
    }
    // After the kill the index comes from the log, and after the stop from the engine's tables.
    for signal in [Signal::KILL, Signal::TERM] {
        cluster.nodes[0].signal(signal);
        cluster.nodes[0].wait_exit(Duration::from_secs(60));
        cluster.nodes[0].start();
        cluster.wait_ready();
        let found = ask(&mut cluster.client(0), "FT.SEARCH i @n:[0,99] LIMIT 0 0");
        assert_eq!(found, Reply::Array(vec![Reply::Int(100)]));
    }
}
