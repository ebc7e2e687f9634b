//! Commands that pick at random, such as SPOP, reach all their candidates about equally often, in each encoding. That
//! each command gets a seed of its own is tested elsewhere.

use bytes::Bytes;
use quorate_model_redis::commands::key_sampler::{KeySampler, Page, Sampling};
use quorate_model_redis::commands::listing::position;
use quorate_model_redis::scan_position;
use quorate_proto::ScanIn;
use quorate_request::SLOTS;
use quorate_testing::uniform::assert_uniform;

use crate::redis::peer::Ours;

/// How often each candidate should be picked.
const PICKS_EACH: usize = 20;

fn in_database_1() -> Ours {
    let mut ours = Ours::default();
    ours.ask("select 1");
    ours
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("m{number}")).collect()
}

fn words(reply: &str) -> Vec<String> {
    reply.split(' ').map(str::to_owned).collect()
}

/// SPOP's picks are put back.
fn check(ours: &mut Ours, command: &str, candidates: &[String]) {
    let mut picks = Vec::new();
    while picks.len() < PICKS_EACH * candidates.len() {
        let reply = ours.ask(command);
        if command.starts_with("spop") {
            ours.ask(&format!("sadd s {reply}"));
        }
        picks.extend(words(&reply));
    }
    assert_uniform(
        &format!("{command} among {}", candidates.len()),
        candidates,
        &picks,
    );
}

#[test]
fn members_are_picked_evenly_with_any_count() {
    for size in [20, 400] {
        let (mut ours, members) = (in_database_1(), names(size));
        for member in &members {
            for fill in [
                "sadd s M",
                "hset h M v",
                "zadd z 1 M",
                "hsetex timed ex 9999 fields 1 M v",
            ] {
                ours.ask(&fill.replace('M', member));
            }
        }
        // Few members of a large collection are picked one by one, and many in a scan.
        for count in [1, 3, size / 2].map(|count| format!(" {count}")) {
            check(&mut ours, &format!("spop s{count}"), &members);
        }
        check(&mut ours, "spop s", &members);
        for command in [
            "srandmember s",
            "hrandfield h",
            "zrandmember z",
            "hrandfield timed",
        ] {
            for count in ["", " 1", " 3", " 15", " -3", " -200"] {
                check(&mut ours, &format!("{command}{count}"), &members);
            }
        }
    }
}

#[test]
fn keys_are_picked_evenly() {
    for size in [3, 30, 300] {
        let (mut ours, keys) = (in_database_1(), names(size));
        keys.iter().for_each(|key| _ = ours.ask(&format!("set {key} v")));
        check(&mut ours, "randomkey", &keys);
    }
}

/// A job that scans and deletes leaves only what comes last in the order of hashes.
#[test]
fn what_a_scan_has_not_deleted_yet_is_picked_evenly() {
    for (add, list, delete, pick) in [
        ("sadd s M", "smembers s", "srem s M", "srandmember s"),
        ("set M v", "keys *", "del M", "randomkey"),
    ] {
        let mut ours = in_database_1();
        for name in names(40_000) {
            ours.ask(&add.replace('M', &name));
        }
        let all = words(&ours.ask(list));
        let (deleted, left) = all.split_at(all.len() - 300);
        for name in deleted {
            ours.ask(&delete.replace('M', name));
        }
        check(&mut ours, pick, left);
    }
}

/// Picks in database 0, whose counts still include the keys that are `gone`.
fn pick(live: &[Bytes], gone: &[Bytes], seed: u64) -> Option<Bytes> {
    let mut sampler = KeySampler::new(0, [0..8192, 8192..SLOTS], seed);
    let answer = |asked: &ScanIn| {
        let is_asked = |key: &&Bytes| {
            (asked.from..position(u64::from(asked.end_slot) << 32)).contains(&scan_position(key))
        };
        let keys = Vec::from_iter(live.iter().filter(is_asked).cloned());
        let count = (keys.len() + gone.iter().filter(is_asked).count()) as u64;
        Page {
            next: None,
            keys,
            count,
        }
    };
    loop {
        match sampler.next_step(3) {
            Sampling::Ask(requests) => sampler.take(requests.iter().map(answer).collect()),
            Sampling::Done(key) => return key,
        }
    }
}

#[test]
fn a_key_that_stays_is_found_when_the_others_go_after_they_were_counted() {
    let gone = Vec::from_iter((0..200).map(|number| Bytes::from(format!("gone{number}"))));
    for seed in 0..20 {
        assert_eq!(pick(&["stays".into()], &gone, seed), Some("stays".into()));
        assert_eq!(pick(&[], &gone, seed), None);
    }
}
