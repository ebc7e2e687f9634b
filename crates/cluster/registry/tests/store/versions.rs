//! A cluster switches to a newer version once all its stores know it, and not before.

use quorate_proto::{CLUSTER_VERSION_MAX as NEW, CLUSTER_VERSION_MIN as OLD, Feature};
use quorate_store::StoreOptions;

use crate::cluster::Cluster;

fn options() -> StoreOptions {
    StoreOptions {
        low_space_bytes: 0,
        ..StoreOptions::default()
    }
}

fn in_force(cluster: &Cluster) -> Vec<u16> {
    cluster.nodes.iter().map(|node| node.store.version()).collect()
}

#[test]
fn a_rolling_upgrade_ends_with_a_switch() {
    let mut cluster = Cluster::with_versions(&[OLD; 3], &options());
    cluster.wait_leader();
    for node in 0..3 {
        cluster.tick(200);
        assert_eq!(in_force(&cluster), [OLD; 3], "store {} is old", node + 1);
        cluster.cut(node);
        cluster.tick(100);
        assert_eq!(
            in_force(&cluster),
            [OLD; 3],
            "store {} may come back as it was",
            node + 1
        );
        cluster.versions[node] = NEW;
        cluster.rejoin(node);
    }
    cluster.wait("a switch", |cluster| in_force(cluster) == [NEW; 3]);
    assert!(cluster.nodes[0].store.knows(Feature::Budgets));
}

#[test]
fn a_lone_store_switches_at_once() {
    let mut cluster = Cluster::with_versions(&[NEW], &options());
    cluster.tick(60);
    assert_eq!(in_force(&cluster), [NEW]);
}
