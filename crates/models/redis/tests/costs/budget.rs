//! The event loop runs a command only within a budget of rows. Each element counts against that budget, also
//! where many are packed into one row. `passes_budget` is true if a command exceeds it.

use super::shard::Shard;

const ROWS: u64 = 500;

#[test]
fn each_member_of_a_leaf_counts() {
    let mut shard = Shard::in_database(1);
    shard.fill("zadd z # #", 1000);
    for line in [
        "zrange z 0 -1",
        "zunionstore u 1 z",
        "zremrangebyscore z 0 600",
        "copy z c",
    ] {
        assert!(shard.passes_budget(line, ROWS), "{line}");
    }
    for line in ["zrange z 0 99", "zcount z 0 900", "zrank z 000900"] {
        assert!(!shard.passes_budget(line, ROWS), "{line}");
    }
}

#[test]
fn small_collections_count_by_their_size() {
    let mut shard = Shard::in_database(1);
    let members: String = (0..100).map(|nth| format!(" member{nth}")).collect();
    shard.fill(&format!("sadd #{members}"), 100);
    let keys: String = (0..100).map(|nth| format!(" {nth:06}")).collect();
    assert!(shard.passes_budget(&format!("sunion{keys}"), ROWS));
    assert!(!shard.passes_budget("sunion 000000 000001", ROWS));
}
