//! Set commands, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    "sadd s a b c a",
    "sadd t b c d",
    "sadd",
    "spop s x",
    "spop s -1",
    "spop s 1 2",
    "spop none",
    "spop none 3",
    "spop s 0",
    "srandmember s 0",
    "srandmember s 10",
    "srandmember s x",
    "srandmember s 1 2",
    "srandmember none",
    "srandmember none 2",
    "srandmember none -2",
    "smove none s a",
    "smove s s a",
    "smove s s none",
    "smove s t none",
    "smove s t a",
    "sinter s t",
    "sinter s none",
    "sunion s t none",
    "sdiff t s",
    "sdiff none t",
    "sintercard 0 s",
    "sintercard x s",
    "sintercard 3 s t",
    "sintercard 2 s t",
    "sintercard 2 s t limit 1",
    "sintercard 2 s t limit -1",
    "sintercard 2 s t limit",
    "sintercard 2 s t nonsense 1",
    "sinterstore s none t",
    "scard s",
    "sunionstore t t",
    "smismember t a b x",
    "sismember none a",
    "smembers none",
    "sscan t 0 match b",
    "spop t 100",
    "scard t",
];

fn member(rng: &mut Rng) -> String {
    rng.range_log(1, 400).to_string()
}

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, other, one) = (key(rng), key(rng), member(rng));
    match rng.below(24) {
        0..=3 => command(&["sadd", &key, &one, &member(rng)]),
        4 => {
            let mut words = vec!["sadd".to_owned(), key];
            words.extend((0..rng.range_log(1, 250)).map(|_| member(rng)));
            command(&words.iter().map(String::as_str).collect::<Vec<_>>())
        }
        5..=7 => command(&["srem", &key, &one, &member(rng), &member(rng)]),
        8 => command(&["smove", &key, &other, &one]),
        9 => command(&["sismember", &key, &one]),
        10 => command(&["smismember", &key, &one, &member(rng)]),
        11 => command(&["scard", &key]),
        12 => command(&["smembers", &key]),
        13 => command(&["srandmember", &key, &word(rng, &["3", "-5", "500"])]),
        14 => command(&["sinter", &key, &other]),
        15 => command(&["sunion", &key, &other]),
        16 => command(&["sdiff", &key, &other]),
        17 => command(&["sinterstore", &super::key(rng), &key, &other]),
        18 => command(&["sunionstore", &super::key(rng), &key, &other]),
        19 => command(&["sdiffstore", &super::key(rng), &key, &other]),
        20 => command(&[
            "sintercard",
            "2",
            &key,
            &other,
            "limit",
            &word(rng, &["0", "1", "9"]),
        ]),
        21 => command(&["sscan", &key, "0", "count", "1000"]),
        22 if rng.one_in(9) => command(&["spop", &key, "1000"]),
        _ => command(&["sadd", &key, &"name".repeat(300)]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn sets_are_those_of_redis() {
    compare(3, CASES, generate);
}
