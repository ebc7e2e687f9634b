//! Blocking commands, compared with Redis inside a transaction, where they do not block.

use bytes::Bytes;
use quorate_model_redis::commands::{correct, timeout_ms};
use quorate_random::Rng;

use super::{command, compare, key, line, word};

pub(crate) const CASES: &[&str] = &[
    "blpop none 0",
    "brpop none other 0.5",
    "blmove none l left right 1",
    "brpoplpush none l 1",
    "blmpop 0 2 none other left",
    "bzpopmin none 0",
    "bzpopmax none other 0",
    "bzmpop 0 1 none max",
    "rpush l a b c d e f g h",
    "zadd z 1 a 2.5 b 3 c 4 d 5 e",
    "set s text",
    "blpop l x",
    "blpop l ",
    "blpop l nan",
    "blpop l -1",
    "blpop l -inf",
    "blpop l -0.0011",
    "blpop none -0.0001",
    "blpop none 1e9",
    "blpop s x",
    "blpop none s l 0",
    "BLPOP none l s 0",
    "BRPOP l 0",
    "blmove l m up right x",
    "blmove l m left down x",
    "blmove l m left right x",
    "blmove s m left right -1",
    "blmove l s left right 0",
    "blmove none s left right 0",
    "blmove l l left right 0",
    "blmove l m right left 0",
    "brpoplpush l m x",
    "brpoplpush l m 0",
    "blmpop x 0 l left",
    "blmpop x x l left",
    "blmpop x 2 l left",
    "blmpop x 1 l middle",
    "blmpop x 1 l left count 0",
    "blmpop x 1 l left count",
    "blmpop x 1 l left",
    "blmpop -1 1 s left",
    "blmpop 0 2 s l left",
    "blmpop 0 2 none l right count 9",
    "bzpopmin z x",
    "bzpopmin s -1",
    "bzpopmin s z 0",
    "BZPOPMIN none z s 0",
    "BZPOPMAX z 0",
    "bzmpop x 0 z min",
    "bzmpop x 1 z left",
    "bzmpop x 1 z min count 0",
    "bzmpop x 1 z min",
    "bzmpop 0 2 s z min",
    "bzmpop 0 2 none z min",
    "bzmpop 0 1 z max count 9",
    "exists l z",
];

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (one, other, number) = (key(rng), key(rng), rng.below(9).to_string());
    let timeout = word(rng, &["0", "0", "1", "0.25", "30", "-1", "soon"]);
    let end = |rng: &mut Rng| word(rng, &["left", "right"]);
    let count = word(rng, &["1", "2", "50"]);
    match rng.below(12) {
        0..2 => command(&["rpush", &one, &number, "e"]),
        2..4 => command(&["zadd", &one, &number, &number, "4.5", "m"]),
        4..6 => command(&[&word(rng, &["blpop", "brpop"]), &one, &other, &timeout]),
        6 => command(&["blmove", &one, &other, &end(rng), &end(rng), &timeout]),
        7 => command(&["brpoplpush", &one, &other, &timeout]),
        8 => command(&["blmpop", &timeout, "2", &one, &other, &end(rng), "count", &count]),
        9..11 => command(&[&word(rng, &["bzpopmin", "bzpopmax"]), &one, &other, &timeout]),
        _ => command(&[
            "bzmpop",
            &timeout,
            "2",
            &one,
            &other,
            &word(rng, &["min", "max"]),
            "count",
            &count,
        ]),
    }
}

/// Whether Redis would wait in a command, unless it is in a transaction.
pub(crate) fn may_block(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    [b"bl", b"br", b"bz"].iter().any(|start| name.starts_with(*start))
}

#[test]
#[ignore = "needs Redis 8"]
fn blocking_commands_are_those_of_redis_in_a_transaction() {
    compare(31, CASES, generate);
}

#[test]
fn timeouts_are_read_from_commands_that_can_wait() {
    for (text, wanted) in [
        ("BLPOP a b 0", Some(0)),
        ("blpop a -0.0009", Some(0)),
        ("brpop a 2.007", Some(2007)),
        ("brpop a 0.0000001", Some(1)),
        ("bzpopmin a 0.0012", Some(2)),
        ("bzpopmax a 1e3", Some(1_000_000)),
        ("blmove a b left right 1.5", Some(1500)),
        ("brpoplpush a b 2", Some(2000)),
        ("blmpop 3 1 a left count 7", Some(3000)),
        ("bzmpop 4 1 a min count 7", Some(4000)),
        ("blpop 1", None),
        ("blpop a -1", None),
        ("blpop a inf", None),
        ("blpop a 1e17", None),
        ("brpoplpush a b c 1", None),
        ("blmove a b left up 1", None),
        ("blmpop 1 2 a left", None),
        ("bzmpop 1 1 a left", None),
        ("lpop a 1", None),
    ] {
        let mut words = line(text);
        assert_eq!(timeout_ms(&words), wanted, "{text}");
        correct(&mut words);
        assert_eq!(timeout_ms(&words), wanted, "{text}, as it is logged");
    }
    assert_eq!(timeout_ms(&[]), None);
}
