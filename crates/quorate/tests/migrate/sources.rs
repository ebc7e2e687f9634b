//! Unusual source servers and files. An import must not silently miss any of their keys.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use quorate::client::{Client, Reply};
use quorate_client::resp;
use serde_json::json;

use super::redis::{PASSWORD, Redis};
use super::{command, finish, run};
use crate::support::{Cluster, TIMEOUT, ask, bulk, until};

fn encode(reply: &Reply) -> Vec<u8> {
    match reply {
        Reply::Simple(text) => format!("+{text}\r\n").into(),
        Reply::Error(text) => format!("-{text}\r\n").into(),
        Reply::Int(number) => format!(":{number}\r\n").into(),
        Reply::Nil => b"$-1\r\n".into(),
        Reply::Bulk(bytes) => [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat(),
        Reply::Array(all) => format!("*{}\r\n", all.len())
            .bytes()
            .chain(all.iter().flat_map(encode))
            .collect(),
    }
}

/// The URL of a proxy that answers the commands that begin with `own` by itself.
fn proxy(redis: &Redis, own: &'static str, answer: &'static str) -> String {
    let (listener, url) = (TcpListener::bind("127.0.0.1:0").unwrap(), redis.url());
    let addr = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let mut redis = Client::connect(&url, 6 * TIMEOUT).unwrap();
            std::thread::spawn(move || {
                let (mut input, mut buffer) = (Vec::new(), [0; 4096]);
                while let Ok(count @ 1..) = socket.read(&mut buffer) {
                    input.extend(&buffer[..count]);
                    while let Some((Reply::Array(words), length)) = resp::decode(&input).unwrap() {
                        input.drain(..length);
                        let words = Vec::from_iter(words.iter().map(|word| match word {
                            Reply::Bulk(word) => &word[..],
                            other => panic!("{other:?}"),
                        }));
                        let is_own = words.join(&b' ').starts_with(own.as_bytes());
                        let reply = if is_own {
                            bulk(answer)
                        } else {
                            redis.command(&words).unwrap()
                        };
                        socket.write_all(&encode(&reply)).unwrap();
                    }
                }
            });
        }
    });
    format!("redis://{addr}")
}

#[track_caller]
fn says(cluster: &Cluster, line: &str, code: i32, what: &str) {
    let (_, said) = run(cluster, line, code);
    assert!(said.contains(what), "{said}");
}

#[test]
#[ignore = "needs Redis 8"]
fn a_server_that_tells_or_allows_little_gives_all_its_keys() {
    let (cluster, redis) = (Cluster::alone(), Redis::start(&[]));
    let keys = |from: &str| run(&cluster, &format!("import {from} --existing replace"), 0).0["keys"].clone();
    redis.run(&[
        "MSET a 1 b 2",
        "ACL SETUSER few on >pw ~* +@all -select -function",
    ]);
    let few = format!("redis://few:pw@127.0.0.1:{}", redis.port);
    assert_eq!(keys(&few), 2);
    assert_eq!(
        run(&cluster, &format!("export {few} --existing replace"), 0).0["keys"],
        2
    );

    redis.run(&["SELECT 5", "SET c 3"]);
    let quiet = proxy(&redis, "INFO", "redis_version:7.0.0\r\n");
    assert_eq!(keys(&quiet), 3);
    assert_eq!(keys(&format!("{quiet}/5")), 1);
    says(&cluster, &format!("export {quiet}"), 2, "has keys");

    let garbled = proxy(&redis, "DUMP a", "\x10\x01?..........");
    let (counts, said) = run(&cluster, &format!("import {garbled} --dry-run"), 5);
    assert_eq!(counts["keys"], 2);
    assert!(
        said.contains(r#"key "a" of database 0 (value that cannot be read)"#),
        "{said}"
    );

    let library = b"#!lua name=library\nredis.register_function('f', function() end)";
    redis.client().command(&[b"FUNCTION", b"LOAD", library]).unwrap();
    says(
        &cluster,
        &format!("import {few}/0 --dry-run"),
        5,
        "library of functions",
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn a_sentinel_and_a_replica_without_its_master_are_refused() {
    let (cluster, master) = (
        Cluster::alone(),
        Redis::start(&["--repl-diskless-sync-delay", "0"]),
    );
    for info in ["redis_mode:sentinel\r\n", "server_mode:sentinel\r\n"] {
        says(
            &cluster,
            &format!("import {}", proxy(&master, "INFO", info)),
            1,
            "name the master",
        );
    }
    master.run(&["SET a 1"]);
    let replica = Redis::start(&["--replicaof", "127.0.0.1", &master.port.to_string()]);
    let import = format!("import {}", replica.url());
    says(&cluster, &import, 1, "master_link_status");
    replica.run(&[&format!("CONFIG SET masterauth {PASSWORD}")]);
    until("it has synced", || {
        ask(&mut replica.client(), "GET a") == bulk("1")
    });
    assert_eq!(run(&cluster, &import, 0).0["keys"], 1);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_dump_comes_through_a_pipe_and_a_password_from_a_sloppy_file() {
    let (cluster, redis) = (
        Cluster::alone(),
        Redis::start(&["--repl-diskless-sync-delay", "0"]),
    );
    redis.run(&["MSET a 1 b 2"]);
    let mut dump = Command::new("redis-cli")
        .args(["-p", &redis.port.to_string(), "--rdb", "-"])
        .env("REDISCLI_AUTH", PASSWORD)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut import = command(&cluster, "import -");
    import.stdin(dump.stdout.take().unwrap());
    assert_eq!(finish(import, 0).0["keys"], 2);
    dump.wait().unwrap();

    let path = cluster.dir.path().join("password");
    let import = format!(
        "import redis://127.0.0.1:{} --dry-run --redis-password-file password",
        redis.port
    );
    for (end, code, said) in [("\r\n  \n", 0, ""), ("  \n", 1, "ends with spaces")] {
        fs::write(&path, format!("{PASSWORD}{end}")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        says(&cluster, &import, code, said);
    }
}

#[test]
#[ignore = "needs redis-server and the shared data"]
fn an_old_stream_with_a_wrong_count_has_the_entries_that_redis_loads() {
    let Some(file) = quorate_testing::shared_or_skip("conformance/rdb/stream_listpacks_1.rdb") else {
        return;
    };
    // Redis 8 refuses this file.
    let (cluster, redis) = (Cluster::alone(), Redis::start_of("redis-server", &[]));
    let mut client = cluster.client(0);
    until("the node has streams", || {
        ask(&mut client, "XLEN none") == Reply::Int(0)
    });
    fs::copy(file, redis.rdb()).unwrap();
    redis.run(&["DEBUG RELOAD NOSAVE"]);
    for from in [redis.rdb().display().to_string(), redis.url()] {
        assert_eq!(
            run(&cluster, &format!("import {from}"), 0).0["types"],
            json!({"stream": 5})
        );
        assert_eq!(
            ask(&mut client, "XRANGE trim - +"),
            redis.run(&["XRANGE trim - +"])
        );
        ask(&mut client, "FLUSHALL");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn an_export_fails_if_redis_evicts_keys() {
    let cluster = Cluster::alone();
    let redis = Redis::start(&["--maxmemory", "3mb", "--maxmemory-policy", "allkeys-random"]);
    let mut client = cluster.client(0);
    for key in 0..40 {
        ask(&mut client, &format!("SETRANGE {key} 100000 x"));
    }
    says(&cluster, &format!("export {}", redis.url()), 1, "has evicted");
}

#[test]
#[ignore = "needs Redis 8"]
fn a_dry_run_names_search_indexes_and_commands_that_quorate_lacks() {
    let (cluster, redis) = (Cluster::alone(), Redis::start(&[]));
    redis.run(&["SET a 1", "SAVE", "SAVE", "CONFIG GET port"]);
    let (counts, _) = run(&cluster, &format!("import {} --dry-run", redis.url()), 0);
    assert_eq!(counts["unsupported_commands"], json!({"SAVE": 2}));

    let indexed = proxy(
        &redis,
        "INFO",
        "module:name=search,ver=1\r\nsearch_number_of_indexes:1\r\n",
    );
    for flags in ["", " --dry-run"] {
        says(
            &cluster,
            &format!("import {indexed}{flags}"),
            5,
            "search index number 1",
        );
    }
    run(&cluster, &format!("import {indexed}/1"), 0);
}
