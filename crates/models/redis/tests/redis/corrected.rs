//! Commands whose behavior was corrected in a later cluster version. Old log entries keep the first behavior.
//!
//! Each behavior is a *revision*. Before a command is logged, `correct_as_of` *marks* it by appending the revision's
//! number to its name, as in `xadd 2`, so that every replica runs the same one. The first revision has no suffix.
//! `Ours` runs commands on Quorate's data model, and `Beside` compares that with a real Redis.

use quorate_model_redis::commands::{self, dump};
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::resp::Reply;

use super::peer::Ours;
use super::{Beside, line};

fn ask(ours: &mut Ours, text: &str) -> Vec<String> {
    Reply::read(&mut &ours.run(&line(text), Resp::Two)[..]).texts()
}

/// Redis 7.0 reports a wrong lag, so the expected one is counted with XRANGE instead.
#[test]
fn the_lag_is_what_a_group_has_left_to_read() {
    for seed in 0..100 {
        let (mut ours, mut rng, deletes) = (Ours::default(), Rng::new(seed), seed % 2 == 1);
        ours.cluster_version =
            (seed % 4 < 2).then_some(quorate_model_redis::commands::spec::Addition::Corrections.version());
        ask(&mut ours, "xgroup create s g 0 mkstream");
        for id in 1..100u64 {
            let command = match rng.below(10) {
                0 => format!("xtrim s maxlen {}", rng.below(8)),
                1 | 2 => format!("xreadgroup group g c count {} streams s >", 1 + rng.below(3)),
                3 if deletes => format!("xdel s {}", id.saturating_sub(rng.below(8))),
                _ => format!("xadd s {id} f v"),
            };
            ask(&mut ours, &command);
            let info = ask(&mut ours, "xinfo groups s");
            let field = |name: &str| info.iter().skip_while(|text| *text != name).nth(1);
            let left = ask(
                &mut ours,
                &format!("xrange s ({} +", field("last-delivered-id").unwrap()),
            )
            .len()
                / 3;
            // As in Redis, it may be unknown after XDEL.
            assert!(
                field("lag").map_or(deletes, |lag| *lag == left.to_string()),
                "seed {seed}, {command}: {left}, {info:?}"
            );
        }
    }
}

/// Commands, each with its reply in Redis 7.0 and in Redis 8.8. All run at the time 1000.
const CHANGED: &[[&str; 3]] = &[
    ["zadd z 2 b 19.99 p 1 a", "3", "3"],
    ["zscan z 0", "0 b 2 p 19.989999999999998 a 1", "0 a 1 b 2 p 19.99"],
    ["sadd n 10 2 -1", "3", "3"],
    ["smembers n", "10 2 -1", "-1 2 10"],
    ["geoadd places 13.361389 38.115556 a", "1", "1"],
    [
        "geopos places a",
        "13.36138933897018433 38.11555639549629859",
        "13.361389338970184 38.1155563954963",
    ],
    ["bitcount none x", "0", "ERR syntax error"],
    ["bitop one to none", "ERR syntax error", "0"],
    ["zunionstore to 1 z aggregate count", "ERR syntax error", "3"],
    ["rpush l 1", "1", "1"],
    ["object encoding l", "quicklist", "listpack"],
    ["xgroup create s g 0 mkstream", "OK", "OK"],
    ["xreadgroup group g c streams s >", "", ""],
    ["xinfo consumers s g", "", "name c pending 0 idle 0 inactive -1"],
    ["xreadgroup group g c claim 5 streams s >", "ERR syntax error", ""],
    [
        "xadd s idmpauto p * f v",
        "ERR Invalid stream ID specified as stream command argument",
        "1000-0",
    ],
];

/// Commands, each with its reply in release 0.1.4 and in Redis 8.8. Each version runs them in order on
/// its own data.
#[rustfmt::skip]
const CHANGED_IN_8_8: &[[&str; 3]] = &[
    [r#"json.set k $ [{"id":1,"tags":["a"]},{"id":2,"tags":["a","b"]},{"id":3,"tags":["c"]}]"#, "OK", "OK"],
    ["json.get k $[?(@.tags[*]=='a')].id", "[1]", "[1,2]"],
    ["json.get k $[?(@.tags[?(@!='c')])].id", "[1]", "[1,2]"],
    ["json.numincrby k $[?(@.tags[*]=~'b')].id 0", "[]", "[2]"],
    ["json.del k $[?(@.tags[*]!='a')]", "2", "1"],
    [r#"json.set k $ {"limit":9,"values":[1,7]}"#, "OK", "OK"],
    ["json.del k $.*[?(@>5)]", "2", "1"],
    ["json.get k format expand $.limit", r#"{"format":[],"expand":[],"$.limit":[]}"#, "ERR the only supported FORMAT is STRING"],
    [r#"json.set k $ ["x"]"#, "OK", "OK"],
    ["json.get k $[?(@=~'^.{1,500}$')]", "ERR invalid regular expression: compiled regex exceeded size limit", r#"["x"]"#],
    [r#"json.mset k $ {"a":{"l":[1]}} other $ 0"#, "OK", "OK"],
    ["json.mset k $.n {} k $.n.x 2", "OK", "OK"],
    ["json.get k $.n", r#"[{"x":2}]"#, "[{}]"],
    ["json.mset k $.a {} k $.a.l[0] 2 other $ 1", "ERR array index out of range", "OK"],
    ["json.get other", "0", "1"],
    [r#"json.set k $ [{"a":[1,"x"],"b":[1.0,"x"]},0]"#, "OK", "OK"],
    ["json.del k $[?(@.a!=@.b)]", "2", "1"],
    ["json.mset new $ {} new $.a 1", "OK", "ERR new objects must be created at the root"],
    ["zadd a 0.1 m 1 x 1 y", "3", "3"],
    ["zadd b 0.2 m 1 x", "2", "2"],
    ["zadd c 0.3 m", "1", "1"],
    ["zunionstore sum 3 a b c", "3", "3"],
    ["zmscore sum m", "0.6000000000000001", "0.6"],
    ["zinter 3 a b c withscores", "m 0.6000000000000001", "m 0.6"],
    ["zadd a inf m", "0", "0"],
    ["zinter 2 a c weights 0 1 withscores", "m 0.3", "m 0"],
    ["lpos l x rank -9223372036854775808", "", "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"],
];

#[test]
fn commands_follow_redis_8_8_only_once_the_cluster_does() {
    run_before_and_after_8_8();
}

pub(crate) fn run_before_and_after_8_8() {
    let version = quorate_model_redis::commands::spec::Addition::Redis88Results.version();
    let mut sides = [version - 2, version - 1, version].map(at_version);
    for [command, before, after] in CHANGED_IN_8_8 {
        let replies = sides.each_mut().map(|side| side.ask(command));
        assert!(
            replies == [*before, *before, *after],
            "each cluster version has its own results\n{command}: {replies:?}"
        );
    }
}

fn at_version(cluster_version: u16) -> Ours {
    let mut ours = Ours::default();
    (ours.cluster_version, ours.fixed_ms) = (Some(cluster_version), Some(1000));
    ours
}

/// At the older cluster version, even the order of a collection's elements is that of the earlier release.
#[test]
fn commands_follow_redis_8_only_once_the_cluster_does() {
    let version = quorate_model_redis::commands::spec::Addition::Redis8Behavior.version();
    let (mut old, mut new) = (at_version(version - 1), at_version(version));
    for [command, before, after] in CHANGED {
        assert_eq!(
            [old.ask(command), new.ask(command)],
            [*before, *after],
            "{command}"
        );
    }
    assert_eq!(new.ask("zincrby prices 19.99 p"), "19.99");
}

#[test]
fn payloads_of_redis_7_2_and_later_are_restored_only_once_the_cluster_follows_redis_8() {
    let version = quorate_model_redis::commands::spec::Addition::Redis8Behavior.version();
    let refusal = "-ERR DUMP payload version or checksum are wrong\r\n";
    for (rdb_version, is_known) in [
        (11, true),
        (12, true),
        (14, true),
        (80, true),
        (15, false),
        (81, false),
    ] {
        let mut args = line("restore k 0 payload");
        args[3] = dump::seal(b"\0\x01v".to_vec(), rdb_version).into();
        assert_eq!(at_version(version - 1).run(&args, Resp::Two), refusal.as_bytes());
        let reply = at_version(version).run(&args, Resp::Two);
        assert_eq!(
            reply,
            if is_known { "+OK\r\n" } else { refusal }.as_bytes(),
            "{rdb_version}"
        );
    }
}

/// Each case lists the command's name as marked at three ascending cluster versions.
#[test]
fn a_command_is_marked_once_with_the_newest_revision_that_it_needs() {
    let version = quorate_model_redis::commands::spec::Addition::Redis8Behavior.version();
    for (text, names) in [
        ("xadd s * idmp acked", ["xadd", "xadd", "xadd"]),
        ("xadd s acked * f v", ["xadd", "xadd 2", "xadd 2"]),
        (
            "xadd s acked maxlen ~ 5 idmp p i * f v",
            ["xadd", "xadd 2", "xadd 3"],
        ),
        ("xinfo groups s", ["xinfo", "xinfo 2", "xinfo 3"]),
        ("smembers s", ["smembers", "smembers", "smembers 3"]),
    ] {
        for (version, name) in [
            quorate_model_redis::commands::spec::Addition::Queues.version(),
            version - 1,
            version,
        ]
        .into_iter()
        .zip(names)
        {
            let mut args = line(text);
            commands::correct_as_of(&mut args, version);
            // Marking is idempotent: a second call must not append another suffix.
            commands::correct_as_of(&mut args, version);
            assert_eq!(args[0], name, "{text}");
        }
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn long_members_that_begin_alike_are_in_the_order_of_redis() {
    let (mut beside, start) = (Beside::new(Resp::Two), "m".repeat(512));
    let mut run = |text: &str| beside.run(&line(&text.replace('~', &start)));
    run("zadd z 0 a 0 ~ 0 z");
    (0..200).for_each(|number| run(&format!("zadd z 0 ~{number} 0 n~{number}")));
    let commands = "zrevrange z 3 9; zrank z ~17; zrevrank z ~17; zrangebylex z [~12 (~3; zrevrangebylex z [~5 [~; \
                    zlexcount z (~ [~150; zrangebyscore z 0 0 limit 7 3; zrevrangebyscore z 0 0 limit 7 3; zpopmin z 4; \
                    zpopmax z 4; zmpop 1 z min; bzpopmin z 0; bzpopmax z 0; bzmpop 0 1 z max; zremrangebyrank z 5 9; \
                    zremrangebylex z [~4 [~5; zrangestore o z 2 6; zrange o 0 -1; sort z by nosort limit 0 5; zrange z 0 -1";
    commands.split("; ").for_each(run);
}
