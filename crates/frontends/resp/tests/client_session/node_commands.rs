//! Transactions with commands that run on the node: what cannot be compared with Redis.

use quorate_proto::{Answer, Reply, Topic, TopicKind};
use quorate_resp::{ClientSession, Message};
use quorate_store::{ClientOutcome, Refusal, RouteMode};

use crate::client_support::{FakeStore, Harness, view};

fn connect() -> (Harness, FakeStore) {
    let view = view(&super::SHARDS);
    let store = FakeStore::new(view.routes.clone());
    (Harness::new(view, 1), store)
}

/// Queues commands, which are separated by semicolons.
fn queue(client: &mut Harness, store: &mut FakeStore, commands: &str) {
    let replies = client.ask(store, &format!("MULTI;{commands}").replace(';', "\r\n"));
    assert_eq!(
        replies,
        format!("+OK\r\n{}", "+QUEUED\r\n".repeat(commands.split(';').count()))
    );
}

#[test]
fn wait_does_not_block_a_transaction() {
    let (mut client, mut store) = connect();
    queue(&mut client, &mut store, "SET k 1;WAIT 5 0;WAITAOF 0 5 0");
    assert_eq!(
        client.ask(&mut store, "EXEC"),
        "*3\r\n+OK\r\n:1\r\n*2\r\n:1\r\n:1\r\n"
    );
}

#[test]
fn nothing_runs_on_the_node_if_the_shard_has_failed() {
    let (mut client, mut store) = connect();
    queue(&mut client, &mut store, "CLIENT SETNAME a;SET k 1");
    client.line("EXEC\r\nCLIENT GETNAME");
    assert!(client.session.has_unsent());
    let request = client.take().remove(0);
    client.complete(&request, ClientOutcome::NotApplied(Refusal::Busy));
    let replies = client.output();
    assert!(
        replies.starts_with('-') && replies.ends_with("\r\n$-1\r\n"),
        "{replies}"
    );
    assert!(client.session.has_answered());
}

#[test]
fn no_command_runs_with_the_permissions_from_before_a_queued_login() {
    let (mut client, mut store) = connect();
    for login in ["AUTH app secret", "HELLO 2 AUTH app secret"] {
        queue(&mut client, &mut store, login);
        let replies = client.ask(&mut store, "SET k 1\r\nEXEC");
        assert!(
            replies.contains("cannot follow a login") && replies.contains("-EXECABORT"),
            "{replies}"
        );
    }
}

/// Whether such a login succeeds or fails, the commands after it have the same permissions.
#[test]
fn commands_on_keys_may_follow_a_login_as_the_same_user() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "ACL SETUSER app on >secret ~* +@all");
    client.ask(&mut store, "AUTH app secret");
    for (login, reply) in [
        ("AUTH app secret", "+OK"),
        ("AUTH app wrong", "-WRONGPASS"),
        ("HELLO 2 AUTH app secret", "*14"),
    ] {
        queue(&mut client, &mut store, &format!("{login};SET k 1"));
        let replies = client.ask(&mut store, "EXEC");
        assert!(
            replies.starts_with(&format!("*2\r\n{reply}")) && replies.ends_with("\r\n+OK\r\n"),
            "{replies}"
        );
    }
    queue(&mut client, &mut store, "AUTH password-of-default");
    assert!(client.ask(&mut store, "GET k").contains("cannot follow a login"));
}

/// This node leads the shard of `d`.
#[test]
fn in_cluster_mode_a_command_on_all_keys_is_allowed_if_it_need_not_be_atomic_with_others() {
    let (mut client, mut store) = connect();
    client.view.mode_default = RouteMode::Redirect;
    client.ask(&mut store, "RESET");
    for command in [
        "KEYS *",
        "SCAN 0 COUNT 1000",
        "DBSIZE",
        "RANDOMKEY",
        "FLUSHDB",
        "FLUSHALL",
    ] {
        client.ask(&mut store, "SET d 1");
        let alone = client.ask(&mut store, command);
        assert!(!alone.starts_with('-'), "{alone}");
        client.ask(&mut store, "SET d 1");
        for refused in [
            format!("MULTI;SET d 2;{command};EXEC"),
            format!("MULTI;{command};SET d 2;EXEC"),
            format!("MULTI;{command};{command};EXEC"),
            format!("WATCH d;MULTI;{command};EXEC"),
        ] {
            let replies = client.ask(&mut store, &refused.replace(';', "\r\n"));
            assert!(
                replies.contains("no other command on keys") && replies.contains("-EXECABORT"),
                "{refused}: {replies}"
            );
        }
        assert_eq!(client.ask(&mut store, "GET d"), "$1\r\n1\r\n");
        queue(&mut client, &mut store, &format!("{command};CLIENT ID"));
        assert_eq!(client.ask(&mut store, "EXEC"), format!("*2\r\n{alone}:1\r\n"));
        let is_kept = client.ask(&mut store, "EXISTS d") == ":1\r\n";
        assert_eq!(is_kept, !command.starts_with("FLUSH"));
    }
}

#[test]
fn long_replies_and_many_commands_keep_their_order() {
    let (mut client, mut store) = connect();
    let value = "v".repeat(50_000);
    client.ask(&mut store, &format!("SET k {value}"));
    queue(
        &mut client,
        &mut store,
        &format!("GET k;{}GET k", "CLIENT ID;".repeat(1000)),
    );
    let long = format!("$50000\r\n{value}\r\n");
    let expected = format!("*1002\r\n{long}{}{long}+PONG\r\n", ":1\r\n".repeat(1000));
    assert!(client.ask(&mut store, "EXEC\r\nPING") == expected);
}

#[test]
fn messages_and_invalidations_wait_for_the_end_of_the_reply() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "HELLO 3\r\nCLIENT TRACKING ON\r\nSUBSCRIBE c");
    queue(&mut client, &mut store, "GET k;PUBSUB NUMPAT;GET k");
    client.line("EXEC");
    let request = client.take().remove(0);
    let outcome = ClientOutcome::Done(store.answer(&request, 0));
    // PUBSUB stays with the driver for now, so the reply is incomplete.
    client.with(|session, context| session.complete(request.id, outcome, context));
    assert_eq!(client.output(), "*3\r\n_\r\n");
    let topic = Topic {
        kind: TopicKind::Channel,
        name: "c".into(),
    };
    assert!(client.session.deliver(Message {
        topic: &topic,
        channel: b"c",
        payload: b"m",
        until_ms: u64::MAX
    }));
    assert!(
        client
            .session
            .invalidate(Some(&["k".into()]), &client.view.access)
    );
    assert_eq!(client.output(), "");
    client.go_on();
    let pushed = ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
    assert_eq!(client.output(), format!(":0\r\n_\r\n{pushed}"));
}

#[test]
fn reads_that_ran_before_tracking_began_are_invalidated() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "HELLO 3");
    queue(&mut client, &mut store, "CLIENT TRACKING ON;GET k");
    assert_eq!(
        client.ask(&mut store, "EXEC"),
        "*2\r\n+OK\r\n_\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n"
    );
}

#[test]
fn client_caching_applies_to_its_transaction_and_to_no_later_command() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "HELLO 3\r\nCLIENT TRACKING ON OPTIN");
    queue(&mut client, &mut store, "CLIENT CACHING YES;GET k");
    client.session.receive(b"EXEC\r\n");
    client.with(ClientSession::process);
    let actions = format!("{:?}", client.session.pending_actions());
    assert!(actions.contains(r#"keys: [b"k"]"#), "{actions}");
    client.settle(&mut store);
    assert!(
        !client
            .ask(&mut store, "CLIENT TRACKINGINFO")
            .contains("caching-yes")
    );
}

#[test]
fn function_stats_shows_the_longest_of_the_nodes_functions() {
    let (mut client, _) = connect();
    client.session.receive(b"FUNCTION STATS\r\n");
    client.with(ClientSession::process);
    let Some(quorate_resp::PendingAction::Clients { id, query, .. }) = client.session.pending_actions().pop()
    else {
        panic!("the nodes are not asked")
    };
    client
        .with(|session, context| session.complete_clients(id, &query, "9 63 66 30\n70 63 67 30\n", context));
    let request = client.take().remove(0);
    let of_shard = Reply::of(|reply| {
        reply.map(1);
        reply.bulk(b"running_script");
        reply.nil();
    });
    client.complete(&request, ClientOutcome::Done(Answer::Reply(of_shard)));
    let words = client
        .output()
        .lines()
        .filter(|line| !line.starts_with(['$', '*']))
        .collect::<Vec<_>>()
        .join(" ");
    assert_eq!(words, "running_script name g command c g 0 duration_ms :70");
}

/// The replies are those of Redis Cluster. This node leads the shards of `d` and `hello`, but not that of `b`.
#[test]
fn in_cluster_mode_a_redirect_comes_when_the_command_is_queued() {
    let (mut client, mut store) = connect();
    client.view.mode_default = RouteMode::Redirect;
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    let (moved, cross_slot) = (
        "-MOVED 3300 10.0.0.2:7002",
        "-CROSSSLOT Keys in request don't hash to the same slot",
    );
    for (commands, expected) in [
        ("MULTI;GET b;EXEC", format!("+OK;{moved};{aborted}")),
        (
            "MULTI;GET b;PTTL b;PING;EXEC",
            format!("+OK;{moved};{moved};+QUEUED;{aborted}"),
        ),
        ("MULTI;MGET a b;EXEC", format!("+OK;{cross_slot};{aborted}")),
        (
            "MULTI;SELECT 0;GET d;EXEC",
            "+OK;+QUEUED;+QUEUED;*2;+OK;$-1".into(),
        ),
        (
            "MULTI;GET d;GET hello;EXEC",
            format!("+OK;+QUEUED;+QUEUED;{cross_slot}"),
        ),
        (
            "READONLY;MULTI;GET b;SET b 1;EXEC",
            format!("+OK;+OK;+QUEUED;{moved};{aborted}"),
        ),
    ] {
        client.ask(&mut store, "RESET");
        let replies = client.ask(&mut store, &commands.replace(';', "\r\n"));
        assert_eq!(replies.trim_end().replace("\r\n", ";"), expected, "{commands}");
    }
}
