//! A bank whose accounts are spread over all shards. Every MGET and every backup has the right sum while nodes are
//! killed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use quorate::client::{Client, Reply};
use quorate_proto::{BACKUP_MAGIC, Content, Record};

use crate::bank::{Closing, balance, transfer_at};
use crate::support::{Cluster, ask, quorate, until};

const ACCOUNTS: u64 = 16;
/// A transfer script that declares only one of its two keys.
const MOVE: &str = "redis.call('decr',KEYS[1])redis.call('incr',ARGV[1])";

/// Moves money, given a node's address and two accounts. Returns whether the transfer has run, or `None` if the
/// node has failed.
type Teller = fn(&str, &str, &str) -> Option<bool>;

const TELLERS: [Teller; 3] = [
    |addr, from, to| transfer_at(addr, 0, from, to),
    |addr, from, to| {
        let reply = say(addr, &format!("MULTI;DECR {from};INCR {to};EXEC"))?;
        assert!(matches!(reply, Reply::Array(_)), "{reply:?}");
        Some(true)
    },
    |addr, from, to| say(addr, &format!("EVAL {MOVE} 1 {from} {to}")).map(|_| true),
];
/// Reads all balances, given a node's address. Returns `None` if the node has failed.
type Auditor = fn(&str) -> Option<Vec<i64>>;
const AUDITORS: [Auditor; 2] = [by_mget, by_backup];

fn account(number: u64) -> String {
    format!("account:{}", number % ACCOUNTS)
}

/// The reply to the last command.
fn say(addr: &str, commands: &str) -> Option<Reply> {
    let mut client = Client::connect(addr, Duration::from_secs(30)).ok()?;
    commands.split(';').try_fold(Reply::Nil, |_, line| {
        match client
            .command(&Vec::from_iter(line.split(' ').map(str::as_bytes)))
            .ok()?
        {
            Reply::Error(text) => {
                assert!(
                    ["UNKNOWN", "NOTAPPLIED", "CLUSTERDOWN"]
                        .iter()
                        .any(|code| text.starts_with(code)),
                    "{line}: {text}"
                );
                None
            }
            reply => Some(reply),
        }
    })
}

fn by_mget(addr: &str) -> Option<Vec<i64>> {
    match say(
        addr,
        &format!("MGET {}", Vec::from_iter((0..ACCOUNTS).map(account)).join(" ")),
    )? {
        Reply::Array(values) => values.iter().map(balance).collect(),
        other => panic!("{other:?}"),
    }
}

/// Reads the file as docs/internals/formats-backup.md draws it.
fn by_backup(addr: &str) -> Option<Vec<i64>> {
    const PAGE: u8 = 2;
    // The tool would wait for a node that is down.
    say(addr, "PING")?;
    let output = quorate()
        .args(["backup", "-", "--endpoints", addr])
        .output()
        .unwrap();
    if !output.status.success() {
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        return None;
    }
    let (mut rest, mut balances) = (
        Bytes::from(output.stdout).slice(BACKUP_MAGIC.len() + 4..),
        Vec::new(),
    );
    while !rest.is_empty() {
        let (kind, length) = (rest.get_u8(), rest.get_u32_le());
        let (body, _checksum) = (rest.split_to(length as usize), rest.get_u64_le());
        if kind == PAGE {
            balances.extend(
                Record::decode_all(body).map(|record| match record.unwrap().content {
                    Content::String(digits) => balance(&Reply::Bulk(digits.to_vec())).unwrap(),
                    other => panic!("{other:?}"),
                }),
            );
        }
    }
    Some(balances)
}

/// The tellers have the first numbers, and the auditors the others.
fn work(clerk: usize, turn: u64, addr: &str) -> Option<bool> {
    if let Some(teller) = TELLERS.get(clerk) {
        let from = quorate_random::mix(clerk as u64, turn) % ACCOUNTS;
        return teller(addr, &account(from), &account(from + 1 + turn % (ACCOUNTS - 1)));
    }
    let balances = AUDITORS[clerk - TELLERS.len()](addr)?;
    assert_eq!(balances.iter().sum::<i64>(), 0, "clerk {clerk}: {balances:?}");
    Some(balances.iter().any(|balance| *balance != 0))
}

fn bank(kills: usize, work_between: u64) {
    let mut cluster = Cluster::start(3, &["--workers", "2"]);
    for node in 0..3 {
        until("the cluster switches its version", || {
            ask(&mut cluster.client(node), "COPY a b") == Reply::Int(0)
        });
    }
    let (addrs, is_closed) = (&cluster.addrs(), &AtomicBool::new(false));
    let done: &[AtomicU64; TELLERS.len() + AUDITORS.len()] = &Default::default();
    std::thread::scope(|scope| {
        let _closing = Closing(is_closed);
        for (clerk, count) in done.iter().enumerate() {
            scope.spawn(move || {
                let _closing = Closing(is_closed);
                for turn in (0..).take_while(|_| !is_closed.load(Relaxed)) {
                    count.fetch_add(
                        (work(clerk, turn, &addrs[turn as usize % 3]) == Some(true)).into(),
                        Relaxed,
                    );
                    // Each turn takes a port.
                    std::thread::sleep(Duration::from_millis(3));
                }
            });
        }
        let go_on = |clerks: usize| {
            let wanted = done.each_ref().map(|count| count.load(Relaxed) + work_between);
            until("every clerk gets work done", || {
                assert!(!is_closed.load(Relaxed), "a clerk has failed");
                done[..clerks]
                    .iter()
                    .zip(wanted)
                    .all(|(count, wanted)| count.load(Relaxed) >= wanted)
            });
        };
        // Each in turn, so the coordinator too.
        for kill in 0..kills {
            go_on(done.len());
            cluster.nodes[kill % 3].kill();
            // A backup may wait for that node.
            go_on(done.len() - 1);
            cluster.nodes[kill % 3].start();
            cluster.wait_ready();
        }
        go_on(done.len());
    });
    println!("by WATCH, MULTI and scripts; MGETs; backups: {done:?}");
}

#[test]
fn every_mget_and_every_backup_has_the_sum() {
    bank(3, 4);
}

#[test]
#[ignore = "minutes"]
fn every_mget_and_every_backup_has_the_sum_through_many_kills() {
    bank(24, 20);
}
