//! Commands on keys of any type, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    "set s 12",
    "set t text",
    "set u 12345678901234567890123",
    "set long 0123456789012345678901234567890123456789012345678901234567890",
    "rpush l a b",
    "sadd n 1 2",
    "sadd w a b",
    "hset h f v",
    "zadd z 1 a",
    "object encoding s",
    "object encoding t",
    "object encoding u",
    "object encoding long",
    "object encoding l",
    "object encoding n",
    "object encoding w",
    "object encoding h",
    "object encoding z",
    "object encoding none",
    "object refcount t",
    "object nonsense t",
    "type s",
    "type l",
    "type z",
    "type none",
    "exists s t none s",
    "touch s none",
    "del none s",
    "unlink t",
    "rename none a",
    "rename l l",
    "rename l m",
    "renamenx m h",
    "renamenx m m2",
    "renamenx none a",
    "renamenx h h",
    "copy h g",
    "copy h g replace",
    "copy h h",
    "copy h n",
    "copy none n",
    "copy h g nonsense",
    "ttl h",
    "ttl none",
    "expire h x",
    "expire h 100 nonsense",
    "expire h 100 nx xx",
    "expire h 100 gt lt",
    "expire h 100 gt",
    "expire h 100 xx",
    "expire h 100",
    "expire h 50 gt",
    "expire h 50 lt",
    "ttl h",
    "pexpireat h 99999999999999",
    "pexpiretime h",
    "expiretime h",
    "expire h 9223372036854775807",
    "pexpire h 9223372036854775807",
    "rename h h2",
    "pexpiretime h2",
    "copy h2 h3",
    "pexpiretime h3",
    "persist h2",
    "persist h2",
    "expire h3 -1",
    "exists h3",
    "expireat h2 1",
    "exists h2",
];

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, other) = (key(rng), key(rng));
    match rng.below(24) {
        0..=1 => command(&["set", &key, "1"]),
        2..=3 => command(&["rpush", &key, "a", "b"]),
        4..=5 => command(&["sadd", &key, &rng.below(300).to_string()]),
        6..=7 => {
            let mut words = vec!["sadd".to_owned(), key];
            words.extend((0..rng.range_log(1, 250)).map(|member| member.to_string()));
            command(&words.iter().map(String::as_str).collect::<Vec<_>>())
        }
        8..=9 => command(&["zadd", &key, "1", &rng.below(300).to_string()]),
        10 => command(&["hset", &key, &rng.below(300).to_string(), "v"]),
        11 => command(&["del", &key]),
        12..=13 => command(&["rename", &key, &other]),
        14 => command(&["renamenx", &key, &other]),
        15..=16 if key != other => command(&["copy", &key, &other, "replace"]),
        17 => command(&[
            "pexpireat",
            &key,
            "99999999999999",
            &word(rng, &["nx", "xx", "lt"]),
        ]),
        18 => command(&["pexpiretime", &key]),
        19 => command(&["persist", &key]),
        20 => command(&["type", &key]),
        21 => command(&["exists", &key, &other]),
        22 => command(&["scard", &key]),
        _ => command(&["smembers", &key]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn keys_are_those_of_redis() {
    compare(6, CASES, generate);
}
