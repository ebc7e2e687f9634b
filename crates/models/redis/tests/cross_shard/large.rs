//! Random transactions and scripts over slots on large values, compared with one shard and with Redis 8.
//!
//! `QUORATE_COMMANDS` sets the number of commands, and `QUORATE_SEED` the first seed. Each seed has a thousand commands, and
//! starts on an empty database.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_testing::RedisServer;
use quorate_testing::parity::is_alike;
use quorate_testing::resp::Reply;
use quorate_testing::setting;

use super::generator::Large;
use super::shards::{Part, Shards};
use super::{run_of, script_of};
use crate::redis::peer::Redis;

type Commands = Vec<Vec<Bytes>>;

fn bytes_of(reply: &quorate_proto::Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply.write(Resp::Two, &mut bytes);
    bytes
}

/// Tells where a panic has happened, be it one of the comparison or of the code under test.
struct Progress {
    seed: u64,
    commands: u64,
}

impl Drop for Progress {
    fn drop(&mut self) {
        println!(
            "{} commands were alike; the last seed was {}",
            self.commands, self.seed
        );
    }
}

/// `reference` returns a fresh database, as a function from commands to their replies.
fn compare<R: FnMut(&Commands) -> Vec<u8>>(first_seed: u64, commands: u64, reference: impl Fn() -> R) {
    let seed = setting("QUORATE_SEED", first_seed);
    println!("QUORATE_SEED={seed}");
    let mut progress = Progress { seed, commands: 0 };
    for seed in (seed..).take(setting("QUORATE_COMMANDS", commands).div_ceil(Large::COMMANDS) as usize) {
        progress.seed = seed;
        compare_seed(&mut progress, reference());
    }
}

fn compare_seed(progress: &mut Progress, mut reference: impl FnMut(&Commands) -> Vec<u8>) {
    let (mut large, mut shards) = (Large::new(progress.seed, ""), Shards::new());
    let end = progress.commands + Large::COMMANDS;
    while progress.commands < end {
        let to_bytes = |words: Vec<String>| Vec::from_iter(words.into_iter().map(Bytes::from));
        let batch: Vec<Commands> = (0..=large.rng.below(3))
            .map(|_| large.transaction().into_iter().map(to_bytes).collect())
            .collect();
        let runs = Vec::from_iter(batch.iter().map(|commands| match large.rng.one_in(3) {
            true => script_of(commands, 1),
            false => run_of(commands.clone(), progress.commands),
        }));
        for (commands, reply) in batch.iter().zip(shards.run(&runs)) {
            let (ours, theirs) = (bytes_of(&reply), reference(commands));
            let mut rests = [&ours[..], &theirs[..]];
            for command in commands {
                let [ours, theirs] = rests.each_mut().map(Reply::read);
                let name = String::from_utf8_lossy(&command[0]);
                assert!(
                    is_alike(&name, &ours, &theirs, Duration::ZERO),
                    "{:.600}\n     ours: {:.600}\n expected: {:.600}",
                    format!("{command:?}"),
                    format!("{ours:?}"),
                    format!("{theirs:?}"),
                );
                progress.commands += 1;
            }
        }
    }
}

/// Unlike in database 1, the elements of a key are stored under its slot here.
#[test]
fn large_values_get_the_same_replies_from_a_shard_with_all_their_slots() {
    for seed in 1..4 {
        let (mut large, now_ms) = (Large::new(seed, ""), Shards::new().now_ms);
        let mut parts = [Part::new(0..quorate_request::SLOTS), Part::new(0..1)];
        for _ in 0..Large::COMMANDS / 2 {
            let to_bytes = |words: Vec<String>| Vec::from_iter(words.into_iter().map(Bytes::from));
            let mut commands: Commands = large.transaction().into_iter().map(to_bytes).collect();
            commands.retain(|words| !quorate_model_redis::commands::reaches_further(0, words));
            let run = run_of(commands.clone(), 1);
            let [ours, theirs] = [0, 1].map(|at| bytes_of(&parts[usize::from(at)].run_in(at, &run, now_ms)));
            let mut rests = [&ours[..], &theirs[..]];
            for command in commands {
                let [ours, theirs] = rests.each_mut().map(Reply::read);
                let name = String::from_utf8_lossy(&command[0]);
                let shown = format!("{command:?}");
                assert!(
                    is_alike(&name, &ours, &theirs, Duration::ZERO),
                    "seed {seed}: {shown:.600}"
                );
            }
        }
    }
}

#[test]
fn large_values_over_slots_get_the_replies_of_one_shard() {
    compare(1, 10_000, || {
        let (mut one, now_ms) = (Part::new(0..1), Shards::new().now_ms);
        move |commands: &Commands| bytes_of(&one.run(&run_of(commands.clone(), 1), now_ms))
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn large_values_over_slots_get_the_replies_of_redis_8() {
    let fresh_seed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
    compare(fresh_seed, 10_000, || {
        let mut redis = Redis::of(RedisServer::start(), Resp::Two);
        move |commands: &Commands| commands.iter().flat_map(|command| redis.run(command)).collect()
    });
}
