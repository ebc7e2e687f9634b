//! Streams and their consumer groups survive an export and an import.

use std::fs;

use quorate::client::{Client, Reply};
use serde_json::json;

use super::redis::Redis;
use super::run;
use crate::support::{Cluster, ask, bulk, until};

const KEYS: [&str; 4] = ["small", "large", "empty", "drained"];

const FILL: &str = r"
    for key, length in pairs({small = 8, large = 1300, drained = 3}) do
        for i = 1, length do
            redis.call('XADD', key, i .. '-' .. i % 3, i % 4 == 0 and 'other' or 'n', i, '', 'a\0\255\r\n')
        end
        redis.call('XDEL', key, '2-2', length .. '-' .. length % 3)
        redis.call('XGROUP', 'CREATE', key, 'busy', '0')
        redis.call('XGROUP', 'CREATE', key, 'new', '$')
        redis.call('XGROUP', 'CREATECONSUMER', key, 'busy', 'idle')
        redis.call('XREADGROUP', 'GROUP', 'busy', 'b', 'COUNT', 2, 'STREAMS', key, '>')
        redis.call('XREADGROUP', 'GROUP', 'busy', 'a', 'COUNT', math.floor(length / 2), 'STREAMS', key, '>')
        redis.call('XCLAIM', key, 'busy', 'a', 0, '1-1', 'IDLE', 86400000, 'RETRYCOUNT', 7)
    end
    -- These stay pending.
    redis.call('XTRIM', 'large', 'MINID', 5)
    redis.call('XDEL', 'large', '9-0', '300-0')
    redis.call('XDEL', 'small', '3-0')
    redis.call('XTRIM', 'drained', 'MAXLEN', 0)
    redis.call('XGROUP', 'CREATE', 'empty', 'busy', '0', 'MKSTREAM')
    redis.call('PEXPIREAT', 'small', '4102444800123')
    redis.call('PEXPIREAT', 'large', '4102444800123')";

/// All that can be asked about the streams. Times of deliveries count in days, and those of consumers not at all.
fn described(client: &mut Client) -> Vec<Reply> {
    let mut replies = Vec::new();
    for key in KEYS {
        let mut items = |line: &str| match ask(client, &line.replace('?', key)) {
            Reply::Array(items) => items,
            other => panic!("{line} of {key}: {other:?}"),
        };
        replies.extend(items("XRANGE ? - +"));
        replies.extend(items("XINFO GROUPS ?"));
        // Behind the size of Redis's tree.
        replies.extend(items("XINFO STREAM ?").split_off(6));
        for mut pending in items("XPENDING ? busy - + 9999") {
            if let Reply::Array(fields) = &mut pending
                && let Reply::Int(idle_ms) = &mut fields[2]
            {
                *idle_ms = (*idle_ms + 3_600_000) / 86_400_000;
            }
            replies.push(pending);
        }
        replies.push(ask(client, &format!("PEXPIRETIME {key}")));
    }
    replies.push(ask(client, "DBSIZE"));
    replies
}

#[track_caller]
fn same(client: &mut Client, wanted: &[Reply], what: &str) {
    let found = described(client);
    found
        .iter()
        .zip(wanted)
        .for_each(|(found, wanted)| assert_eq!(found, wanted, "{what}"));
    assert_eq!(found.len(), wanted.len(), "{what}");
}

#[test]
#[ignore = "needs Redis 8"]
fn streams_come_and_go_with_their_groups() {
    let cluster = Cluster::alone_with(&["--frame-bytes-max", "64KiB"]);
    let mut client = cluster.client(0);
    until("the node has streams", || {
        ask(&mut client, "XLEN none") == Reply::Int(0)
    });
    let (source, back) = (
        Redis::start(&[]),
        Redis::start(&["--sanitize-dump-payload", "yes"]),
    );
    assert_eq!(
        source
            .client()
            .command(&[b"EVAL", FILL.as_bytes(), b"0"])
            .unwrap(),
        Reply::Nil
    );
    source.run(&["SAVE"]);
    let wanted = described(&mut source.client());
    let moves = |line: &str| assert_eq!(run(&cluster, line, 0).0["types"], json!({"stream": 4}), "{line}");

    for from in [source.url(), source.rdb().display().to_string()] {
        moves(&format!("import {from} --existing replace"));
        same(&mut client, &wanted, &from);
    }
    assert_eq!(
        run(&cluster, &format!("import {} --existing keep", source.url()), 0).0["kept"],
        4
    );

    moves(&format!("export {}", back.url()));
    same(&mut back.client(), &wanted, "a running Redis");
    moves("export out.rdb");
    fs::copy(cluster.dir.path().join("out.rdb"), back.rdb()).unwrap();
    back.run(&["DEBUG RELOAD NOSAVE"]);
    same(&mut back.client(), &wanted, "an RDB file");
    moves("export commands --format commands");
    ask(&mut client, "FLUSHALL");
    run(&cluster, "import commands", 0);
    same(&mut client, &wanted, "commands");

    // An entry that no command can hold takes its whole stream out.
    source.run(&[&format!("XADD large * a {}", "x".repeat(70_000))]);
    ask(&mut client, "SET large old");
    let (counts, _) = run(
        &cluster,
        &format!("import {} --existing replace", source.url()),
        5,
    );
    assert_eq!(counts["left_out"], json!({"too_large": 1}));
    assert_eq!(
        (ask(&mut client, "GET large"), ask(&mut client, "DBSIZE")),
        (bulk("old"), Reply::Int(4))
    );
}
