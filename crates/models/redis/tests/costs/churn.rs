//! The mechanisms that let readers skip tombstones change no reply, even while a key is converted to a new encoding.

use std::collections::BTreeSet;

use quorate_random::Rng;

use super::shard::Shard;

/// Runs the same commands on two shards, and compares the replies. One keeps the old encodings; the other converts the
/// key `k` step by step, from half of the turns on.
fn compare(turns: u64, mut line: impl FnMut(&mut Rng, u64) -> String) -> Shard {
    let (mut old, mut new, mut rng) = (Shard::of_old_forms(0), Shard::of_old_forms(0), Rng::new(1));
    for turn in 0..turns {
        if turn >= turns / 2 && turn % 20 == 0 {
            new.convert_once("k");
        }
        let line = line(&mut rng, turn);
        assert!(old.ask(&line) == new.ask(&line), "turn {turn}: {line}");
    }
    assert_ne!(old.fingerprint("k"), new.fingerprint("k"));
    new
}

/// A gap is a range of a stream's rows that is recorded as having only tombstones.
#[test]
fn no_entry_is_lost_in_a_gap() {
    let mut shard = compare(1000, |rng, turn| {
        let (group, consumer, id) = (*rng.pick(&["b", "aa"]), rng.below(4), 1 + rng.below(4000));
        let ids = (id..)
            .step_by(*rng.pick(&[1, 1, 1, 23]))
            .take(1 + rng.below(60) as usize);
        let ids = ids.map(|id| id.to_string()).collect::<Vec<_>>().join(" ");
        let change = match rng.below(100) {
            _ if turn == 0 => Vec::from_iter((1..4000).map(|id| format!("xadd k {id} f v"))).join(";"),
            0..8 => format!("xdel k {ids}"),
            8..38 => format!("xack k {group} {ids}"),
            38..70 => format!("xclaim k {group} {consumer} 0 {ids} force justid"),
            70..80 => format!(
                "xgroup setid k {group} {id};xreadgroup group {group} {consumer} count 30 streams k >"
            ),
            80..88 => format!("xautoclaim k {group} {consumer} 0 {id} count 9"),
            88..90 => format!("xgroup delconsumer k {group} {consumer}"),
            90 => "xgroup destroy k aa".into(),
            91 => "dump k;xinfo stream k full count 0".into(),
            _ => format!("xgroup create k {group} 0;xtrim k minid {}", turn / 2),
        };
        format!(
            "{change};xrange k {id} + count 5;xrevrange k {id} - count 5;xpending k {group} {id} + 20;xpending k {group} {id} + 20 {consumer};xpending k {group}"
        )
    });
    shard.run("xgroup destroy k b;xgroup destroy k aa;xtrim k maxlen 0");
    assert_eq!(shard.rows(), 1);
}

#[test]
fn no_field_is_lost_in_a_renewal() {
    compare(12_000, |rng, turn| {
        let [one, other] = [(); 2].map(|()| rng.below(600)).map(|number| match number % 50 {
            0 => format!("{number:0600}"),
            _ => number.to_string(),
        });
        let look = if turn % 100 == 0 { "hgetall k" } else { "hlen k" };
        format!("hset k {one} {turn};hgetdel k fields 1 {other};{look}")
    });
}

#[test]
fn a_scan_that_removes_what_it_finds_has_short_calls_and_misses_nothing() {
    let (mut shard, mut cursor, mut seen) = (Shard::default(), "0".to_owned(), BTreeSet::new());
    shard.fill("sadd k a# b# c# d#", 2000);
    while cursor != "0" || seen.is_empty() {
        let mut page = shard.run(&format!("sscan k {cursor}"));
        cursor = page.remove(0);
        shard.run(&format!("srem k none {}", page.join(" ")));
        seen.extend(page);
        if seen.len() < 7000 {
            shard.run("sscan k 0;memory usage k");
            shard.has_cost_at_most(2500, "the emptied beginning");
        }
    }
    assert_eq!((seen.len(), shard.rows()), (8000, 0));
}

#[test]
fn a_small_field_that_comes_and_goes_does_not_keep_large_ones_moving() {
    let mut shard = Shard::default();
    shard.fill(&format!("hset k large# {}", "v".repeat(1 << 20)), 20);
    for number in 0..2000 {
        shard.run(&format!("hset k {number} v;hdel k {number}"));
    }
    assert!(shard.full_cost().bytes < 2000 * 8000);
}

#[test]
fn a_difference_costs_the_sum_of_its_sets_and_not_their_product() {
    let mut shard = Shard::default();
    shard.fill("sadd k a# b# c# d#;sadd {k}# a# b# c# d#", 1);
    shard.fill("sadd k #", 1000);
    shard.fill(&format!("sadd {{k}}# {}", "v".repeat(5000)), 100);
    let others = Vec::from_iter((0..100).map(|number| format!("{{k}}{number:06}")));
    assert_eq!(shard.run(&format!("sdiff k {}", others.join(" "))).len(), 1000);
    shard.has_cost_at_most(1500, "sdiff");
}

#[test]
fn claims_in_any_order_do_not_pass_over_what_the_consumer_has_acknowledged() {
    let mut shard = Shard::default();
    shard.run("xgroup create k g 0 mkstream");
    shard.fill("xadd k 1# f v;xreadgroup group g c streams k >;xack k g 1#", 2000);
    for id in [19, 0, 7, 3, 15, 11, 5, 17, 9, 13] {
        shard.run(&format!("xclaim k g c 0 100{id:02}00 force"));
    }
    shard.cost();
    assert_eq!(shard.run("xpending k g - + 99 c").len(), 4 * 10);
    shard.has_cost_at_most(50, "xpending");
}
