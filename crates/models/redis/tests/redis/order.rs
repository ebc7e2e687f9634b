//! The order in which small collections are listed, compared with Redis byte for byte.

use quorate_proto::Resp;
use quorate_random::Rng;

use super::{Beside, line, word};

/// Each key keeps one kind of member. Redis's order of a set that has had both kinds depends on its history.
fn generate(rng: &mut Rng) -> String {
    let integers =
        Vec::from_iter((0..rng.range_log(1, 60)).map(|_| (rng.below(500) as i64 - 250).to_string()));
    let (integers, name) = (integers.join(" "), format!("m{}", rng.below(100)));
    let (numbers, names) = (word(rng, &["i", "j"]), word(rng, &["s", "t"]));
    let (set, score) = (word(rng, &["i", "j", "s", "t"]), rng.below(40) as f64 / 10.0);
    match rng.below(24) {
        0 | 1 => format!("sadd {numbers} {integers}"),
        2 => format!("srem {numbers} {integers}"),
        3..=6 => format!("sadd {names} {name}"),
        7 => format!("srem {names} {name}"),
        8 => format!("smembers {set}"),
        9 => format!("sscan {set} 0 count 3"),
        10 => format!("srandmember {set} 1000"),
        11 => format!("{} i j", word(rng, &["sinter", "sunion", "sdiff"])),
        12 => format!(
            "{} i i j",
            word(rng, &["sinterstore", "sunionstore", "sdiffstore"])
        ),
        13 => format!("{} s s t", word(rng, &["sunionstore", "sdiffstore"])),
        14 => format!("sort {set} by nosort"),
        15..=17 => format!("zadd z {score} {name}{}", "-".repeat(60)),
        18 => "zscan z 0 count 3".to_owned(),
        19 | 20 => format!("hset h {name} {score}"),
        21 => format!("hdel h {name}"),
        22 => "hscan h 0 count 3".to_owned(),
        _ => format!("{} h", word(rng, &["hgetall", "hkeys", "hvals"])),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn small_collections_are_in_the_order_of_redis() {
    let (mut beside, mut rng) = (Beside::new(Resp::Two), Rng::new(5));
    for _ in 0..1500 {
        let text = generate(&mut rng);
        let [ours, theirs] = [
            beside.ours.run(&line(&text), Resp::Two),
            beside.redis.run(&line(&text)),
        ];
        assert_eq!(
            ours.escape_ascii().to_string(),
            theirs.escape_ascii().to_string(),
            "{text}"
        );
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_scan_writes_the_scores_of_a_large_set_with_all_digits() {
    let mut beside = Beside::new(Resp::Two);
    for number in 0..130 {
        beside.run(&line(&format!("zadd z 0.9 m{number}")));
        let scan = line("zscan z 0 count 1000 match m0");
        assert_eq!(beside.ours.run(&scan, Resp::Two), beside.redis.run(&scan));
    }
}
