//! A cluster switches to a newer version once all its stores know it, and not before.

use quorate_proto::Feature;
use quorate_redis_shard::{RedisInput, RedisStore as _};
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
    let mut cluster = Cluster::with_versions(&[1, 1, 1], &options());
    cluster.wait_leader();
    for node in 0..3 {
        cluster.tick(200);
        assert_eq!(in_force(&cluster), [1; 3], "store {} is old", node + 1);
        cluster.cut(node);
        cluster.tick(100);
        assert_eq!(
            in_force(&cluster),
            [1; 3],
            "store {} may come back as it was",
            node + 1
        );
        cluster.versions[node] = 2;
        cluster.rejoin(node);
    }
    cluster.wait("a switch", |cluster| in_force(cluster) == [2; 3]);
    assert!(cluster.nodes[0].store.knows(Feature::WallClockDeadlines));
}

#[test]
fn a_lone_store_switches_at_once() {
    let mut cluster = Cluster::with_versions(&[quorate_proto::CLUSTER_VERSION_MAX], &options());
    cluster.tick(60);
    assert_eq!(in_force(&cluster), [quorate_proto::CLUSTER_VERSION_MAX]);
}

#[test]
fn subscriptions_end_when_a_store_comes_back_that_cannot_tell_what_they_have_missed() {
    use quorate_proto::{Topic, TopicKind};
    use quorate_redis_shard::Notice;

    for (version, notices) in [(7, &[Notice::MessagesLost][..]), (8, &[])] {
        let mut cluster = Cluster::with_versions(&[8, 8, version], &StoreOptions::default());
        cluster.wait_leader();
        let topic = Topic {
            kind: TopicKind::Channel,
            name: "news".into(),
        };
        cluster.nodes[0]
            .store
            .handle(cluster.times, RedisInput::Subscribers { topic, count: 1 }.into())
            .unwrap();
        cluster.tick(1);
        cluster.cut(2);
        cluster.rejoin(2);
        assert_eq!(cluster.nodes[0].store.for_clients().notices, notices);
    }
}
