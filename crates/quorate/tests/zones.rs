//! Nodes join in the zones a, a, b and c. The cluster may report itself healthy only when it would survive the loss of
//! any zone.

use serde_json::{Value, json};

use crate::support::control::ctl;
use crate::support::{Cluster, SHARDS, ask, bulk, ok, page, until};

/// Enough for every shard to have some.
const KEYS: u32 = 40;

fn await_metric(cluster: &Cluster, shards: u16) {
    let line = format!("\nquorate_cluster_shards_depending_on_zone{{zone=\"a\"}} {shards}\n");
    until(&line, || {
        cluster
            .nodes
            .iter()
            .any(|node| page(node, "/metrics").contains(&line))
    });
}

fn write_all(cluster: &Cluster, via: usize, value: &str) {
    let mut client = cluster.client(via);
    for n in 0..KEYS {
        until("a key is written", || {
            ask(&mut client, &format!("SET {value}:{{{n}}} {value}")) == ok()
        });
    }
}

#[test]
fn once_all_is_well_any_zone_can_die() {
    let mut cluster = Cluster::alone_with(&["--label", "zone=a", "--shards", &SHARDS.to_string()]);
    let first = cluster.nodes[0].addr();
    let mut written = "none";
    write_all(&cluster, 0, written);
    for label in ["zone=a", "zone=b"] {
        cluster.add(&["--join", &first, "--label", label]);
        cluster.wait_ready();
    }
    until("two zones are reported as too few, with exit code 0", || {
        let (code, out, _) = ctl(&cluster, 0, "status");
        assert!(!out.contains("all is well"), "{out}");
        let warning = "warning: the loss of zone a would stop the controller and shards 1, 2, 3, 4, 5 and 3 more; add \
                       stores in other zones\n";
        code == Some(0) && out.contains(warning)
    });
    until("programs are told too", || {
        let status: Value = serde_json::from_str(&ctl(&cluster, 0, "status --json").1).unwrap_or_default();
        status["shards-depending-on-zone"] == json!({"a": Vec::from_iter(0..=SHARDS)})
    });
    await_metric(&cluster, SHARDS + 1);

    cluster.add(&["--join", &first, "--label", "zone=c"]);
    for (zone, nodes, via) in [("a", 0..2, 3), ("b", 2..3, 0), ("c", 3..4, 2)] {
        cluster.wait_ready();
        until("all is well", || {
            ctl(&cluster, via, "status").1.contains("all is well")
        });
        nodes.clone().for_each(|node| cluster.nodes[node].kill());
        let mut client = cluster.client(via);
        for n in 0..KEYS {
            until("a key is read", || {
                ask(&mut client, &format!("GET {written}:{{{n}}}")) == bulk(written)
            });
        }
        write_all(&cluster, via, zone);
        written = zone;
        until("the controller answers", || {
            ctl(&cluster, via, "config").0 == Some(0)
        });
        nodes.for_each(|node| cluster.nodes[node].start());
    }
    cluster.wait_ready();
    await_metric(&cluster, 0);
}
