//! A name server that is silent or slow holds up no other node: not in the library, the command line or a node.
//!
//! Each test runs itself again in network and mount namespaces of its own, with a name server on loopback. A lookup that
//! gets no answer hangs there for longer than any test waits, so whatever waits for one fails.

use std::net::UdpSocket;
use std::process::Command;
use std::thread;
use std::time::Duration;

use quorate_client::{Error, Options, Reason, blocking};

use crate::support::{Cluster, free_ports, quorate, run_to_end, until};

const PATIENCE: Duration = Duration::from_secs(60);
/// A time limit that is longer than the tests wait, so that no command passes by running into it.
const NO_LIMIT: &str = "--timeout-ms 140000";

/// Returns true inside the namespaces. Outside, it runs the calling test in them and returns false.
fn is_isolated() -> bool {
    const MARK: &str = "NAMES_TEST_IS_ISOLATED";
    if std::env::var_os(MARK).is_some() {
        let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
        thread::spawn(move || serve_names(&socket));
        return true;
    }
    quorate_testing::turn::beside_others();
    let dir = tempfile::tempdir().unwrap();
    for (file, text) in [
        (
            "resolv.conf",
            "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n",
        ),
        ("nsswitch.conf", "hosts: files dns\n"),
    ] {
        std::fs::write(dir.path().join(file), text).unwrap();
    }
    let script =
        r#"for file in *.conf; do mount --bind "$file" "/etc/$file"; done; ip link set lo up; exec "$@""#;
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net", "--mount", "sh", "-ec", script, "-"])
        .arg(std::env::current_exe().unwrap())
        .args(["--ignored", "--exact", thread::current().name().unwrap()])
        .current_dir(dir.path())
        .env(MARK, "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
    false
}

/// Answers for `slow.test` with 127.0.0.1 after half a second, and for no other name.
fn serve_names(socket: &UdpSocket) {
    const QUESTION: &[u8] = b"\x04slow\x04test\0";
    let mut query = [0; 512];
    loop {
        let (_, client) = socket.recv_from(&mut query).unwrap();
        if !query[12..].starts_with(QUESTION) {
            continue;
        }
        // RFC 1035, 4.1: the header and the question with its type and class, then a record if the type is A.
        let end = 12 + QUESTION.len() + 4;
        let is_ipv4 = query[end - 4..end - 2] == [0, 1];
        let mut reply = query[..end].to_vec();
        reply[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, u8::from(is_ipv4), 0, 0, 0, 0]);
        if is_ipv4 {
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1]);
        }
        let socket = socket.try_clone().unwrap();
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(500));
            socket.send_to(&reply, client).unwrap();
        });
    }
}

/// The exit code and the standard error of a command.
fn run(words: &str, endpoints: &str) -> (Option<i32>, String) {
    let mut command = quorate();
    command.env("QUORATE_ENDPOINTS", endpoints).args(words.split(' '));
    run_to_end(command, PATIENCE)
}

#[test]
#[ignore = "needs unshare and ip"]
fn commands_pass_over_dead_names_and_wait_for_slow_ones() {
    if !is_isolated() {
        return;
    }
    let cluster = Cluster::alone();
    let (node, port) = (cluster.nodes[0].addr(), cluster.nodes[0].client);
    let lists = [
        format!("dead.test:1,gone.test:1,{node}"),
        format!("{node},dead.test:1,gone.test:1"),
        format!("dead.test:1,slow.test:{port}"),
    ];
    for (n, endpoints) in lists.iter().enumerate() {
        let file = cluster.dir.path().join(n.to_string()).display().to_string();
        for words in [
            "put key value".to_owned(),
            "get key --select 0".to_owned(),
            "ctl stores".to_owned(),
            "ctl database".to_owned(),
            "shell GET key".to_owned(),
            format!("backup {file}.backup"),
            format!("export {file}.rdb"),
        ] {
            let (code, said) = run(&format!("{words} {NO_LIMIT}"), endpoints);
            assert_eq!(code, Some(0), "{words} at {endpoints}: {said}");
        }
    }

    // Without a first contact, commands themselves meet the names.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let long = Options::default()
        .connect_max(2 * PATIENCE)
        .attempt_max(2 * PATIENCE);
    for endpoints in &lists {
        for _ in 0..4 {
            let client = quorate_client::Client::new(endpoints.split(','), long.clone()).within(PATIENCE);
            let ping = quorate_client::Command::plain("PING");
            runtime.block_on(client.command(&ping)).unwrap();
        }
    }
}

#[test]
#[ignore = "needs unshare and ip"]
fn errors_name_each_endpoint_with_its_own_cause() {
    if !is_isolated() {
        return;
    }
    let endpoints = "dead.test:1,127.0.0.1:1";
    let causes = [
        "cannot connect to dead.test:1: the name lookup timed out",
        "cannot connect to 127.0.0.1:1: Connection refused",
    ];
    let commands = [
        "put key value",
        "get key --select 0",
        "ctl stores",
        "ping",
        "shell PING",
        "backup b",
        "export e.rdb",
    ];
    thread::scope(|scope| {
        for words in commands {
            scope.spawn(move || {
                let (code, said) = run(&format!("{words} --timeout-ms 3000"), endpoints);
                assert!(
                    code != Some(0) && causes.iter().all(|cause| said.contains(cause)),
                    "{words}: {said}"
                );
            });
        }
        let (code, said) = run("bench --timeout-ms 300", endpoints);
        assert!(code != Some(0) && said.contains(causes[0]), "{said}");
    });

    let options = Options::default().connect_max(Duration::from_millis(100));
    for _ in 0..20 {
        let error = blocking::Client::connect(["dead.test:1"], options.clone()).unwrap_err();
        assert!(
            matches!(error, Error::Unavailable(Reason::NoConnection { .. })),
            "{error:?}"
        );
        assert!(error.to_string().contains(causes[0]), "{error}");
    }
    let threads = std::fs::read_dir("/proc/self/task").unwrap();
    let names = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok());
    assert_eq!(names.filter(|name| name == "resolve\n").count(), 1);
}

#[test]
#[ignore = "needs unshare and ip"]
fn nodes_begin_and_join_beside_dead_names() {
    if !is_isolated() {
        return;
    }
    let mut cluster = Cluster::prepare(3, &[]);
    let peers: Vec<u16> = cluster.nodes.iter().map(|node| node.peer).collect();
    for node in &mut cluster.nodes {
        // The third node knows the first only by a dead name, so it must try the address from which the first calls it.
        let first = if node.id == 3 { "dead.test" } else { "127.0.0.1" };
        let members = format!(
            "1={first}:{},2=slow.test:{},3=127.0.0.1:{}",
            peers[0], peers[1], peers[2]
        );
        let flag = node.args.iter().position(|arg| arg == "--bootstrap").unwrap();
        node.args[flag + 1] = members;
    }
    // The second node stays away, so there is no majority without the link between the other two.
    cluster.nodes[0].start();
    cluster.nodes[2].start();
    let (first, third) = (cluster.nodes[0].addr(), cluster.nodes[2].addr());
    until("a write", || run("put key value", &third).0 == Some(0));

    cluster.nodes[1].start();
    let [unused] = free_ports();
    let dead: String = (0..12).map(|n| format!("dead{n}.test:{unused},")).collect();
    cluster.add(&["--join", &format!("{dead}{first}")]);
    cluster.wait_ready();
}
