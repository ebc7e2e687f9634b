//! The setting that turns log compaction off.

use quorate_store::{FIRST, StoreOptions};

use crate::cluster::{Cluster, SHARD};

#[test]
fn without_compaction_a_log_keeps_all_entries_and_nobody_needs_a_snapshot() {
    for log_compaction in [true, false] {
        let options = StoreOptions {
            log_compaction,
            log_retention_entries: 10,
            ..StoreOptions::default()
        };
        let mut cluster = Cluster::new(3, &options);
        let leader = cluster.wait_leader();
        let away = (leader + 1) % 3;
        cluster.cut(away);
        for _ in 0..50 {
            cluster.put((leader + 2) % 3, leader, "k", &"v".repeat(4096));
        }
        cluster.rejoin(away);
        // Long enough for the log of an idle shard to be given back.
        cluster.tick(500);
        let (base, _) = cluster.nodes[leader].store.log_range(SHARD).unwrap();
        let installed = cluster.nodes[away].store.counters().snapshots_installed;
        assert_eq!((base > FIRST.0, installed > 0), (log_compaction, log_compaction));
    }
}
