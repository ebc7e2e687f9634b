//! When many fields of a hash expire at once, each log entry removes only a few, and no command sees the remaining
//! ones.

use std::collections::BTreeMap;

use quorate_proto::Token;
use quorate_random::Rng;

use super::shard::Shard;

/// A hash `k` whose fields expire within the second from 1000 on. `QUORATE_FIELDS` says how many they are.
fn crowded(database: u8) -> Shard {
    let count = std::env::var("QUORATE_FIELDS").map_or(6000, |count| count.parse().unwrap());
    let mut shard = Shard::in_database(database);
    for ms in 1000..2000 {
        let fields = Vec::from_iter((0..count / 1000).map(|number| format!("{ms}.{number} v")));
        shard.run(&format!(
            "hsetex k pxat {ms} fields {} {}",
            fields.len(),
            fields.join(" ")
        ));
    }
    shard.cost();
    shard
}

#[test]
fn a_crowd_of_fields_expires_at_once_and_is_removed_in_steps() {
    for database in [0, 1] {
        let mut shard = crowded(database);
        shard.run("hset k stays v");
        shard.now_ms = 2000;
        for (line, reply) in [
            ("hlen k", "1"),
            ("hexists k 1999.0", "0"),
            ("hset k 1999.1 w", "1"),
        ] {
            assert_eq!(shard.run(line), [reply]);
            shard.has_cost_at_most(200, line);
        }
        // The clock goes back.
        shard.now_ms = 500;
        assert_eq!(shard.run("hlen k"), ["2"]);
        let refused = shard.ask("hpexpire k 9 fields 1 stays");
        assert!(
            matches!(&refused[..], [Token::Error(why)] if why.starts_with(b"ERR the clock has gone back"))
        );
        shard.cost();
        while shard.sweep_keys() | shard.sweep() {
            // The last steps build the hash anew, and this engine has forgotten no row.
            if shard.cost() > 12_000 {
                assert!(shard.rows() < 3 * 2048, "a sweep is bounded");
            }
        }
        assert!(shard.rows() <= 3);
        assert_eq!(shard.run("hpexpire k 9 fields 1 stays"), ["1"]);
        assert_eq!(
            shard.run("hpttl k fields 1 stays;httl k fields 1 stays"),
            ["9", "1"]
        );
    }
}

#[test]
fn hlen_counts_neither_the_expired_fields_nor_the_others() {
    let mut shard = crowded(0);
    let all: u64 = shard.run("hlen k")[0].parse().unwrap();
    shard.now_ms = 1499;
    assert_eq!(shard.run("hlen k"), [(all / 2).to_string()]);
    shard.has_cost_at_most(200, "hlen");
}

#[test]
fn fields_with_later_deadlines_are_read_without_the_expired_ones() {
    for database in [0, 1] {
        let mut shard = crowded(database);
        shard.run("hsetex k pxat 9000 fields 4 a 1 b 2 c 3 d 4");
        let mut order = shard.run("hkeys k");
        order.retain(|field| field.len() == 1);
        shard.now_ms = 2000;
        assert_eq!(shard.run("hkeys k"), order);
        shard.cost();
        for (line, words) in [
            ("hgetall k", 8),
            ("hvals k", 4),
            ("hrandfield k", 1),
            ("hrandfield k 3", 3),
            ("hrandfield k -9", 9),
            ("copy k {k}2", 1),
        ] {
            assert_eq!(shard.run(line).len(), words, "{line}");
            shard.has_cost_at_most(50, line);
        }
        assert!(matches!(shard.ask("dump k")[..], [Token::Bulk(_)]));
        shard.has_cost_at_most(50, "dump");
        let picked = shard.run(&["hrandfield k"; 60].join(";"));
        assert!(order.iter().all(|field| picked.contains(field)));
    }
}

#[test]
fn the_few_live_fields_among_many_expired_ones_are_picked_evenly() {
    let mut shard = crowded(0);
    shard.run("hset k a 1 b 2 c 3;hsetex k pxat 9000 fields 1 d 4");
    shard.now_ms = 2000;
    let mut pick = || match &shard.ask_revised("hrandfield k")[..] {
        [Token::Bulk(field)] => field.escape_ascii().to_string(),
        other => panic!("{other:?}"),
    };
    let (picks, fields) = (Vec::from_iter((0..100).map(|_| pick())), shard.run("hkeys k"));
    quorate_testing::uniform::assert_uniform("hrandfield", &fields, &picks);
}

#[test]
fn a_hash_whose_last_field_goes_is_buried_whole() {
    for (database, before, last) in [
        (0, "ping", "ping"),
        (1, "hset k f v", "hdel k f"),
        (1, "ping", "flushdb"),
    ] {
        let mut shard = crowded(database);
        shard.run(before);
        shard.now_ms = 2000;
        shard.run(last);
        assert_eq!(shard.run("exists k"), ["0"]);
        shard.has_cost_at_most(200, last);
        while shard.sweep() {}
        assert_eq!(shard.rows(), 0, "{last}");
    }
}

#[test]
fn renewing_the_oldest_deadline_does_not_pass_over_the_earlier_ones() {
    let mut shard = Shard::default();
    for round in 0..3000 {
        shard.now_ms += 1;
        shard.run(&format!("hsetex k px 1000 fields 1 {} v", round % 300));
    }
    shard.has_cost_at_most(3000 * 30, "renewals");
}

/// The model removes a field as soon as a clock has reached its deadline.
#[test]
fn commands_agree_with_a_map_while_the_clock_goes_back_and_forth() {
    for database in [0, 1] {
        let (mut shard, mut rng) = (Shard::in_database(database), Rng::new(database.into()));
        let mut model: BTreeMap<String, (u64, Option<u64>)> = BTreeMap::new();
        shard.now_ms = 100_000;
        for _ in 0..1500 {
            if rng.below(8) == 0 {
                shard.now_ms = shard.now_ms + rng.below(90) - 30;
                model.retain(|_, (_, at_ms)| at_ms.is_none_or(|at_ms| at_ms > shard.now_ms));
            }
            // The first to meet the hash is refused.
            shard.ask("lset {k} 0 v");
            let (field, at_ms) = (rng.below(300).to_string(), shard.now_ms + 1 + rng.below(80));
            let known = model.get(&field).copied();
            let mut ask = |line: &str| shard.run(&line.replace('K', "{k}").replace('F', &field));
            match rng.below(14) {
                0 => {
                    let names = Vec::from_iter((0..rng.range(1, 250)).map(|_| rng.below(300).to_string()));
                    ask(&format!(
                        "hsetex K pxat {at_ms} fields {} {} 7",
                        names.len(),
                        names.join(" 7 ")
                    ));
                    model.extend(names.into_iter().map(|name| (name, (7, Some(at_ms)))));
                }
                1 => {
                    assert_eq!(ask("hset K F 3") == ["1"], known.is_none());
                    model.insert(field.clone(), (3, None));
                }
                2 => {
                    let (value, _) = model.entry(field.clone()).or_default();
                    *value += 1;
                    assert_eq!(ask("hincrby K F 1"), [value.to_string()]);
                }
                3 => assert_eq!(
                    ask("hgetdel K fields 1 F").is_empty(),
                    model.remove(&field).is_none()
                ),
                4 => {
                    assert_eq!(
                        ask(&format!("hpexpireat K {at_ms} fields 1 F")) == ["1"],
                        known.is_some()
                    );
                    model.entry(field.clone()).and_modify(|held| held.1 = Some(at_ms));
                }
                5 => {
                    assert_eq!(ask("hgetex K persist fields 1 F").is_empty(), known.is_none());
                    model.entry(field.clone()).and_modify(|held| held.1 = None);
                }
                6 => {
                    let (mut all, picked) = (ask("hkeys K"), ask("hrandfield K;hrandfield K -3"));
                    all.sort();
                    assert!(all.iter().eq(model.keys()));
                    assert!(picked.iter().all(|field| model.contains_key(field)));
                    assert_eq!(picked.len(), 4 * all.len().min(1));
                    assert_eq!(ask("hscan K 0 count 999").len(), 1 + 2 * all.len());
                }
                7 if !model.is_empty() && rng.below(8) == 0 => drop(ask("copy K K2;rename K2 K")),
                8 => drop(ask(&format!("pexpireat K {at_ms};persist K"))),
                9 if rng.below(4) == 0 => while shard.sweep_keys() | shard.sweep() {},
                _ => {
                    let time = known.map_or(-2, |(_, at_ms)| at_ms.map_or(-1, u64::cast_signed));
                    assert_eq!(ask("hpexpiretime K fields 1 F"), [time.to_string()]);
                }
            }
            let counts = [model.len(), model.len().min(1)].map(|count| count.to_string());
            assert_eq!(shard.run("hlen {k};exists {k}"), counts);
        }
        // Sweeps alone leave nothing.
        for field in model.keys() {
            shard.run(&format!("hpexpire {{k}} 500 nx fields 1 {field}"));
        }
        shard.now_ms += 10_000;
        while shard.sweep_keys() | shard.sweep() {}
        assert_eq!(shard.rows(), 0);
    }
}
