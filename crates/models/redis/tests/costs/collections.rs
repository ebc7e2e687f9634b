//! The cost of a command depends on what it reads and changes, not on the collection's size or its earlier deletes.

use std::collections::BTreeMap;

use quorate_random::Rng;

use super::shard::Shard;

const ELEMENTS: usize = 8000;

#[test]
fn queues_do_not_pass_over_what_was_removed() {
    for (fill, turn) in [
        ("rpush k #", "rpush k x;lpop k;lrange k 0 0"),
        ("zadd k 0 #", "zpopmin k"),
        ("zadd k 0 #", "zpopmax k"),
        ("zadd k # #", "zrangebyscore k -inf +inf limit 0 1;zrem k #"),
        ("zadd k # #", "zremrangebyscore k 0 #;zadd k 1# new#"),
        // The oldest member becomes the newest.
        ("zadd k # #", "zrange k 0 0;zadd k 1# #"),
        // Urgent jobs, in front of all that was removed.
        ("zadd k # #", "zadd k -1 a# -1 b#;zpopmin k;zpopmin k;zpopmin k"),
        // A stack.
        ("zadd k # #", "zadd k 1# new#;zpopmax k;zrange k -1 -1"),
        // A queue behind a member that stays.
        ("zadd k # # -1 stays", "zrange k 0 1;zrem k #"),
    ] {
        let mut shard = Shard::default();
        shard.fill(fill, ELEMENTS);
        shard.fill(turn, ELEMENTS / 2);
        let mut rows = 0;
        for number in ELEMENTS / 2..ELEMENTS / 2 + 200 {
            shard.run(&turn.replace('#', &format!("{number:06}")));
            // Now and then a removal moves some members away from the dead rows.
            shard.has_cost_at_most(ELEMENTS / 10, turn);
            rows += shard.cost();
        }
        assert!(rows <= 200 * 160, "{turn}: {rows} rows in 200 turns");
    }
}

#[test]
fn a_few_elements_cost_a_few_rows() {
    let mut shard = Shard::default();
    shard.fill("zadd z # #;zadd lex 0 #;sadd s #;hset h # v;rpush l #", ELEMENTS);
    for (line, reply) in [
        ("zrange z -2 -1", "007998 007999"),
        ("zrevrange z -1 -1", "000000"),
        ("zrank z 007998", "7998"),
        ("zrevrank z 000001", "7998"),
        ("zcount z -inf +inf", "8000"),
        ("zrevrangebyscore z (4000 0 limit 1 1", "003998"),
        ("zcount lex (0 1", "0"),
        ("zrangebylex lex (004000 + limit 0 1", "004001"),
        ("zrevrangebylex lex [004 - limit 0 1", "003999"),
        ("zremrangebyrank z -1 -1", "1"),
        ("ltrim l 4000 4001;lrange l 0 -1", "004000 004001"),
    ] {
        assert_eq!(shard.run(line).join(" "), reply, "{line}");
        shard.has_cost_at_most(20, line);
    }
    for line in [
        "spop s 3",
        "srandmember s -3",
        "hrandfield h 3",
        "zrandmember z 3",
    ] {
        assert_eq!(shard.run(line).len(), 3);
        shard.has_cost_at_most(150, line);
    }
}

#[test]
fn a_collection_that_is_drained_leaves_nothing_to_pass_over() {
    for (fill, pop) in [
        ("sadd k #", "spop k"),
        ("zadd k # #", "zrandmember k;zpopmin k"),
        ("rpush k #", "lpop k"),
    ] {
        let mut shard = Shard::default();
        shard.fill(fill, ELEMENTS);
        shard.fill(pop, ELEMENTS - 100);
        for _ in 0..100 {
            assert!(!shard.run(pop).is_empty());
        }
        assert!(!shard.sweep());
        shard.has_cost_at_most(100 * 100, pop);
        assert_eq!(shard.rows(), 0);
    }
}

#[test]
fn spop_thins_a_set_out_evenly() {
    let mut shard = Shard::default();
    shard.fill("sadd k a# b# c# d# e# f# g# h#", 3000);
    shard.fill("spop k", 23_400);
    for _ in 0..200 {
        shard.run("spop k");
    }
    // Ten members for each pick, and at most four removed rows for each member.
    shard.has_cost_at_most(200 * 80, "spop");
}

#[test]
fn all_members_have_about_the_same_chance() {
    let (mut shard, mut picks) = (Shard::default(), BTreeMap::new());
    shard.fill("sadd k #", 200);
    for _ in 0..20_000 {
        *picks.entry(shard.run("srandmember k")).or_insert(0) += 1;
    }
    assert_eq!(picks.len(), 200);
    assert!(picks.values().all(|count| (60..140).contains(count)), "{picks:?}");
}

#[test]
fn members_that_come_and_go_do_not_slow_down_the_others() {
    let mut shard = Shard::default();
    shard.fill("hset k stays# v", 150);
    shard.fill("hset k # v;hdel k #", 20_000);
    assert_eq!(shard.run("hkeys k").len(), 150);
    shard.has_cost_at_most(150 * 5, "hkeys");
    assert_eq!(shard.rows(), 151);
}

#[test]
fn lrem_rewrites_no_page_twice() {
    let mut shard = Shard::default();
    shard.fill("rpush k # x", ELEMENTS);
    assert_eq!(shard.run("lrem k 0 x"), [ELEMENTS.to_string()]);
    shard.has_cost_at_most(ELEMENTS / 20, "lrem");
    let left = shard.run("lrange k 0 -1");
    assert!(
        left.into_iter()
            .eq((0..ELEMENTS).map(|number| format!("{number:06}")))
    );
    assert!(shard.rows() < ELEMENTS / 100);
}

/// Members that differ by a last zero byte have no name between them, so that a gap can be empty.
#[test]
fn no_member_is_lost_in_a_gap() {
    let (mut shard, mut model, mut rng) = (Shard::default(), BTreeMap::new(), Rng::new(1));
    for turn in 0..40_000 {
        let member = rng.below(120).to_string() + *rng.pick(&["", "\0", "\0\0"]);
        // It grows and shrinks in turns.
        match rng.below(if turn % 4000 < 3000 { 12 } else { 4 }) {
            0 => assert_eq!(
                shard.run(&format!("zrem k {member}")) == ["1"],
                model.remove(&member).is_some()
            ),
            1 => {
                let line = *rng.pick(&[
                    "zpopmin k",
                    "zpopmax k",
                    "zpopmin k 3",
                    "zrange k 9 12;zremrangebyrank k 9 12",
                ]);
                for token in shard.ask(line) {
                    if let quorate_proto::Token::Bulk(member) = token {
                        model.remove(str::from_utf8(&member).unwrap()).unwrap();
                    }
                }
            }
            _ => {
                let score = rng.below(3);
                shard.run(&format!("zadd k {score} {member}"));
                model.insert(member, score);
            }
        }
        if turn % 16 == 0 {
            let mut wanted: Vec<_> = model.keys().cloned().collect();
            wanted.sort_by_cached_key(|member| model[member]);
            assert_eq!(shard.run("zrange k 0 -1"), wanted, "turn {turn}");
        }
    }
    shard.run("zpopmax k 1000");
    assert_eq!(shard.rows(), 0);
}

#[test]
fn sets_that_are_scanned_side_by_side_give_the_right_members() {
    for long_every in [usize::MAX, 97] {
        let name = |number: usize| {
            format!(
                "m{number}{}",
                "x".repeat(600 * usize::from(number % long_every == 1))
            )
        };
        let names = |has: fn(&usize) -> bool| Vec::from_iter((0..3000).filter(has).map(name));
        let mut shard = Shard::default();
        shard.run(&format!("sadd a {}", names(|number| number % 6 == 0).join(" ")));
        // The removals make this set move its members to new rows.
        shard.run(&format!("sadd b {}", names(|_| true).join(" ")));
        shard.run(&format!(
            "srem b {}",
            names(|number| number % 4 != 0 || *number < 20).join(" ")
        ));
        let common = names(|number| number % 12 == 0 && *number >= 20);
        let only_first = names(|number| number % 6 == 0 && (number % 4 != 0 || *number < 20));
        for (command, mut wanted) in [("sinter b a", common), ("sdiff a b", only_first)] {
            let mut found = shard.run(command);
            found.sort();
            wanted.sort();
            assert_eq!(found, wanted, "{command}");
        }
    }
}
