//! String commands, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    "set s value",
    "set s",
    "set s v nx",
    "set s v nx xx",
    "set s v get",
    "set s v nx get",
    "set s v ex 0",
    "set s v ex x",
    "set s v ex 100 px 100",
    "set s v ex",
    "set s v keepttl",
    "set s v exat 99999999999",
    "set s v px 9223372036854775807",
    "set s v ex 9223372036854775807",
    "setex s 0 v",
    "setex s 100 v",
    "psetex s -1 v",
    "setnx s v",
    "setnx new v",
    "getset s 10",
    "getset none 10",
    "getdel none",
    "getex s",
    "getex s ex 0",
    "getex none ex 0",
    "getex s persist",
    "getex s persist ex 10",
    "getex s keepttl",
    "append s 5",
    "incr s",
    "decrby s -9223372036854775808",
    "decrby s x",
    "incrby s 9223372036854775807",
    "incrbyfloat s 1.5",
    "incrbyfloat s x",
    "set text abc",
    "incrbyfloat text x",
    "incr text",
    "setrange text 1 XYZ",
    "setrange text -1 X",
    "setrange text x X",
    "setrange none 3 a",
    "setrange text 5 ",
    "getrange text 0 -1",
    "getrange text x 1",
    "substr text 1 2",
    "strlen text",
    "strlen nothing",
    "mset a 1 b 2",
    "mset a 1 b",
    "msetnx a 1 c 2",
    "msetnx x1 1 x1 2",
    "mget a b nothing",
    "rpush l a",
    "get l",
    "set l v get",
    "getset l v",
    "getex l",
    "getdel l",
    "append l a",
    "incr l",
    "incrbyfloat l 1",
    "setrange l 0 a",
    "mget l a",
    "strlen l",
    "set l v",
    "type l",
];

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, number) = (key(rng), word(rng, &["1", "-7", "1000", "0.5", "text", ""]));
    match rng.below(26) {
        0..=2 => command(&["set", &key, &number]),
        3 => command(&["set", &key, &number, &word(rng, &["nx", "xx"]), "get"]),
        4 => command(&["setnx", &key, &number]),
        5 => command(&["getset", &key, &number]),
        6 => command(&["getdel", &key]),
        7 => command(&["append", &key, &number]),
        8..=9 => command(&["incrby", &key, &word(rng, &["1", "-5", "900000"])]),
        10 => command(&["incrbyfloat", &key, &word(rng, &["0.25", "-1", "100"])]),
        11 => command(&["setrange", &key, &rng.below(12).to_string(), &number]),
        12 => command(&[
            "getrange",
            &key,
            &word(rng, &["0", "-3", "2"]),
            &word(rng, &["-1", "3", "9"]),
        ]),
        13 => command(&["strlen", &key]),
        14 => command(&["mset", &key, &number, &super::key(rng), "other"]),
        15 => command(&["msetnx", &key, &number, &super::key(rng), "other"]),
        16 => command(&["mget", &key, &super::key(rng)]),
        17 => command(&["del", &key, &super::key(rng)]),
        18 => command(&["rpush", &key, "a"]),
        19 => command(&["sadd", &key, "a"]),
        20 => command(&["hset", &key, "a", "1"]),
        _ => command(&["get", &key]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn strings_are_those_of_redis() {
    compare(5, CASES, generate);
}
