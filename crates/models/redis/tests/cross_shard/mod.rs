//! Cross-shard transactions, run as their coordinator runs them. Most declare no keys, so every row is fetched after a
//! read has missed it.

mod generator;
mod large;
mod passes;
mod shards;

use bytes::Bytes;
use quorate_model_redis::commands;
use quorate_proto::{Reply, Resp, Run};
use quorate_random::Rng;

use self::shards::{Part, Shards};
use crate::module_types::Documents;
use crate::redis::{generators, line};
use crate::scripts::call_with;

fn run_of(mut commands: Vec<Vec<Bytes>>, seed: u64) -> Run {
    commands.iter_mut().for_each(|args| commands::correct(args));
    Run {
        keys: Vec::new(),
        commands,
        is_transaction: false,
        watched: Vec::new(),
        seed,
    }
}

/// Commands that are divided by `; `.
fn parse(text: &str) -> Run {
    run_of(text.split("; ").map(line).collect(), 1)
}

/// A script that runs these commands so many times, and replies with all their replies.
fn script_of(commands: &[Vec<Bytes>], times: u64) -> Run {
    let mut args = vec![Bytes::from(times.to_string())];
    for mut command in commands.iter().cloned() {
        commands::correct(&mut command);
        args.push(command.len().to_string().into());
        args.append(&mut command);
    }
    run_of(vec![call_with(&args).command()], 1)
}

/// RESP without the lengths of strings.
fn text_of(reply: &Reply) -> String {
    let mut bytes = Vec::new();
    reply.write(Resp::Three, &mut bytes);
    Vec::from_iter(
        String::from_utf8_lossy(&bytes)
            .lines()
            .filter(|line| !line.starts_with('$')),
    )
    .join(" ")
}

fn ask(shards: &mut Shards, text: &str) -> String {
    text_of(&shards.run(&[parse(text)])[0])
}

/// Repeats `pattern` `count` times, with a running number in place of `#`.
fn many(count: u64, pattern: &str) -> String {
    Vec::from_iter((0..count).map(|nth| pattern.replace('#', &nth.to_string()))).join(" ")
}

fn timed_field(rng: &mut Rng) -> Vec<Bytes> {
    let (key, field, ms) = (rng.below(3), rng.below(300), rng.range_log(1, 400));
    line(&match rng.below(8) {
        0 => format!("hset k{key} {}", many(field + 1, "# v")),
        1 => format!(
            "hpexpire k{key} {ms} fields {} {}",
            field + 1,
            many(field + 1, "#")
        ),
        2 => format!("hpexpire k{key} {ms} fields 1 {field}"),
        3 => format!("hdel k{key} {field}"),
        4 => format!("hpersist k{key} fields 1 {field}"),
        5 => format!("hgetall k{key}"),
        _ => format!("hpttl k{key} fields 1 {field}"),
    })
}

#[test]
fn documents_in_chunks_change_alike_in_transactions_in_scripts_and_on_one_shard() {
    for seed in 1..=4 {
        let (mut documents, mut shards, mut one) = (Documents::new(seed), Shards::new(), Part::new(0..1));
        for step in 0..150 {
            let (words, expected) = documents.step();
            let mut commands = vec![words];
            if step % 10 == 0 {
                commands.extend(["copy k a", "del k", "rename a k"].map(line));
            }
            let run = match step % 3 {
                0 => script_of(&commands, 1),
                _ => run_of(commands, step),
            };
            let reply = shards.run(std::slice::from_ref(&run)).remove(0);
            assert!(reply == one.run(&run, shards.now_ms), "seed {seed}, step {step}");
            let mut bytes = Vec::new();
            reply.write(Resp::Two, &mut bytes);
            assert!(
                step % 3 == 0 || bytes.starts_with(&expected),
                "seed {seed}, step {step}"
            );
        }
        assert!(
            ask(&mut shards, "json.get k") == documents.plain.ask("json.get k"),
            "seed {seed}"
        );
    }
}

#[test]
fn batches_over_shards_reply_as_one_shard_does() {
    let batches = std::env::var("QUORATE_COMMANDS").map_or(60, |count| count.parse::<u64>().unwrap() / 8);
    let mut all = generators();
    all.push(Box::new(timed_field));
    for (seed, generate) in (1..).zip(all) {
        let (mut rng, mut shards, mut one) = (Rng::new(seed), Shards::new(), Part::new(0..1));
        let command = |rng: &mut Rng| match rng.below(200) {
            0 => line(&format!("rename k{} k{}", rng.below(6), rng.below(6))),
            1 => line("dbsize"),
            _ => Vec::from_iter(
                generate(rng)
                    .into_iter()
                    .map(|word| match word.strip_prefix(b"{k}") {
                        Some(rest) => [b"k", rest].concat().into(),
                        None => word,
                    }),
            ),
        };
        for batch in 0..batches {
            let runs = (0..=rng.below(8))
                .map(|_| run_of((0..=rng.below(3)).map(|_| command(&mut rng)).collect(), batch));
            let runs = Vec::from_iter(runs);
            shards.now_ms += 3;
            for (run, reply) in runs.iter().zip(shards.run(&runs)) {
                let expected = one.run(run, shards.now_ms);
                assert!(
                    reply == expected,
                    "seed {seed}, {run:?}:\n{}\n{}",
                    text_of(&reply),
                    text_of(&expected)
                );
            }
        }
    }
}

#[test]
fn large_collections_go_to_other_slots_and_databases() {
    let mut shards = Shards::new();
    for (fill, read) in [
        (format!("rpush a {}", many(300, "#")), "lrange $ 0 -1"),
        (
            "setrange a 99000 end; setbit a 7 1".to_owned(),
            "getrange $ -3 -1; bitcount $; strlen $",
        ),
        (
            format!("zadd a {}", many(300, "# m#")),
            "zrange $ 0 -1 withscores",
        ),
        (
            format!(
                "hset a {}; hexpire a 9 fields 200 {}",
                many(300, "# v"),
                many(200, "#")
            ),
            "hgetall $; httl $ fields 1 7",
        ),
        (
            many(300, "xadd a 1-# f v;") + " xgroup create a g 0",
            "xrange $ - +; xinfo groups $",
        ),
    ] {
        ask(&mut shards, &format!("flushall; {fill}; expire a 100"));
        let read =
            |database: u8, key: &str| format!("select {database}; {}; ttl {key}", read.replace('$', key));
        let before = ask(&mut shards, &read(0, "a"));
        assert_eq!(
            ask(&mut shards, "rename a b; copy b c; move c 2; keys *"),
            "+OK :1 :1 *1 b"
        );
        assert_eq!(ask(&mut shards, "select 2; copy c d db 0; dbsize"), "+OK :1 :1");
        for (database, key) in [(0, "b"), (2, "c"), (0, "d")] {
            assert_eq!(ask(&mut shards, &read(database, key)), before, "{key}");
        }
    }
}

#[test]
fn a_flush_removes_what_was_written_before_it_and_nothing_else() {
    let mut shards = Shards::new();
    ask(&mut shards, "mset a 1 b 1");
    let batch = [
        "set c 1; select 1; set x 1",
        "set d 1; flushdb; set e 1; flushdb; set f 1; randomkey",
        "incr a",
    ];
    let replies = Vec::from_iter(shards.run(&batch.map(parse)).iter().map(text_of));
    assert_eq!(replies[1..], ["+OK +OK +OK +OK +OK f", ":1"]);
    assert_eq!(
        ask(&mut shards, "scan 0; select 1; keys *"),
        "*2 0 *2 f a +OK *1 x"
    );
    assert_eq!(
        ask(&mut shards, "select 1; flushall; get x; select 0; randomkey"),
        "+OK +OK _ +OK _"
    );
    assert_eq!(ask(&mut shards, "dbsize; select 1; dbsize"), ":0 +OK :0");
}

#[test]
fn many_misses_take_few_passes() {
    let mut shards = Shards::new();
    ask(
        &mut shards,
        &format!(
            "rpush l {0}; sadd s {0}; mset {1}",
            many(2000, "#"),
            many(2000, "n# 1")
        ),
    );
    let script = call_with(&[]);
    for (batch, last, passes_max) in [
        (vec![parse("rpoplpush l m"); 30], "1970", 4),
        (vec![parse(&format!("sadd s {}", many(2500, "#")))], ":500", 3),
        (vec![parse("sort l by n* limit 0 1")], "*1 0", 12),
        (vec![parse("linsert l before 900 x")], ":1971", 12),
        (vec![parse("dbsize")], ":2003", 5),
        (vec![run_of(vec![script.command()], 1)], ":2000", 12),
    ] {
        assert_eq!(shards.run(&batch).last().map(text_of).unwrap(), last);
        assert!(shards.passes <= passes_max, "{} passes for {last}", shards.passes);
    }
}

#[test]
fn a_member_whose_row_is_missed_is_not_added_a_second_time() {
    let mut shards = Shards::new();
    ask(&mut shards, &format!("zadd board {}", many(200, "# m#")));
    assert_eq!(
        ask(
            &mut shards,
            "zrange board 0 -1; zadd board 500 m7; zinterstore out 1 board weights 0"
        ),
        format!("*200 {} :0 :200", many(200, "m#"))
    );
}

#[test]
fn many_elements_of_large_values_take_few_passes() {
    let mut shards = Shards::new();
    let fill = [
        format!("hset h {}", many(5000, "f# v")),
        format!("sadd s {}", many(5000, "#")),
        format!("sadd few {}", many(100, "#0")),
        format!("zadd z {}", many(5000, "# m#")),
        format!("rpush l {}", many(500, "#")),
        many(5000, "xadd x 1#-1 f v;") + " xgroup create x g 0; xgroup createconsumer x g c",
        many(20, "setrange t# 99000 x;") + " ping",
        many(20, &format!("hset wide# f {};", "v".repeat(5000))) + " ping",
    ];
    fill.iter().for_each(|text| drop(ask(&mut shards, text)));
    let script = |text: &str| script_of(&parse(text).commands, 1);
    let each =
        |pattern: &str| Vec::from_iter((0..100).map(|nth| pattern.replace('#', &nth.to_string()))).join("; ");
    let job = "rpoplpush l active; hget h f7; hincrby h n 1; zadd z 5 job; zrem z m4000; xadd x * f v; sismember s 9; \
               zrangebyscore z 100 200 limit 0 1";
    let mut counts = Vec::new();
    for (run, passes_max) in [
        (parse(&format!("hmget h {}", many(100, "f#7"))), 3),
        (parse(&format!("hset h {}", many(100, "f#8 w"))), 3),
        (parse(&format!("hdel h {}", many(100, "f#9"))), 3),
        (parse(&format!("hexpire h 99 fields 100 {}", many(100, "f#1"))), 3),
        (parse(&format!("smismember s {}", many(100, "#7"))), 3),
        (parse(&format!("srem s {}", many(100, "#9"))), 3),
        (
            parse("sinter few s; sdiff few s; zinter 2 few s; zdiff 2 few s"),
            3,
        ),
        (parse(&format!("zmscore z {}", many(100, "m#7"))), 3),
        (parse(&format!("zrem z {}", many(100, "m#9"))), 6),
        (parse(&format!("zadd z {}", many(100, "#00 m#8"))), 6),
        (parse(&format!("xclaim x g c 0 {}", many(100, "1#7-1"))), 5),
        (parse(&format!("mget {}", many(20, "t#"))), 3),
        (parse("sort l by nosort limit 0 20 get wide*->f"), 7),
        (parse(&each("hget h f#7; zincrby z 1000 m#3")), 6),
        (script(&each("hget h f#7; sadd s new#; getbit t1 #000")), 3),
        (script(&each("zadd z #07 new#")), 6),
        (script(job), 6),
    ] {
        shards.run(&[run]);
        counts.push((shards.passes, passes_max));
    }
    assert!(counts.iter().all(|(passes, max)| passes <= max), "{counts:?}");
}

#[test]
fn a_script_that_drains_a_list_takes_few_passes() {
    for width in [100, 300] {
        let mut shards = Shards::new();
        ask(
            &mut shards,
            &format!("rpush l {}", many(5000, &format!("{:->width$}", "#"))),
        );
        shards.run(&[script_of(&[line("lpop l")], 5000)]);
        assert!(
            shards.passes <= 12,
            "{} passes for elements of {width} bytes",
            shards.passes
        );
    }
}

#[test]
fn a_script_that_repeats_an_undone_command_is_cut_off() {
    let mut shards = Shards::new();
    // Each element is too long to share a row.
    let elements = many(1000, &format!("{:->250}", "#"));
    ask(&mut shards, &format!("rpush l {elements}"));
    let replies = shards.run(&[script_of(&[line("lpop l")], 1000)]);
    assert_eq!(text_of(&replies[0]), elements);
    // Each pass would make all 1,000 calls otherwise.
    assert!(
        shards.calls < 600 * shards.passes,
        "{} calls in {} passes",
        shards.calls,
        shards.passes
    );
}

#[test]
fn a_panic_fails_its_transaction_and_no_other_of_the_batch() {
    let mut shards = Shards::new();
    let failing = script_of(&parse("incr a; incr b; panic").commands, 1);
    let replies = shards.run(&[parse("incr a"), failing, parse("incr a; incr b")]);
    assert_eq!(
        Vec::from_iter(replies.iter().map(text_of)),
        [
            ":1",
            &format!("-{}", quorate_model_common::panics::REPLY),
            ":2 :1"
        ]
    );
    // The first one was in a pass that had missed both keys, and so did not count.
    assert_eq!(shards.panics, 2);
}

#[test]
fn dbsize_fetches_only_the_keys_that_its_batch_has_written() {
    let mut shards = Shards::new();
    for database in [0, 1] {
        ask(
            &mut shards,
            &format!("select {database}; mset {}; pexpire n7 1", many(500, "n# 1")),
        );
        shards.now_ms += 1;
        let batch = ["del n1 n2; dbsize", "mset n1 2 n3 2 a 2; dbsize"]
            .map(|text| parse(&format!("select {database}; {text}")));
        assert_eq!(
            Vec::from_iter(shards.run(&batch).iter().map(text_of)),
            ["+OK :2 :497", "+OK +OK :499"]
        );
        assert!(shards.fetched_bytes < 2000, "{}", shards.fetched_bytes);
    }
}

#[test]
fn the_pages_of_a_sorted_set_take_few_passes() {
    let mut shards = Shards::new();
    ask(&mut shards, &format!("zadd z {}", many(20_000, "# m#")));
    for (line, reply, passes_max, bytes_max) in [
        ("zrank z m12345".to_owned(), ":12345", 6, 4 << 10),
        ("zadd z 7 m19000".to_owned(), ":0", 6, 8 << 10),
        (format!("zadd z {}", many(200, "#00 n#")), ":200", 6, 300 << 10),
        ("zunionstore u 1 z".to_owned(), ":20200", 14, 1 << 20),
        ("zremrangebyrank z 100 15099".to_owned(), ":15000", 20, 4 << 20),
    ] {
        assert_eq!(ask(&mut shards, &line), reply);
        let (passes, bytes) = (shards.passes, shards.fetched_bytes);
        assert!(
            passes <= passes_max && bytes <= bytes_max,
            "{passes} passes and {bytes} bytes for {reply}"
        );
    }
}

#[test]
fn strings_that_are_only_replaced_or_removed_are_not_fetched() {
    let mut shards = Shards::new();
    ask(
        &mut shards,
        "setrange a 100000 x; setrange b 100000 x; set c kept",
    );
    let replies = shards.run(&["msetnx a 1 d 1; del a b; exists c", "get c"].map(parse));
    assert_eq!(Vec::from_iter(replies.iter().map(text_of)), [":0 :2 :1", "kept"]);
    assert!(shards.fetched_bytes < 1000, "{}", shards.fetched_bytes);
}

#[test]
fn pages_do_not_count_towards_what_a_transaction_may_write() {
    let (mut shards, member) = (Shards::new(), "m".repeat(100));
    ask(
        &mut shards,
        &format!("zadd k {}", many(2000, &format!("# {member}#"))),
    );
    let mut run = parse(&format!("zadd k {}", many(200, "#0 new#")));
    run.commands.push(vec![
        "set".into(),
        "ballast".into(),
        vec![0; (64 << 20) - 30_000].into(),
    ]);
    let replies = shards.run(&[parse("zadd k 5 before"), run, parse("zrank k new199")]);
    assert_eq!(
        Vec::from_iter(replies.iter().map(text_of)),
        [":1", ":200 +OK", ":2191"]
    );
    assert_eq!(ask(&mut shards, "zremrangebyrank k 1 -1"), ":2200");
}
