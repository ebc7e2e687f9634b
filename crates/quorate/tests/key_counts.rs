//! `INFO keyspace`, DBSIZE and CLUSTER COUNTKEYSINSLOT report exact numbers of keys, also after a split and a restart.

use quorate::client::Reply;
use quorate_model_redis::slot_of;

use crate::support::control::done;
use crate::support::{Cluster, LONG_TIMEOUTS, ask, ok, until};

#[test]
fn info_is_exact_for_keys_that_no_sample_would_show() {
    let mut cluster = Cluster::alone_with(LONG_TIMEOUTS);
    let mut client = cluster.client(0);
    // More than INFO would scan, and all in one slot.
    let pairs = String::from_iter((0..2500).map(|n| format!(" {{tag}}{n} v")));
    assert_eq!(ask(&mut client, &format!("MSET{pairs}")), ok());
    assert_eq!(ask(&mut client, "SET other v EX 9999"), ok());
    let slot = slot_of(b"tag");
    for keys in [2501, 2500] {
        let line = format!("db0:keys={keys},expires=1,");
        until(
            "INFO has the counts",
            || matches!(ask(&mut client, "INFO keyspace"), Reply::Bulk(text) if String::from_utf8_lossy(&text).contains(&line)),
        );
        assert_eq!(ask(&mut client, "DBSIZE"), Reply::Int(keys));
        assert_eq!(
            ask(&mut client, &format!("CLUSTER COUNTKEYSINSLOT {slot}")),
            Reply::Int(keys - 1)
        );
        for command in ["MULTI", &format!("DEL {{tag}}{}", keys % 2), "DBSIZE"] {
            ask(&mut client, command);
        }
        assert_eq!(
            ask(&mut client, "EXEC"),
            Reply::Array(vec![Reply::Int(1), Reply::Int(keys - 1)])
        );
        done(&cluster, 0, &format!("split {}", 1 + slot / 2048));
        cluster.restart();
        client = cluster.client(0);
    }
}
