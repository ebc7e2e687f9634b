//! Which keys an import or export transfers, and which it refuses or skips.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use quorate::client::Reply;
use serde_json::json;

use super::interrupted::{after_batches, kill};
use super::redis::{PASSWORD, Redis};
use super::run;
use crate::support::{Cluster, ask, bulk, free_ports, ok, quorate, until};

#[test]
#[ignore = "needs Redis 8"]
fn every_type_comes_from_redis_and_its_files_and_goes_back_in_every_form() {
    go_there_and_back(&Redis::start(&[]), &Redis::start(&[]));
}

/// Debian's Redis 7.0 is the oldest that takes every export.
#[test]
#[ignore = "needs redis-server"]
fn every_type_comes_from_redis_7_and_goes_back() {
    let [source, back] = [(); 2].map(|()| Redis::start_of("redis-server", &[]));
    go_there_and_back(&source, &back);
}

fn go_there_and_back(source: &Redis, back: &Redis) {
    // The smallest limit for a command, which no part may exceed.
    let cluster = Cluster::alone_with(&["--frame-bytes-max", "64KiB"]);
    source.fill();
    source.run(&["SAVE", "ACL SETUSER reader on >pw ~* +@read +@connection +info"]);
    let reader = format!("redis://reader:pw@127.0.0.1:{}", source.port);
    let types = json!({"string": 400, "list": 206, "set": 206, "zset": 206, "hash": 206});
    let same = |what: &str| {
        assert_eq!(back.digest(), source.digest(), "{what}");
        for key in ["string:1", "hash:1", "z"] {
            let deadline = back.run(&["SELECT 3", &format!("PEXPIRETIME {key}")]);
            assert_eq!(deadline, Reply::Int(4_102_444_800_123), "{what}");
        }
        back.run(&["FLUSHALL"]);
    };

    assert_eq!(run(&cluster, &format!("import {reader}"), 0).0["types"], types);
    assert_eq!(run(&cluster, "export out.rdb", 0).0["types"], types);
    let file = cluster.dir.path().join("out.rdb");
    assert!(
        Command::new("redis-check-rdb")
            .arg(&file)
            .output()
            .unwrap()
            .status
            .success()
    );
    fs::copy(&file, back.rdb()).unwrap();
    back.run(&["DEBUG RELOAD NOSAVE"]);
    same("an RDB file");
    assert!(run(&cluster, "export out.rdb", 1).1.contains("exists already"));

    for format in ["commands", "resp"] {
        run(&cluster, &format!("export {format} --format {format}"), 0);
        let sent = Command::new("redis-cli")
            .args(["-p", &back.port.to_string()])
            .args((format == "resp").then_some("--pipe"))
            .env("REDISCLI_AUTH", PASSWORD)
            .stdin(fs::File::open(cluster.dir.path().join(format)).unwrap())
            .output();
        assert!(sent.unwrap().status.success());
        same(format);
    }

    for file in [source.rdb().to_str().unwrap(), "commands"] {
        ask(&mut cluster.client(0), "FLUSHALL");
        run(&cluster, &format!("import {file}"), 0);
        assert_eq!(
            run(&cluster, &format!("export {}", back.url()), 0).0["types"],
            types
        );
        same(file);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn keys_that_exist_need_a_choice_and_what_is_left_out_is_named() {
    let cluster = Cluster::alone_with(&["--redis-mode", "single"]);
    let source = Redis::start(&["--databases", "20"]);
    let large = format!("RPUSH large{}", " x".repeat(20_000));
    source.run(&[
        "SET string new",
        "SADD small new",
        &large,
        "DEBUG SET-ACTIVE-EXPIRE 0",
        "SET old 1 PX 1",
    ]);
    let library = b"#!lua name=library\nredis.register_function('f', function() end)";
    source.client().command(&[b"FUNCTION", b"LOAD", library]).unwrap();
    source.run(&["SELECT 17", "SET far 1", "SAVE"]);
    let (url, file) = (source.url(), source.rdb().display().to_string());
    let mut client = cluster.client(0);

    for from in [&file, &url] {
        ask(&mut client, "MSET string old small old large old");
        assert!(
            run(&cluster, &format!("import {from}"), 2)
                .1
                .contains("--existing keep")
        );
        let (counts, said) = run(&cluster, &format!("import {from} --existing keep"), 5);
        assert_eq!((&counts["keys"], &counts["kept"]), (&json!(0), &json!(3)));
        assert_eq!(counts["expired"], u8::from(from == &file));
        assert_eq!(counts["left_out"], json!({"database": 1}));
        assert!(
            said.contains(r#"left out: key "far" of database 17 (in a database above 15)"#),
            "{said}"
        );
        assert_eq!(
            ask(&mut client, "MGET string small large"),
            Reply::Array(vec![bulk("old"); 3])
        );
        assert_eq!(ask(&mut client, "DBSIZE"), Reply::Int(3));

        assert_eq!(
            run(&cluster, &format!("import {from} --existing replace"), 5).0["keys"],
            3
        );
        assert_eq!(ask(&mut client, "GET string"), bulk("new"));
        assert_eq!(ask(&mut client, "SCARD small"), Reply::Int(1));
        assert_eq!(ask(&mut client, "LLEN large"), Reply::Int(20_000));
    }
    assert_eq!(
        run(&cluster, &format!("import {url}/17 --into 15"), 5).0["keys"],
        1
    );
    assert!(
        run(&cluster, &format!("export {url}"), 2)
            .1
            .contains("--existing keep")
    );
    assert_eq!(
        run(&cluster, &format!("export {url} --existing keep"), 0).0["kept"],
        3
    );
    assert_eq!(source.run(&["SELECT 15", "GET far"]), bulk("1"));

    // Nothing of a damaged file is written.
    ask(&mut client, "FLUSHALL");
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    assert!(
        run(&cluster, &format!("import {file} --rate 10"), 1)
            .1
            .contains("cut off")
    );
    assert_eq!(ask(&mut client, "DBSIZE"), Reply::Int(0));
    assert!(
        run(&cluster, &format!("import {}", url.replace('@', "x@")), 1)
            .1
            .contains("WRONGPASS")
    );
    run(&cluster, &format!("import {}", url.replace("redis://", "")), 1);
}

#[test]
fn commands_keep_their_order_across_slots_and_databases() {
    let cluster = Cluster::alone();
    let lines = "SET gone 1\nFLUSHALL\nMSET a 1 b 2 c 3\nINCR a\nDEL b c\nSET c x\nINCR c\nRENAME a b\n\
                 SELECT 2\nSET k 1\nMOVE k 1\nSELECT 1\nINCR k\nRENAME k l\nSWAPDB 1 2\nSELECT 2\nINCR l\nBLPOP none 0\n";
    fs::write(cluster.dir.path().join("lines"), lines).unwrap();
    let (counts, said) = run(&cluster, "import lines", 5);
    assert_eq!(counts["commands"], 13, "{said}");
    assert_eq!(counts["left_out"], json!({"refused": 1, "cross_slot": 1}));
    assert!(
        said.contains("line 7: INCR (refused): ERR value is not an integer"),
        "{said}"
    );
    let mut client = cluster.client(0);
    let values = vec![Reply::Nil, bulk("2"), Reply::Nil, bulk("x")];
    assert_eq!(ask(&mut client, "MGET gone a b c"), Reply::Array(values));
    ask(&mut client, "SELECT 2");
    assert_eq!(ask(&mut client, "GET l"), bulk("3"));
}

#[test]
#[ignore = "needs Redis 8"]
fn all_masters_of_a_redis_cluster_are_read_unless_a_slot_is_half_moved() {
    let cluster = Cluster::alone();
    let buses: [u16; 2] = free_ports();
    let masters =
        buses.map(|bus| Redis::start(&["--cluster-enabled", "yes", "--cluster-port", &bus.to_string()]));
    // Equal epochs would change at some later time.
    masters[0].run(&["CLUSTER SET-CONFIG-EPOCH 1", "CLUSTER ADDSLOTSRANGE 0 8191"]);
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", masters[0].port, buses[0]);
    masters[1].run(&[
        "CLUSTER SET-CONFIG-EPOCH 2",
        "CLUSTER ADDSLOTSRANGE 8192 16383",
        &meet,
    ]);
    for (master, set) in masters.iter().zip(["SET b 1", "SET a 2"]) {
        until("the cluster is up", || ask(&mut master.client(), set) == ok());
    }
    assert_eq!(
        run(&cluster, &format!("import {}", masters[1].url()), 0).0["keys"],
        2
    );
    assert_eq!(
        ask(&mut cluster.client(0), "MGET b a"),
        Reply::Array(vec![bulk("1"), bulk("2")])
    );

    let text = |redis: &Redis, line| match redis.run(&[line]) {
        Reply::Bulk(text) => String::from_utf8(text).unwrap(),
        other => panic!("{other:?}"),
    };
    // While an import is under way, a key goes away and comes back; during the next one, a slot does.
    let ids = masters.each_ref().map(|master| text(master, "CLUSTER MYID"));
    let migrate = |to: usize| format!("MIGRATE 127.0.0.1 {} b 0 60000 AUTH {PASSWORD}", masters[to].port);
    let key_returns = || {
        masters[1].run(&[&format!("CLUSTER SETSLOT 3300 IMPORTING {}", ids[0])]);
        masters[0].run(&[&migrate(1)]);
        masters[1].run(&[&migrate(0), "CLUSTER SETSLOT 3300 STABLE"]);
    };
    let slot_returns = || {
        for (from, to, has) in [(0, 1, " 1-8191"), (1, 0, " 0-8191")] {
            masters[to].run(&[
                &format!("CLUSTER SETSLOT 0 IMPORTING {}", ids[from]),
                &format!("CLUSTER SETSLOT 0 NODE {}", ids[to]),
            ]);
            until("the other master knows", || {
                text(&masters[from], "CLUSTER NODES").contains(has)
            });
        }
    };
    let many = String::from_iter((0..1000).map(|number| format!(" {{a}}{number} v")));
    masters[1].run(&[&format!("MSET{many}")]);
    for returns in [&key_returns as &dyn Fn(), &slot_returns] {
        let line = format!("import {} --existing keep", masters[1].url());
        let mut import = super::command(&cluster, &format!("{line} --rate 1"))
            .spawn()
            .unwrap();
        after_batches(&cluster, &mut import, 1);
        kill(import);
        returns();
        let (_, said) = run(&cluster, &line, 1);
        assert!(said.contains("has moved slots"), "{said}");
        std::fs::remove_file(cluster.dir.path().join("quorate-import.state")).unwrap();
    }

    // Half of a slot goes to a new master, which CLUSTER SLOTS does not name.
    let [bus] = free_ports();
    let new = Redis::start(&["--cluster-enabled", "yes", "--cluster-port", &bus.to_string()]);
    new.run(&[&meet]);
    for redis in [&new, &masters[0], &masters[1]] {
        until("all know each other", || {
            text(redis, "CLUSTER NODES").matches("master").count() == 3
                && text(redis, "CLUSTER INFO").contains("state:ok")
        });
    }
    let refused = |why| {
        let (_, said) = run(&cluster, &format!("import {} --dry-run", masters[1].url()), 1);
        assert!(said.contains(why), "{said}");
    };
    masters[0].run(&[&format!(
        "CLUSTER SETSLOT 3300 MIGRATING {}",
        text(&new, "CLUSTER MYID")
    )]);
    refused("slot 3300 is being moved");
    new.run(&[&format!(
        "CLUSTER SETSLOT 3300 IMPORTING {}",
        text(&masters[0], "CLUSTER MYID")
    )]);
    masters[0].run(&[
        &format!("MIGRATE 127.0.0.1 {} b 0 60000 AUTH {PASSWORD}", new.port),
        "CLUSTER SETSLOT 3300 STABLE",
    ]);
    refused("slot 3300 is being moved");
    new.run(&["CLUSTER SETSLOT 3300 STABLE"]);
    refused("has keys and no slot");
}

#[test]
#[ignore = "needs Redis 8"]
fn a_redis_is_reached_by_tls() {
    let cluster = Cluster::alone();
    for words in ["ca", "node 127.0.0.1", "client mover"] {
        let made = quorate()
            .arg("cert")
            .args(words.split(' '))
            .current_dir(&cluster.dir)
            .output();
        assert!(made.unwrap().status.success());
    }
    let ([port], certs) = (
        free_ports(),
        cluster.dir.path().join("certs").display().to_string(),
    );
    let flags = format!(
        "--tls-port {port} --tls-cert-file {certs}/node.crt --tls-key-file {certs}/node.key --tls-ca-cert-file {certs}/ca.crt"
    );
    let source = Redis::start(&Vec::from_iter(flags.split(' ')));
    source.run(&["DEBUG POPULATE 100 key 5000"]);
    let import = format!("import rediss://:{PASSWORD}@127.0.0.1:{port}");
    run(&cluster, &import, 1);
    let files = "--redis-cacert certs/ca.crt --redis-cert certs/client.mover.crt --redis-cert-key certs/client.mover.key";
    assert_eq!(run(&cluster, &format!("{import} {files}"), 0).0["keys"], 100);

    // A cluster that lists an address for which it has no certificate.
    drop(source);
    let [bus] = free_ports();
    let flags = format!(
        "{flags} --cluster-enabled yes --tls-cluster yes --cluster-port {bus} --cluster-announce-ip ::ffff:127.0.0.1"
    );
    let source = Redis::start(&Vec::from_iter(flags.split(' ')));
    source.run(&["CLUSTER ADDSLOTSRANGE 0 16383"]);
    until("the cluster is up", || {
        ask(&mut source.client(), "SET a 1") == ok()
    });
    assert_eq!(
        run(&cluster, &format!("{import} {files} --dry-run"), 0).0["keys"],
        1
    );
}

#[test]
fn an_export_names_the_ordered_key_spaces_that_it_leaves_out() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    // These commands create a dedicated shard and the coordinator, which are no ordered key spaces.
    for line in ["QUORATE SPLIT DATABASE 3", "MSET a 1 b 2", "DBSIZE"] {
        until(line, || !matches!(ask(&mut client, line), Reply::Error(_)));
    }
    assert_eq!(run(&cluster, "export first.rdb", 0).1, "");
    until("a raw key", || ask(&mut client, "RAW PUT a 1") == ok());
    let (counts, said) = run(&cluster, "export second.rdb", 0);
    assert_eq!(counts["keys"], 2);
    assert!(
        said.contains("the key space raw is not exported") && !said.contains("txn"),
        "{said}"
    );
}

#[test]
fn an_export_is_of_one_moment_and_only_its_owner_can_read_it() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    let filler = String::from_iter((0..2000).map(|number| format!(" filler{number} 1")));
    until("the keys", || {
        ask(&mut client, &format!("MSET data precious{filler}")) == ok()
    });
    std::thread::scope(|scope| {
        let exports = scope.spawn(|| {
            for number in 0..8 {
                run(&cluster, &format!("export {number} --format commands"), 0);
                let path = cluster.dir.path().join(number.to_string());
                assert_eq!(
                    std::fs::read_to_string(&path)
                        .unwrap()
                        .matches("precious")
                        .count(),
                    1
                );
                assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            }
        });
        while !exports.is_finished() {
            ask(&mut client, "RENAME data flag");
            ask(&mut client, "RENAME flag data");
        }
    });
}
