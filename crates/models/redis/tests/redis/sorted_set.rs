//! Sorted set commands, compared with Redis.

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_random::Rng;

use super::{Beside, command, compare, key, line, word};

pub(crate) const CASES: &[&str] = &[
    "zadd z 1 a 2 b 3 c 3.1 d",
    "zadd z 1",
    "zadd z 1 a 2",
    "zadd z x a",
    "zadd z nan a",
    "zadd z nx xx 1 a",
    "zadd z nx gt 1 a",
    "zadd z gt lt 1 a",
    "zadd z incr 1 a 2 b",
    "zadd z nx incr 1 a",
    "zadd z xx incr 1 a",
    "zadd z xx incr 1 none",
    "zadd none xx 1 a",
    "zadd z ch 5 a 6 e",
    "zadd z gt ch 1 a 9 e",
    "zadd z lt ch 1 a 10 e",
    "zadd z inf i -inf j",
    "zincrby z -inf i",
    "zincrby z x a",
    "zincrby z 0.1 d",
    "zadd z -0 zero",
    "zscore z zero",
    "zscore z i",
    "zscore none a",
    "zmscore z a none",
    "zcard z",
    "zrank z c",
    "zrevrank z c",
    "zrank z none",
    "zrank none a",
    "zrange z 0 -1",
    "zrange z 0 -1 withscores",
    "zrange z 0 -1 rev withscores",
    "zrange z 1 2 limit 0 1",
    "zrange z 1 3 byscore limit 1 1 withscores",
    "zrange z 3 1 byscore rev",
    "zrange z - + bylex withscores",
    "zrange z - + bylex",
    "zrange z a + bylex",
    "zrange z 0 2 limit 1 -1",
    "zrange z 0 2 rev rev",
    "zrange z 0 2 bylex byscore",
    "zadd z nx incr -inf i",
    "zrange z x 1",
    "zrange z x 1 byscore",
    "zrange z 1 2 nonsense",
    "zrangebyscore z (1 3",
    "zrangebyscore z -inf +inf withscores limit 1 2",
    "zrangebyscore z -inf +inf limit -1 2",
    "zrangebyscore z -inf +inf limit 1 -1",
    "zrangebyscore z -inf +inf limit 1",
    "zrevrangebyscore z 3 (1",
    "zrevrange z 0 1 withscores",
    "zrevrange z 0 1 rev",
    "zrangebylex z [a (c",
    "zrevrangebylex z + [b",
    "zcount z 1 3",
    "zcount z x 3",
    "zlexcount z - +",
    "zlexcount z a +",
    "zpopmin z",
    "zpopmax z 2",
    "zpopmin z x",
    "zpopmin z 0",
    "zpopmin z 1 2",
    "zpopmin none",
    "zpopmin none 2",
    "zmpop 1 z min",
    "zmpop 2 none z max count 2",
    "zmpop 0 z min",
    "zmpop 1 z middle",
    "zmpop 1 none min",
    "zadd y 1 a 2 b 5 q",
    "zadd z 1 a 2 b 3 c 3.1 d",
    "sadd s a q z",
    "zunion 2 y z",
    "zunion 2 y s withscores",
    "zunion 2 y z weights 2 0.5 aggregate max withscores",
    "zunion 2 y z weights 2",
    "zunion 2 y z weights 2 x",
    "zunion 2 y z aggregate none",
    "zunion 0 y",
    "zunion x y",
    "zunion 3 y z",
    "zinter 2 y z withscores",
    "zinter 3 y z none",
    "zdiff 2 y z withscores",
    "zdiff 2 y z weights 1 1",
    "zintercard 2 y z",
    "zintercard 2 y z limit 1",
    "zintercard 2 y z limit -1",
    "zintercard 2 y z withscores",
    "zunionstore t 2 y z",
    "zunionstore t 2 y z withscores",
    "zinterstore t 2 y none",
    "zrangestore t z 0 1",
    "zrangestore t z 0 1 withscores",
    "zrange t 0 -1",
    "zrandmember z",
    "zrandmember z 2 withscores",
    "zrandmember z 2 nonsense",
    "zrandmember none",
    "zrandmember none 2",
    "zscan z 0",
    "zremrangebyrank z 0 0",
    "zremrangebyrank z x 0",
    "zremrangebyscore z 3 4",
    "zremrangebylex z - +",
    "zcard z",
];

fn member(rng: &mut Rng) -> String {
    format!("m{}", rng.range_log(1, 400))
}

fn score(rng: &mut Rng) -> String {
    match rng.below(8) {
        0 => "inf".to_owned(),
        1 => format!("{}.25", rng.below(20)),
        2 => format!("-{}", rng.range(1, 20)),
        _ => rng.range_log(1, 1000).to_string(),
    }
}

fn bound(rng: &mut Rng) -> String {
    let score = score(rng);
    match rng.below(4) {
        0 => format!("({score}"),
        1 => word(rng, &["-inf", "+inf"]),
        _ => score,
    }
}

fn rank(rng: &mut Rng) -> String {
    let far = rng.range_log(1, 300) as i64;
    (if rng.one_in(2) { -far } else { far - 1 }).to_string()
}

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, other, one) = (key(rng), key(rng), member(rng));
    let (low, high) = (bound(rng), bound(rng));
    match rng.below(34) {
        0..=4 => command(&["zadd", &key, &score(rng), &one, &score(rng), &member(rng)]),
        5 => {
            let mut words = vec!["zadd".to_owned(), key];
            for _ in 0..rng.range_log(1, 250) {
                words.extend([score(rng), member(rng)]);
            }
            command(&words.iter().map(String::as_str).collect::<Vec<_>>())
        }
        6 => command(&[
            "zadd",
            &key,
            &word(rng, &["nx", "xx", "gt", "lt"]),
            "ch",
            &score(rng),
            &one,
        ]),
        7 => command(&["zincrby", &key, &score(rng), &one]),
        8..=10 => command(&["zrem", &key, &one, &member(rng), &member(rng)]),
        11 => command(&["zscore", &key, &one]),
        12 => command(&["zcard", &key]),
        13 => command(&["zrank", &key, &one]),
        14 => command(&["zrevrank", &key, &one]),
        15 => command(&["zrange", &key, &rank(rng), &rank(rng), "withscores"]),
        16 => command(&["zrevrange", &key, &rank(rng), &rank(rng)]),
        17..=18 => command(&["zrangebyscore", &key, &low, &high, "withscores"]),
        19 => command(&["zrevrangebyscore", &key, &high, &low, "limit", "1", "5"]),
        20 => command(&["zcount", &key, &low, &high]),
        21..=22 => command(&["zpopmin", &key]),
        23 => command(&["zpopmax", &key, &rng.range_log(1, 50).to_string()]),
        24 => command(&["zunion", "2", &key, &other, "weights", "1", "2", "withscores"]),
        25 => command(&[
            "zinterstore",
            &super::key(rng),
            "2",
            &key,
            &other,
            "aggregate",
            "min",
        ]),
        // These weights make sums depend on their order, and infinite scores give NaN.
        32 => {
            let mut words = vec![
                word(rng, &["zunion", "zinter"]),
                "3".into(),
                key,
                other,
                super::key(rng),
            ];
            words.push("weights".into());
            words.extend([(); 3].map(|()| word(rng, &["0.1", "0.7", "-0.3", "1", "0"])));
            words.extend([
                "aggregate".into(),
                word(rng, &["sum", "sum", "min", "max"]),
                "withscores".into(),
            ]);
            words.into_iter().map(Bytes::from).collect()
        }
        26 => command(&["zdiff", "2", &key, &other, "withscores"]),
        27 => command(&["zscan", &key, "0", "count", "1000"]),
        28 if rng.one_in(4) => command(&["zremrangebyscore", &key, &low, &high]),
        29 if rng.one_in(4) => command(&["zremrangebyrank", &key, &rank(rng), &rank(rng)]),
        30 => command(&["zrangestore", &super::key(rng), &key, &rank(rng), &rank(rng)]),
        31 => command(&["zadd", &key, &score(rng), &"name".repeat(300)]),
        _ => command(&["zadd", &key, &score(rng), &one]),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn sorted_sets_are_those_of_redis() {
    compare(4, CASES, generate);
}

#[test]
#[ignore = "needs Redis 8"]
fn scores_of_every_size_have_the_digits_of_redis() {
    let (mut beside, mut rng) = (Beside::new(Resp::Two), Rng::new(7));
    let random = std::iter::repeat_with(|| f64::from_bits(rng.below(2047 << 52))).take(10_000);
    let powers_of_two = (1..2047).map(|biased| f64::from_bits(biased << 52));
    let powers_of_ten = (-307..309).map(|power| format!("1e{power}").parse().unwrap());
    let fractions = (1..5000).map(|divisor| 1e6 / f64::from(divisor));
    let scores = Vec::from_iter(random.chain(powers_of_two).chain(powers_of_ten).chain(fractions));
    for scores in scores.chunks(100) {
        let members = scores.iter().enumerate();
        let members = String::from_iter(members.map(|(at, score)| format!(" {score:e} m{at}")));
        beside.run(&line(&format!("zadd z{members}")));
        beside.run(&line("zpopmin z 100"));
    }
}
