//! The shards with which a cluster begins if it is not given their number.

use crate::support::control::{answered, done, shards};
use crate::support::{Cluster, Node, PATIENCE, ask, bulk, ok, run_to_end, until};

fn first_slots(cluster: &Cluster) -> Vec<u16> {
    Vec::from_iter(shards(cluster, 0).iter().map(|shard| *shard.slots.start()))
}

/// The first slots of eight equal shards.
fn eighths() -> Vec<u16> {
    Vec::from_iter((0..8).map(|nth| nth * 2048))
}

/// Starts the first two of three members, and waits until they serve.
fn start_two(cluster: &mut Cluster) {
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    until("two members serve", || {
        cluster.leader_of(0).is_some() && ask(&mut cluster.client(0), "SET k v") == ok()
    });
}

/// Member 3 rebuilds its engine from the cluster's first state, and is refused without its directory.
fn lose_engine_and_directory(cluster: &mut Cluster) {
    cluster.nodes[2].kill();
    std::fs::remove_dir_all(cluster.nodes[2].data.join("engine")).unwrap();
    cluster.nodes[2].start();
    cluster.wait_ready();
    until("its replicas are current", || {
        answered(cluster, 0, "status").0 == Some(0)
    });
    assert_eq!(ask(&mut cluster.client(2), "GET k"), bulk("v"));

    let node = &mut cluster.nodes[2];
    node.kill();
    std::fs::remove_dir_all(&node.data).unwrap();
    let (code, said) = run_to_end(node.command(), PATIENCE);
    assert!(
        code == Some(1) && said.contains("store 3 is known here"),
        "{said}"
    );
    assert!(!node.data.exists(), "nothing was written");
}

#[test]
fn a_cluster_begins_with_one_shard_and_has_eight_with_a_fourth_store() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.nodes.iter_mut().for_each(Node::omit_shards);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    assert_eq!(first_slots(&cluster), [0]);
    assert_eq!(ask(&mut cluster.client(1), "MSET a 1 b 2"), ok());
    cluster.restart();
    cluster.add(&[&format!("--join={}", cluster.nodes[0].addr())]);
    until("the borders are there", || first_slots(&cluster) == eighths());
    until("the new store has shards", || {
        shards(&cluster, 0).iter().any(|shard| shard.stores.contains(&4))
    });
    until("it serves", || ask(&mut cluster.client(3), "GET b") == bulk("2"));
}

#[test]
fn a_late_member_adopts_merged_shards_whatever_its_settings() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.nodes.iter_mut().for_each(Node::omit_shards);
    start_two(&mut cluster);
    cluster.nodes[2].args.push("--split-by-load=off".to_owned());
    cluster.nodes[2].start();
    cluster.wait_ready();
    assert_eq!(first_slots(&cluster), [0]);
    lose_engine_and_directory(&mut cluster);
}

/// `--shards 8` gives the id and the first state that 0.1.5 had by default.
#[test]
fn members_without_the_flag_open_and_complete_a_cluster_of_eight_shards() {
    let mut cluster = Cluster::prepare(3, &[]);
    start_two(&mut cluster);
    cluster.nodes.iter_mut().for_each(Node::omit_shards);
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    start_two(&mut cluster);
    cluster.nodes[2].start();
    cluster.wait_ready();
    assert_eq!(first_slots(&cluster), eighths());
    lose_engine_and_directory(&mut cluster);
}

#[test]
fn cluster_mode_and_manual_placement_begin_with_eight_shards() {
    for flag in ["--redis-mode=cluster", "--schedule=off"] {
        assert_eq!(first_slots(&Cluster::alone_by_default(&[flag])), eighths());
    }
}

#[test]
fn ctl_takes_the_ids_of_all_eight_shards() {
    let cluster = Cluster::alone_by_default(&[]);
    assert_eq!(first_slots(&cluster), [0]);
    done(&cluster, 0, "split 2 --slot 3000");
    until("the shard is split", || first_slots(&cluster) == [0, 3000]);
}
