//! `import --follow`, which replicates a running Redis into the cluster until SIGTERM tells it to cut over. The
//! long check with random kills is `scripts/import-follow-check`.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Child, Stdio};

use quorate::client::{Client, Reply};
use quorate_random::Rng;
use rustix::process::{Pid, Signal, kill_process};

use super::logs::{described, text, write_except};
use super::module_types::FOREIGN_FILTER;
use super::redis::{PASSWORD, Redis};
use super::standby::write;
use super::{command, run};
use crate::queues::{Line, await_blocked};
use crate::support::{Cluster, ask, bulk, until};

/// A running `import --follow`, not a Raft follower. It is killed when it is dropped.
pub(super) struct Follower {
    child: Child,
    log: tempfile::NamedTempFile,
}

impl Follower {
    pub(super) fn start(cluster: &Cluster, arguments: &str) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = command(
            cluster,
            &format!("import --follow --timeout-ms 60000 {arguments}"),
        );
        let child = command
            .stdout(Stdio::null())
            .stderr(log.reopen().unwrap())
            .spawn()
            .unwrap();
        Self { child, log }
    }

    pub(super) fn said(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    pub(super) fn wait_for(&self, words: &str) {
        until(words, || self.said().contains(words));
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    #[track_caller]
    pub(super) fn ends(mut self, code: i32, words: &str) {
        until("the follower ends", || self.has_ended());
        assert_eq!(self.child.wait().unwrap().code(), Some(code), "{}", self.said());
        assert!(self.said().contains(words), "{}", self.said());
    }

    #[track_caller]
    pub(super) fn cut_over(self) {
        self.wait_for("following:");
        self.signal(Signal::TERM);
        self.ends(0, "caught up");
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        eprintln!("{}", self.said());
    }
}

pub(super) fn node() -> (Cluster, Client) {
    let cluster = Cluster::alone_with(&["--script-timeout-ms", "600000"]);
    let mut client = cluster.client(0);
    until("the node has deadlines of fields", || {
        matches!(ask(&mut client, "HTTL none FIELDS 1 f"), Reply::Array(_))
    });
    (cluster, client)
}

pub(super) fn master(more: &[&str]) -> Redis {
    Redis::start(&[&["--repl-diskless-sync-delay", "0"], more].concat())
}

/// A server that answers a request for a snapshot with these bytes, and hangs up unless they end with a PING.
/// It never continues a stream.
pub(super) fn mock_master(stream: &[&[u8]]) -> String {
    let (listener, stream) = (TcpListener::bind("127.0.0.1:0").unwrap(), stream.concat());
    let url = format!("redis://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let stream = stream.clone();
            std::thread::spawn(move || {
                let mut request = [0; 512];
                while let Ok(length @ 1..) = socket.read(&mut request) {
                    let has = |word: &str| String::from_utf8_lossy(&request[..length]).contains(word);
                    let _ = match () {
                        () if has("ACK") => Ok(()),
                        () if has("?") && stream.ends_with(b"PING\n") => socket.write_all(&stream),
                        () if has("?") => socket
                            .write_all(&stream)
                            .and(socket.shutdown(std::net::Shutdown::Write)),
                        () if has("INFO") => socket.write_all(b"$16\r\nmaster_replid:id\r\n"),
                        () if has("PSYNC") => socket.write_all(b"-ERR no more\r\n"),
                        () => socket.write_all(b"$0\r\n\r\n"),
                    };
                }
            });
        }
    });
    url
}

#[test]
fn a_bad_stream_is_an_error_and_applies_no_part_of_a_transaction() {
    const SNAPSHOT: &[u8] = b"\n+FULLRESYNC id 7\r\n\n$15\r\nREDIS0003\0\x01k\x01v\xff";
    let (cluster, mut client) = node();
    let cases: [(&[&[u8]], &str); 7] = [
        (&[b"+FULLRESYNC id 18446744073709551615\r\n"], "cannot be read"),
        (&[b"-ERR unknown command\r\n"], "refuses replicas"),
        (
            &[&SNAPSHOT[..SNAPSHOT.len() - 3]],
            "5 copies in a row: the snapshot was cut off",
        ),
        (
            &[b"+FULLRESYNC id 7\r\n$11\r\nREDIS0099\x63\xff"],
            "unknown type 99",
        ),
        (&[SNAPSHOT, b"MULTI\nSET half 1\n*1\r\n$4\r\nEX"], "no more"),
        (
            &[SNAPSHOT, b"MULTI\nSET half 1\nNEW.TYPE k\nEXEC\n"],
            "offset 24: NEW.TYPE (unknown command)",
        ),
        (&[SNAPSHOT, b"MULTI\nSET half 1\n*x\r\nEXEC\n"], "damaged"),
    ];
    for (stream, error) in cases {
        Follower::start(&cluster, &mock_master(stream)).ends(1, error);
        assert_eq!(ask(&mut client, "GET half"), Reply::Nil);
        ask(&mut client, "FLUSHALL");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn all_writes_are_applied_once_across_a_crash() {
    let ((cluster, mut ours), redis) = (node(), master(&["--hz", "500"]));
    let (mut theirs, mut random, mut last_id) = (redis.client(), Rng::new(1), 0);
    // The manual explains why these two cannot be followed exactly.
    let mut write = || {
        write_except(
            &mut theirs,
            &mut random,
            &mut last_id,
            8,
            &["ACKED", "DELREF IDS"],
        )
    };
    write();
    let follower = Follower::start(&cluster, &format!("{} --withhold-s 5000", redis.url()));
    follower.wait_for("following:");
    write();
    drop(follower);
    write();
    redis.run(&["HSET timed 1 a 2 b", "HEXPIRE timed 9999 FIELDS 1 1"]);
    let Reply::Bulk(dump) = redis.run(&["DUMP timed"]) else {
        panic!()
    };
    theirs
        .command(&[b"RESTORE", b"restored", b"9999999", &dump])
        .unwrap();
    let library = b"#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    theirs.command(&[b"FUNCTION", b"LOAD", library]).unwrap();

    // The wider horizon makes it withhold the deadlines that the first run has written as they were.
    let follower = Follower::start(&cluster, &format!("{} --withhold-s 20000", redis.url()));
    follower.wait_for("following:");
    assert!(!follower.said().contains("new copy"));
    follower.cut_over();
    assert_eq!(ask(&mut ours, "FCALL one 0"), Reply::Int(1));
    assert_eq!(described(&mut ours), described(&mut theirs));
    let (_, said) = run(&cluster, &format!("import --follow {}", redis.url()), 2);
    assert!(said.contains("needs empty databases"), "{said}");
}

#[test]
#[ignore = "needs Redis 8"]
fn only_the_source_expires_keys_until_the_cutover_which_works_without_it() {
    let ((cluster, mut ours), redis) = (node(), master(&["--repl-diskless-sync", "no"]));
    let follower = Follower::start(&cluster, &format!("{}/2 --into 5", redis.url()));
    follower.wait_for("following:");
    redis.run(&[
        "DEBUG SET-ACTIVE-EXPIRE 0",
        "SET other 1",
        "SELECT 2",
        "SET far 1 EX 9999",
    ]);
    redis.run(&[
        "SELECT 2",
        "MULTI",
        "SET k 1 PX 500",
        "HSETEX h PX 500 FIELDS 1 f 1",
        "EXEC",
        "SET last 1",
    ]);
    ask(&mut ours, "SELECT 5");
    until("it is applied", || ask(&mut ours, "GET last") == bulk("1"));
    drop(redis);
    std::thread::sleep(std::time::Duration::from_millis(600));
    assert_eq!(ask(&mut ours, "EXISTS k h"), Reply::Int(2));
    follower.signal(Signal::TERM);
    follower.ends(1, "last changes may be missing");
    assert_eq!(ask(&mut ours, "EXISTS far last"), Reply::Int(2));
    assert_eq!(ask(&mut ours, "DBSIZE"), Reply::Int(2));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_key_that_expired_while_the_follower_was_down_is_copied_anew() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    let follower = Follower::start(&cluster, &redis.url());
    redis.run(&["SET k 1 EX 9999"]);
    follower.wait_for("following:");
    until("it is applied", || ask(&mut ours, "GET k") == bulk("1"));
    drop(follower);
    let unrelated = master(&[]);
    Follower::start(&cluster, &unrelated.url()).ends(2, "has another history");
    assert_eq!(ask(&mut ours, "GET k"), bulk("1"));
    // Instead of waiting for the deadline, remove the key, and make the follower's safety margin reach that far.
    ask(&mut ours, "DEL k");
    redis.run(&["PERSIST k"]);
    let follower = Follower::start(&cluster, &format!("{} --withhold-s 200000", redis.url()));
    follower.wait_for("keys may have expired");
    follower.cut_over();
    assert_eq!(ask(&mut ours, "TTL k"), Reply::Int(-1));
}

#[test]
#[ignore = "needs Redis 8"]
fn one_of_two_followers_goes_on_and_a_refused_command_needs_a_new_copy() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    // A follower that is killed before its first key leaves no right to overwrite later ones.
    let slow = master(&["--repl-diskless-sync-delay", "9999"]);
    Follower::start(&cluster, &slow.url()).wait_for("applied");
    ask(&mut ours, "SET foreign 1");
    Follower::start(&cluster, &redis.url()).ends(2, "needs empty databases");
    ask(&mut ours, "DEL foreign");

    let mut first = Follower::start(&cluster, &redis.url());
    first.wait_for("following:");
    let mut second = Follower::start(&cluster, &redis.url());
    until("one gives way", || first.has_ended() || second.has_ended());
    let (loser, winner) = if first.has_ended() {
        (first, second)
    } else {
        (second, first)
    };
    loser.ends(1, "another import");

    ask(&mut ours, "MSET list 1 stray 1");
    redis.run(&["RPUSH list a"]);
    winner.ends(1, "refuses RPUSH list: WRONGTYPE");
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    redis.run(&["SWAPDB 0 1"]);
    until("it has copied anew", || {
        follower
            .said()
            .split_once("cannot swap")
            .is_some_and(|(_, rest)| rest.contains("following:"))
    });
    follower.cut_over();
    assert_eq!(described(&mut ours), described(&mut redis.client()));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_circle_and_a_moving_slot_are_refused() {
    let (cluster, mut ours) = node();
    let [bus] = crate::support::free_ports().map(|port| port.to_string());
    let redis = master(&["--cluster-enabled", "yes", "--cluster-port", &bus]);
    redis.run(&["CLUSTER ADDSLOTSRANGE 0 16383"]);
    until("the cluster is up", || {
        text(&redis.run(&["CLUSTER INFO"])).contains("state:ok")
    });
    let with_id = text(&ask(&mut ours, "INFO quorate"));
    redis
        .client()
        .command(&[b"SET", b"quorate:export{3560}", with_id.as_bytes()])
        .unwrap();
    Follower::start(&cluster, &redis.url()).ends(1, "in a circle");

    let Reply::Bulk(dump) = redis.run(&["SET quorate:export{3560} other", "DUMP quorate:export{3560}"])
    else {
        panic!()
    };
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    redis
        .client()
        .command(&[b"RESTORE-ASKING", b"k", b"0", &dump])
        .unwrap();
    follower.ends(1, "moving slots");
    assert_eq!(ask(&mut ours, "EXISTS k quorate:export{3560}"), Reply::Int(0));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_plain_import_is_incomplete_only_if_its_source_changes() {
    let ((cluster, _), redis) = (node(), master(&[]));
    redis.run(&["DEBUG POPULATE 200"]);
    let line = format!("import {} --existing replace", redis.url());
    run(&cluster, &line, 0);
    let mut slow = command(&cluster, &format!("{line} --rate 1")).spawn().unwrap();
    until("it has begun", || {
        cluster.dir.path().join("quorate-import.state").exists()
    });
    slow.kill().unwrap();
    slow.wait().unwrap();
    redis.run(&["SET new 1"]);
    assert_eq!(run(&cluster, &line, 5).0["left_out"]["changed"], 1);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_that_restarts_without_its_data_replaces_the_copy_only_on_request() {
    let ((cluster, mut ours), mut redis) = (node(), master(&[]));
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    // Redis refuses SAVE until it has noticed the end of the process that wrote the copy.
    until("the copy's process has ended", || {
        !matches!(ask(&mut redis.client(), "SAVE"), Reply::Error(_))
    });
    redis.run(&["SET saved 1", "SAVE", "SET unsaved 1"]);
    until("it is applied", || ask(&mut ours, "GET unsaved") == bulk("1"));
    redis.restart();
    follower.wait_for("the cluster keeps its copy");
    assert_eq!(ask(&mut ours, "EXISTS saved unsaved"), Reply::Int(2));
    drop(follower);

    let follower = Follower::start(&cluster, &format!("{} --copy-again", redis.url()));
    follower.wait_for("following:");
    std::fs::remove_file(redis.rdb()).unwrap();
    redis.restart();
    follower.signal(Signal::TERM);
    follower.ends(1, "last changes may be missing");
    assert_eq!(ask(&mut ours, "KEYS *"), Reply::Array(vec![bulk("saved")]));
}

#[test]
#[ignore = "needs Redis 8"]
fn no_new_copy_begins_after_the_signal() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    redis.run(&["SET k 1"]);
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    // Until it may attach again, the follower cannot see the swap, for which it needs a new copy.
    let mut theirs = redis.client();
    write(
        &mut theirs,
        "CONFIG SET requirepass other; CLIENT KILL TYPE replica; SWAPDB 0 1",
    );
    follower.signal(Signal::TERM);
    write(&mut theirs, &format!("CONFIG SET requirepass {PASSWORD}"));
    follower.ends(1, "");
    assert_eq!(ask(&mut ours, "GET k"), bulk("1"));
}

#[test]
#[ignore = "needs Redis 8"]
fn clients_of_the_target_are_woken_and_invalidated_and_one_that_pops_is_reported() {
    let ((cluster, _), redis) = (node(), master(&[]));
    redis.run(&["SET cached old"]);
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    let [mut cache, mut reader, mut worker] = [0, 1, 0].map(|database| Line::open(&cluster, 0, database));
    cache.send("HELLO 3").read();
    assert_eq!(cache.send("CLIENT TRACKING ON BCAST PREFIX cached").read(), "+OK");
    reader.send("XREAD BLOCK 0 STREAMS events 0");
    worker.send("BLPOP jobs 0");
    await_blocked(&cluster, 0, 2);
    redis.run(&[
        "MULTI",
        "SET cached new",
        "RPUSH jobs one",
        "SELECT 1",
        "XADD events 1-1 f v",
        "EXEC",
    ]);
    assert!(cache.read().starts_with("invalidate "));
    assert_eq!(reader.read(), "events 1-1 f v");
    assert_eq!(worker.read(), "jobs one");
    follower.signal(Signal::TERM);
    follower.ends(
        1,
        "but the cluster may differ from the source: other clients have written to it (commands: 1)",
    );
}

#[test]
fn an_addition_to_a_skipped_filter_creates_none_and_the_import_goes_on() {
    let cluster = crate::documents::node();
    let head = format!("+FULLRESYNC id 7\r\n${}\r\n", FOREIGN_FILTER.len());
    let url = mock_master(&[
        head.as_bytes(),
        FOREIGN_FILTER,
        b"BF.ADD f new\nSET after 1\nPING\n",
    ]);
    Follower::start(&cluster, &url).wait_for("the cutover will compare such keys");
    let mut client = cluster.client(0);
    assert_eq!(ask(&mut client, "EXISTS f"), Reply::Int(0));
    assert_eq!(ask(&mut client, "GET after"), bulk("1"));
    let checkpoint = text(&ask(&mut client, "GET quorate-import:checkpoint"));
    assert!(
        checkpoint.contains(r#"may_lack_filter\":true"#),
        "a restart must know: {checkpoint}"
    );
}

#[test]
#[ignore = "needs Redis 8"]
fn writes_to_an_unrelated_redis_at_an_advertised_address_do_not_count() {
    let (source, unrelated) = (master(&[]), master(&[]));
    unrelated
        .client()
        .command(&[b"CONFIG", b"SET", b"requirepass", b""])
        .unwrap();
    let advertised = format!("127.0.0.1:{}", unrelated.port);
    let cluster = Cluster::start(3, &["--advertise-listen", &advertised]);
    let mut ours = cluster.client(0);
    until("all nodes are listed", || {
        text(&ask(&mut ours, "CLUSTER NODES"))
            .matches(" connected")
            .count()
            == 3
    });
    let follower = Follower::start(&cluster, &source.url());
    follower.wait_for("writes through some nodes will not be noticed");
    let mut theirs = Client::connect(&advertised, crate::support::TIMEOUT).unwrap();
    write(&mut theirs, "SET unrelated 1");
    follower.cut_over();
}

#[test]
#[ignore = "needs Redis 8"]
fn imports_into_cluster_mode_refuse_databases_that_clients_cannot_select() {
    let (cluster, redis) = (Cluster::alone_with(&["--redis-mode", "cluster"]), master(&[]));
    redis.run(&["SET k 1"]);
    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    redis.run(&["MOVE k 3"]);
    follower.ends(1, "keys in database 3");
    ask(&mut cluster.client(0), "FLUSHALL");
    let line = format!("import {} --existing replace", redis.url());
    assert!(run(&cluster, &line, 1).1.contains("keys in database 3"));
    run(&cluster, &format!("{line} --database 3 --into 0"), 0);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_cutover_waits_until_only_expiry_changes_the_source() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    let mut theirs = redis.client();
    redis.run(&["DEBUG POPULATE 20000"]);
    for verb in ["INCR n", "DEL key:"] {
        let mut follower = Follower::start(&cluster, &redis.url());
        follower.wait_for("following:");
        let mut commands = (0..).map(|nth| format!("{verb}{nth}"));
        write(&mut theirs, &commands.next().unwrap());
        follower.signal(Signal::TERM);
        until("the follower gives up", || {
            write(&mut theirs, &commands.next().unwrap());
            follower.has_ended()
        });
        follower.ends(
            1,
            "still being written to; stop its clients; there was no cutover",
        );
    }

    let follower = Follower::start(&cluster, &redis.url());
    follower.wait_for("following:");
    for number in 1..300 {
        write(&mut theirs, &format!("SET {number} 1 PX {number}00"));
    }
    follower.signal(Signal::TERM);
    std::thread::sleep(std::time::Duration::from_millis(500));
    write(&mut theirs, "INCR n");
    follower.ends(0, "caught up");
    assert_eq!(ask(&mut ours, "GET n"), ask(&mut theirs, "GET n"));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_that_drops_the_follower_for_its_output_buffer_is_told_to_raise_it() {
    let limits = [
        "--client-output-buffer-limit",
        "replica 64kb 0 0",
        "--repl-backlog-size",
        "16kb",
    ];
    let ((cluster, _), redis) = (node(), master(&limits));
    let flood = "SETRANGE large 0 ".to_owned() + &"x".repeat(1 << 20);
    // The first snapshot is slow, so that the flood waits behind it.
    redis.run(&["DEBUG POPULATE 10", "CONFIG SET rdb-key-save-delay 500000"]);
    let follower = Follower::start(&cluster, &redis.url());
    until("the snapshot has begun", || {
        text(&redis.run(&["INFO stats"])).contains("total_forks:1")
    });
    redis.run(&["CONFIG SET rdb-key-save-delay 0", &flood, "PING"]);
    follower.wait_for("raise its client-output-buffer-limit");
    follower.wait_for("following:");
    redis.run(&[&flood]);
    until("it is dropped again", || {
        follower
            .said()
            .matches("raise its client-output-buffer-limit")
            .count()
            == 2
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn a_prepared_cutover_has_no_distant_or_past_deadlines_left_to_install() {
    let ((cluster, mut ours), redis) = (node(), master(&[]));
    let fill = b"for i = 1, 2500 do redis.call('SET', 'key:' .. i, i, 'EX', 4000 + i) end";
    redis.client().command(&[b"EVAL", fill, b"0"]).unwrap();
    let follower = Follower::start(&cluster, &format!("{} --withhold-s 9000", redis.url()));
    follower.wait_for("following:");
    redis.run(&[
        "DEBUG SET-ACTIVE-EXPIRE 0",
        "MULTI",
        "SET overdue 1 PX 500",
        "RENAME key:1 renamed",
        "PERSIST key:2",
        "EXEC",
    ]);
    until("it is applied", || ask(&mut ours, "GET renamed") == bulk("1"));
    let deadline = |client: &mut Client, key: &str| ask(client, &format!("PEXPIRETIME {key}"));
    assert_ne!(
        deadline(&mut ours, "renamed"),
        deadline(&mut redis.client(), "renamed")
    );

    assert_eq!(ask(&mut ours, "EXISTS overdue"), Reply::Int(1));

    follower.signal(Signal::USR1);
    follower.wait_for("prepared:");
    for key in ["renamed", "key:2", "key:3", "key:2500"] {
        assert_eq!(
            deadline(&mut ours, key),
            deadline(&mut redis.client(), key),
            "{key}"
        );
    }
    // The source has not deleted this key, but its clock shows that no renewal can follow.
    until("the expired key is deleted", || {
        ask(&mut ours, "EXISTS overdue") == Reply::Int(0)
    });
    assert_eq!(
        ask(&mut ours, "ZCOUNT quorate-import:deadlines 0 0"),
        Reply::Int(0)
    );

    // A restart withholds as far ahead as its flag says.
    drop(follower);
    let follower = Follower::start(&cluster, &format!("{} --withhold-s 9000", redis.url()));
    follower.wait_for("following:");
    assert_ne!(
        deadline(&mut ours, "key:3"),
        deadline(&mut redis.client(), "key:3")
    );
    follower.cut_over();
    assert_eq!(described(&mut ours), described(&mut redis.client()));
}
