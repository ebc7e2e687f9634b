//! Databases 1 to 15, compared with Redis: keys of the same names in each are moved, copied, swapped and flushed.

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_random::Rng;

use super::peer::Ours;
use super::{command, compare, key, line, word};

pub(crate) const TABLE: &[&str] = &[
    "select 1",
    "set {k}0 one",
    "select 2",
    "get {k}0",
    "set {k}0 two px 100000",
    "move {k}0 1",
    "move {k}0 3",
    "get {k}0",
    "exists {k}0",
    "move {k}0 3",
    "move {k}0 2",
    "move {k}0 16",
    "move {k}0 -1",
    "move {k}0 x",
    "rpush l 3 1 2",
    "mset w1 5 w2 4 w3 6",
    "sort l by w* get # get w*",
    "flushdb",
    "select 3",
    "get {k}0",
    "expire {k}0 200 gt",
    "copy {k}0 {k}0",
    "copy {k}0 {k}0 db 3",
    "copy {k}0 {k}0 db 1",
    "copy {k}0 {k}0 replace db 1",
    "copy {k}0 {k}0 db 1 replace",
    "copy {k}0 {k}0 db",
    "copy {k}0 {k}0 db 16",
    "copy {k}0 {k}0 db x",
    "copy {k}9 {k}0 db 4",
    "swapdb 1 3",
    "get {k}0",
    "swapdb 3 3",
    "swapdb x 3",
    "swapdb 1 y",
    "swapdb 1 16",
    "swapdb -1 1",
    "flushdb now",
    "flushdb async",
    "exists {k}0",
    "select 1",
    "get {k}0",
    "flushdb sync",
    "flushdb",
    "exists {k}0",
];

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (one, other) = (key(rng), key(rng));
    let database = (1 + rng.below(4)).to_string();
    let element = rng.below(400).to_string();
    match rng.below(40) {
        0..4 => command(&["select", &database]),
        4 => command(&["flushdb"]),
        5 => command(&["swapdb", &database, &word(rng, &["1", "2", "3", "4"])]),
        6..9 => command(&["move", &one, &database]),
        9 => command(&["copy", &one, &other, "db", &database]),
        10..12 => command(&["copy", &one, &other, "db", &database, "replace"]),
        12 => command(&["pexpire", &one, &word(rng, &["0", "900000000"])]),
        13 => command(&["rename", &one, &other]),
        14 => command(&["del", &one]),
        15 => command(&["set", &one, &element]),
        16..19 => command(&["get", &one]),
        // Enough for collections that are spread over rows.
        19..25 => {
            let members: Vec<String> = (0..40).map(|_| rng.below(400).to_string()).collect();
            let mut words = vec!["sadd", &one];
            words.extend(members.iter().map(String::as_str));
            command(&words)
        }
        25..29 => command(&["rpush", &one, &element, "a", "b", "c", "d", "e", "f"]),
        29 => command(&["lrange", &one, "0", "-1"]),
        30..33 => command(&["scard", &one]),
        33 => command(&["sismember", &one, &element]),
        34..36 => command(&["hset", &one, &element, "v"]),
        36 => command(&["hlen", &one]),
        37 => command(&["incrby", &one, "3"]),
        _ => command(&["exists", &one, &other]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn databases() {
    // The table ends in database 1.
    compare(11, TABLE, generate);
}

/// Whatever was done before, a flushed database leaves only the row that says where it is stored.
#[test]
fn what_is_gone_is_removed() {
    let mut ours = Ours::default();
    let mut rng = Rng::new(12);
    ours.run(&line("select 1"), Resp::Two);
    for turn in 0..20_000 {
        ours.run(&generate(&mut rng), Resp::Two);
        if turn % 50 == 0 {
            ours.sweep_databases();
        }
    }
    for database in 1..=4 {
        ours.run(&line(&format!("select {database}")), Resp::Two);
        ours.run(&line("flushdb"), Resp::Two);
    }
    while ours.sweep_databases() {}
    assert_eq!(ours.kinds(), b"Bn", "the table, and the count of generations");
}
