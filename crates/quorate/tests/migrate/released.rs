//! An import that the previous release, 0.1.5, has begun can be resumed.
//!
//! A recorded state file would not do, because its sessions expire. So this test spells out that release's format, and how
//! it numbered its requests. Change them only to those of a later release.

use std::fs;

use quorate::client::slots::slot_of;
use quorate::client::{Reply, resp};
use quorate_model_redis::commands::dump::checksum;
use serde_json::json;

use super::logs::text;
use super::run;
use crate::support::{Cluster, ask, bulk};

#[test]
fn a_batch_that_the_previous_release_has_sent_in_part_runs_once() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    // Each key has a slot of its own, and so a request. Those are numbered in the order of the slots.
    let mut keys = Vec::from_iter((0..100).map(|number| format!("k{number}")));
    keys.sort_by_key(|key| slot_of(key.as_bytes()));
    let batch = keys
        .iter()
        .map(|key| format!("INCR {key}\n"))
        .collect::<Vec<_>>()
        .concat();
    fs::write(cluster.dir.path().join("lines"), batch.repeat(2)).unwrap();
    let sessions = Vec::from_iter((0..256).map(|_| text(&ask(&mut client, "ONCE OPEN"))));
    for (number, key) in keys.iter().enumerate().step_by(3) {
        let (session, seq) = (&sessions[number / 32], 1 + number % 32);
        assert_eq!(
            ask(&mut client, &format!("ONCE {session} {seq} ACK 1 INCR {key}")),
            Reply::Int(1)
        );
    }

    let info = text(&ask(&mut client, "INFO quorate"));
    let id = info
        .split("\\r\\n")
        .find_map(|line| line.strip_prefix("cluster_id:"))
        .unwrap();
    let writes = keys.iter().zip(1..).map(|(key, line)| {
        json!({"database": 0, "slot": slot_of(key.as_bytes()), "purpose": {"Command": {"Line": line}}, "reach": "Key"})
});
    let state = json!({
        "shape": {"id": id, "spread": 0, "bytes_max": 536_870_912, "has_field_deadlines": true, "has_module_types": true},
        "choices": {"existing": null, "database": null, "into": null},
        "run": 7,
        "position": {"File": {"items": 100, "checksum": checksum(0, batch.as_bytes()), "now_ms": 1_790_000_000_000_u64}},
        "tally": {
            "keys": 0, "types": {}, "libraries": 0, "libraries_kept": 0, "commands": 0, "kept": 0, "expired": 0,
            "users": 0, "ignored": 0, "left_out": {}
        },
        "sessions": {"ids": sessions, "first": 1, "run_length": 32},
        "writes": Vec::from_iter(writes),
    });
    let mut file = format!("quorate import 1 {state}\n").into_bytes();
    keys.iter()
        .for_each(|key| resp::encode(&mut file, &[b"INCR", key.as_bytes()]));
    file.extend(checksum(0, &file).to_le_bytes());
    fs::write(cluster.dir.path().join("quorate-import.state"), file).unwrap();

    assert_eq!(
        run(&cluster, "import lines --timeout-ms 60000", 0).0["commands"],
        200
    );
    assert_eq!(
        ask(&mut client, &format!("MGET {}", keys.join(" "))),
        Reply::Array(vec![bulk("2"); 100])
    );
}
