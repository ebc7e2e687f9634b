//! Hash commands, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    "hset h a 1 b 2 a 3",
    "hset h a",
    "hset h a 1 b",
    "hmset h c 4",
    "hmset h c",
    "hincrby h a 5",
    "hincrby h a x",
    "hset h s text",
    "hincrby h s 1",
    "hincrbyfloat h s 1",
    "hincrbyfloat h a 0.5",
    "hincrbyfloat h a nan",
    "hincrbyfloat h a inf",
    "hset h max 9223372036854775807",
    "hincrby h max 1",
    "hrandfield h 0",
    "hrandfield h 100",
    "hrandfield h 100 withvalues",
    "hrandfield h 1 nonsense",
    "hrandfield h x",
    "hrandfield h -9223372036854775808",
    "hrandfield h 9223372036854775807 withvalues",
    "hrandfield none",
    "hrandfield none 3",
    "hscan h 0",
    "hscan h x",
    "hscan h -1",
    "hscan h -0",
    "hscan h \t0",
    "hscan h 0 match a* count 2",
    "hscan h 0 count 0",
    "hscan h 0 count x",
    "hscan h 0 match",
    "hscan none 0",
    "hget none a",
    "hmget none a b",
    "hgetall none",
    "hstrlen h s",
    "hdel h a b c s max none",
    "hlen h",
    "hexists h a",
];

fn field(rng: &mut Rng) -> String {
    format!("f{}", rng.range_log(1, 400))
}

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, name) = (key(rng), field(rng));
    let number = word(rng, &["1", "-7", "100", "0", "x"]);
    match rng.below(24) {
        0..=3 => command(&["hset", &key, &name, &number]),
        4 => {
            let mut words = vec!["hset".to_owned(), key];
            for _ in 0..rng.range_log(1, 200) {
                words.extend([field(rng), rng.below(1000).to_string()]);
            }
            command(&words.iter().map(String::as_str).collect::<Vec<_>>())
        }
        5 => command(&["hset", &key, &name, &"long".repeat(rng.below(2000) as usize)]),
        6 => command(&["hsetnx", &key, &name, &number]),
        7..=9 => command(&["hdel", &key, &name, &field(rng), &field(rng)]),
        10 => command(&["hincrby", &key, &name, &number]),
        11 => command(&["hincrbyfloat", &key, &name, "0.25"]),
        12..=13 => command(&["hget", &key, &name]),
        14 => command(&["hmget", &key, &name, &field(rng)]),
        15 => command(&["hgetall", &key]),
        16 => command(&["hkeys", &key]),
        17 => command(&["hvals", &key]),
        18 => command(&["hlen", &key]),
        19 => command(&["hexists", &key, &name]),
        20 => command(&["hstrlen", &key, &name]),
        21 => command(&["hrandfield", &key, &rng.range(0, 20).to_string(), "withvalues"]),
        22 => command(&["hscan", &key, "0", "count", "1000"]),
        _ => command(&["hset", &key, &"name".repeat(300), &number]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn hashes_are_those_of_redis() {
    compare(1, CASES, generate);
}
