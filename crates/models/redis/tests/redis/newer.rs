//! Commands and options that Redis 7.0 lacks, and their notifications, compared with the server that introduced them:
//! Redis 8 or Valkey.

use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::RedisServer;

use super::events::Listening;
use super::peer::Redis;
use super::{Beside, key, line, word};

/// Commands of each generator.
const COMMANDS: u64 = 4_000;

/// Sends random lines of `shapes`. A word is one of its choices between bars, in which `+` joins words. `_` is no word,
/// and `K` is a key.
fn compare(server: &str, shapes: &[&str]) {
    compare_with_events(server, "EAnST", shapes);
}

/// Like [`compare`], with these letters for `notify-keyspace-events`.
fn compare_with_events(server: &str, letters: &str, shapes: &[&str]) {
    let mut rng = Rng::new(8);
    let count = std::env::var("QUORATE_COMMANDS").map_or(COMMANDS, |count| count.parse().unwrap());
    for version in [Resp::Two, Resp::Three] {
        let redis = Redis::of(RedisServer::named_by(server), version);
        let mut listening = Listening::of(Beside::of(redis, version), letters);
        for _ in 0..count / 2 {
            let shape = word(&mut rng, shapes).replace('K', &key(&mut rng));
            let words = shape
                .split(' ')
                .map(|choices| word(&mut rng, &Vec::from_iter(choices.split('|'))));
            let words = Vec::from_iter(words.filter(|word| word != "_"));
            listening.compare(&[line(&words.join(" ").replace('+', " "))]);
        }
        assert!(listening.compared > 0);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn hgetdel_is_that_of_redis() {
    // A long value makes a hash keep its fields in rows of their own.
    let set = format!("hset K a|b|c 1|2|{} _|b+3", "long".repeat(3000));
    compare(
        "QUORATE_REDIS_8",
        &[
            &set,
            &set,
            "hgetdel K FIELDS|fields 1|2+a|3+b+c a|b|c|d",
            "hgetdel K fields 1|2+b a|b|c",
            "hgetdel K fields|fields|x|_ 0|1|2|-1|x|9223372036854775807 _|a|a+b",
            "hgetall|type|expiretime|del K",
            "setnx|expireat K 99999999999",
        ],
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn ranks_with_scores_are_those_of_redis() {
    compare(
        "QUORATE_REDIS_8",
        &[
            "zadd K 1|2.5|-inf a|b|c 0|7 c|d",
            "zrank|zrevrank K a|b|c|d WITHSCORE",
            "zrank|zrevrank K a|d _|withscore|withscores _|_|x",
            "zrem|del|setnx K a",
        ],
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn comparisons_are_those_of_redis() {
    // The digest is that of "1".
    compare(
        "QUORATE_REDIS_8",
        &[
            "set K 1|2|text",
            "set K 1|2 _|_|_|get|xx|nx|ifeq+2 IFEQ|ifne 1|2|01|get _|get _|keepttl|exat+99999999999|ex+0",
            "set K 1|2 ifdeq|ifdne 65cd25028f98f158|65CD25028F98F158|zzzzzzzzzzzzzzzz _|get",
            "set K 1 ifdeq|ifdne|ifeq _|12",
            "delex K _|ifeq|IFNE|x _|1|2|1+2",
            "delex K ifdeq|ifdne 65cd25028f98f158|0000000000000000|12",
            "get|digest|expiretime K",
            "rpush K a",
        ],
    );
}

#[test]
#[ignore = "needs Valkey"]
fn comparisons_are_those_of_valkey() {
    compare_with_events(
        "QUORATE_VALKEY",
        "EAn",
        &[
            "set K 1|2 _|ifeq+1|ifeq+2 _|_|get|nx|xx",
            "delifeq K 1|2|01|_|1+2",
            "get K",
            "rpush|del K a",
        ],
    );
}

/// No deadline here passes while the test runs.
#[test]
#[ignore = "needs Redis 8"]
fn deadlines_of_fields_are_those_of_redis() {
    // So many fields and deadlines have rows of their own.
    let many = Vec::from_iter((0..140).map(|field| format!("{field} 1"))).join(" ");
    compare(
        "QUORATE_REDIS_8",
        &[
            &format!("hsetex K _|pxat+9000000000500|ex+0|ex+0 fields 140 {many}"),
            "hset|hsetnx|hincrby|hincrbyfloat K a|b|c|7 1|2",
            "hsetex K _|_|fnx|FXX _|keepttl|px+0|exat+9000000001|pxat+9000000000001 fields 1|2+a+1 a|b|c|7 5",
            "hsetex K _|fnx|fxx|persist|ex+-1 _|keepttl|ex+x|px+0 fields 1|1|0|2|x a 1 _|_|fnx|ex|keepttl|fields",
            "hgetex K _|persist|ex+0|exat+9000000002|pxat+9000000000500 fields 1|2+a|3+b+c a|b|d|7",
            "hgetex K _|persist|fnx|ex+-1|ex+99999999999999 fields 1|1|0|2|x|9999999999 a _|_|px|px+0|fields",
            "hexpireat K 1|9000000001|9000000002 _|NX|xx|gt|lt fields 1|2+a|3+b+c a|b|d|7",
            "hpexpireat K 9000000000500|9000000001000|70368744177663|70368744177664 fields 1|2+a b|c|7 _|gt|lt",
            "hexpire|hpexpire K 0|0|-1|x|9223372036854775807 _|nx|xx|x fields 1|1|0|2|x|9999999999 _|a|a _|nx|fields",
            "hexpire K 0 nx nx nx",
            "hpersist|hgetdel K fields 1|2+a a|b|c|7",
            "hexpiretime|hpexpiretime K fields 5 a b c d 7",
            "httl|hpttl|hpersist K fields|fields|x 1|0|2|x d",
            "hdel|hget|hstrlen|hexists K a|b|7",
            "hgetall|hlen|type|persist|del K",
            "setnx|expireat K 9000000001",
            "rename|copy K {k}0|{k}1",
        ],
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn removals_that_mind_groups_are_those_of_redis() {
    let id = "1-0|1-1|1-2|1-3|1-4|1-5|1-7";
    compare(
        "QUORATE_REDIS_8",
        &[
            "xadd K 1-* acked delref",
            "xadd K _|keepref|DELREF|acked _|_|maxlen+3|minid+=+1-2 _|_|_|acked 1-* f v",
            "xgroup create K g|h 0 mkstream",
            "xreadgroup group g|h c|d count 1|3 streams K 0|>|>",
            &format!("xack K g|h {id} {id}"),
            &format!("xdelex K _|keepref|delref|acked IDS 2 {id} {id}"),
            &format!("xackdel K g|h ids 2 {id} {id} _|keepref|delref|acked"),
            "xdelex+K|xackdel+K+g _|acked|x ids 0|1|1|2|x 1-1|x _|delref|ids|ids+1+1-2",
            "xtrim K _|keepref|delref|acked maxlen+2|maxlen+4|minid+1-3 _|_|_|acked",
            "xpending K g|h",
            "xrange K 0 2",
            "xlen|xlen|del K",
        ],
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn scans_without_values_are_those_of_redis() {
    compare(
        "QUORATE_REDIS_8",
        &[
            "hset K a 1|2",
            "hscan K 0 _|match+a|match+novalues|count+5 _|NOVALUES _|count+9|novalues|x",
            "del K",
        ],
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn bounded_increments_are_those_of_redis() {
    compare(
        "QUORATE_REDIS_8",
        &[
            "increx K _|byint+5|BYINT+-7 _|lbound+-3 _|ubound+12|ubound+-2 _|saturate",
            "increx K byfloat+1.5|byfloat+-0.25 _|lbound+-3 _|ubound+4.5|ubound+inf _|saturate",
            "increx K _|ubound+3 _|exat+9000000001|exat+9000000002|pxat+1|persist|ex+0|keepttl _|enx",
            "increx K _|byint+x|byfloat+x|byfloat+inf|byint _|lbound+x|lbound+9 _|ubound+1.5 _|enx|ex+x|byint+1|saturate+saturate",
            "get|expiretime|del|del K",
            "set|rpush K 7",
        ],
    );
    // Without fractions, for which Redis's floats have too few digits here.
    compare(
        "QUORATE_REDIS_8",
        &["increx K byint 3|9223372036854775807|-9223372036854775808 _|_|lbound+5|ubound+-5 _|saturate"],
    );
}

/// Redis publishes `expire` before `set` for MSETEX, unlike for SET. So these two are in separate runs.
#[test]
#[ignore = "needs Redis 8"]
fn msetex_is_that_of_redis() {
    for letters in ["E$n", "Eg"] {
        compare_with_events(
            "QUORATE_REDIS_8",
            letters,
            &[
                "msetex 1|2+{k}0+a|3+{k}1+b+{k}2+c K 1|2 _|nx|XX _|keepttl|exat+9000000001|pxat+9000000002000",
                "msetex 0|1|1|2|x|3000000000 K 1 _|nx|get|ifeq+1|persist|ex+0|ex _|xx|keepttl|ex+x",
                "get|expiretime|del|del K",
                "rpush K a",
            ],
        );
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn operations_on_bits_and_counted_members_are_those_of_redis() {
    compare(
        "QUORATE_REDIS_8",
        &[
            "set|append K a|Z7|~x0p",
            "bitop diff|DIFF1|andor|one K {k}0|{k}1|none _|{k}2|{k}3+{k}4|{k}1+{k}1+{k}5",
            "get|del K",
        ],
    );
    compare(
        "QUORATE_REDIS_8",
        &[
            "zadd K 0|2.5|inf a|b|c",
            "sadd K a|d",
            "zunion|zinter 2 K {k}0|{k}1 _|weights+2+-0.5 aggregate count|COUNT _|aggregate+max withscores",
            "zunionstore|zinterstore {k}2 3 K {k}0 {k}1 aggregate count _|weights+1+3+0",
            "zrange K 0 -1 withscores",
            "del K",
        ],
    );
}

/// The streams' ids are in the future, so that both sides choose the same ones, and no message expires.
#[test]
#[ignore = "needs Redis 8"]
fn idempotent_producers_are_those_of_redis() {
    let (mut beside, mut rng) = (Beside::new(Resp::Three), Rng::new(9));
    for key in ["{k}0", "{k}1"] {
        beside.run(&line(&format!("xadd {key} 9000000000000 f v")));
    }
    for _ in 0..COMMANDS {
        let (key, number) = (word(&mut rng, &["{k}0", "{k}1"]), rng.range_log(1, 300));
        let producer = word(&mut rng, &["p", "p", "p", "q", "r", ""]);
        beside.run(&line(&match rng.below(200) {
            0 => format!(
                "xcfgset {key} idmp-maxsize {}",
                word(&mut rng, &["1", "7", "100", "0", "x"])
            ),
            1 => format!(
                "xcfgset {key} {}",
                word(&mut rng, &["idmp-duration 50", "idmp-duration", "x 1"])
            ),
            2 => "copy {k}0 {k}1 replace".to_owned(),
            3 => format!(
                "xadd {key} idmp {producer} a {} f v",
                word(&mut rng, &["5", "5-*", "idmpauto q *"])
            ),
            4..=30 => format!("xinfo stream {key}"),
            31..=60 => format!("xadd {key} idmpauto {producer} * a {number} b 1"),
            61..=80 => format!("xadd {key} idmpauto {producer} * b 1 a {number}"),
            _ => format!("xadd {key} nomkstream idmp {producer} {number} maxlen 50 * f v"),
        }));
    }
}

/// Only released entries and those with a time of their own are idle for long enough, so their order is defined.
#[test]
#[ignore = "needs Redis 8"]
fn releases_and_claims_are_those_of_redis() {
    let id = "1-0|1-1|1-2|1-3|1-4|1-5|1-7";
    // A long entry makes a stream keep its rows outside its key.
    let add = format!("xadd K 1-* f v|v|v|v|v|v|{}", "long".repeat(1100));
    compare(
        "QUORATE_REDIS_8",
        &[
            &add,
            "xgroup create K g|g|h 0 mkstream",
            "xreadgroup group g c|d _|count+1|count+3 _|claim+10000000|claim+10000000 _|_|noack streams K >|>|>|0",
            "xreadgroup+group+g+c|xread claim -1|x|10000000 streams K >|_",
            &format!("xnack K g silent|FAIL|fatal ids 2 {id} {id} _|_|force _|_|retrycount+5"),
            "xnack K g|x fail|x ids|force 0|1|1|3 1-1|x _|retrycount+-1|retrycount|x force",
            "xclaim K g c|e 0 1-0+time+50|1-1+time+40|1-2+time+60|1-3+time+10|1-4+time+20",
            &format!("xclaim K g e 9000000000000000 {id} justid"),
            "xautoclaim K g e 10000000 0 count 1",
            &format!("xack+K+g|xack+K+g|xdel+K|xdelex+K+delref+ids+1 {id}"),
            "xpending K g _|-+9+9|idle+9000000000000000+-+9+9|-+9+9+c",
            "xinfo stream+K+full|consumers+K+g",
            "xgroup delconsumer+K+g+c|delconsumer+K+g+d|setid+K+g+0|destroy+K+h",
            "copy K {k}0|{k}1 _|replace",
        ],
    );
}
