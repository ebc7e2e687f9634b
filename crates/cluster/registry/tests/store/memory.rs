//! What a store keeps in memory while it is busy, and afterwards.

use quorate_proto::{CLUSTER_VERSION_MAX, ForwardBody, Op, Query, Run};
use quorate_store::{ClientOutcome, StoreOptions};

use crate::cluster::{Cluster, put};

#[test]
fn a_burst_of_requests_leaves_no_room_behind() {
    let mut cluster = Cluster::new(3, &StoreOptions::default());
    cluster.delivers_responses = true;
    let leader = cluster.wait_leader();
    let counted = allocation_counter::measure(|| {
        for connection in 0..5_000 {
            cluster.ask(leader, connection, put("k", "v"));
            cluster.ask(
                leader,
                connection,
                ForwardBody::Read(Query::Get { key: "k".into() }),
            );
        }
        // Until the shard is idle, and its log is cut.
        cluster.tick(500);
        let replies = std::mem::take(&mut cluster.nodes[leader].replies);
        let done = replies
            .iter()
            .filter(|reply| matches!(reply, ClientOutcome::Done(_)));
        assert_eq!(done.count(), 10_000);
        for node in &mut cluster.nodes {
            node.log = Vec::new();
            // The simulated disk keeps each batch until it is durable.
            node.store.engine().durability().make_durable().unwrap();
            node.store.free_buffers();
        }
    });
    // Each of the three logs keeps up to 64 KiB.
    assert!(counted.bytes_current < 256 << 10, "{counted:?}");
}

#[test]
fn the_long_answers_of_one_entry_all_arrive_although_they_do_not_fit_into_memory() {
    let options = StoreOptions {
        spill_from_bytes: 250_000,
        work_rows_max: 64,
        ..StoreOptions::default()
    };
    let mut cluster = Cluster::with_versions(&[CLUSTER_VERSION_MAX; 3], &options);
    cluster.delivers_responses = true;
    cluster.wait("the version", |cluster| {
        cluster
            .nodes
            .iter()
            .all(|node| node.store.version() == CLUSTER_VERSION_MAX)
    });
    let leader = cluster.wait_leader();
    cluster.ask(leader, 0, put("k", &"v".repeat(100_000)));
    let run = Run {
        keys: vec!["k".into()],
        commands: vec![vec!["getex".into(), "k".into(), "persist".into()]],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    for node in [leader, (leader + 1) % 3] {
        cluster.nodes.iter_mut().for_each(|node| node.log_stalls = true);
        for _ in 0..8 {
            cluster.ask(node, 0, ForwardBody::Write(Op::Run(run.clone().into())));
        }
        cluster.tick(1);
        cluster.nodes.iter_mut().for_each(|node| node.log_stalls = false);
        cluster.tick(40);
        let whole = (cluster.nodes[node].replies.iter())
            .filter(|reply| matches!(reply, ClientOutcome::Done(answer) if answer.bytes() > 100_000));
        assert_eq!(whole.count(), 8);
    }
}
