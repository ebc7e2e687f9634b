//! Commands with the flag `write` whose arguments let them change nothing. They are sent as reads by every route.

use quorate_proto::{Answer, ForwardBody, Reply};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom};

use crate::client_support::{Harness, view};

const READS: [&str; 9] = [
    "SORT k",
    "SORT store BY store GET store LIMIT 0 1 ALPHA",
    // Its pattern needs a coordinator.
    "SORT k BY weight:*",
    "GEORADIUS k 1 2 3 km WITHDIST COUNT 1",
    "GEORADIUSBYMEMBER k store 3 km",
    "BITFIELD k",
    "BITFIELD k GET u8 0 OVERFLOW SAT GET i4 #1",
    "GETEX k",
    "HGETEX k FIELDS 2 persist ex",
];

const WRITES: [&str; 11] = [
    "SORT k STORE {k}2",
    "SORT k GET get STORE {k}2",
    "SORT k BY nosort store {k}2 DESC",
    "GEORADIUS k 1 2 3 km STORE {k}2",
    "GEORADIUSBYMEMBER k m 3 km STOREDIST {k}2",
    "BITFIELD k GET u8 0 SET u8 0 1",
    "BITFIELD k INCRBY u8 0 0",
    "GETEX k PERSIST",
    "GETEX k EX 5",
    "HGETEX k PERSIST FIELDS 1 f",
    "HGETEX k FIELDS 1 f EX 5",
];

/// The last request that these commands make.
fn request(lines: &str) -> ClientRequest {
    let mut client = Harness::new(view(&[0, 8192]), 1);
    client.line("ONCE OPEN");
    let session = client.output().lines().nth(1).unwrap().to_owned();
    client.line(
        &lines
            .replace("ONCE", &format!("ONCE {session} 1"))
            .replace("; ", "\r\n"),
    );
    if lines.contains("EVAL") {
        // The node first asks whether the script is stored.
        let (lookup, text) = (client.take().remove(0), Reply::of(|reply| reply.bulk(b"return")));
        client.complete(&lookup, ClientOutcome::Done(Answer::Reply(text)));
    }
    let output = client.output();
    client.take().pop().unwrap_or_else(|| panic!("{lines}: {output}"))
}

fn is_read(lines: &str) -> bool {
    matches!(request(lines).body, ForwardBody::Read(_))
}

#[test]
fn only_the_forms_that_change_nothing_are_reads() {
    for route in [
        "?",
        "SELECT 3; ?",
        "ONCE ?",
        "MULTI; ?; EXEC",
        "MULTI; GET other; ?; EXEC",
        "MULTI; EVAL_RO return 1 k; ?; EXEC",
    ] {
        for (lines, expected) in [(&READS[..], true), (&WRITES, false)] {
            for line in lines.iter().map(|line| route.replace('?', line)) {
                assert_eq!(is_read(&line), expected, "{line}");
            }
        }
    }
    assert!(!is_read("MULTI; SORT k; SET k 1; EXEC"));
}

#[test]
fn followers_may_serve_them_and_once_gives_them_no_session() {
    for line in ["SORT k", "ONCE SORT k"] {
        let sent = request(&format!("READONLY; {line}"));
        assert_eq!(
            (sent.read_from, sent.session),
            (ReadFrom::Follower, None),
            "{line}"
        );
    }
}
