//! HyperLogLog commands, compared with Redis.
//!
//! PFCOUNT of one key caches its estimate in the value in Redis, but not here. So the stored strings are not compared
//! after it.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    "pfadd h",
    "pfadd h",
    "get h",
    "pfcount h h",
    "pfadd h a b c",
    "pfadd h a b c",
    "pfadd h ",
    "get h",
    "pfadd empty",
    "pfcount empty empty",
    "pfcount nothing",
    "pfcount nothing nothing",
    "pfcount nothing h",
    "pfcount",
    "pfmerge",
    "pfmerge merged",
    "get merged",
    "pfmerge merged h nothing",
    "get merged",
    "pfcount merged merged",
    "set kept  ex 100",
    "pfadd kept a",
    "del kept",
    "pfadd kept a",
    "expire kept 100",
    "pfadd kept b",
    "expire kept 100 nx",
    "pfmerge kept h",
    "expire kept 100 nx",
    // Other values.
    "rpush l a",
    "pfadd l a",
    "pfcount l",
    "pfcount h l",
    "pfmerge l h",
    "pfmerge new l",
    "exists new",
    "set s text",
    "pfadd s",
    "pfcount s",
    "pfcount h s",
    "pfmerge s h",
    "pfmerge h s",
    "set s HYLL",
    "pfadd s a",
    "set s 1234567890123456789",
    "pfadd s a",
    "pfadd magic a",
    "setrange magic 0 h",
    "pfadd magic a",
    "pfcount magic",
    "pfadd form a",
    "setrange form 4 \u{2}",
    "pfadd form a",
    "setrange form 4 \0",
    "pfadd form a",
    "pfcount form",
    // Damaged registers.
    "pfadd long a b c",
    "append long hello",
    "pfcount long",
    "pfcount long long",
    "pfmerge merged long",
    "pfmerge long merged",
    "set short HYLL\u{1}\0\0\0\0\0\0\0\0\0\0\0",
    "pfadd short a",
    "pfcount short",
    "pfcount short short",
    "pfmerge short h",
    // An estimate that somebody has stored counts.
    "pfadd told a",
    "setrange told 8 \u{7}\0\0\0\0\0\0\0",
    "pfcount told",
    "pfcount told told",
    "pfadd told a",
    "pfcount told",
    "pfadd told b",
    "pfcount told",
];

/// Different elements: up to some thousand, so that some estimates are dense.
fn add(rng: &mut Rng, key: &str) -> Vec<Bytes> {
    let mut words = vec!["pfadd".to_owned(), key.to_owned()];
    let (count, elements) = *rng.pick(&[(0, 1), (1, 50), (3, 1000), (40, 100_000), (300, 100_000)]);
    words.extend((0..count).map(|_| {
        let element = rng.below(elements);
        // Elements of all lengths around the words that are hashed.
        format!("{element:0width$}", width = element as usize % 19)
    }));
    command(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, other) = (key(rng), key(rng));
    match rng.below(20) {
        0..=10 => add(rng, &key),
        11 => command(&["pfmerge", &key, &other]),
        12 => command(&["pfmerge", &key, &other, &super::key(rng), "nothing"]),
        13..=14 => command(&["pfcount", &key, &other]),
        15 => match rng.below(12) {
            0 => command(&["set", &key, &word(rng, &["", "HYLL", "text"])]),
            1 => command(&["rpush", &key, "a"]),
            2..=5 => command(&["del", &key]),
            _ => command(&["strlen", &key]),
        },
        _ => command(&["get", &key]),
    }
}

/// The same, with PFCOUNT of one key.
fn generate_counts(rng: &mut Rng) -> Vec<Bytes> {
    let args = generate(rng);
    if args[0] == "get" {
        let name = if rng.below(3) == 0 { "strlen" } else { "pfcount" };
        vec![Bytes::from_static(name.as_bytes()), args[1].clone()]
    } else {
        args
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn estimates_are_stored_as_by_redis() {
    compare(22, CASES, generate);
}

#[test]
#[ignore = "needs Redis 8"]
fn estimates_are_those_of_redis() {
    compare(23, &[], generate_counts);
}

#[test]
fn no_string_ends_the_process() {
    let mut rng = Rng::new(24);
    let mut ours = super::peer::Ours::default();
    for _ in 0..3000 {
        let mut value = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80".to_vec();
        // A valid value in part, so that commands come to the damage.
        let starts = [&b""[..], b"\x7f\xff", b"\x5f\xff", b"\x7f\x00"];
        let start = rng.pick(&starts);
        value.extend_from_slice(start);
        value.extend((0..rng.below(400)).map(|_| rng.below(256) as u8));
        if rng.below(4) == 0 {
            value[4] = 0;
            value.resize(12_304, rng.below(256) as u8);
        }
        let mut run = |words: &[&str]| ours.run(&command(words), quorate_proto::Resp::Two);
        run(&["pfadd", "valid", "a"]);
        ours.run(
            &[Bytes::from_static(b"set"), Bytes::from_static(b"k"), value.into()],
            quorate_proto::Resp::Two,
        );
        for words in [
            &["pfcount", "k"][..],
            &["pfcount", "k", "valid"],
            &["pfadd", "k", "a", "b", "c", "d"],
            &["pfmerge", "valid", "k"],
            &["pfmerge", "k", "valid"],
            &["pfcount", "k"],
        ] {
            let reply = ours.run(&command(words), quorate_proto::Resp::Two);
            let is_known = matches!(reply[0], b':' | b'+') || reply.starts_with(b"-INVALIDOBJ ");
            assert!(is_known, "{words:?}: {}", reply.escape_ascii());
        }
    }
}
