//! An application's test suite sends FLUSHALL after each test. Tables, log and memory must not pile up.

use std::time::Duration;

use quorate::client::Client;

use crate::support::{Cluster, ask, bytes_under, files_under, ok, until};

const MIB: u64 = 1 << 20;

fn flush_again_and_again(rounds: u32) {
    // Compactions have a low priority, and would get almost no processor time beside other clusters.
    quorate_testing::turn::alone();
    let cluster = Cluster::alone_with(&[
        "--log-segment-bytes=1MiB",
        "--log-retention-bytes-per-shard=256KiB",
        "--request-timeout-ms=50000",
    ]);
    let node = &cluster.nodes[0];
    let mut client = Client::connect(&node.addr(), Duration::from_secs(60)).unwrap();
    let keys: Vec<String> = (0..900).map(|n| format!("{n} v")).collect();
    let page = "x".repeat(MIB as usize / 2);
    let commands = [
        format!("MSET {}", keys.join(" ")),
        format!("SET page {page}"),
        "FLUSHALL".into(),
    ];
    for _ in 0..rounds {
        for command in &commands {
            assert_eq!(ask(&mut client, command), ok());
        }
    }
    let tables = || files_under(&node.data.join("engine/tree/tables")).len();
    let log = || bytes_under(&node.data.join("log")) / MIB;
    until("tables are merged", || tables() < 16);
    until("the log is cut", || log() < 24);
    let memory = node.memory("VmHWM") / MIB;
    println!(
        "{} tables, {} MiB of log, at most {memory} MiB of memory",
        tables(),
        log()
    );
    assert!(memory < 300, "{memory} MiB");
}

#[test]
fn a_hundred_flushes_leave_nothing_behind() {
    flush_again_and_again(100);
}

#[test]
#[ignore = "a minute"]
fn a_thousand_flushes_leave_nothing_behind() {
    flush_again_and_again(1000);
}
