//! A bank on real nodes with four workers. Money moves by WATCH, by MULTI and by scripts while nodes are killed and paused,
//! and every sum is right. Accounts are few and the amount is always the same, so balances recur all the time.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorate::client::slots::slot_of;
use quorate::client::{Client, Reply};
use quorate_client::{Command, Options, Script, blocking};
use rustix::process::Signal;

use crate::support::{Cluster, ask, bulk, ok, until};

const ACCOUNTS: u64 = 8;
/// Counts the transfers that go through the client library, which always learns whether one has run.
const TRANSFERS: &str = "{bank}transfers";
const MOVE: &str = "redis.call('decr', KEYS[1]) redis.call('incr', KEYS[2]) redis.call('incr', KEYS[3])";
const PUT: &str = "redis.call('set', KEYS[1], ARGV[1])";

/// How a client moves money. The `Auditor` moves none, and checks that the balances add up to 0.
#[derive(Clone, Copy, PartialEq)]
enum Teller {
    /// WATCH on a connection of its own, as with any library for Redis.
    Connection,
    Watch,
    WatchAndScript,
    Multi,
    Script,
    Auditor,
}

const TELLERS: [Teller; 6] = [
    Teller::Connection,
    Teller::Watch,
    Teller::WatchAndScript,
    Teller::Multi,
    Teller::Script,
    Teller::Auditor,
];

fn library(addrs: &[String], database: u8) -> blocking::Client {
    let options = Options::default()
        .deadline(Duration::from_secs(120))
        .database(database);
    blocking::Client::connect(addrs, options).unwrap()
}

fn account(number: u64) -> String {
    format!("{{bank}}{}", number % ACCOUNTS)
}

pub(crate) fn balance(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Nil => Some(0),
        Reply::Bulk(digits) => Some(std::str::from_utf8(digits).unwrap().parse().unwrap()),
        _ => None,
    }
}

fn get(client: &blocking::Client, key: &str) -> i64 {
    balance(&client.command(&Command::read("GET").key(key)).unwrap()).unwrap()
}

fn audit(client: &blocking::Client) {
    let reads: Vec<_> = (0..ACCOUNTS)
        .map(|number| Command::read("GET").key(account(number)))
        .collect();
    let balances: Vec<_> = client
        .transaction(&reads)
        .unwrap()
        .iter()
        .map(|reply| balance(reply).unwrap())
        .collect();
    assert_eq!(balances.iter().sum::<i64>(), 0, "{balances:?}");
}

/// Whether the transfer has run; `None` if the node has failed.
pub(crate) fn transfer_at(addr: &str, database: u8, from: &str, to: &str) -> Option<bool> {
    let mut client = Client::connect(addr, Duration::from_secs(2)).ok()?;
    let mut ask = |line: &str| {
        let reply = client.command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        reply.ok().filter(|reply| !matches!(reply, Reply::Error(_)))
    };
    ask(&format!("SELECT {database}"))?;
    ask(&format!("WATCH {from} {to}"))?;
    let left = balance(&ask(&format!("GET {from}"))?)? - 1;
    let got = balance(&ask(&format!("GET {to}"))?)? + 1;
    ask("MULTI")?;
    ask(&format!("MSET {from} {left} {to} {got}"))?;
    Some(ask("EXEC")? != Reply::Nil)
}

impl Teller {
    /// Returns whether the work is done; `None` if the node at `addr` has failed.
    fn work(
        self,
        client: &blocking::Client,
        (addr, database): (&str, u8),
        from: &str,
        to: &str,
    ) -> Option<bool> {
        let on = |name, key: &str| Command::write(name).key(key);
        match self {
            Teller::Connection => return transfer_at(addr, database, from, to),
            Teller::Watch | Teller::WatchAndScript => {
                let watch = client.watch([from, to]).unwrap();
                let add = |key: &str, amount: i64| {
                    let value = (get(client, key) + amount).to_string();
                    match self {
                        Teller::Watch => on("SET", key).arg(value),
                        _ => Script::new(PUT).call().key(key).arg(value).command(),
                    }
                };
                let commands = [add(from, -1), add(to, 1), on("INCR", TRANSFERS)];
                return Some(client.transaction_if(&watch, &commands).unwrap().is_some());
            }
            Teller::Multi => {
                client
                    .transaction(&[on("DECR", from), on("INCR", to), on("INCR", TRANSFERS)])
                    .unwrap();
            }
            Teller::Script => {
                client
                    .eval(&Script::new(MOVE).call().key(from).key(to).key(TRANSFERS))
                    .unwrap();
            }
            Teller::Auditor => audit(client),
        }
        Some(true)
    }
}

/// Sends the tellers home, also if the test fails.
pub(crate) struct Closing<'a>(pub(crate) &'a AtomicBool);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

fn await_watches(cluster: &Cluster) {
    for node in 0..cluster.nodes.len() {
        until("the cluster switches its version", || {
            matches!(ask(&mut cluster.client(node), "WATCHMARK k"), Reply::Array(_))
        });
    }
}

fn bank(database: u8, faults: usize, work_between: u64) {
    let mut cluster = Cluster::start(3, &["--workers", "4"]);
    await_watches(&cluster);
    let (addrs, is_closed) = (&cluster.addrs(), &AtomicBool::new(false));
    let done = &TELLERS.map(|_| AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _closing = Closing(is_closed);
        for teller in TELLERS {
            scope.spawn(move || {
                let (_closing, client) = (Closing(is_closed), library(addrs, database));
                let mut node = 0;
                for turn in (0..).take_while(|_| !is_closed.load(Relaxed)) {
                    // Otherwise the tellers that use WATCH would be starved by those that need no retries.
                    let own = done[teller as usize].load(Relaxed);
                    while done.iter().any(|other| own > 3 * other.load(Relaxed) + 6)
                        && !is_closed.load(Relaxed)
                    {
                        std::thread::sleep(Duration::from_millis(2));
                    }
                    // Every second transfer undoes the one before it.
                    let first = quorate_random::mix(teller as u64, turn / 2) % ACCOUNTS;
                    let (from, to) = (account(first + turn % 2), account(first + 1 - turn % 2));
                    match teller.work(&client, (&addrs[node], database), &from, &to) {
                        Some(is_done) => _ = done[teller as usize].fetch_add(is_done.into(), Relaxed),
                        None => node = (node + 1) % addrs.len(),
                    }
                }
            });
        }
        let go_on = || {
            let wanted = done.each_ref().map(|count| count.load(Relaxed) + work_between);
            until("every teller gets work done", || {
                assert!(!is_closed.load(Relaxed), "a teller has failed");
                done.iter()
                    .zip(wanted)
                    .all(|(count, wanted)| count.load(Relaxed) >= wanted)
            });
        };
        for fault in 0..faults {
            go_on();
            let leader = cluster.wait_leader_of(if database == 0 { slot_of(b"bank") } else { 0 });
            let node = &mut cluster.nodes[(leader + usize::from(fault % 3 == 2)) % 3];
            if fault % 2 == 0 {
                node.kill();
                go_on();
                node.start();
            } else {
                node.signal(Signal::STOP);
                go_on();
                node.signal(Signal::CONT);
            }
            cluster.wait_ready();
        }
        go_on();
    });
    let client = library(addrs, database);
    audit(&client);
    let counted = [
        Teller::Watch,
        Teller::WatchAndScript,
        Teller::Multi,
        Teller::Script,
    ];
    let transfers: u64 = counted
        .iter()
        .map(|teller| done[*teller as usize].load(Relaxed))
        .sum();
    assert_eq!(get(&client, TRANSFERS), transfers as i64);
}

#[test]
fn every_sum_is_right_while_nodes_are_killed_and_paused() {
    bank(0, 2, 10);
}

#[test]
#[ignore = "minutes"]
fn every_sum_is_right_through_many_faults() {
    for database in [0, 1] {
        bank(database, 12, 50);
    }
}

#[test]
fn a_value_that_comes_back_breaks_a_watch() {
    let cluster = Cluster::alone();
    await_watches(&cluster);
    let (mut plain, client) = (cluster.client(0), library(&cluster.addrs(), 0));
    client.set("n", "100").unwrap();
    assert_eq!(ask(&mut plain, "WATCH n"), ok());
    let watch = client.watch(["n"]).unwrap();
    client.increment("n", -30).unwrap();
    assert_eq!(ask(&mut plain, "GET n"), bulk("70"));
    client.increment("n", 30).unwrap();
    ask(&mut plain, "MULTI");
    ask(&mut plain, "SET n 71");
    assert_eq!(ask(&mut plain, "EXEC"), Reply::Nil);
    let increment = [Command::write("INCR").key("n")];
    let fresh = client.watch(["n"]).unwrap();
    assert_eq!(client.transaction_if(&watch, &increment), Ok(None));
    assert_eq!(client.transaction_if(&fresh, &[]), Ok(Some(vec![])));
    assert_eq!(
        client.transaction_if(&fresh, &increment),
        Ok(Some(vec![Reply::Int(101)]))
    );
}
