//! Which commands a connection offers to the store's fast path, and that their replies stay in order. On the
//! fast path a local leader takes a command directly, without a queued request.

use quorate_proto::{Answer, CommandError, ForwardBody, Query};
use quorate_resp::ClientContext;
use quorate_store::{ClientOutcome, FastPath, RequestId, Times};

use crate::client_support::{Harness, view};

/// A fake fast path that accepts everything, and records what it was offered.
#[derive(Default)]
struct Open {
    reads: usize,
    writes: Vec<RequestId>,
}

impl FastPath for Open {
    fn read(&mut self, _: Times, _: u64, _: u16, _: &Query) -> Option<Answer> {
        self.reads += 1;
        Some(Answer::Nil)
    }

    fn read_together(&mut self, _: Times, _: u64, reads: &[(u16, Query)]) -> Option<Vec<Answer>> {
        self.reads += 1;
        let answer = |(_, query): &(u16, Query)| match query {
            Query::Exists { .. } => Answer::Int(1),
            _ => Answer::Error(CommandError::WrongType),
        };
        Some(reads.iter().map(answer).collect())
    }

    fn write(&mut self, _: Times, id: RequestId, _: u64, _: u16, _: &mut ForwardBody, _: u32) -> bool {
        self.writes.push(id);
        true
    }
}

/// Sends `first` the ordinary way, and then the lines of `pipeline` at once.
fn offer(first: &str, pipeline: &str) -> (Harness, Open) {
    let (mut client, mut store) = (Harness::new(view(&[0]), 1), Open::default());
    for line in first.lines() {
        client.line(line);
    }
    client.output();
    client.session.receive(pipeline.as_bytes());
    client.session.process(&mut ClientContext {
        node: &client.view,
        wall_ms: client.wall_ms,
        requests: &mut client.requests,
        node_commands: &mut client.node_commands,
        fast_path: Some(&mut store),
    });
    (client, store)
}

#[test]
fn replies_keep_their_order_and_a_push_follows_the_set() {
    let (mut client, store) = offer("", "GET a\nSET b 1\nGET a\nLPUSH queue b\n");
    assert_eq!((store.reads, client.take().len()), (2, 0));
    assert_eq!(client.output(), "$-1\r\n");
    client
        .with(|session, context| session.complete(store.writes[0], ClientOutcome::Done(Answer::Ok), context));
    assert_eq!(client.output(), "+OK\r\n$-1\r\n");
    assert_eq!(client.take().len(), 1);
}

#[test]
fn nothing_is_offered_that_would_overtake_or_needs_more_than_an_answer() {
    for first in [
        "INCR a",
        "RENAME b c",
        "INCR b\nLPUSH {a}queue b",
        "MULTI",
        "HELLO 3\nCLIENT TRACKING ON",
    ] {
        for pipeline in ["GET a\nSET a 1\n", "MGET a z\n", "MGET z a\n"] {
            let (_, store) = offer(first, pipeline);
            assert_eq!((store.reads, store.writes.len()), (0, 0), "{first}: {pipeline}");
        }
    }
}

#[test]
fn a_read_of_several_strings_needs_no_request() {
    let (mut client, store) = offer("", "MGET a b\nEXISTS a b a\n");
    assert_eq!((store.reads, client.take().len()), (2, 0));
    assert_eq!(client.output(), "*2\r\n$-1\r\n$-1\r\n:3\r\n");
}

#[test]
fn reads_of_any_type_and_database_are_offered() {
    for first in ["", "SELECT 1"] {
        let (mut client, store) = offer(first, "GET a\nHGETALL b\nZRANGE c 0 9\n");
        assert_eq!((store.reads, client.take().len()), (3, 0), "{first}");
    }
    let (_, store) = offer("", "WATCH a\n");
    assert_eq!(store.reads, 0);
}

#[test]
fn a_long_pipeline_of_reads_lets_other_clients_in() {
    let (client, store) = offer("", &"GET a\n".repeat(1000));
    assert!(client.session.paused() && (1..1000).contains(&store.reads));
}
