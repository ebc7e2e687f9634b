//! Commands that move data between databases are refused where the cluster cannot run them. Database 3 has a
//! shard of its own here.

use quorate_proto::Unsplittable;

use super::harness;

#[test]
fn a_node_refuses_what_cannot_go_between_databases() {
    for (line, refusal) in [
        ("MOVE k 3", None),
        ("SWAPDB 0 2", Some("so it cannot be swapped")),
        ("SWAPDB 3 3", None),
        ("MOVE k 2", None),
        ("MOVE k 255", None),
        ("COPY k l", None),
    ] {
        let (mut node, mut store) = harness();
        let mut own = node.view.routes[1].clone();
        own.span = Unsplittable::Database(3).span();
        node.view.regions.push(own);
        assert_eq!(node.ask(&mut store, "SELECT 1"), "+OK\r\n");
        node.line(line);
        assert_eq!(node.take().is_empty(), refusal.is_some(), "{line}");
        assert!(refusal.is_none_or(|text| node.output().contains(text)), "{line}");
    }
}
