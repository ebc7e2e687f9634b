//! Reads from followers, on real nodes with two workers each.

use quorate::client::slots::slot_of;
use quorate::client::{Client, Reply};

use crate::support::{Cluster, ask, bulk, metric, ok, until};

fn is_moved(client: &mut Client, command: &str) -> bool {
    matches!(ask(client, command), Reply::Error(text) if text.starts_with("MOVED"))
}

#[test]
fn followers_answer_after_readonly_and_without_a_majority_only_if_asked_for_stale_data() {
    let mut cluster = Cluster::start(3, &["--workers", "2"]);
    let follower = |cluster: &Cluster| (cluster.wait_leader_of(slot_of(b"k")) + 1) % 3;
    let mut writer = cluster.client(0);
    for mode in ["proxy", "cluster"] {
        until("a follower serves a read", || {
            let node = follower(&cluster);
            let served = || metric(&cluster.nodes[node], "store_reads_by_follower_total");
            let (mut reader, before) = (cluster.client(node), served());
            assert_eq!(ask(&mut reader, &format!("QUORATE MODE {mode}")), ok());
            assert_eq!(ask(&mut reader, "READONLY"), ok());
            for _ in 0..50 {
                if let Reply::Int(written) = ask(&mut writer, "INCR k")
                    && let Reply::Bulk(read) = ask(&mut reader, "GET k")
                {
                    let last: i64 = String::from_utf8(read).unwrap().parse().unwrap();
                    assert!(last >= written, "{last} was read after {written} was written");
                }
            }
            served() > before
        });
    }
    until("only reads after READONLY stay with a follower", || {
        let mut client = cluster.client(follower(&cluster));
        for command in ["QUORATE MODE cluster", "READONLY"] {
            assert_eq!(ask(&mut client, command), ok());
        }
        ask(&mut client, "HGETALL {k}h") == Reply::Array(Vec::new())
            && is_moved(&mut client, "WATCH k")
            && is_moved(&mut client, "DEL {k}h")
            && ask(&mut client, "READWRITE") == ok()
            && is_moved(&mut client, "GET k")
    });

    let mut client = cluster.client(0);
    assert_eq!(ask(&mut client, "QUORATE READS stale"), ok());
    until("the replica has the key", || {
        ask(&mut client, "EXISTS k") == Reply::Int(1)
    });
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    assert_eq!(ask(&mut writer, "READONLY"), ok());
    until("linearizable reads fail", || {
        matches!(ask(&mut writer, "EXISTS k"), Reply::Error(_))
    });
    assert_eq!(ask(&mut client, "CONFIG RESETSTAT"), ok());
    assert_eq!(ask(&mut client, "EXISTS k"), Reply::Int(1));
    until(
        "the hit is counted",
        || matches!(ask(&mut client, "INFO stats"), Reply::Bulk(text) if !String::from_utf8_lossy(&text).contains("keyspace_hits:0")),
    );
    ask(&mut client, "RESET");
    assert_eq!(ask(&mut client, "QUORATE READS"), bulk("leader"));
}
