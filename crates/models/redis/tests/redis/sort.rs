//! SORT, compared with Redis.

use bytes::Bytes;
use quorate_random::Rng;

use super::{command, compare, word};

const CASES: &[&str] = &[
    "rpush {k}l 3 1 2 10 1",
    "sort {k}l",
    "sort {k}l desc",
    "sort {k}l desc asc",
    "sort {k}l alpha",
    "sort {k}l alpha desc limit 1 2",
    "sort {k}l limit 1 2",
    "sort {k}l limit 1",
    "sort {k}l limit x 2",
    "sort {k}l limit 1 x",
    "sort {k}l limit -5 2",
    "sort {k}l limit 1 -2",
    "sort {k}l limit 100 2",
    "sort {k}l limit 1 0",
    "sort {k}l nonsense",
    "sort {k}l by",
    "sort {k}l by nosort",
    "sort {k}l by nosort desc",
    "sort {k}l by nosort desc limit 1 2",
    "sort {k}l by nosort limit 1 2",
    "sort {k}l by nosort get #",
    "mset {k}w1 5 {k}w2 4 {k}w3 3 {k}w10 -1.5",
    "sort {k}l by {k}w*",
    "sort {k}l by {k}w* desc get # get {k}w* get {k}none* get constant",
    "sort {k}l by nosort by {k}w*",
    "sort {k}l by {k}w* by nosort",
    "sort {k}l by {k}none*",
    "sort {k}l by #",
    "hset {k}h1 f 9 g a",
    "hset {k}h2 f 8 g c",
    "hset {k}h3 f 7 g b",
    "sort {k}l by {k}h*->f get {k}h*->g",
    "sort {k}l by {k}h*->g alpha",
    "sort {k}l by {k}h*->g alpha desc",
    "sort {k}l by {k}h*-> get {k}h*",
    "sort {k}l by {k}w*->f get {k}w*->",
    "set {k}w2 text",
    "sort {k}l by {k}w*",
    "sort {k}l by {k}w* alpha",
    "sort {k}l by {k}w* store {k}t",
    "exists {k}t",
    "sort {k}l store {k}t",
    "lrange {k}t 0 -1",
    "sort {k}l get {k}none* get # store {k}t",
    "lrange {k}t 0 -1",
    "sort {k}l limit 0 0 store {k}t",
    "exists {k}t",
    "sort {k}l store {k}l",
    "lrange {k}l 0 -1",
    "sort {k}l store",
    "sort_ro {k}l store {k}t",
    "sort_ro {k}l desc",
    "sort {k}none",
    "sort {k}none store {k}t",
    "sort {k}w1",
    "sort {k}w1 nonsense",
    "sort {k}h1 by nosort",
    "rpush {k}m a b",
    "sort {k}m",
    "sort {k}m alpha",
    "sort {k}m limit 0 0",
    "rpush {k}n inf 1e3 -inf .5 +7 0x10",
    "lrem {k}n 0 0x10",
    "sort {k}n",
    "rpush {k}n nan",
    "sort {k}n",
    "sadd {k}s 3 20 1",
    "sort {k}s",
    "sort {k}s by nosort store {k}t",
    "lrange {k}t 0 -1",
    "sort {k}s by nosort desc store {k}t",
    "lrange {k}t 0 -1",
    "zadd {k}z 3 1 2 2 1 3",
    "sort {k}z",
    "sort {k}z by nosort",
    "sort {k}z by nosort desc",
    "sort {k}z by nosort desc limit 1 1",
    "sort {k}z by nosort limit 1 1",
    "sort {k}z by nosort store {k}t",
    "lrange {k}t 0 -1",
];

fn number(rng: &mut Rng) -> String {
    rng.below(60).to_string()
}

/// A key of one type: its name says which.
fn key(rng: &mut Rng, types: &[&str]) -> String {
    format!("{{k}}{}{}", word(rng, types), rng.below(2))
}

fn options(rng: &mut Rng) -> Vec<String> {
    let mut options = Vec::new();
    if rng.one_in(2) {
        options.push(word(rng, &["asc", "desc"]));
    }
    if rng.one_in(3) {
        options.extend(["limit".to_owned(), number(rng), number(rng)]);
    }
    for _ in 0..rng.below(3) {
        let pattern = word(rng, &["#", "{k}w*", "{k}h*->f", "{k}*", "none"]);
        options.extend(["get".to_owned(), pattern]);
    }
    if rng.one_in(3) {
        options.extend(["store".to_owned(), key(rng, &["list"])]);
    }
    options
}

pub(super) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (one, other) = (number(rng), number(rng));
    let any = key(rng, &["list", "set", "zset"]);
    let mut words = match rng.below(16) {
        0 => vec!["rpush".to_owned(), key(rng, &["list"]), one, other],
        1 => vec!["sadd".to_owned(), key(rng, &["set"]), one, other],
        2 => vec!["zadd".to_owned(), key(rng, &["zset"]), one, other],
        3 => {
            let mut words = vec!["sadd".to_owned(), key(rng, &["set"])];
            words.extend((0..rng.range_log(1, 200)).map(|number| number.to_string()));
            words
        }
        4 => vec!["set".to_owned(), format!("{{k}}w{one}"), other],
        5 => vec!["hset".to_owned(), format!("{{k}}h{one}"), "f".to_owned(), other],
        6 => vec!["del".to_owned(), any],
        7 => vec![
            "lrange".to_owned(),
            key(rng, &["list"]),
            "0".to_owned(),
            "-1".to_owned(),
        ],
        8 => vec![
            "sort".to_owned(),
            key(rng, &["list", "zset"]),
            "by".to_owned(),
            "nosort".to_owned(),
        ],
        // Texts that are equal leave the order to the algorithm, which keeps that of a list here.
        9 => {
            let pattern = word(rng, &["{k}w*", "{k}h*->f"]);
            let by = ["by", &pattern, "alpha", &word(rng, &["asc", "desc"])].map(str::to_owned);
            return command(
                &["sort".to_owned(), key(rng, &["list"])]
                    .iter()
                    .chain(&by)
                    .map(String::as_str)
                    .collect::<Vec<_>>(),
            );
        }
        10 => vec!["sort".to_owned(), any, "alpha".to_owned()],
        11..=12 => vec!["sort".to_owned(), any],
        13 => vec!["sort".to_owned(), any, "by".to_owned(), "{k}h*->f".to_owned()],
        _ => vec!["sort".to_owned(), any, "by".to_owned(), "{k}w*".to_owned()],
    };
    if words[0] == "sort" {
        words.extend(options(rng));
    }
    command(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
#[ignore = "needs Redis 8"]
fn sorting_is_that_of_redis() {
    compare(11, CASES, generate);
}
