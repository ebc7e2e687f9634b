//! Commands and options that Redis 7.0 lacks.

use quorate_proto::{Answer, ForwardBody, Op, Reply};
use quorate_store::ClientOutcome;

use crate::client_support::{FakeStore, Harness, view};

/// What makes its key, a command, and its reply.
const CASES: &[(&str, &str, &str)] = &[
    ("HSET k a 1", "HGETDEL k FIELDS 2 a b", "*2\r\n$1\r\n1\r\n$-1\r\n"),
    ("HSET k a 1", "HEXPIRE k 9 FIELDS 1 a", "*1\r\n:1\r\n"),
    ("HSET k a 1", "HTTL k FIELDS 1 a", "*1\r\n:-1\r\n"),
    ("XADD k 1 acked 1", "XDELEX k IDS 1 1", "*1\r\n:1\r\n"),
    ("XADD k 1 acked 1", "XTRIM k MAXLEN = 0 ACKED", ":1\r\n"),
    (
        "XADD k 1 acked 1",
        "XADD k NOMKSTREAM DELREF 2 f v",
        "$3\r\n2-0\r\n",
    ),
    (
        "HSET k a 1",
        "HSCAN k 0 NOVALUES",
        "*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n",
    ),
    (
        "XADD k 1 a 1\r\nXADD k 2 b 2\r\nXADD k 3 c 3\r\nXDEL k 3",
        "XREAD COUNT 9 STREAMS k +",
        "*1\r\n*2\r\n$1\r\nk\r\n*1\r\n*2\r\n$3\r\n2-0\r\n*2\r\n$1\r\nb\r\n$1\r\n2\r\n",
    ),
    ("PING", "FUNCTION FLUSH", "+OK\r\n"),
    ("ZADD k 5 a", "ZRANK k a WITHSCORE", "*2\r\n:0\r\n$1\r\n5\r\n"),
    ("SET k 1", "SET k 2 IFEQ 1 EX 9", "+OK\r\n"),
    ("SET k 1", "SET k 2 IFNE 1", "$-1\r\n"),
    ("SET k 1", "DELEX k IFEQ 1", ":1\r\n"),
    ("SET k 1", "DELIFEQ k 2", ":0\r\n"),
    ("SET k 1", "DIGEST k", "$16\r\n65cd25028f98f158\r\n"),
    ("PING", "MSETEX 1 k 1 EX 9", ":1\r\n"),
    ("SET k 1", "INCREX k BYINT 2", "*2\r\n:3\r\n:2\r\n"),
    ("SET k 1", "BITOP ONE k k", ":1\r\n"),
    ("ZADD k 5 a", "ZUNIONSTORE k 1 k AGGREGATE COUNT", ":1\r\n"),
    ("XADD k 1 a 1", "XCFGSET k IDMP-MAXSIZE 5", "+OK\r\n"),
    ("PING", "XADD k NOMKSTREAM IDMP p m * f v", "$-1\r\n"),
    (GROUP, "XNACK k g FAIL IDS 1 1", ":0\r\n"),
    (GROUP, "XREADGROUP GROUP g c CLAIM 0 STREAMS k >", "*-1\r\n"),
    ("PING", "JSON.SET k $ 1", "+OK\r\n"),
    ("PING", "JSON.DEBUG MEMORY k", ":0\r\n"),
    ("PING", "BF.ADD k 1", ":1\r\n"),
    ("SET k 13", "BITCOUNT k 1", ":4\r\n"),
    ("HSET k a 1", "HSETEX k NX FIELDS 1 b 1", ":0\r\n"),
    (
        "ZADD k 5 a",
        "ZSCAN k 0 NOSCORES",
        "*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n",
    ),
    (
        "GEOADD k 1 1 a 4 4 b",
        "GEOSEARCH k BYPOLYGON 3 0 0 5 0 0 5",
        "*1\r\n$1\r\na\r\n",
    ),
];
const GROUP: &str = "XGROUP CREATE k g 0 MKSTREAM";

fn connect() -> (Harness, FakeStore) {
    let view = view(&[0]);
    let store = FakeStore::new(view.routes.clone());
    (Harness::new(view, 1), store)
}

#[test]
fn they_run_in_every_database_and_in_transactions() {
    for (before, command, expected) in CASES {
        for database in [0, 1] {
            for (lines, begin) in [
                ((*command).to_owned(), ""),
                (format!("MULTI\r\n{command}\r\nEXEC"), "+OK\r\n+QUEUED\r\n*1\r\n"),
            ] {
                let (mut client, mut store) = connect();
                client.ask(&mut store, &format!("SELECT {database}\r\n{before}"));
                assert_eq!(
                    client.ask(&mut store, &lines),
                    format!("{begin}{expected}"),
                    "{lines}"
                );
            }
        }
    }
}

#[test]
fn modules_and_their_categories_are_listed() {
    let (mut client, mut store) = connect();
    for (line, sign) in [
        ("MODULE LIST", "ReJSON"),
        ("HELLO 2", "ReJSON"),
        ("INFO", "module:name=bf,"),
        ("ACL CAT", "bloom"),
        ("ACL SETUSER u +@json", "+OK"),
        ("ACL LIST", "+json.get"),
    ] {
        assert!(client.ask(&mut store, line).contains(sign), "{line}");
    }
}

/// Older nodes sent such a SET to the log of a database from 1 on, where it was refused.
#[test]
fn a_comparison_in_an_old_log_is_still_refused() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "SELECT 1\r\nSET k 1");
    client.line("SET k 2");
    let mut request = client.take().remove(0);
    let ForwardBody::Write(op @ Op::RunIn(_)) = &mut request.body else {
        panic!("{request:?}")
    };
    op.run_mut().unwrap().commands[0].extend(["IFEQ".into(), "1".into()]);
    client.complete(&request, ClientOutcome::Done(store.answer(&request, 1)));
    assert_eq!(client.output(), "-ERR syntax error\r\n");
    assert_eq!(client.ask(&mut store, "GET k"), "$1\r\n1\r\n");
}

/// X5
#[test]
fn only_calls_that_have_arrived_share_a_read_of_their_library() {
    let code = Reply::of(|reply| {
        reply.array(2);
        reply.bulk(b"digest");
        reply.bulk(b"code");
    });
    // What arrives before the first read and during it, and the requests that follow it.
    for (before, during, expected) in [
        // One request has both calls.
        ("FCALL f 0\r\nFCALL f 0", "", "write"),
        ("FCALL f 0", "FCALL f 0\r\n", "write read"),
        ("FCALL f 0\r\nFCALL g 0", "", "write read"),
        ("FCALL f 0\r\nFUNCTION FLUSH\r\nFCALL f 0", "", "write write read"),
    ] {
        let (mut client, _) = connect();
        client.line(before);
        let read = client.take().remove(0);
        if !during.is_empty() {
            client.send(during.as_bytes());
        }
        client.complete(&read, ClientOutcome::Done(Answer::Reply(code.clone())));
        client.session.release_ahead(usize::MAX);
        client.with(|session, ctx| session.process(ctx));
        let mut requests = Vec::new();
        // A change of libraries must end before the next command begins.
        while let Some(request) = (!client.requests.is_empty()).then(|| client.requests.remove(0)) {
            let is_gathered = |run| {
                quorate_model_redis::request::wire::gathered_steps(run)
                    .next()
                    .is_some()
            };
            if matches!(&request.body, ForwardBody::Write(op) if op.commands().is_some_and(|(_, run)| !is_gathered(run)))
            {
                client.complete(&request, ClientOutcome::Done(Answer::Ok));
            }
            requests.push(request);
        }
        let kinds = requests.into_iter().map(|request| match request.body {
            ForwardBody::Write(_) => "write",
            _ => "read",
        });
        assert_eq!(Vec::from_iter(kinds).join(" "), expected, "{before}");
    }
}
