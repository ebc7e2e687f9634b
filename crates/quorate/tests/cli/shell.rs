//! `shell`, from a pipe and on a terminal.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate::client::Reply;

use super::{Ran, at, typed};
use crate::support::{Cluster, ask, ok, until};

/// A node alone that has all databases and transactions.
fn node(args: &[&str]) -> Cluster {
    let cluster = Cluster::alone_with(args);
    until("the node has databases", || {
        let mut client = cluster.client(0);
        ask(&mut client, "QUORATE MODE proxy");
        ask(&mut client, "SELECT 1") == ok()
    });
    cluster
}

#[test]
fn put_stands_for_set() {
    let cluster = node(&[]);
    let ran = Ran::of(&mut at(cluster.nodes[0].client, "shell"), b"put a 1\nget a\n");
    assert_eq!(ran.out, b"OK\n1\n");
}

#[test]
#[ignore = "needs redis-cli"]
fn replies_look_as_in_redis_cli() {
    let cluster = node(&[]);
    let port = cluster.nodes[0].client;
    let script = br#"select 2
del l k
set k "a \"b\" 'c' \\ \x00\xff\a\b\n"
get k
get nokey
incr k
lrange l 0 -1
rpush l 1 2 3 4 5 6 7 8 9 10 ''
multi
lrange l 0 -1
mget k nokey
lrange l 5 1
exec
command info get
"#;
    for form in ["--raw", "--no-raw"] {
        // So that DEL finds the same both times.
        Ran::of(&mut at(port, "shell --database 2 del l k"), b"");
        let ours = Ran::of(&mut at(port, &format!("shell --keep-going {form}")), script);
        ours.fails(1, "line 6: ERR");
        Ran::of(&mut at(port, "shell --database 2 del l k"), b"");
        let theirs = Ran::of(
            Command::new("redis-cli").args(["-p", &port.to_string(), form]),
            script,
        );
        assert_eq!(
            ours.out.escape_ascii().to_string(),
            theirs.out.escape_ascii().to_string()
        );
    }
}

#[test]
fn a_pipe_stops_at_the_first_error_and_is_served_all_keys_in_cluster_mode() {
    let cluster = node(&["--redis-mode", "cluster"]);
    let run = |script: &str| {
        Ran::of(
            &mut at(cluster.nodes[0].client, "shell --json"),
            script.as_bytes(),
        )
    };
    run("\u{feff}# comment\r\n\r\nmset a 1 b 2\r\nmget a b c").is(0, "\"OK\"\n[\"1\",\"2\",null]\n");
    run("select 99\nset a 2\n").fails(1, "line 1: ERR");
    run("multi\nset a \"2\nexec\n").fails(1, "line 2: a quote");
    run("multi\nset a 2\n").fails(1, "without EXEC");
    run("hello 3\n").fails(1, "RESP2");
    run("get a\nexit\nset a 2\n").is(0, "\"1\"\n");
    assert!(run("help set\n").text().starts_with("SET key value [NX|XX|"));
    assert!(run("quorate what\n").err.contains("SPLIT, STATUS"));
}

#[test]
fn a_new_connection_has_the_login_and_the_database_but_not_half_a_transaction() {
    let mut cluster = node(&[]);
    assert_eq!(
        ask(&mut cluster.client(0), "ACL SETUSER ada on >hush ~* +@all"),
        ok()
    );
    let mut command = at(cluster.nodes[0].client, "shell --keep-going");
    let piped = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut shell = piped.spawn().unwrap();
    let (mut input, mut output) = (
        shell.stdin.take().unwrap(),
        BufReader::new(shell.stdout.take().unwrap()).lines(),
    );
    let mut say = |line: &str| {
        writeln!(input, "{line}").unwrap();
        output.next().map(Result::unwrap).unwrap_or_default()
    };
    let restart = |cluster: &mut Cluster| {
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_ready();
        // The shell tests its connection only after a pause.
        std::thread::sleep(Duration::from_millis(250));
    };
    assert_eq!(["auth ada hush", "select 3", "set k v"].map(&mut say), ["OK"; 3]);
    restart(&mut cluster);
    assert_eq!(
        ["acl whoami", "get k", "watch k"].map(&mut say),
        ["ada", "v", "OK"]
    );
    restart(&mut cluster);
    assert_eq!(say("multi"), "");
    let mut said = String::new();
    shell.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(
        said.contains("line 7: not sent: the transaction was lost"),
        "{said}"
    );
    assert_eq!(shell.wait().unwrap().code(), Some(1));
}

/// A terminal with a server of its own.
struct Tmux(tempfile::TempDir);

impl Tmux {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("tmux");
        command
            .args(["-f", "/dev/null", "-S"])
            .arg(self.0.path().join("socket"))
            .args(args);
        command
    }

    /// Presses the keys, and waits until the screen ends with the text.
    #[track_caller]
    fn press(&self, keys: &[&str], text: &str) {
        assert!(
            self.command(&["send-keys"])
                .args(keys)
                .status()
                .unwrap()
                .success()
        );
        until(text, || {
            let screen = self.command(&["capture-pane", "-p"]).output().unwrap().stdout;
            String::from_utf8_lossy(&screen).trim_end().ends_with(text)
        });
    }
}

impl Drop for Tmux {
    fn drop(&mut self) {
        let _ = self.command(&["kill-server"]).output();
    }
}

#[test]
#[ignore = "needs tmux"]
fn a_terminal_has_completion_hints_and_a_private_history_without_passwords() {
    let cluster = Cluster::alone();
    let tmux = Tmux(tempfile::tempdir().unwrap());
    let history = tmux.0.path().join("history");
    let shell = at(cluster.nodes[0].client, "shell");
    let mut start = tmux.command(&["new-session", "-d"]);
    start
        .arg(shell.get_program())
        .args(shell.get_args())
        .env("QUORATE_HISTFILE", &history);
    assert!(start.status().unwrap().success());
    let prompt = format!("{}>", cluster.nodes[0].addr());
    tmux.press(&[""], &prompt);
    tmux.press(&["appe", "Tab"], "> append key value");
    tmux.press(&[" k abc", "Enter"], &format!("(integer) 3\n{prompt}"));
    tmux.press(&["auth default hush", "Enter"], &format!("OK\n{prompt}"));
    tmux.press(&["Up", "Enter"], &format!("(integer) 6\n{prompt}"));
    assert_eq!(fs::read_to_string(&history).unwrap(), "#V2\nappend k abc\n");
    assert_eq!(
        fs::metadata(&history).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[test]
fn a_blocking_command_outlasts_the_timeout_and_messages_are_printed() {
    let cluster = node(&[]);
    let (port, mut client) = (cluster.nodes[0].client, cluster.client(0));
    until("the node has streams", || {
        ask(&mut client, "XLEN none") == Reply::Int(0)
    });
    Ran::of(
        &mut typed(&format!(
            "-p {port} --timeout-ms 3000 shell --json blpop none 3.5"
        )),
        b"",
    )
    .is(0, "null\n");

    let mut shell = at(port, "shell --json subscribe a b")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(shell.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let confirmed = [lines.next(), lines.next()];
    ask(&mut client, "PUBLISH b hello");
    let message = lines.next();
    drop(cluster);
    assert_eq!(shell.wait().unwrap().code(), Some(4));
    assert_eq!(
        confirmed.map(Option::unwrap),
        [r#"["subscribe","a",1]"#, r#"["subscribe","b",2]"#]
    );
    assert_eq!(message.unwrap(), r#"["message","b","hello"]"#);
}
