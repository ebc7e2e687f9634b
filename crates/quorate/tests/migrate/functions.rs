//! Function libraries survive every way of moving data into and out of a cluster.

use quorate::client::{Client, Reply};

use super::redis::Redis;
use super::run;
use crate::support::{Cluster, ask, bulk, ok, until};

fn load(client: &mut Client, library: &str, function: &str) {
    let code = format!(
        "#!lua name={library}\nredis.register_function('{function}', function() return '{library}' end)"
    );
    assert_eq!(
        client
            .command(&[b"FUNCTION", b"LOAD", b"REPLACE", code.as_bytes()])
            .unwrap(),
        bulk(library)
    );
}

/// The libraries that have the functions `f`, `g` and `h`.
fn owners(client: &mut Client) -> String {
    let owner = |function| match ask(client, &format!("FCALL {function} 0")) {
        Reply::Bulk(library) => String::from_utf8(library).unwrap(),
        _ => "-".to_owned(),
    };
    ["f", "g", "h"].map(owner).concat()
}

#[test]
#[ignore = "needs Redis 8"]
fn libraries_go_along() {
    let (cluster, redis) = (
        Cluster::alone_with(&["--script-timeout-ms", "600000"]),
        Redis::start(&["--appendonly", "yes", "--appendfsync", "always"]),
    );
    let (ours, theirs) = (&mut cluster.client(0), &mut redis.client());
    until("the node has functions", || ask(ours, "FUNCTION FLUSH") == ok());
    load(theirs, "a", "f");
    load(theirs, "b", "g");
    let Reply::Bulk(dump) = ask(theirs, "FUNCTION DUMP") else {
        panic!()
    };
    for client in [&mut *ours, &mut *theirs] {
        ask(client, "FUNCTION FLUSH");
        load(client, "a", "h");
        load(client, "c", "g");
        for (policy, expected) in [("APPEND", "-ca"), ("REPLACE", "-ca"), ("FLUSH", "ab-")] {
            client
                .command(&[b"FUNCTION", b"RESTORE", &dump, policy.as_bytes()])
                .unwrap();
            assert_eq!(owners(client), expected, "{policy}");
        }
        load(client, "c", "h");
        ask(client, "FUNCTION DELETE c");
    }
    redis.run(&["SAVE"]);
    for format in ["rdb", "commands", "resp"] {
        assert_eq!(
            run(&cluster, &format!("export {format} --format {format}"), 0).0["libraries"],
            2
        );
    }
    assert_eq!(run(&cluster, "backup saved", 0).0["has-functions"], true);
    let (url, rdb) = (redis.url(), redis.rdb());
    for line in [
        &format!("import {url}"),
        &format!("import {}", rdb.display()),
        &format!("import {}", rdb.with_file_name("appendonlydir").display()),
        "import rdb",
        "import commands",
        "import resp",
        "restore saved",
        "restore saved --functions",
    ] {
        assert_eq!(ask(ours, "FUNCTION FLUSH"), ok());
        run(&cluster, line, 0);
        assert_eq!(owners(ours), "ab-", "{line}");
    }
    assert!(run(&cluster, "import rdb", 5).1.contains("library a"));
    for line in ["import rdb", "restore saved --functions"] {
        load(ours, "a", "h");
        for (existing, expected) in [("keep", "-ba"), ("replace", "ab-")] {
            run(&cluster, &format!("{line} --existing {existing}"), 0);
            assert_eq!(owners(ours), expected, "{line}");
        }
    }
    redis.run(&["FUNCTION FLUSH"]);
    run(&cluster, &format!("export {url}"), 0);
    assert_eq!(owners(theirs), "ab-");
    std::fs::copy(cluster.dir.path().join("rdb"), rdb).unwrap();
    redis.run(&["FUNCTION FLUSH", "DEBUG RELOAD NOSAVE"]);
    assert_eq!(owners(theirs), "ab-");
}
