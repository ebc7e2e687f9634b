//! Search indexes survive every way of moving data into and out of a cluster. No Redis with search is needed: its bytes are
//! written here.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use quorate_model_redis::commands::dump::{put_length, put_string};
use serde_json::json;

use super::replica::{Follower, mock_master};
use super::run;
use super::standby::{url, write};
use crate::support::indexes::{found, names, searching};
use crate::support::{Cluster, ask, bulk, until};

/// An RDB file with the hash `u:1`, and two indexes: `people` with a tag and the alias `all`, and `sounds` with PHONETIC.
fn snapshot() -> Vec<u8> {
    let values = "2 'people 83 1 't 0 8 0 9 6 , 'HASH 1 'u: 0 0 0 0 . 0 0 1 'all \
                  'sounds 83 1 't 0 1 8 9 0 . 'HASH 1 ' 0 0 0 0 . 0 0 0";
    let mut rdb = b"REDIS0012\xf7\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01".to_vec();
    for word in values.split(' ') {
        if let Ok(number) = word.parse() {
            rdb.push(2);
            put_length(&mut rdb, number);
        } else if word == "." {
            rdb.push(4);
            rdb.extend(1_f64.to_le_bytes());
        } else {
            rdb.push(5);
            let name = word.strip_prefix('\'').map(|name| format!("{name}\0"));
            put_string(&mut rdb, name.as_deref().unwrap_or(word).as_bytes());
        }
    }
    [&rdb[..], b"\0\x04\x03u:1\x01\x01t\x03red\xff", &[0; 8]].concat()
}

const REFUSED: &str = "search index \"sounds\": PHONETIC is not supported";

/// What Redis replicates afterwards.
const CHANGES: &str = "FT._ALTERIFNX people SCHEMA ADD n NUMERIC\nHSET u:2 t red n 2\nFT._ALTERIFNX sounds SCHEMA ADD n NUMERIC\n\
                       FT._CREATEIFNX gone SCHEMA t TAG\nFT._DROPINDEXIFX gone _FORCEKEEPDOCS\nFT._ALIASADDIFNX more people\n\
                       FT._ALIASDELIFX all\nMULTI\nHSET v:1 t blue\nFT._CREATEIFNX later PREFIX 1 v: SCHEMA t TEXT\nEXEC\n";

#[test]
fn the_indexes_of_files_are_imported_or_named() {
    let cluster = Cluster::alone();
    let client = &mut searching(&cluster);
    fs::write(cluster.dir.path().join("rdb"), snapshot()).unwrap();
    for flags in [" --dry-run", ""] {
        let (counts, said) = run(&cluster, &format!("import rdb{flags}"), 5);
        assert!(said.contains(REFUSED), "{said}");
        assert_eq!(
            (&counts["indexes"], &counts["left_out"]),
            (&json!(1), &json!({"index": 1}))
        );
    }
    assert_eq!(found(client, "all @t:{red}"), Some(1));
    write(client, "FT.ALTER people SCHEMA ADD n NUMERIC; HSET u:9 n 1");
    assert_eq!(
        run(&cluster, "import rdb --existing keep", 5).0["indexes_kept"],
        1
    );
    assert_eq!(found(client, "all @n:[0,1]"), Some(1));
    assert_eq!(run(&cluster, "import rdb --existing replace", 5).0["indexes"], 1);
    assert_eq!(found(client, "all @n:[0,1]"), Some(0));
    assert!(
        run(&cluster, "import rdb --database 0 --into 3", 5)
            .1
            .contains("only database 0")
    );
    run(&cluster, "import rdb --database 1", 0);

    write(client, "FLUSHALL");
    let log = [
        b"REDIS0012\xfa\x08aof-base\xc0\x01",
        &snapshot()[9..],
        CHANGES.as_bytes(),
    ]
    .concat();
    fs::write(cluster.dir.path().join("log"), log).unwrap();
    assert!(run(&cluster, "import log", 5).1.contains(REFUSED));
    assert_eq!(names(client), "later people");
    assert_eq!(
        ["more @n:[2,2]", "all *", "later blue"].map(|query| found(client, query)),
        [Some(1), None, Some(1)]
    );
}

#[test]
fn a_following_import_repeats_the_changes_of_indexes() {
    let cluster = Cluster::alone();
    let client = &mut searching(&cluster);
    write(
        client,
        "FT.CREATE people SCHEMA stale TEXT; FT.CREATE later SCHEMA stale TEXT",
    );
    let (rdb, last) = (
        snapshot(),
        "FT._ALTERIFNX later SCHEMA ADD s GEOSHAPE\nSET last 1\nPING\n",
    );
    let head = format!("+FULLRESYNC id 0\r\n${}\r\n", rdb.len());
    let follower = Follower::start(
        &cluster,
        &mock_master(&[head.as_bytes(), &rdb, CHANGES.as_bytes(), last.as_bytes()]),
    );
    follower.wait_for(REFUSED);
    follower.wait_for("search index \"later\": the cluster refuses FT.ALTER: ERR GEOSHAPE");
    until("the last write", || ask(client, "GET last") == bulk("1"));
    assert_eq!(names(client), "later people");
    let queries = ["more @t:{red}", "more @n:[2,2]", "all *", "later blue"];
    assert_eq!(
        queries.map(|query| found(client, query)),
        [Some(2), Some(1), None, Some(1)]
    );
    assert!(!follower.said().contains("new copy"));
}

/// A Redis with search and no keys, which has the indexes of [`snapshot`].
fn mock_source() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let (mut request, rdb) = ([0; 512], snapshot());
                while let Ok(length @ 1..) = socket.read(&mut request) {
                    let has = |word: &str| String::from_utf8_lossy(&request[..length]).contains(word);
                    let _ = socket.write_all(&match () {
                        () if has("SYNC") => [format!("\n\n${}\r\n", rdb.len()).as_bytes(), &rdb].concat(),
                        () if has("INFO") => b"$24\r\nmodule:name=search,ver=1\r\n".to_vec(),
                        () if has("FT._LIST") => b"*2\r\n+people\r\n+sounds\r\n".to_vec(),
                        () if has("SCAN") => b"*2\r\n$1\r\n0\r\n*0\r\n".to_vec(),
                        () => b"-ERR unknown command\r\n".to_vec(),
                    });
                }
            });
        }
    });
    url
}

#[test]
fn the_indexes_of_a_running_redis_come_from_the_head_of_a_snapshot() {
    let (cluster, source) = (Cluster::alone(), mock_source());
    let client = &mut searching(&cluster);
    for flags in [" --dry-run", ""] {
        let (counts, said) = run(&cluster, &format!("import {source}{flags}"), 5);
        assert!(said.contains(REFUSED), "{said}");
        assert_eq!((&counts["indexes"], &counts["keys"]), (&json!(1), &json!(0)));
    }
    assert_eq!(found(client, "all *"), Some(0));
}

#[test]
fn indexes_are_exported_and_compared() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    let (ours, theirs) = (&mut searching(&source), &mut searching(&target));
    write(
        ours,
        "HSET u:1 t red; FT.CREATE a PREFIX 1 u: SCORE 0.1 SCHEMA t TAG SORTABLE w TEXT WEIGHT 2; FT.ALIASADD x a",
    );
    assert!(
        run(&source, "export rdb --format rdb", 5)
            .1
            .contains("search index \"a\": an RDB file cannot")
    );
    run(&source, "export bare --format rdb --no-modules", 0);
    let compare = format!("compare {} --settle-s 0", url(&target));

    for format in ["commands", "resp"] {
        assert_eq!(
            run(&source, &format!("export {format} --format {format}"), 0).0["indexes"],
            1
        );
        write(theirs, "FLUSHALL");
        run(
            &target,
            &format!("import {}", source.dir.path().join(format).display()),
            0,
        );
        assert_eq!(found(theirs, "x @t:{red}"), Some(1));
    }
    write(theirs, "FLUSHALL");
    for flags in ["", " --existing keep", " --existing replace"] {
        run(&source, &format!("export {}{flags}", url(&target)), 0);
        assert_eq!(found(theirs, "x @t:{red}"), Some(1));
    }

    // A cluster gives no snapshot as Redis does.
    write(theirs, "FLUSHALL");
    assert!(
        run(&target, &format!("import {}", url(&source)), 0)
            .1
            .contains("as FT.INFO shows them")
    );
    run(&source, &compare, 0);

    write(
        theirs,
        "FT.ALTER a SCHEMA ADD n NUMERIC; FT.CREATE b SCHEMA t TAG",
    );
    write(ours, "FT.CREATE c SCHEMA t TAG");
    let output = super::command(&source, &compare).output().unwrap();
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<serde_json::Value>();
    let lines = Vec::from_iter(
        lines
            .map(Result::unwrap)
            .map(|line| json!([line["index"], line["difference"], line["different"]])),
    );
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(
        json!(lines),
        json!([
            ["a", "value", null],
            ["b", "only_in_other", null],
            ["c", "only_in_cluster", null],
            [null, null, 3]
        ])
    );
}
