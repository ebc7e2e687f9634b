//! ACL users on several nodes, some of which are down or unreachable.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use quorate::client::{Client, Reply};
use quorate_client::{Error, Options, blocking};
use rustix::process::Signal;

use super::keys::{PASSWORD, assert_has, connect, error, log};
use crate::support::{Cluster, TIMEOUT, ask, bulk, files_under, metric, ok, until};

/// Changes users. A busy machine may need more than one attempt.
fn change(admin: &mut Client, command: &str) {
    until(command, || error(admin, command).is_empty());
}

fn logged_in(cluster: &Cluster, node: usize, login: &str) -> Client {
    let mut client = None;
    until("a login", || {
        client = Client::connect(
            &format!("redis://{login}@{}", cluster.nodes[node].addr()),
            TIMEOUT,
        )
        .ok();
        client.is_some()
    });
    client.unwrap()
}

/// Sends commands to a node that stands still, lets it go on, and returns what it answers.
fn after_a_pause(cluster: &Cluster, mut socket: TcpStream) -> String {
    socket
        .write_all(b"GET treasure\r\nSET treasure stolen\r\nQUIT\r\n")
        .unwrap();
    cluster.nodes[2].signal(Signal::CONT);
    let mut answer = String::new();
    socket.set_read_timeout(Some(3 * TIMEOUT)).unwrap();
    let _ = socket.read_to_string(&mut answer);
    answer
}

#[test]
fn a_change_holds_on_every_node_also_on_one_that_stood_still() {
    let mut cluster = Cluster::start(3, &[]);
    let mut admin = cluster.client(0);
    change(&mut admin, "SET treasure gold");
    cluster.nodes[2].signal(Signal::STOP);
    change(&mut admin, &format!("CONFIG SET requirepass {PASSWORD}"));
    // Until the others have closed their connections to it, and what they have sent is not all that it finds.
    until("the node is given up", || {
        log(&cluster.nodes[0]).contains("peer connection lost")
    });
    let answer = after_a_pause(&cluster, TcpStream::connect(cluster.nodes[2].addr()).unwrap());
    assert!(!answer.contains("gold"), "{answer}");
    until("the node is locked", || {
        log(&cluster.nodes[2]).contains("must connect anew")
    });

    change(&mut admin, "ACL SETUSER app on >word ~* +@all");
    let mut clients = [0, 1, 2].map(|node| logged_in(&cluster, node, "app:word"));
    for (rule, refusal) in [("-echo", true), ("+echo", false)].repeat(5) {
        change(&mut admin, &format!("ACL SETUSER app {rule}"));
        for client in &mut clients {
            assert_eq!(error(client, "ECHO a").starts_with("NOPERM"), refusal);
        }
    }
    let [_, mut near, far] = clients;
    cluster.nodes[2].signal(Signal::STOP);
    change(&mut admin, "ACL DELUSER app");
    assert!(near.command(&[b"PING"]).is_err(), "its connection is closed");
    let answer = after_a_pause(&cluster, far.into_socket().0);
    assert!(!answer.contains("gold"), "{answer}");

    cluster.restart();
    assert_has(error(&mut cluster.client(2), "GET treasure"), "NOAUTH");
    let mut admin = logged_in(&cluster, 2, PASSWORD);
    assert_eq!(ask(&mut admin, "GET treasure"), bulk("gold"));
    assert_eq!(ask(&mut admin, "ACL USERS"), Reply::Array(vec![bulk("default")]));
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    until("it serves nobody", || {
        // At about the same time, a node that cannot serve closes its clients' connections, once.
        let reply = (admin.command(&[b"PING"]))
            .or_else(|_| cluster.client(2).command(&[b"AUTH", PASSWORD.as_bytes()]));
        matches!(reply, Ok(Reply::Error(text)) if text.contains("cut off"))
    });
}

#[test]
fn changes_through_all_nodes_at_once_are_all_kept() {
    let cluster = Cluster::start(3, &[]);
    change(&mut cluster.client(0), "ACL SETUSER app +get");
    std::thread::scope(|scope| {
        for node in 0..3 {
            let mut admin = logged_in(&cluster, node, "any");
            scope.spawn(move || {
                (0..5).for_each(|n| change(&mut admin, &format!("ACL SETUSER app ~{}", 5 * node + n)))
            });
        }
    });
    for key in 0..15 {
        assert_eq!(
            ask(&mut cluster.client(key % 3), &format!("ACL DRYRUN app GET {key}")),
            ok()
        );
    }
}

#[test]
fn users_are_served_without_the_controller() {
    let mut cluster = Cluster::prepare(
        5,
        &["--replicas", "5", "--schedule", "off", "--requirepass", PASSWORD],
    );
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    until("the user is made", || {
        let made = logged_in(&cluster, 4, PASSWORD)
            .command(&[b"ACL", b"SETUSER", b"app", b"on", b">word", b"~*", b"+@all"]);
        made.is_ok_and(|reply| reply == ok())
    });
    // The first three hold the controller.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[2..].iter_mut().for_each(|node| node.start());
    let mut app = logged_in(&cluster, 4, "app:word");
    until("a write", || ask(&mut app, "SET a 1") == ok());
    assert_has(error(&mut app, "ACL SETUSER other"), "UNKNOWN");
}

#[test]
fn the_setting_counts_once_for_each_password_and_can_let_the_operator_in_again() {
    let mut cluster = Cluster::alone_with(&["--requirepass", PASSWORD]);
    let port = cluster.nodes[0].client;
    change(
        &mut connect(port, None).unwrap(),
        "ACL SETUSER default resetpass >second -@all",
    );
    cluster.restart();
    assert_has(connect(port, None).unwrap_err(), "WRONGPASS");
    assert_has(log(&cluster.nodes[0]), "requirepass does nothing");
    cluster.nodes[0].args[1] = "third".into();
    cluster.restart();
    assert_has(error(&mut logged_in(&cluster, 0, "third"), "PING"), "NOPERM");
    cluster.nodes[0].args.push("--reset-default-user".into());
    cluster.restart();
    change(&mut logged_in(&cluster, 0, "third"), "PING");
}

#[test]
fn refusals_are_counted_and_told_and_no_secret_is() {
    let cluster = Cluster::alone_with(&[
        "--requirepass",
        PASSWORD,
        "--open-metrics",
        "--log-level",
        "trace",
    ]);
    let node = &cluster.nodes[0];
    let mut admin = connect(node.client, None).unwrap();
    change(&mut admin, "ACL SETUSER app on >hush-of-app ~a +@string");
    change(&mut admin, "FLUSHALL");
    let mut anonymous = cluster.client(0);
    assert_has(error(&mut anonymous, "AUTH hush-misplaced app"), "WRONGPASS");
    for guess in 0..10 {
        assert_has(
            error(&mut anonymous, &format!("AUTH app hush-{guess}")),
            "WRONGPASS",
        );
    }
    let Reply::Array(entries) = ask(&mut admin, "ACL LOG") else {
        panic!()
    };
    let Reply::Array(newest) = &entries[0] else {
        panic!()
    };
    let fields = "reason auth context toplevel object AUTH username app age-seconds"
        .split(' ')
        .map(bulk);
    assert_eq!(
        newest[..11],
        [bulk("count"), Reply::Int(10)]
            .into_iter()
            .chain(fields)
            .collect::<Vec<_>>()
    );
    until("they are counted", || {
        metric(node, "client_logins_failed_total") == 11.0
    });

    // Quorate's client needs no rights but those of its commands.
    let login = |password| Options::default().login("app", password);
    let refused = blocking::Client::connect([node.addr()], login("wrong"));
    assert!(matches!(refused, Err(Error::Refused(error)) if error.code() == "WRONGPASS"));
    let app = blocking::Client::connect([node.addr()], login("hush-of-app")).unwrap();
    assert_eq!(app.run(async |app| app.increment("a", 1).await), Ok(1));
    assert_has(
        app.run(async |app| app.increment("b", 1).await).unwrap_err(),
        "NOPERM",
    );

    for told in [
        "login failed user=\"app\"",
        "times=10",
        "user app on sanitize-payload #<hidden> ~a",
        "command=\"FLUSHALL\"",
    ] {
        assert_has(log(node), told);
    }
    let arguments = format!("/proc/{}/cmdline", node.child.as_ref().unwrap().id());
    for file in files_under(cluster.dir.path())
        .into_iter()
        .chain([arguments.into()])
    {
        let bytes = std::fs::read(&file).unwrap_or_default();
        assert!(
            !String::from_utf8_lossy(&bytes).contains("hush"),
            "{}",
            file.display()
        );
    }
}
