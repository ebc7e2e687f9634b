//! `import --follow` replays the commands of a running Redis, and some may have another result here than there. It
//! compares the keys of those commands with the source at the cutover, when SIGTERM ends the import.
//!
//! The servers have no modules. `DEBUG REPLICATE` makes them send what a module would, without running it.

use quorate::client::Reply;
use rustix::process::Signal;

use super::logs::described;
use super::redis::Redis;
use super::replica::{Follower, master, node};
use crate::support::{ask, bulk, until};

fn replicate(source: &Redis, commands: &[&str]) {
    for command in commands {
        source.run(&[&format!("DEBUG REPLICATE {command}")]);
    }
}

fn valkey() -> Redis {
    let program = std::env::var("QUORATE_VALKEY").unwrap();
    Redis::start_of(&program, &["--repl-diskless-sync-delay", "0"])
}

#[test]
#[ignore = "needs Redis 8"]
fn strings_that_a_failed_bitfield_has_created_are_copied_when_commands_miss_them() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    let misses = [
        "RENAME a b",
        "EXPIRE c 500",
        "COPY d e DB 3",
        "MOVE f 2",
        "SET g 1 XX",
    ];
    for command in misses {
        let key = command.split(' ').nth(1).unwrap();
        redis.run(&[
            "SELECT 1",
            &format!("BITFIELD {key} OVERFLOW FAIL SET u4 80 99"),
            command,
        ]);
    }
    follower.wait_for("the source has run RENAME on \"a\"");
    redis.run(&[
        "SELECT 1",
        "APPEND b x",
        "RENAME b later",
        "SWAPDB 1 4",
        "SELECT 0",
        "SET last 1",
    ]);
    until("it is applied", || ask(&mut ours, "GET last") == bulk("1"));
    drop(follower);

    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    assert!(!follower.said().contains("new copy"));
    follower.signal(Signal::TERM);
    follower.ends(0, "copied 6 that differed");
    assert_eq!(described(&mut ours), described(&mut redis.client()));
}

#[test]
#[ignore = "needs Redis 8"]
fn what_a_geo_search_chooses_among_equals_is_compared_at_the_cutover() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    // These are the source's results.
    redis.run(&["GEOADD geo 1 1 a 1 1 b", "ZADD nearest 1 b", "ZADD distances 1 b"]);
    replicate(
        &redis,
        &[
            "GEOSEARCHSTORE nearest geo FROMLONLAT 1 1 BYRADIUS 9 km ASC COUNT 1",
            "GEORADIUS geo 1 1 9 km storedist distances",
        ],
    );
    redis.run(&["ZUNIONSTORE union 1 nearest", "SORT distances ALPHA STORE sorted"]);
    follower.wait_for("the source has stored a geo search");
    follower.signal(Signal::TERM);
    follower.ends(0, "copied 4 that differed");
    assert_eq!(described(&mut ours), described(&mut redis.client()));
}

#[test]
#[ignore = "needs Redis 8"]
fn additions_to_a_full_filter_need_no_comparison() {
    let (cluster, redis) = (crate::documents::node(), master(&[]));
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    replicate(
        &redis,
        &["BF.RESERVE f 0.01 2 NONSCALING", "BF.MADD f a b c", "BF.ADD f d"],
    );
    follower.cut_over();
    assert_eq!(ask(&mut cluster.client(0), "BF.CARD f"), Reply::Int(2));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_path_that_the_cluster_refuses_is_compared_at_the_cutover() {
    let (cluster, redis) = (crate::documents::node(), master(&[]));
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    replicate(&redis, &["JSON.SET doc $ [[1]]", "JSON.DEL doc $[?length(@)==1]"]);
    follower.signal(Signal::TERM);
    follower.ends(1, "keys that the source lacks (1, such as \"doc\")");
}

#[test]
#[ignore = "needs Valkey"]
fn documents_that_valkey_changes_by_a_path_are_compared_at_the_cutover() {
    let (cluster, valkey) = (crate::documents::node(), valkey());
    let follower = Follower::start(&cluster, &format!("{}/0 --into 5", valkey.url()));
    follower.wait_for("following:");
    let documents = ["whole", "changed", "refused", "deleted"].map(|key| format!("JSON.SET {key} $ [1.5]"));
    replicate(&valkey, &documents.each_ref().map(String::as_str));
    replicate(
        &valkey,
        &[
            "JSON.NUMINCRBY changed $[0] 0.5",
            "JSON.SET refused $.*.a 1",
            "JSON.CLEAR deleted",
            "DEL deleted",
        ],
    );
    follower.wait_for("the source is not Redis 8.8");
    // Without the module, only a value of another type can stand for the source's result. This script is not replicated.
    let script =
        "redis.set_repl(redis.REPL_NONE) redis.call('MSET', 'changed', 'theirs', 'refused', 'theirs')";
    valkey
        .client()
        .command(&[b"EVAL", script.as_bytes(), b"0"])
        .unwrap();
    follower.signal(Signal::TERM);
    follower.ends(0, "compared 2 keys with the source, and copied 2");
    let mut ours = cluster.client(0);
    ask(&mut ours, "SELECT 5");
    assert_eq!(
        ask(&mut ours, "MGET changed refused"),
        Reply::Array(vec![bulk("theirs"); 2])
    );
    assert_eq!(ask(&mut ours, "JSON.GET whole"), bulk("[1.5]"));
    assert_eq!(ask(&mut ours, "DBSIZE"), Reply::Int(3));
}

#[test]
#[ignore = "needs Valkey"]
fn new_filters_of_valkey_bloom_are_created_and_reported_as_inexact() {
    let (cluster, valkey) = (crate::documents::node(), valkey());
    let follower = Follower::start(&cluster, &valkey.url());
    follower.wait_for("following:");
    let options = format!("CAPACITY 2 ERROR 0.001 TIGHTENING 0.5 SEED {}", "s".repeat(32));
    let reserve = format!("BF.INSERT reserved {options} NONSCALING");
    let add = format!("BF.INSERT added {options} EXPANSION 99999 ITEMS SEED");
    replicate(&valkey, &[&reserve, &add, "BF.MADD reserved a b c"]);
    follower.signal(Signal::TERM);
    follower.ends(5, "some items of \"reserved\"");
    let mut ours = cluster.client(0);
    assert_eq!(ask(&mut ours, "BF.CARD reserved"), Reply::Int(3));
    assert_eq!(ask(&mut ours, "BF.EXISTS added SEED"), Reply::Int(1));
}
