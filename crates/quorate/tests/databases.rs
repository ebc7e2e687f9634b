//! The same keys are written to all databases. Changing one database leaves the others intact.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate::client::{Client, Reply};

use crate::support::control::{done, shards};
use crate::support::{Cluster, ask, bulk, ok};

const PATIENCE: Duration = Duration::from_secs(60);
const DATABASES: u8 = 16;
const KEYS: i64 = 30;
/// Enough elements that a collection stores each in a row of its own.
const ELEMENTS: i64 = 1000;

fn key(n: i64) -> String {
    format!("key-{n}")
}

fn fill(client: &mut Client, deadline_ms: u64) {
    let elements: Vec<String> = (0..ELEMENTS).map(|n| n.to_string()).collect();
    for database in 0..DATABASES {
        assert_eq!(ask(client, &format!("SELECT {database}")), ok());
        for n in 0..KEYS {
            let set = format!("SET {} {database} PXAT {deadline_ms}", key(n));
            assert_eq!(ask(client, &set), ok());
        }
        let push = format!("RPUSH list {database} {}", elements.join(" "));
        assert_eq!(ask(client, &push), Reply::Int(ELEMENTS + 1));
        assert_eq!(
            ask(client, &format!("PEXPIREAT list {deadline_ms}")),
            Reply::Int(1)
        );
    }
}

/// The keys that SCAN finds. None may come twice.
fn scan(client: &mut Client) -> BTreeSet<String> {
    let (mut found, mut cursor) = (BTreeSet::new(), "0".to_owned());
    loop {
        let Reply::Array(parts) = ask(client, &format!("SCAN {cursor} COUNT 7")) else {
            panic!("no page")
        };
        let [Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else {
            panic!("{parts:?}")
        };
        for key in keys {
            let Reply::Bulk(key) = key else { panic!("{key:?}") };
            assert!(found.insert(String::from_utf8(key.clone()).unwrap()));
        }
        cursor = String::from_utf8(next.clone()).unwrap();
        if cursor == "0" {
            return found;
        }
    }
}

/// Holds every database against what was written, but for those that were emptied.
fn check(client: &mut Client, deadline_ms: u64, empty: &[u8]) {
    let all: BTreeSet<String> = (0..KEYS).map(key).chain(["list".to_owned()]).collect();
    let deadline = Reply::Int(deadline_ms as i64);
    for database in 0..DATABASES {
        assert_eq!(ask(client, &format!("SELECT {database}")), ok());
        if empty.contains(&database) {
            assert_eq!(scan(client), BTreeSet::new(), "database {database}");
            continue;
        }
        assert_eq!(scan(client), all, "database {database}");
        assert_eq!(ask(client, "DBSIZE"), Reply::Int(KEYS + 1));
        for n in 0..KEYS {
            let value = ask(client, &format!("GET {}", key(n)));
            assert_eq!(value, bulk(&database.to_string()));
            assert_eq!(ask(client, &format!("PEXPIRETIME {}", key(n))), deadline);
        }
        assert_eq!(ask(client, "LINDEX list 0"), bulk(&database.to_string()));
        assert_eq!(ask(client, "LLEN list"), Reply::Int(ELEMENTS + 1));
        assert_eq!(ask(client, "LINDEX list -1"), bulk(&(ELEMENTS - 1).to_string()));
        assert_eq!(ask(client, "PEXPIRETIME list"), deadline);
    }
}

#[test]
fn flushing_expiring_and_scanning_one_leaves_the_others_whole() {
    let mut cluster = Cluster::alone_with(&["--schedule", "off"]);
    let first = cluster.nodes[0].addr();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let deadline_ms = (now + 60 * PATIENCE).as_millis() as u64;
    let mut client = cluster.client(0);
    fill(&mut client, deadline_ms);
    check(&mut client, deadline_ms, &[]);

    for (database, emptied) in [(5, &[5][..]), (0, &[0, 5])] {
        assert_eq!(ask(&mut client, &format!("SELECT {database}")), ok());
        assert_eq!(ask(&mut client, "FLUSHDB"), ok());
        check(&mut client, deadline_ms, emptied);
    }
    ask(&mut client, "SELECT 9");
    for key in (0..KEYS).map(key).chain(["list".to_owned()]) {
        assert_eq!(ask(&mut client, &format!("PEXPIRE {key} 1")), Reply::Int(1));
    }
    // A leader removes what nobody reads, and counts it until then.
    let since = Instant::now();
    while ask(&mut client, "DBSIZE") != Reply::Int(0) {
        assert!(since.elapsed() < PATIENCE, "expired keys stay");
        std::thread::sleep(Duration::from_millis(50));
    }
    let emptied = [0, 5, 9];
    check(&mut client, deadline_ms, &emptied);

    let home = shards(&cluster, 0)[0].id;
    done(&cluster, 0, &format!("split {home}"));
    check(&mut client, deadline_ms, &emptied);
    cluster.restart();
    check(&mut cluster.client(0), deadline_ms, &emptied);

    // Another node gets the shard by a snapshot, and then is the only one that has it.
    cluster.add(&["--join", &first, "--schedule", "off"]);
    cluster.wait_ready();
    done(&cluster, 0, &format!("replica add {home} 2"));
    done(&cluster, 1, &format!("replica remove {home} 1"));
    check(&mut cluster.client(1), deadline_ms, &emptied);
    cluster.restart();
    check(&mut cluster.client(0), deadline_ms, &emptied);
}
