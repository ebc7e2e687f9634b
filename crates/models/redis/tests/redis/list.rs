//! List commands, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, key, word};

pub(crate) const CASES: &[&str] = &[
    "rpush l a b c a b c a",
    "lpop l x",
    "lpop l -1",
    "lpop l 0",
    "lpop l 1 1",
    "lpop none",
    "lpop none 2",
    "rpop l 2",
    "lindex l x",
    "lindex none x",
    "lindex l -1",
    "lindex l 100",
    "lset none 0 a",
    "lset l 100 a",
    "lset l x a",
    "lset l -2 z",
    "linsert l before b x",
    "linsert l after b y",
    "linsert l near b y",
    "linsert l before none y",
    "linsert none before b y",
    "lrange l 0 -1",
    "lrange l -100 100",
    "lrange l 3 1",
    "lrange l x 1",
    "lrange none 0 -1",
    "lpos l a",
    "lpos l none",
    "lpos l a rank 0",
    "lpos l a rank -9223372036854775808",
    "lpos l a rank 2",
    "lpos l a rank -1 count 0",
    "lpos l a count -1",
    "lpos l a maxlen -1",
    "lpos l a maxlen 1 count 3",
    "lpos l a nonsense 1",
    "lpos l a count",
    "lpos none a count 1",
    "lpos none a",
    "lpos l a count x",
    "lmove l l left right",
    "lmove l l left middle",
    "lmove l m left right",
    "lmove none m left right",
    "rpoplpush l l",
    "lrange m 0 -1",
    "lmpop 0 l left",
    "lmpop x l left",
    "lmpop 1 l",
    "lmpop 2 none l left",
    "lmpop 2 none l left count 0",
    "lmpop 2 none l right count 2",
    "lmpop 1 none right count 2",
    "lmpop 1 l right count 2 count 2",
    "lmpop 1 l middle",
    "lrem l 0 none",
    "lrem l x a",
    "ltrim l 1 x",
    "ltrim l 1 -2",
    "ltrim none 1 -2",
    "ltrim l 5 2",
    "llen l",
    "lpushx l a",
    "lpushx m a b",
    "rpushx m a b",
];

fn element(rng: &mut Rng) -> String {
    format!("e{}", rng.below(12))
}

fn index(rng: &mut Rng) -> String {
    let far = rng.range_log(1, 300) as i64;
    (if rng.one_in(2) { -far } else { far - 1 }).to_string()
}

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, one) = (key(rng), element(rng));
    let end = word(rng, &["left", "right"]);
    match rng.below(30) {
        0..=3 => command(&["rpush", &key, &one, &element(rng)]),
        4..=7 => command(&["lpush", &key, &one, &element(rng)]),
        8 => {
            let mut words = vec![word(rng, &["lpush", "rpush"]), key];
            words.extend((0..rng.range_log(1, 300)).map(|_| element(rng)));
            command(&words.iter().map(String::as_str).collect::<Vec<_>>())
        }
        9 => command(&["lpushx", &key, &one]),
        10..=12 => command(&["lpop", &key]),
        13..=15 => command(&["rpop", &key]),
        16 => command(&["rpop", &key, &rng.range_log(1, 100).to_string()]),
        17 => command(&["lmpop", "2", &key, &super::key(rng), &end, "count", "3"]),
        18 => command(&[
            "lmove",
            &key,
            &super::key(rng),
            &end,
            &word(rng, &["left", "right"]),
        ]),
        19 => command(&["lset", &key, &index(rng), &one]),
        20..=21 => command(&["linsert", &key, &word(rng, &["before", "after"]), &one, "new"]),
        22 => command(&["lrem", &key, &word(rng, &["0", "1", "-2"]), &one]),
        23 if rng.one_in(4) => command(&["ltrim", &key, &index(rng), &index(rng)]),
        24 => command(&["llen", &key]),
        25 => command(&["lindex", &key, &index(rng)]),
        26 => command(&[
            "lpos",
            &key,
            &one,
            "rank",
            &word(rng, &["1", "-1", "3"]),
            "count",
            "2",
        ]),
        27 if rng.one_in(9) => command(&["rpush", &key, &"long".repeat(2000)]),
        _ => command(&["lrange", &key, &index(rng), &index(rng)]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn lists_are_those_of_redis() {
    compare(2, CASES, generate);
}
