//! Backup and restore on real processes. This file has the basic cases and the shared helpers.
//!
//! Other modules cover restores of a part (`partial`, `key_space`), special data (`ordered`, `users`, `indexes`,
//! `limits`), changing shards (`merges`, `apart`), and the continuous archive (`following`, `at_a_time`,
//! `right_or_refused`).

mod apart;
mod at_a_time;
pub(crate) mod following;
mod indexes;
mod key_space;
mod limits;
mod merges;
mod ordered;
mod partial;
mod right_or_refused;
mod users;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate::client::slots::slot_of;
use quorate::client::{Client, Reply};
use quorate_client::{Options, blocking};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{Cluster, ask, bulk, bytes_under, ok, quorate, until};

fn start(nodes: u16, shards: u16, more: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare_each(nodes, shards, more, |_, peers| peers.to_vec());
    cluster.nodes.iter_mut().for_each(crate::support::Node::start);
    cluster.wait_ready();
    cluster
}

/// `quorate WORDS FILE --json` on the cluster.
fn tool(cluster: &Cluster, words: &str, file: impl AsRef<Path>) -> Command {
    let mut command = quorate();
    command.args(words.split(' ')).arg(file.as_ref()).arg("--json");
    command.env("QUORATE_ENDPOINTS", cluster.addrs().join(","));
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the command with `input` on its standard input.
fn fed(mut command: Command, input: &[u8]) -> Output {
    let mut child = command.spawn().unwrap();
    // It may refuse before it has read everything.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

/// The JSON that a command has printed. The command must have succeeded.
#[track_caller]
fn report(output: Output) -> Value {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs `quorate WORDS FILE --json`, which must succeed, and returns its report.
#[track_caller]
fn done(cluster: &Cluster, words: &str, file: &Path) -> Value {
    report(tool(cluster, words, file).output().unwrap())
}

#[track_caller]
fn assert_refused(output: &Output, code: i32, why: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && error.contains(why),
        "{}: {error}",
        output.status
    );
}

/// A connection that waits for as long as a busy machine may need.
fn patient(cluster: &Cluster) -> Client {
    Client::connect(&cluster.nodes[0].addr(), Duration::from_secs(120)).unwrap()
}

/// Repeats a command until it succeeds. Only for commands that may run twice.
fn insist(client: &mut Client, words: &[&[u8]]) -> Reply {
    let mut reply = Reply::Nil;
    until("an answer", || {
        reply = client.command(words).unwrap();
        let passes = ["NOTAPPLIED", "CLUSTERDOWN", "UNKNOWN"];
        !matches!(&reply, Reply::Error(text) if passes.iter().any(|code| text.starts_with(code)))
    });
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    reply
}

fn say(client: &mut Client, line: &str) -> Reply {
    insist(client, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

fn items(reply: Reply) -> Vec<Vec<u8>> {
    let Reply::Array(items) = reply else {
        panic!("{reply:?}")
    };
    let bytes = |item| match item {
        Reply::Bulk(bytes) => bytes,
        other => panic!("{other:?}"),
    };
    items.into_iter().map(bytes).collect()
}

/// Every key of the 16 databases with its deadline and value, as an ordinary client reads them.
fn everything(cluster: &Cluster) -> Vec<(u8, Vec<u8>, Reply, Reply)> {
    let (mut client, mut all) = (patient(cluster), Vec::new());
    say(&mut client, "QUORATE MODE proxy");
    for database in 0..16 {
        say(&mut client, &format!("SELECT {database}"));
        for key in items(say(&mut client, "KEYS *")) {
            let value = match insist(&mut client, &[b"TYPE", &key]) {
                Reply::Simple(kind) if kind == "string" => insist(&mut client, &[b"GET", &key]),
                _ => insist(&mut client, &[b"DUMP", &key]),
            };
            let deadline = insist(&mut client, &[b"PEXPIRETIME", &key]);
            all.push((database, key, deadline, value));
        }
    }
    all
}

fn is_forgotten(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("UNKNOWN the shard has forgotten"))
}

fn open_session(client: &mut Client) -> String {
    let Reply::Bulk(id) = say(client, "ONCE OPEN") else {
        panic!("no session")
    };
    String::from_utf8(id).unwrap()
}

#[test]
fn all_types_and_databases_come_back_in_another_shape_and_old_sessions_are_forgotten() {
    let source = start(1, 3, &["--redis-mode", "single"]);
    let mut client = patient(&source);
    let many = |each: fn(usize) -> String| (0..3000).map(each).collect::<String>();
    // In this mode 15 is the database that is spread.
    for database in [0, 3, 7, 14, 15] {
        for line in [
            format!("SELECT {database}"),
            format!("SET text {database} EX 100000"),
            "SET expired v PX 1".into(),
            "RPUSH few b a b".into(),
            "HSET fields z 1 a 2".into(),
            "SADD members x y".into(),
            "ZADD scores -inf a 0.1 b".into(),
            "PFADD sketch a b c".into(),
            format!("RPUSH list{}", many(|n| format!(" {}", n % 7))),
            format!("SADD set {}{}", "m".repeat(300_000), many(|n| format!(" {n}"))),
            format!("ZADD zset{}", many(|n| format!(" {} {n}", n % 11))),
            format!("HSET hash{}", many(|n| format!(" {n} {n:0300}"))),
            "EXPIRE hash 100000".into(),
            "LPOP list 5".into(),
            "RENAME zset {zset}2".into(),
        ] {
            say(&mut client, &line);
        }
    }
    insist(&mut client, &[b"SET", b"", b""]);
    insist(&mut client, &[b"SET", b"\xff\r\n", b"\0"]);
    let session = open_session(&mut client);
    let repeated = format!("ONCE {session} 1 INCR counter");
    for line in [&repeated, "SWAPDB 3 4", "SELECT 7", "FLUSHDB", "SET after flush"] {
        say(&mut client, line);
    }
    let file = source.dir.path().join("backup");
    let taken = done(&source, "backup", &file);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        taken["databases"],
        serde_json::json!({"0": 13, "1": 10, "5": 10, "8": 1, "15": 10})
    );

    let mut target = start(1, 10, &[]);
    let restored = done(&target, "restore", &file);
    assert_eq!(
        (&restored["keys-counted"], &restored["digest"]),
        (&taken["keys"], &taken["digest"])
    );
    assert!(everything(&target) == everything(&source), "the contents differ");

    let slot = slot_of(b"counter");
    let shards = crate::support::control::shards(&target, 0);
    let shard = shards.iter().find(|shard| shard.slots.contains(&slot)).unwrap();
    say(
        &mut patient(&target),
        &format!("QUORATE SPLIT {} {slot}", shard.id),
    );
    target.restart();
    let mut client = patient(&target);
    assert_eq!(say(&mut client, "GET counter"), bulk("1"));
    assert!(is_forgotten(&ask(&mut client, &repeated)));
    let new = format!("ONCE {} 1 INCR counter", open_session(&mut client));
    assert_eq!(say(&mut client, &new), Reply::Int(2));
}

#[test]
fn the_longest_key_comes_back_with_the_longest_value() {
    let clusters = [1, 2].map(|shards| start(1, shards, &["--request-timeout-ms", "60000"]));
    let (key, value) = (vec![0xff; 65_000], b"0123456789abcdef".repeat(4 << 20));
    insist(&mut patient(&clusters[0]), &[b"SET", &key, &value]);
    let file = clusters[0].dir.path().join("backup");
    done(&clusters[0], "backup --timeout-ms 60000", &file);
    done(&clusters[1], "restore --timeout-ms 60000", &file);
    assert!(insist(&mut patient(&clusters[1]), &[b"GET", &key]) == Reply::Bulk(value));
}

/// Keys that are set to 1 in this order, then to 2, and so on.
const COUNTERS: usize = 200;

fn counter(number: usize) -> String {
    format!("counter-{number}")
}

/// Sends `QUORATE WORDS` to any node until it has had its effect.
fn manage(cluster: &Cluster, words: &str, is_done: impl Fn(&[crate::support::control::Shard]) -> bool) {
    let via = cluster
        .nodes
        .iter()
        .position(|node| node.child.is_some())
        .unwrap();
    until(words, || {
        ask(&mut cluster.client(via), &format!("QUORATE {words}"));
        is_done(&crate::support::control::shards(cluster, via))
    });
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

#[test]
fn a_backup_is_one_moment_over_splits_moves_and_a_killed_leader() {
    let mut source = start(3, 2, &["--schedule", "off"]);
    let first = source.nodes[0].addr();
    source.add(&["--join", &first]);
    source.wait_ready();
    let options = Options::default().deadline(Duration::from_secs(60));
    let writer = blocking::Client::connect(source.addrs(), options).unwrap();
    let ballast = vec![b'b'; 50_000];
    for number in 0..100 {
        let set = writer.run(async |client| client.set(format!("ballast-{number}"), &ballast).await);
        set.unwrap();
    }
    // Its pages would be too many if the restore wrote one twice.
    let push = (0..30_000).fold(
        quorate_client::Command::write("RPUSH").key("list"),
        |push, number| push.arg(number.to_string()),
    );
    writer.run(async |client| client.command(&push).await).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let (writes, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let (before, taken) = std::thread::scope(|scope| {
        let _stops = Stops(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::SeqCst) {
                let key = counter(writes.load(Ordering::SeqCst) as usize % COUNTERS);
                writer
                    .run(async |client| client.increment(&key, 1).await)
                    .unwrap();
                writes.fetch_add(1, Ordering::SeqCst);
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        until("a round", || writes.load(Ordering::SeqCst) > COUNTERS as u64);
        let before = writes.load(Ordering::SeqCst);
        let shards = crate::support::control::shards(&source, 0);
        let (low, high) = (shards[0].id, shards[1].id);
        let backup = tool(&source, "backup --rate 1MiB --timeout-ms 20000", &file)
            .spawn()
            .unwrap();
        // It is held in the first shard, however long the changes take.
        until("a first page", || bytes_under(folder.path()) > 100_000);
        signal(&backup, Signal::STOP);
        let resumes = Resumes(&backup);
        let keeper = source.wait_leader_of(0);
        manage(&source, &format!("SPLIT {low} 4000"), |shards| shards.len() == 3);
        source.nodes[keeper].kill();
        let held = bytes_under(folder.path());
        drop(resumes);
        source.nodes[keeper].start();
        // Meanwhile the last shard is split, and moved to the fourth node.
        until("progress", || {
            bytes_under(folder.path()) > held + 1_000_000 || file.exists()
        });
        signal(&backup, Signal::STOP);
        let resumes = Resumes(&backup);
        source.wait_ready();
        manage(&source, &format!("SPLIT {high} 12000"), |shards| {
            shards.len() == 4
        });
        manage(&source, &format!("REPLICA MOVE {high} 1 4"), |shards| {
            shards[2].stores == [2, 3, 4]
        });
        drop(resumes);
        (before, report(backup.wait_with_output().unwrap()))
    });
    assert_eq!(
        crate::support::files_under(folder.path()),
        std::slice::from_ref(&file)
    );
    drop(source);

    // The restore loses a node, too.
    let mut target = start(3, 5, &[]);
    let restore = tool(&target, "restore --rate 2MiB --timeout-ms 20000", &file)
        .spawn()
        .unwrap();
    let mut client = patient(&target);
    until("a first key", || say(&mut client, "DBSIZE") != Reply::Int(0));
    target.nodes[2].kill();
    assert_eq!(
        report(restore.wait_with_output().unwrap())["keys-counted"],
        101 + COUNTERS
    );
    assert_eq!(say(&mut client, "STRLEN ballast-99"), Reply::Int(50_000));
    // The numbers of writes after which the counters have these values.
    let mut moments = before..u64::MAX;
    for number in 0..COUNTERS {
        let Reply::Int(value) = say(&mut client, &format!("INCRBY {} 0", counter(number))) else {
            panic!("no number")
        };
        let next = value as u64 * COUNTERS as u64 + number as u64 + 1;
        moments = moments.start.max(next.saturating_sub(COUNTERS as u64))..moments.end.min(next);
    }
    assert!(
        !moments.is_empty(),
        "{taken} is no moment after write {before}: {moments:?}"
    );
}

/// Ends the writer, also if the test fails.
struct Stops<'a>(&'a AtomicBool);

impl Drop for Stops<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Lets a stopped process go on, also if the test fails.
struct Resumes<'a>(&'a Child);

impl Drop for Resumes<'_> {
    fn drop(&mut self) {
        signal(self.0, Signal::CONT);
    }
}

/// A node with one shard of 2 MB.
fn filled() -> (Cluster, Client) {
    let cluster = start(1, 1, &[]);
    let mut client = patient(&cluster);
    for number in 0..20 {
        say(&mut client, &format!("SET {number} {}", "v".repeat(100_000)));
    }
    (cluster, client)
}

#[test]
fn what_is_not_a_whole_backup_or_an_empty_cluster_is_refused() {
    let (cluster, mut client) = filled();
    let good = tool(&cluster, "backup", "-").output().unwrap().stdout;
    let file = cluster.dir.path().join("backup");
    let restore = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        tool(&cluster, "restore", &file).output().unwrap()
    };
    let old = format!("ONCE {} 1 DEL absent", open_session(&mut client));
    for line in ["FLUSHALL", "SELECT 9", "SET k v"] {
        say(&mut client, line);
    }
    assert_refused(&restore(&good), 1, "not empty: database 9");
    for line in ["FLUSHALL", "SELECT 0"] {
        say(&mut client, line);
    }
    let changed = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 2;
        bytes
    };
    let cut = &good[..good.len() - 1];
    for (bytes, why) in [
        (cut, "cut short"),
        (&changed(good.len() - 1000), "damaged"),
        (&changed(13), "use a newer quorate"),
        (&changed(0), "not a backup"),
    ] {
        assert_refused(&restore(bytes), 1, why);
        assert_refused(&fed(tool(&cluster, "backup verify", "-"), bytes), 1, why);
    }
    // Nothing was written, and no session was forgotten.
    assert_eq!(
        [say(&mut client, "DBSIZE"), say(&mut client, &old)],
        [Reply::Int(0), Reply::Int(0)]
    );

    // A pipe shows only at its end that it is cut short.
    assert_refused(
        &fed(tool(&cluster, "restore", "-"), cut),
        3,
        "empty it with FLUSHALL",
    );
    assert!(is_forgotten(&ask(&mut client, &old)));
    assert_refused(&restore(&good), 1, "restore that was cut off");
    say(&mut client, "FLUSHALL");

    // A write that comes between is found at the end, and a session that is opened meanwhile is forgotten.
    let mut restoring = tool(&cluster, "restore", "-").spawn().unwrap();
    let mut pipe = restoring.stdin.take().unwrap();
    pipe.write_all(cut).unwrap();
    until("a first key", || say(&mut client, "DBSIZE") != Reply::Int(0));
    let late = format!("ONCE {} 1 DEL absent", open_session(&mut client));
    let key = items(say(&mut client, "KEYS *")).remove(0);
    insist(&mut client, &[b"SET", &key, b"other"]);
    pipe.write_all(&good[cut.len()..]).unwrap();
    drop(pipe);
    assert_refused(
        &restoring.wait_with_output().unwrap(),
        3,
        "differ from the backup's",
    );
    assert!(is_forgotten(&ask(&mut client, &late)));
    say(&mut client, "FLUSHALL");
    assert_eq!(
        report(fed(tool(&cluster, "restore", "-"), &good))["keys-counted"],
        20
    );
}

#[test]
fn an_interrupted_backup_leaves_the_older_one_and_a_lost_shard_leaves_no_trace() {
    let (mut cluster, _) = filled();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    fs::write(&file, "older").unwrap();
    let slowly = |cluster: &Cluster, rate: &str, file: &Path| {
        let mut command = tool(cluster, &format!("backup --rate {rate}"), file);
        command.spawn().unwrap()
    };
    let mut backup = slowly(&cluster, "1KiB", &file);
    until("a first page", || bytes_under(folder.path()) > 100_000);
    signal(&backup, Signal::TERM);
    assert!(!backup.wait().unwrap().success());
    assert_eq!(
        crate::support::files_under(folder.path()),
        std::slice::from_ref(&file)
    );
    assert_eq!(fs::read(&file).unwrap(), b"older");

    let views = |cluster: &Cluster| {
        let log = fs::read_to_string(cluster.nodes[0].log()).unwrap();
        log.matches("QUORATE BACKUP MOMENT 0").count()
    };
    for to in [&file, Path::new("-")] {
        // On a busy machine the restart may come too late.
        until("a restart in the middle of a backup", || {
            let before = views(&cluster);
            let backup = slowly(&cluster, "2MiB", to);
            until("its view in the audit log", || views(&cluster) > before);
            std::thread::sleep(Duration::from_millis(200));
            signal(&backup, Signal::STOP);
            let resumes = Resumes(&backup);
            cluster.restart();
            drop(resumes);
            let output = backup.wait_with_output().unwrap();
            let (taken, bytes) = if to == file {
                (report(output), fs::read(&file).unwrap())
            } else {
                (serde_json::from_slice(&output.stderr).unwrap(), output.stdout)
            };
            let verified = report(fed(tool(&cluster, "backup verify", "-"), &bytes));
            assert_eq!(
                (&verified["keys"], &verified["digest"]),
                (&20.into(), &taken["digest"])
            );
            taken["read-anew"] != 0
        });
    }
}

#[test]
fn only_administrators_with_all_keys_may_back_up_and_restore() {
    let cluster = start(1, 1, &[]);
    let file = cluster.dir.path().join("backup");
    let mut client = patient(&cluster);
    for (user, rules, backs_up, restores) in [
        ("reader", "%R~* +quorate|backup +acl|save", true, false),
        ("some", "~app:* +@all", false, false),
        ("app", "~* +@all -@admin", false, false),
        ("admin", "~* +@admin", true, true),
        ("partly", "%R~* ~app:* +@all", true, false),
    ] {
        assert_eq!(
            say(&mut client, &format!("ACL SETUSER {user} on >secret {rules}")),
            ok()
        );
        for (words, is_allowed) in [("backup", backs_up), ("restore", restores)] {
            let mut command = tool(&cluster, &format!("{words} --user {user}"), &file);
            let output = command.env("QUORATE_PASSWORD", "secret").output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), is_allowed, "{user} {words}: {error}");
            assert_eq!(error.contains("NOPERM"), !is_allowed, "{user} {words}: {error}");
        }
    }
    let log = fs::read_to_string(cluster.nodes[0].log()).unwrap();
    for (user, command) in [("reader", "BACKUP OPEN"), ("admin", "RESTORE FORGET")] {
        let is_it = |line: &str| {
            ["quorate_audit", user, command]
                .iter()
                .all(|part| line.contains(part))
        };
        assert!(log.lines().any(is_it), "{user} {command}");
    }
}

#[test]
fn the_arguments_of_a_load_are_joined_into_one_page() {
    let cluster = start(1, 1, &[]);
    let mut client = patient(&cluster);
    // The last record of the list "l", with the element "x", split as the previous release splits a long page.
    let load = "QUORATE RESTORE LOAD 0 \0\x01l\0 \0\x01\x01 \x01\x01x";
    assert_eq!(say(&mut client, load), Reply::Int(1));
    assert_eq!(say(&mut client, "LPOP l"), Reply::Bulk(b"x".to_vec()));
}

#[test]
fn a_page_that_is_sent_twice_is_written_once_and_wrong_steps_are_refused() {
    let cluster = start(1, 1, &[]);
    let mut client = patient(&cluster);
    // The last record of the list "l", with the element "x".
    let page = "\0\x01l\0\0\x01\x01\x01\x01x";
    let load = format!(
        "ONCE {} 1 QUORATE RESTORE LOAD 0 {page}",
        open_session(&mut client)
    );
    for line in [&load, &load, "LLEN l"] {
        assert_eq!(say(&mut client, line), Reply::Int(1));
    }
    for (line, why) in [
        ("BACKUP", "usage"),
        ("BACKUP OPEN 16384", "slot"),
        ("BACKUP PAGE 0 1 -1", "usage"),
        ("RESTORE LOAD 0 junk", "malformed"),
    ] {
        let reply = ask(&mut client, &format!("QUORATE {line}"));
        assert!(
            matches!(&reply, Reply::Error(text) if text.contains(why)),
            "{line}: {reply:?}"
        );
    }
}
