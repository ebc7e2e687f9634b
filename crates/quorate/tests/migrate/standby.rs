//! `export --follow`, which keeps copying a cluster's changes into a standby: another cluster, or Redis.
//! `scripts/export-follow-check` has the random runs.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex, mpsc};

use quorate::client::{Client, Reply};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::logs::text;
use super::redis::{PASSWORD, Redis};
use super::{command, module_types, run};
use crate::support::http::http;
use crate::support::indexes::{found, names, searching};
use crate::support::{Cluster, ask, bulk, free_ports, ok, page, quorate, until};

/// A running export. It is killed when it is dropped.
struct Export {
    process: Child,
    log: PathBuf,
}

impl Export {
    fn start(source: &Cluster, target: &Cluster, flags: &str) -> Self {
        Self::to(source, &url(target), flags)
    }

    fn to(source: &Cluster, url: &str, flags: &str) -> Self {
        let mut export = Self::spawn(source, url, flags);
        export.wait_for("it follows", |export| export.said().contains("following, "));
        export
    }

    fn spawn(source: &Cluster, url: &str, flags: &str) -> Self {
        let (file, log): (File, _) = tempfile::NamedTempFile::new_in(&source.dir)
            .unwrap()
            .keep()
            .unwrap();
        let mut command = command(source, &format!("export {url} --timeout-ms 60000 {flags}"));
        let process = command.stdout(Stdio::piped()).stderr(file).spawn().unwrap();
        Self { process, log }
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn wait_for(&mut self, what: &str, mut is_so: impl FnMut(&Self) -> bool) {
        until(what, || {
            assert!(self.process.try_wait().unwrap().is_none(), "{}", self.said());
            is_so(self)
        });
    }

    fn wait_exit(&mut self, code: i32) -> String {
        until("the export ends", || self.process.try_wait().unwrap().is_some());
        assert_eq!(self.process.wait().unwrap().code(), Some(code), "{}", self.said());
        self.said()
    }

    fn terminate(&mut self, code: i32) -> String {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
        self.wait_exit(code)
    }

    fn stop(mut self) -> Value {
        self.terminate(0);
        serde_json::from_reader(self.process.stdout.take().unwrap()).unwrap()
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

pub(super) fn url(cluster: &Cluster) -> String {
    format!("redis://{}", cluster.nodes[0].addr())
}

/// Runs commands that semicolons separate. None may fail.
pub(super) fn write(client: &mut Client, commands: &str) {
    for command in commands.split("; ") {
        let reply = ask(client, command);
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
    }
}

/// Writes values of all types that are too large for their keys' own rows.
pub(super) fn fill(client: &mut Client) {
    let long = "x".repeat(200);
    // A script would have a time limit, which a busy machine can exceed.
    for done in (0..300).step_by(30) {
        write(client, "MULTI");
        for i in (1..=30).map(|nth| done + nth) {
            write(
                client,
                &format!("RPUSH {{a}}list {long}{i}; SADD {{a}}set {i} {long}{i}"),
            );
            write(
                client,
                &format!("ZADD {{a}}zset {i} {long}{i}; HSET {{a}}hash {i} {long}"),
            );
            write(client, &format!("XADD {{a}}stream {i}-0 f {long}"));
        }
        write(client, "EXEC");
    }
    write(
        client,
        "SETRANGE {a}string 100000 end; XGROUP CREATE {a}stream g 0",
    );
}

fn assert_equal(source: &Cluster, target: &Cluster) {
    let output = command(
        source,
        &format!("compare {} --timeout-ms 60000 --settle-s 0", url(target)),
    )
    .output()
    .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn large_values_are_changed_in_place_also_after_a_crash() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    let (mut client, mut standby) = (source.client(0), target.client(0));
    fill(&mut client);
    write(&mut client, "SELECT 1");
    fill(&mut client);
    write(&mut client, "PEXPIREAT {a}list 4102444800123; SELECT 0");
    drop(Export::start(&source, &target, "--follow"));
    write(&mut client, "RPUSH {a}list missed; MSET a 1 b 2");

    let mut export = Export::start(&source, &target, "--follow");
    let steps = [
        "LPUSH {a}list a b; LSET {a}list 150 c; SREM {a}set 7; ZADD {a}zset -inf low; HDEL {a}hash 1; SETBIT {a}string 2000000 1; \
         XREADGROUP GROUP g one COUNT 5 STREAMS {a}stream >; XDEL {a}stream 3-0; PEXPIREAT {a}set 4102444800123",
        "LINSERT {a}list AFTER b d; RPOP {a}list 3; SADD {a}set new; ZPOPMAX {a}zset; HPEXPIREAT {a}hash 4102444800123 FIELDS 2 2 3; \
         XCLAIM {a}stream g two 0 1-0; XGROUP DELCONSUMER {a}stream g one; XTRIM {a}stream MAXLEN 290; SETRANGE {a}string 16383 ab",
        "MULTI; XGROUP CREATE {a}stream k $; XADD {a}stream 400-0 f v; XREADGROUP GROUP k one STREAMS {a}stream >; \
         XDEL {a}stream 400-0; XGROUP DESTROY {a}stream g; EXEC; PERSIST {a}set; HPERSIST {a}hash FIELDS 1 2; RENAME {a}zset {a}new",
        "SELECT 2; MULTI; SWAPDB 1 2; RPUSH {a}list swapped; EXEC; SELECT 0; DEL a; APPEND b c",
        "FLUSHALL; SET after 1",
    ];
    for (number, step) in steps.into_iter().enumerate() {
        write(&mut client, &format!("{step}; SET {{a}}step {number}"));
        export.wait_for(step, |_| {
            ask(&mut standby, "GET {a}step") == bulk(&number.to_string())
        });
        assert_equal(&source, &target);
    }
    until("the lag is a metric", || {
        page(&source.nodes[0], "/metrics").contains("\nquorate_health_export_lag_seconds{")
    });
    write(&mut client, "SET last 1");
    let counts = export.stop();
    assert!(
        counts["copied_keys"] == 0 && counts["bytes"].as_u64() < Some(20_000),
        "{counts}"
    );

    drop(source);
    run(
        &target,
        &format!("export {} --detach --timeout-ms 60000", url(&target)),
        0,
    );
    assert_eq!(
        ask(&mut standby, "EXISTS after last quorate:export"),
        Reply::Int(2)
    );
}

#[test]
fn documents_are_written_whole_and_filters_by_their_pages() {
    let (source, target) = (crate::documents::node(), crate::documents::node());
    let (mut client, mut standby) = (source.client(0), target.client(0));
    module_types::fill(&mut client);
    let mut export = Export::start(&source, &target, "--follow");
    let items = String::from_iter((300..400).map(|item| format!(" {item}")));
    write(
        &mut client,
        &format!("BF.MADD grown{items}; BF.ADD wide new; JSON.SET long $[1] 2; JSON.DEL short z; SET done 1"),
    );
    export.wait_for("the changes", |_| ask(&mut standby, "GET done") == bulk("1"));
    assert!(module_types::described(&mut client) == module_types::described(&mut standby));
    assert_equal(&source, &target);
    let counts = export.stop();
    assert!(
        counts["bytes"].as_u64() < Some(600_000),
        "the wide filter is sent once: {counts}"
    );

    write(&mut standby, "BF.ADD wide other; JSON.SET long $[1] 3");
    let compared = command(&source, &format!("compare {} --settle-s 0", url(&target)))
        .output()
        .unwrap();
    let listed = String::from_utf8_lossy(&compared.stdout);
    assert!(
        listed.contains("\"wide\"") && listed.contains("\"long\""),
        "{compared:?}"
    );
}

#[test]
fn a_key_that_expired_on_the_target_before_its_renewal_came_is_written_whole() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    fill(&mut source.client(0));
    write(
        &mut source.client(0),
        "EXPIRE {a}list 9999; EXPIRE {a}hash 9999; SET small 1 EX 9999",
    );
    let mut export = Export::start(&source, &target, "--follow");
    // This stands in for the expiry, but counts as the write of another client.
    write(&mut target.client(0), "DEL {a}list {a}hash small");
    write(
        &mut source.client(0),
        "RPUSH {a}list more; PERSIST {a}hash; EXPIRE small 99999",
    );
    assert!(export.terminate(1).contains("have written to it (commands: 1)"));
    assert_equal(&source, &target);
}

#[test]
fn only_one_export_writes_a_target_and_only_while_it_is_attached_and_intact() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    let refuses = |from: &Cluster, to: &Cluster, flags: &str, code, why: &str| {
        let said = run(
            from,
            &format!("export {} --timeout-ms 60000 {flags}", url(to)),
            code,
        )
        .1;
        assert!(said.contains(why), "{said}");
    };
    write(&mut source.client(0), "SADD set a");
    refuses(&source, &source, "--follow", 2, "itself");
    refuses(
        &target,
        &source,
        "--follow --copy-again",
        2,
        "needs an empty target",
    );
    refuses(&source, &target, "--follow --state .", 1, "has other files");
    let library = b"#!lua name=foreign\nredis.register_function('one', function() return 1 end)";
    let loaded = target.client(0).command(&[b"FUNCTION", b"LOAD", library]);
    assert_eq!(loaded.unwrap(), bulk("foreign"));
    refuses(&source, &target, "--follow", 2, "library foreign");
    write(&mut target.client(0), "FUNCTION DELETE foreign");

    let mut export = Export::start(&source, &target, "--follow");
    refuses(&source, &target, "--follow", 1, "another export is running");
    refuses(
        &source,
        &target,
        "--follow --state second",
        1,
        "belongs to another export",
    );
    refuses(&target, &source, "--follow", 1, "circle");

    write(&mut target.client(0), "SET set overwritten");
    write(&mut source.client(0), "SADD set b");
    assert!(export.wait_exit(1).contains("is marked as unusable"));
    until("the cluster warns", || exports(&source) == [false]);
    refuses(&source, &target, "--detach", 1, "must not be used");
    refuses(&source, &target, "--follow", 1, "--copy-again");

    let mut export = Export::start(&source, &target, "--follow --copy-again");
    assert_equal(&source, &target);
    refuses(&source, &target, "--detach", 0, "");
    assert!(export.wait_exit(1).contains("was detached"));
    until("the export is forgotten", || exports(&source).is_empty());
}

/// For each export that the cluster lists, whether its target is usable.
fn exports(source: &Cluster) -> Vec<bool> {
    let health = http(&source.nodes[0], "GET", "/v1/health", "").1;
    let exports = health["exports"].as_array().unwrap().iter();
    let mut usable = Vec::from_iter(exports.map(|export| export["usable"] == true));
    usable.sort();
    usable
}

#[test]
fn an_emptied_standby_is_a_warning_until_it_is_copied_anew_or_detached() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    for _ in 0..2 {
        let mut export = Export::start(&source, &target, "--follow");
        until("the standby is listed", || exports(&source) == [true]);
        write(&mut target.client(0), "FLUSHALL");
        export.wait_exit(1);
        until("the cluster warns", || exports(&source) == [false]);
        assert!(page(&source.nodes[0], "/v1/health").contains("export-late"));
    }
    Export::spawn(&source, &url(&target), "--detach").wait_exit(1);
    until("the export is forgotten", || exports(&source).is_empty());
}

#[test]
fn two_standbys_with_one_address_do_not_end_each_other() {
    let (source, mut first, second) = (Cluster::alone(), Cluster::alone(), Cluster::alone());
    let (listener, to) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        Arc::new(Mutex::new(first.nodes[0].addr())),
    );
    let shared = format!("redis://{}", listener.local_addr().unwrap());
    let behind = Arc::clone(&to);
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(&*behind.lock().unwrap()) else {
                continue;
            };
            for (mut from, mut to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                std::thread::spawn(move || (std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
            }
        }
    });
    let one = Export::to(&source, &shared, "--follow --state one");
    *to.lock().unwrap() = second.nodes[0].addr();
    let mut other = Export::to(&source, &shared, "--follow --state other");
    until("both are listed", || exports(&source) == [true, true]);

    // The second detach finds no marker, and so has only the address to go by.
    for code in [0, 1] {
        Export::spawn(&source, &shared, "--detach --state other").wait_exit(code);
    }
    other.wait_exit(1);
    write(&mut source.client(0), "SET k 1");
    one.stop();
    assert_eq!(ask(&mut first.client(0), "GET k"), bulk("1"));
    until("one is left", || exports(&source) == [true]);

    first.nodes[0].kill();
    let health = http(&source.nodes[0], "GET", "/v1/health", "").1;
    let id = health["exports"][0]["id"].as_str().unwrap();
    run(&source, &format!("archive --forget --id {id}"), 0);
    until("it is given up", || exports(&source).is_empty());
}

#[test]
fn a_detach_gives_its_verdict_before_it_turns_to_a_cluster_that_hangs() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    drop(Export::start(&source, &target, "--follow"));
    source.nodes[0].signal(Signal::STOP);
    let (file, log) = tempfile::NamedTempFile::new_in(&source.dir)
        .unwrap()
        .keep()
        .unwrap();
    let mut detach = command(
        &source,
        &format!("export {} --detach --timeout-ms 600000", url(&target)),
    );
    let process = detach
        .stdout(file.try_clone().unwrap())
        .stderr(file)
        .spawn()
        .unwrap();
    let said = Export { process, log }.wait_exit(0);
    let (verdict, rest) = said.split_once('\n').unwrap();
    assert!(
        verdict.contains("time_ms") && rest.contains("the cluster was not told"),
        "{said}"
    );
}

#[test]
fn a_swap_that_the_standby_would_refuse_is_sent_as_keys() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    let mut client = source.client(0);
    write(&mut client, "SELECT 1");
    // One more thousand than a swap between shards may copy.
    for part in 0..101 {
        let pairs = String::from_iter((0..1000).map(|key| format!(" {part}:{key} 1")));
        write(&mut client, &format!("MSET{pairs}"));
    }
    run(&target, "ctl database 1 --own-shard", 0);
    let export = Export::start(&source, &target, "--follow");
    write(&mut client, "SWAPDB 1 2");
    export.stop();
    let mut standby = target.client(0);
    let sizes = [1, 2].map(|database| {
        write(&mut standby, &format!("SELECT {database}"));
        ask(&mut standby, "DBSIZE")
    });
    assert_eq!(sizes, [Reply::Int(0), Reply::Int(101_000)]);
}

#[test]
fn a_cluster_that_is_rebuilt_with_its_token_does_not_touch_its_standby() {
    let mut source = Cluster::prepare_each(1, 1, &[], |_, peers| peers.to_vec());
    let target = Cluster::alone();
    let build = |source: &mut Cluster, key: &str, writes| {
        source.nodes[0].start();
        source.wait_ready();
        let mut client = source.client(0);
        (0..writes).for_each(|_| write(&mut client, &format!("INCR {key}")));
    };
    let destroy = |source: &mut Cluster| {
        source.nodes[0].kill();
        fs::remove_dir_all(&source.nodes[0].data).unwrap();
    };
    let keeps = |mut export: Export, values| {
        assert!(
            export.wait_exit(1).contains("the target keeps its copy"),
            "{}",
            export.said()
        );
        assert_eq!(ask(&mut target.client(0), "MGET a b c"), Reply::Array(values));
    };
    build(&mut source, "a", 1);
    Export::start(&source, &target, "--follow").stop();

    // The new log is longer than the old one, and so seems to continue it.
    destroy(&mut source);
    build(&mut source, "b", 50);
    keeps(
        Export::spawn(&source, &url(&target), "--follow"),
        vec![bulk("1"), Reply::Nil, Reply::Nil],
    );

    let export = Export::start(&source, &target, "--follow --copy-again");
    destroy(&mut source);
    build(&mut source, "c", 1);
    keeps(export, vec![Reply::Nil, bulk("50"), Reply::Nil]);
    Export::spawn(&source, &url(&target), "--detach").wait_exit(0);
}

/// Relays connections to a port, but drops the first reply with WRONGTYPE, and hands out the connection that awaits it.
fn lossy_relay(port: u16) -> (u16, mpsc::Receiver<TcpStream>) {
    let (listener, (sender, waiting)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let (own_port, sender) = (
        listener.local_addr().unwrap().port(),
        Arc::new(Mutex::new(Some(sender))),
    );
    let relay = move |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to, sender) = (from.try_clone().unwrap(), to.try_clone().unwrap(), sender.clone());
        std::thread::spawn(move || {
            let mut bytes = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from.read(&mut bytes) {
                if String::from_utf8_lossy(&bytes[..length]).contains("-WRONGTYPE")
                    && let Some(sender) = sender.lock().unwrap().take()
                {
                    return sender.send(to).unwrap();
                }
                let _ = to.write_all(&bytes[..length]);
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            relay(&client, &server);
            relay(&server, &client);
        }
    });
    (own_port, waiting)
}

fn check_lost_errors(login: &str, port: u16, mut target: Client) {
    let source = Cluster::alone();
    write(&mut source.client(0), "SADD set a");
    for is_killed in [false, true] {
        let (relay, waiting) = lossy_relay(port);
        let url = format!("redis://{login}127.0.0.1:{relay}");
        let mut export = Export::to(&source, &url, "--follow --copy-again");
        write(&mut target, "SET set overwritten");
        write(&mut source.client(0), &format!("SADD set {is_killed}"));
        let mut connection = None;
        // After a timeout the export may reach a cluster past the relay, and then ends by itself.
        until("the reply is lost", || {
            connection = waiting.try_recv().ok();
            connection.is_some() || export.process.try_wait().unwrap().is_some()
        });
        if let Some(connection) = connection.filter(|_| !is_killed) {
            let _ = connection.shutdown(Shutdown::Both);
            assert!(export.wait_exit(1).contains("is marked as unusable"));
        }
        drop(export);
        for (flag, why) in [("--follow", "since an error"), ("--detach", "must not be used")] {
            let said = Export::spawn(&source, &url, flag).wait_exit(1);
            assert!(said.contains(why), "{said}");
        }
    }
}

#[test]
fn an_error_in_a_lost_reply_of_a_cluster_is_found() {
    // In this mode the marker is not in the sharded database.
    let target = Cluster::alone_with(&["--redis-mode", "single"]);
    check_lost_errors("", target.nodes[0].client, target.client(0));
}

#[test]
#[ignore = "needs Redis 8"]
fn an_error_in_a_lost_reply_of_redis_is_found() {
    let redis = Redis::start(&[]);
    check_lost_errors(&format!(":{PASSWORD}@"), redis.port, redis.client());
}

#[test]
#[ignore = "needs Redis 8"]
fn an_interrupted_change_of_libraries_is_reported_or_completed() {
    for is_resumed in [false, true] {
        let (source, redis) = (Cluster::alone(), Redis::start(&[]));
        let mut export = Export::to(&source, &redis.url(), "--follow");
        redis.run(&["ACL SETUSER default -function|load"]);
        let code = b"#!lua name=lib\nredis.register_function('one', function() return 1 end)";
        let loaded = source.client(0).command(&[b"FUNCTION", b"LOAD", code]);
        assert_eq!(loaded.unwrap(), bulk("lib"));
        export.wait_exit(1);
        redis.run(&["ACL SETUSER default +function|load"]);
        if is_resumed {
            Export::to(&source, &redis.url(), "--follow").stop();
            assert_eq!(redis.run(&["FCALL one 0"]), Reply::Int(1));
        }
        let said = Export::spawn(&source, &redis.url(), "--detach").wait_exit(i32::from(!is_resumed));
        assert_eq!(said.contains("other function libraries"), !is_resumed, "{said}");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_write_to_the_target_while_the_export_is_down_is_reported() {
    let (source, redis) = (Cluster::alone(), Redis::start(&[]));
    fill(&mut source.client(0));
    Export::to(&source, &redis.url(), "--follow").stop();
    redis.run(&["LLEN {a}list", "EVAL redis.call('LPOP',KEYS[1]) 1 {a}list"]);
    let said = Export::spawn(&source, &redis.url(), "--detach").wait_exit(1);
    assert!(
        said.contains("detached with") && said.contains("(commands: 1)"),
        "{said}"
    );
    assert_eq!(redis.run(&["EXISTS quorate:export"]), Reply::Int(0));
}

#[test]
#[ignore = "needs Redis 8"]
fn the_documented_permissions_suffice_over_tls() {
    let source = Cluster::alone();
    for words in ["cert ca", "cert node 127.0.0.1", "cert client mover"] {
        let made = quorate().args(words.split(' ')).current_dir(&source.dir).output();
        assert!(made.unwrap().status.success());
    }
    let ([port], certs) = (
        free_ports(),
        source.dir.path().join("certs").display().to_string(),
    );
    let flags = format!(
        "--tls-port {port} --tls-cert-file {certs}/node.crt --tls-key-file {certs}/node.key --tls-ca-cert-file {certs}/ca.crt"
    );
    let redis = Redis::start(&Vec::from_iter(flags.split(' ')));
    redis.run(&[&format!("ACL SETUSER mover on >{PASSWORD} ~* +@all -@admin")]);
    let mut client = source.client(0);
    let rules = "%R~* +quorate|backup +@read +@connection +watch +unwatch +info";
    until("the user exists", || {
        ask(&mut client, &format!("ACL SETUSER mover on >{PASSWORD} {rules}")) == ok()
    });
    let mut secret = tempfile::NamedTempFile::new().unwrap();
    secret.write_all(PASSWORD.as_bytes()).unwrap();
    let (url, secret) = (format!("rediss://127.0.0.1:{port}"), secret.path().display());
    let tls = "--redis-cacert certs/ca.crt --redis-cert certs/client.mover.crt --redis-cert-key certs/client.mover.key";
    let logins =
        format!("--redis-user mover --redis-password-file {secret} --user mover --password-file {secret}");
    for (flags, advice) in [(tls, "--redis-password-file"), (&logins, "--redis-cacert")] {
        let said = Export::spawn(&source, &url, &format!("--follow {flags}")).wait_exit(1);
        assert!(said.contains(advice), "{said}");
    }
    let mut export = Export::to(&source, &url, &format!("--follow {tls} {logins}"));
    redis.run(&["CLIENT KILL USER mover"]);
    write(&mut client, "SET k v");
    let said = export.terminate(0);
    assert!(
        !said.contains(PASSWORD) && !said.contains("not be noticed"),
        "{said}"
    );
    Export::spawn(&source, &url, &format!("--detach {tls} {logins}")).wait_exit(0);
    run(
        &source,
        &format!("compare {url} {tls} {logins} --timeout-ms 60000"),
        0,
    );
    assert_eq!(redis.run(&["GET k"]), bulk("v"));
}

#[test]
#[ignore = "needs Redis 8"]
fn each_master_of_a_redis_cluster_resumes_at_its_own_moment() {
    // In this mode a value keeps its rows when it is renamed to another slot.
    let source = Cluster::alone_with(&["--redis-mode", "single"]);
    let buses = free_ports::<2>().map(|port| port.to_string());
    let masters = buses
        .each_ref()
        .map(|bus| Redis::start(&["--cluster-enabled", "yes", "--cluster-port", bus]));
    masters[1].run(&["CLUSTER ADDSLOTSRANGE 8192 16383"]);
    masters[0].run(&[
        "CLUSTER ADDSLOTSRANGE 0 8191",
        &format!("CLUSTER MEET 127.0.0.1 {} {}", masters[1].port, buses[1]),
    ]);
    for master in &masters {
        until("the cluster is up", || {
            text(&master.run(&["CLUSTER INFO"])).contains("state:ok")
        });
    }
    let (url, flags, mut client) = (masters[0].url(), "--follow --atomic-per-master", source.client(0));
    assert!(
        Export::spawn(&source, &url, "--follow")
            .wait_exit(2)
            .contains("--atomic-per-master")
    );
    fill(&mut client);
    write(&mut client, "EXPIRE {a}list 9999");
    let mut export = Export::to(&source, &url, flags);

    // The first master takes a step that the second refuses. `b` and `c` are on the first, and `a` and `d` on the second.
    masters[1].run(&["CONFIG SET maxmemory 1"]);
    assert!(export.wait_exit(1).contains("OOM"));
    masters[1].run(&["CONFIG SET maxmemory 0"]);
    write(
        &mut client,
        "MSET a 1 b 1 c 1 d 1; RPUSH {a}list once; RENAME {a}set {b}set; RENAME {a}hash {d}hash",
    );
    assert_eq!(Export::to(&source, &url, flags).stop()["copied_keys"], 0);
    run(&source, &format!("compare {url} --timeout-ms 60000"), 0);

    let mut export = Export::to(&source, &url, flags);
    masters[1].run(&["SET {a}zset overwritten"]);
    write(&mut client, "ZADD {a}zset 1 new");
    assert!(export.wait_exit(1).contains("WRONGTYPE"));
    assert!(
        Export::spawn(&source, &url, "--detach")
            .wait_exit(1)
            .contains("must not be used")
    );

    let mut export = Export::to(&source, &url, &format!("{flags} --copy-again"));
    write(&mut client, "SELECT 1; SET k 1");
    assert!(export.wait_exit(1).contains("SELECT 1"));
    masters[0].run(&[&format!(
        "CLUSTER SETSLOT 5 MIGRATING {}",
        text(&masters[1].run(&["CLUSTER MYID"]))
    )]);
    assert!(
        Export::spawn(&source, &url, flags)
            .wait_exit(1)
            .contains("is moving slots")
    );
}

#[test]
#[ignore = "takes RedisBloom, which no package has, from QUORATE_REDISBLOOM"]
fn a_filter_in_redis_has_the_exact_count() {
    let module = std::env::var("QUORATE_REDISBLOOM").expect("the path of the module");
    let (source, redis) = (crate::documents::node(), Redis::start(&["--loadmodule", &module]));
    let mut client = source.client(0);
    write(&mut client, "BF.RESERVE f 0.01 2 EXPANSION 32768; BF.ADD f 0");
    let mut export = Export::to(&source, &redis.url(), "--follow");
    for step in ["BF.MADD f a b c", "BF.MADD f d e f", "BF.ADD f g"] {
        write(&mut client, step);
        export.wait_for(step, |_| {
            redis.run(&["BF.CARD f"]) == ask(&mut client, "BF.CARD f")
        });
        run(&source, &format!("compare {} --timeout-ms 60000", redis.url()), 0);
    }
    export.terminate(0);
}

#[test]
fn an_import_that_begins_in_the_cluster_stops_its_export() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    let mut export = Export::start(&source, &target, "--follow");
    write(&mut source.client(0), "MSET quorate-import:checkpoint {} k 1");
    assert!(export.wait_exit(1).contains("import --follow"));
    assert_eq!(ask(&mut target.client(0), "EXISTS k"), Reply::Int(0));
}

#[test]
fn a_standby_in_cluster_mode_gets_no_database_that_its_clients_cannot_select() {
    let (source, target) = (
        Cluster::alone(),
        Cluster::alone_with(&["--redis-mode", "cluster"]),
    );
    // The directory may exist already, and be open to everybody.
    let directory = source.dir.path().join("quorate-export");
    fs::create_dir(&directory).unwrap();
    let mut export = Export::start(&source, &target, "--follow");
    for folder in ["archive", "mirror"] {
        let about = directory.join(folder).metadata().unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&about) & 0o77, 0, "{folder}");
    }
    write(&mut source.client(0), "SELECT 3; SET hidden 1");
    assert!(export.wait_exit(1).contains("database 3 has keys"));
    let said = Export::spawn(&source, &url(&target), "--follow --copy-again").wait_exit(1);
    assert!(said.contains("database 3 has keys"), "{said}");
}

#[test]
fn search_indexes_change_with_the_keys_of_their_moment() {
    let (source, target) = (Cluster::alone(), Cluster::alone());
    let (ours, theirs) = (&mut searching(&source), &mut searching(&target));
    write(
        ours,
        "HSET u:1 t red n 1; FT.CREATE a SCHEMA t TAG; FT.CREATE b SCHEMA t TAG; FT.ALIASADD x a",
    );
    let mut export = Export::start(&source, &target, "--follow");
    for (step, (commands, expected, query, count)) in [
        ("PING", "a b", "x @t:{red}", Some(1)),
        (
            "FT.ALTER b SCHEMA ADD n NUMERIC; FT.ALIASUPDATE x b",
            "a b",
            "x @n:[1,1]",
            Some(1),
        ),
        ("FT.ALIASDEL x; FT.DROPINDEX a", "b", "x *", None),
        ("MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1", "b", "b *", Some(1)),
        (
            "MULTI; FLUSHALL; FT.CREATE b SCHEMA t TAG n NUMERIC; HSET u:2 t blue; EXEC",
            "b",
            "b @t:{blue}",
            Some(1),
        ),
        ("FLUSHALL", "", "b *", None),
    ]
    .into_iter()
    .enumerate()
    {
        write(ours, &format!("{commands}; SET step {step}"));
        export.wait_for(commands, |_| ask(theirs, "GET step") == bulk(&step.to_string()));
        assert_eq!(
            (&names(theirs)[..], found(theirs, query)),
            (expected, count),
            "{commands}"
        );
    }
    export.stop();
}
