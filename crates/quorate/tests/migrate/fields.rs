//! The TTLs of hash fields survive every way of moving data out of a cluster and back.

use quorate::client::{Client, Reply};

use super::redis::Redis;
use super::run;
use crate::support::{Cluster, ask, until};

/// More fields than fit into one page of a backup, or into one part of an import.
const FIELDS: u64 = 1500;

/// The argument `FIELDS …` that names every `step`th field.
fn names(step: usize) -> String {
    let all = Vec::from_iter((0..FIELDS).step_by(step).map(|field| field.to_string()));
    format!("FIELDS {} {}", all.len(), all.join(" "))
}

/// The length, the expiry time and the fields' expiry times of each hash, for comparison.
fn described(client: &mut Client) -> Vec<Reply> {
    let lines = ["large", "small", "brief"].map(|key| {
        [
            format!("HLEN {key}"),
            format!("PEXPIRETIME {key}"),
            format!("HPEXPIRETIME {key} {}", names(1)),
        ]
    });
    lines
        .as_flattened()
        .iter()
        .map(|line| ask(client, line))
        .collect()
}

fn filled() -> (Cluster, Client) {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    until("fields can have deadlines", || {
        ask(&mut client, "HSETEX small EX 9000 FIELDS 2 0 a 1 b") == Reply::Int(1)
    });
    let pairs = Vec::from_iter((0..FIELDS).map(|field| format!("{field} v"))).join(" ");
    for line in [
        format!("HSET large {pairs}"),
        format!("HEXPIRE large 7000 {}", names(2)),
        format!("HEXPIRE large 8000 {}", names(3)),
        "EXPIRE large 7500".to_owned(),
        format!("HSETEX brief PX 1000 FIELDS {FIELDS} {pairs}"),
        "HSET brief 7 stays".to_owned(),
    ] {
        assert!(!matches!(ask(&mut client, &line), Reply::Error(_)));
    }
    (cluster, client)
}

fn await_expiry(client: &mut Client) {
    until("the brief fields have expired", || {
        ask(client, "HLEN brief") == Reply::Int(1)
    });
}

#[test]
fn backups_and_exports_keep_them() {
    let (cluster, mut client) = filled();
    for line in [
        "backup all",
        "export rdb --format rdb",
        "export resp --format resp",
        "export lines --format commands",
    ] {
        run(&cluster, line, 0);
    }
    let backup = std::fs::read(cluster.dir.path().join("all")).unwrap();
    assert_eq!(backup[12], 102, "older builds refuse this version");
    await_expiry(&mut client);
    let wanted = described(&mut client);
    for line in [
        "import rdb",
        "import resp",
        "import lines",
        "restore all --database 0",
        "restore all",
    ] {
        ask(&mut client, "FLUSHALL");
        run(&cluster, line, 0);
        assert!(described(&mut client) == wanted, "{line}");
    }
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn redis_and_valkey_take_them_and_give_them_back() {
    let (cluster, mut ours) = filled();
    await_expiry(&mut ours);
    let wanted = described(&mut ours);
    let copy = |from: &mut Client, to: &mut Client| {
        for key in ["large", "small"] {
            let (Reply::Bulk(dump), Reply::Int(at_ms)) = (
                ask(from, &format!("DUMP {key}")),
                ask(from, &format!("PEXPIRETIME {key}")),
            ) else {
                panic!("{key} is missing")
            };
            let at_ms = at_ms.max(0).to_string();
            let reply = to.command(&[
                b"RESTORE",
                key.as_bytes(),
                at_ms.as_bytes(),
                &dump,
                b"ABSTTL",
                b"REPLACE",
            ]);
            assert_eq!(reply.unwrap(), Reply::Simple("OK".into()));
        }
        assert!(described(to) == wanted);
    };
    for server in ["QUORATE_REDIS_8", "QUORATE_VALKEY"] {
        let redis = Redis::start_of(&std::env::var(server).unwrap(), &[]);
        let mut theirs = redis.client();
        run(&cluster, &format!("export {}", redis.url()), 0);
        assert!(described(&mut theirs) == wanted, "{server}");
        copy(&mut theirs, &mut ours);
        if server == "QUORATE_REDIS_8" {
            copy(&mut ours, &mut theirs);
            run(&cluster, &format!("export {}", redis.rdb().display()), 0);
            redis.run(&["DEBUG RELOAD NOSAVE"]);
            assert!(described(&mut theirs) == wanted);
        }
    }
}
