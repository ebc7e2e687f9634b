//! Warnings of a setup that works, but not as its operator probably expects.

use std::time::Duration;

use crate::support::{Cluster, ask, bulk, ok, quorate, run_to_end};

#[test]
fn a_label_that_only_looks_like_the_zone_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    for (labels, ignored) in [
        ("Zone=a", Some("Zone")),
        (
            "disk=ssd,topology.kubernetes.io/zone=a",
            Some("topology.kubernetes.io/zone"),
        ),
        ("aws-az=a", Some("aws-az")),
        ("zone=a,topology.kubernetes.io/zone=a", None),
        ("cloud=azure", None),
    ] {
        let mut command = quorate();
        command.args(["serve", "--check", "--label", labels, "--data"]);
        command.arg(folder.path().join("data"));
        let (code, said) = run_to_end(command, Duration::from_secs(60));
        let named = said
            .split_once("warning: the label ")
            .and_then(|(_, rest)| rest.split(' ').next());
        assert_eq!((code, named), (Some(0), ignored), "{said}");
    }
}

#[test]
fn a_node_on_tmpfs_serves_and_warns_that_its_data_is_in_memory() {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.nodes[0].data = memory.path().join("data");
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "SET k v"), ok());
    assert_eq!(ask(&mut cluster.client(0), "GET k"), bulk("v"));
    let log = std::fs::read_to_string(cluster.nodes[0].log()).unwrap();
    assert_eq!(log.matches("keeps its files in memory").count(), 1, "{log}");
}
