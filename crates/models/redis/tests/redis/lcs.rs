//! LCS (longest common subsequence), compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

const CASES: &[&str] = &[
    "mset a ohmytext b mynewtext empty ",
    "lcs a b",
    "lcs a b len",
    "lcs a b idx",
    "lcs a b IDX MINMATCHLEN 4",
    "lcs a b idx minmatchlen 4 withmatchlen",
    "lcs a b idx minmatchlen -4 withmatchlen",
    "lcs a b idx minmatchlen 9223372036854775807",
    "lcs a b idx minmatchlen 2 minmatchlen 1",
    "lcs a b idx minmatchlen x",
    "lcs a b idx minmatchlen",
    "lcs a b minmatchlen 4 withmatchlen",
    "lcs a b len withmatchlen",
    "lcs a b len idx",
    "lcs a b len idx more",
    "lcs a b more",
    "lcs a",
    "lcs a a idx withmatchlen",
    "lcs a nothing",
    "lcs a nothing idx",
    "lcs empty a len",
    "lcs nothing nothing",
    "rpush l a",
    "lcs l a",
    "lcs a l more",
    "lcs l l len idx",
    "setrange long 11584 x",
    "lcs long long",
    "lcs long long len",
];

fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, other) = (key(rng), key(rng));
    let mut words = vec!["lcs", &key, &other];
    match rng.below(12) {
        0..=3 => {
            let letters = 1 + rng.below(6) as u8;
            let text: String = (0..rng.below(150))
                .map(|_| char::from(b'a' + rng.below(letters.into()) as u8))
                .collect();
            return command(&["set", &key, &text]);
        }
        4 => return command(&["append", &key, &word(rng, &["abc", "aaaa", "b"])]),
        5 => words.push("len"),
        6..=7 => {}
        8 => words.push("idx"),
        _ => {
            words.extend(["idx", "minmatchlen", *rng.pick(&["0", "2", "3", "5"])]);
            words.push("withmatchlen");
        }
    }
    command(&words)
}

#[test]
#[ignore = "needs Redis 8"]
fn common_bytes_are_those_of_redis() {
    compare(25, CASES, generate);
}

/// Redis would need 512 MiB for the first one.
#[test]
fn the_longest_strings_are_compared() {
    let mut ours = super::peer::Ours::default();
    let mut run = |text: &str| ours.run(&super::line(text), quorate_proto::Resp::Two);
    run("setrange square 11583 x");
    assert_eq!(run("lcs square square len"), b":11584\r\n");
    assert_eq!(run("lcs square square").len(), 11_584 + 10);
    run("setrange long 8388607 x");
    run("set x x");
    for command in ["lcs long x", "lcs x long"] {
        assert_eq!(run(command), b"$1\r\nx\r\n");
    }
    run("append long x");
    for command in ["lcs long x", "lcs x long len", "lcs long nothing"] {
        assert_eq!(run(command), b"-ERR String too long for LCS\r\n");
    }
}
