//! How many commands a session has under way, by the size of their replies.

use quorate_proto::{Answer, CLUSTER_VERSION_MAX, Reply};
use quorate_store::ClientOutcome;

use crate::client_support::{Harness, view};

/// A session whose last commands were all answered with this.
fn used_to(answer: &Answer) -> Harness {
    let mut harness = Harness::new(view(&[0]), 1);
    harness.view.cluster_version = CLUSTER_VERSION_MAX;
    for _ in 0..20 {
        harness.line("HGET h f");
        let request = harness.take().remove(0);
        harness.complete(&request, ClientOutcome::Done(answer.clone()));
        harness.session.output().split().clear();
    }
    harness
}

fn under_way(mut harness: Harness, command: &str) -> usize {
    harness.send(format!("{command}\r\n").repeat(2000).as_bytes());
    harness.take().len()
}

#[test]
fn every_kind_of_answer_counts() {
    let value = vec![b'v'; 1 << 20];
    let tokens = Reply::of(|reply| reply.bulk(&value));
    for answer in [
        Answer::Bulk(value.into()),
        Answer::Reply(tokens.clone()),
        Answer::Part { tokens, rest: None },
    ] {
        assert_eq!(under_way(used_to(&answer), "HGET h f"), 8);
    }
}

#[test]
fn few_writes_that_return_data_are_under_way() {
    for (command, count) in [("SET k v", 1024), ("SET k v GET", 128), ("LPOP l", 128)] {
        assert_eq!(under_way(used_to(&Answer::Nil), command), count, "{command}");
    }
}

#[test]
fn replies_of_the_session_itself_count_while_they_wait() {
    let mut harness = used_to(&Answer::Nil);
    harness.line("COMMAND");
    let bytes = harness.output().len();
    harness.line("SET k v");
    harness.line("COMMAND");
    assert!(harness.session.held() >= bytes);
}

#[test]
fn a_long_reply_is_encoded_in_slices_and_the_next_one_follows_it() {
    const MEMBERS: usize = 20_000;
    let mut harness = used_to(&Answer::Nil);
    harness.line("HELLO 3");
    harness.output();
    harness.send(b"ZRANGE z 0 -1 WITHSCORES\r\nPING\r\n");
    let reply = Reply::of(|reply| {
        reply.pairs(MEMBERS);
        for _ in 0..MEMBERS {
            reply.bulk(b"m");
            reply.double(1.5);
        }
    });
    let request = harness.take().remove(0);
    harness.with(|session, ctx| session.complete(request.id, ClientOutcome::Done(Answer::Reply(reply)), ctx));
    let mut slices = vec![harness.output()];
    while harness.session.paused() {
        harness.with(|session, ctx| session.process(ctx));
        slices.push(harness.output());
    }
    assert!(slices.iter().all(|slice| slice.len() < 100_000));
    let members = "*2\r\n$1\r\nm\r\n,1.5\r\n".repeat(MEMBERS);
    assert!(slices.concat() == format!("*{MEMBERS}\r\n{members}+PONG\r\n"));
}
