//! Bitmap commands, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    // One bit.
    "setbit b 7 1",
    "setbit b 7 1",
    "setbit b 7 0",
    "setbit b 100 0",
    "strlen b",
    "setbit b -1 1",
    "setbit b x 1",
    "setbit b 4294967296 1",
    "setbit b 1 2",
    "setbit b 1 -1",
    "setbit b 1 x",
    "setbit b x x",
    "setbit b 1",
    "setbit new 0 0",
    "get new",
    "getbit b 7",
    "getbit b 4294967295",
    "getbit b 4294967296",
    "getbit b -1",
    "getbit b #1",
    "getbit nothing 9223372036854775807",
    "getbit nothing 1",
    "set kept 1 ex 100",
    "setbit kept 20 1",
    "expire kept 100 nx",
    "bitfield kept set u8 0 1",
    "expire kept 100 nx",
    // Wrong types.
    "rpush l a",
    "setbit l 1 1",
    "setbit l x 1",
    "setbit l 1 5",
    "getbit l 1",
    "bitcount l",
    "bitcount l x x",
    "bitpos l 1",
    "bitpos l 2",
    "bitfield l",
    "bitfield l get u8 0",
    "bitfield l set u8 0 1",
    "bitfield_ro l get u8 0",
    "bitfield_ro l set u8 0 1",
    "bitop and new b l",
    "bitop not l new",
    "type l",
    // Counts.
    "set s foobar",
    "bitcount s",
    "bitcount s 0 0",
    "bitcount s 1 1 byte",
    "bitcount s 5 30 BIT",
    "bitcount s 5 30 word",
    "bitcount s -1 -5 word",
    "bitcount s 5 30 bit more",
    "bitcount s x 1",
    "bitcount s 1 x",
    "bitcount s -5 -1",
    "bitcount s -5000 -4000",
    "bitcount s -4000 -5000",
    "bitcount s -4000 -5000 bit",
    "bitcount s 3 -5000",
    "bitcount s 0 -5000 bit",
    "bitcount s 9223372036854775807 9223372036854775807",
    "bitcount s -9223372036854775808 9223372036854775807 bit",
    "bitcount nothing",
    "bitcount nothing x",
    "bitcount nothing 1 2 word more",
    "set empty ",
    "bitcount empty",
    "bitcount empty 0 -1",
    "bitcount empty 0 0 bit",
    // Positions.
    "bitpos s 1",
    "bitpos s 0",
    "bitpos s 2",
    "bitpos s x",
    "bitpos s 1 x",
    "bitpos s 1 0 x",
    "bitpos s 1 x 0 word",
    "bitpos s 1 0 x word",
    "bitpos s 1 0 0 word",
    "bitpos s 1 0 0 bit more",
    "bitpos s 1 10 12 bit",
    "bitpos s 1 -1",
    "bitpos s 1 6",
    "bitpos s 0 6",
    "bitpos s 0 2 1",
    "bitpos nothing 0",
    "bitpos nothing 1",
    "bitpos nothing 0 x",
    "bitpos nothing 0 5 6",
    "bitpos empty 0",
    "bitpos empty 1",
    "bitpos empty 0 0",
    "bitpos empty 0 0 -1",
    "bitpos empty 0 0 0 bit",
    "bitfield ones set i16 0 -1",
    "bitpos ones 0",
    "bitpos ones 0 1",
    "bitpos ones 0 1 1",
    "bitpos ones 0 0 -1",
    "bitpos ones 0 2",
    "bitpos ones 0 3 15 bit",
    "bitpos ones 1 3 15 bit",
    // Combinations.
    "bitop nand t s",
    "bitop not t s b",
    "bitop not t",
    "bitop not t s",
    "get t",
    "bitop and t s ones",
    "get t",
    "bitop or t ones s nothing",
    "get t",
    "bitop xor t s s",
    "get t",
    "bitop xor t nothing",
    "exists t",
    "bitop not l empty",
    "exists l",
    "set kept 1 ex 100",
    "bitop or kept s",
    "expire kept 100 xx",
    "bitop or s s s",
    // Fields.
    "bitfield f",
    "bitfield f get",
    "bitfield f get u8",
    "bitfield f get u8 0 more",
    "bitfield f set u8 0",
    "bitfield f incrby u8 0",
    "bitfield f overflow",
    "bitfield f overflow never",
    "bitfield f overflow never get x x",
    "bitfield f overflow sat",
    "exists f",
    "bitfield f get u64 0",
    "bitfield f get i65 0",
    "bitfield f get u0 0",
    "bitfield f get i0 0",
    "bitfield f get I8 0",
    "bitfield f get i 0",
    "bitfield f get  0",
    "bitfield f get i-1 0",
    "bitfield f get i08 0",
    "bitfield f get u8 -1",
    "bitfield f get u8 #-1",
    "bitfield f get u8 #",
    "bitfield f get u8 ##1",
    "bitfield f get u8 4294967295",
    "bitfield f get u8 4294967296",
    "bitfield f get u8 #536870911",
    "bitfield f get u8 #536870912",
    "bitfield f set u8 x x",
    "bitfield f set u8 0 x",
    "bitfield f set u8 0 9223372036854775808",
    "bitfield f get u8 0 set x 0 0",
    "bitfield_ro f set x 0 0",
    "bitfield_ro f set u8 0 0",
    "bitfield_ro f overflow fail get u8 0",
    "bitfield_ro f",
    "exists f",
    "bitfield f set u8 #2 200 get u8 16 get i8 #2 get u63 1",
    "strlen f",
    "bitfield f incrby u8 #2 100",
    "bitfield f overflow sat incrby u8 #2 1000 incrby u8 #2 -5000",
    "bitfield f overflow fail incrby u8 #2 -1 overflow wrap incrby u8 #2 -1",
    "bitfield f overflow fail incrby i8 #9 128",
    "strlen f",
    "bitfield f set u8 0 -1 overflow sat set u8 8 -1 overflow fail set u8 8 -1 set i8 8 -128 set i8 8 -129",
    "get f",
    "bitfield f set i64 3 9223372036854775807 incrby i64 3 1",
    "bitfield f overflow sat incrby i64 3 -1 incrby i64 3 9223372036854775807",
    "bitfield f overflow fail set i64 3 9223372036854775807 incrby i64 3 1 incrby i64 3 -1",
    "bitfield f overflow sat set i64 3 -9223372036854775808 incrby i64 3 -1",
    "bitfield f set u63 5 9223372036854775807 incrby u63 5 1 overflow sat incrby u63 5 -9223372036854775808",
    "bitfield f set i1 0 1 incrby i1 0 1 incrby i1 0 1 set u1 0 3",
    "get f",
];

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let key = key(rng);
    let other = super::key(rng);
    let place = word(rng, &["0", "1", "-1", "-2", "3", "9", "-30", "17", "40"]);
    let end = word(rng, &["-1", "0", "2", "-3", "5", "12", "30", "-20", "100"]);
    let bit = word(rng, &["0", "1"]);
    match rng.below(26) {
        0..=3 => command(&["setbit", &key, &rng.below(70).to_string(), &bit]),
        4 => command(&["getbit", &key, &rng.below(70).to_string()]),
        5 => command(&["bitcount", &key]),
        6..=7 => command(&["bitcount", &key, &place, &end, &word(rng, &["bit", "byte"])]),
        8 => command(&["bitpos", &key, &bit]),
        9 => command(&["bitpos", &key, &bit, &place]),
        10..=12 => command(&["bitpos", &key, &bit, &place, &end, &word(rng, &["bit", "byte"])]),
        13..=14 => {
            let operation = word(rng, &["and", "or", "xor", "not"]);
            command(&["bitop", &operation, &key, &other])
        }
        15..=16 => {
            let operation = word(rng, &["and", "or", "xor"]);
            command(&[
                "bitop",
                &operation,
                &key,
                &other,
                &super::key(rng),
                &super::key(rng),
            ])
        }
        17..=22 => fields(rng, &key),
        23 => command(&["set", &key, &word(rng, &["", "a", "12345", "some longer text"])]),
        24 => match rng.below(8) {
            0 => command(&["rpush", &key, "a"]),
            1 => command(&["sadd", &key, "a"]),
            _ => command(&["del", &key, &other]),
        },
        _ => command(&["get", &key]),
    }
}

/// A BITFIELD with some steps.
fn fields(rng: &mut Rng, key: &str) -> Vec<Bytes> {
    let mut words = vec!["bitfield".to_owned(), key.to_owned()];
    for _ in 0..1 + rng.below(4) {
        if rng.below(3) == 0 {
            words.extend(["overflow".to_owned(), word(rng, &["wrap", "sat", "fail"])]);
        }
        let step = word(rng, &["get", "set", "incrby"]);
        let width = if rng.below(2) == 0 {
            format!("i{}", 1 + rng.below(64))
        } else {
            format!("u{}", 1 + rng.below(63))
        };
        let at = if rng.below(3) == 0 {
            format!("#{}", rng.below(3))
        } else {
            rng.below(90).to_string()
        };
        words.extend([step.clone(), width, at]);
        if step != "get" {
            words.push(number(rng).to_string());
        }
    }
    command(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

/// A number of any length, but none of those that Redis gets wrong.
fn number(rng: &mut Rng) -> i64 {
    rng.next_u64().cast_signed() >> (1 + rng.below(63))
}

#[test]
#[ignore = "needs Redis 8"]
fn bits_are_those_of_redis() {
    compare(21, CASES, generate);
}

#[test]
fn what_redis_gets_wrong_is_right() {
    let mut ours = super::peer::Ours::default();
    let mut run = |text: &str| ours.run(&super::line(text), quorate_proto::Resp::Two);
    // Redis takes the smallest numbers for large ones, because its difference overflows.
    run("bitfield f overflow sat set i8 0 -9223372036854775808");
    assert_eq!(run("bitfield_ro f get i8 0"), b"*1\r\n:-128\r\n");
    // Its product overflows too, and it takes this offset for the first bit.
    let refused = b"-ERR bit offset is not an integer or out of range\r\n";
    assert_eq!(run("bitfield f get u8 #2305843009213693952"), refused);
}

#[test]
fn no_bit_makes_a_string_too_long() {
    let mut ours = super::peer::Ours::default();
    let mut run = |text: &str| ours.run(&super::line(text), quorate_proto::Resp::Two);
    let too_long = b"-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
    let last = (64 << 23) - 1;
    assert_eq!(run(&format!("setbit k {} 1", last + 1)), too_long);
    assert_eq!(run(&format!("bitfield k set u2 {last} 1")), too_long);
    assert_eq!(run("exists k"), b":0\r\n");
    assert_eq!(run(&format!("setbit k {last} 1")), b":0\r\n");
    assert_eq!(run(&format!("bitfield k incrby u1 {last} 1")), b"*1\r\n:0\r\n");
    assert_eq!(run("strlen k"), b":67108864\r\n");
}
