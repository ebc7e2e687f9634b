//! The random comparisons of `quorate-resp` and `quorate-model-redis` with Redis, on a real node and with keys in many shards.
//!
//! `QUORATE_PARITY_COMMANDS` sets the number of commands (default 3,000), and `QUORATE_PARITY_SEED` the seed.

#[path = "../../../frontends/resp/tests/resp_parity_types/beside.rs"]
mod beside;
#[path = "../../../frontends/resp/tests/resp_parity_types/generator.rs"]
#[allow(dead_code, reason = "other test programs use the rest")]
mod generator;
#[path = "../../../models/redis/tests/cross_shard/generator.rs"]
mod large;
#[path = "../../../frontends/resp/tests/resp_parity_types/mix.rs"]
mod mix;

use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use quorate_testing::resp::exchange;
use quorate_testing::{RedisServer, setting};

use crate::support::Cluster;

/// A connection to a node, and one to Redis.
pub(crate) struct Pair {
    ours: TcpStream,
    redis: UnixStream,
    begun: Instant,
}

impl Pair {
    fn new(cluster: &Cluster, redis: &RedisServer) -> Self {
        let ours = TcpStream::connect(cluster.nodes[0].addr()).unwrap();
        // Otherwise the ECHO that follows each request waits for a delayed ACK.
        ours.set_nodelay(true).unwrap();
        Self {
            ours,
            redis: redis.connect(),
            begun: Instant::now(),
        }
    }

    fn ask_ours(&mut self, request: &[u8]) -> Vec<u8> {
        exchange(&mut self.ours, request)
    }

    fn ask_redis(&mut self, request: &[u8]) -> Vec<u8> {
        exchange(&mut self.redis, request)
    }

    fn age(&self) -> Duration {
        self.begun.elapsed()
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn keys_without_tags_get_the_replies_of_redis() {
    let (cluster, redis) = (Cluster::alone_with(super::PATIENT), RedisServer::start());
    super::open(&cluster, 0);
    let mut generator = generator::Generator::new(setting("QUORATE_PARITY_SEED", 1));
    generator.has_tags = false;
    for protocol in ["2", "3"] {
        let pair = Pair::new(&cluster, &redis);
        let commands = setting("QUORATE_PARITY_COMMANDS", 3_000) / 2;
        mix::compare(
            beside::Beside::new(pair),
            &mut generator,
            (protocol, "0"),
            commands,
        );
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn large_values_get_the_replies_of_redis_8() {
    let (cluster, redis) = (Cluster::alone_with(super::PATIENT), RedisServer::start());
    super::open(&cluster, 0);
    let seeds = setting("QUORATE_PARITY_COMMANDS", 3_000).div_ceil(large::Large::COMMANDS);
    for seed in (setting("QUORATE_PARITY_SEED", 1)..).take(seeds as usize) {
        println!("QUORATE_PARITY_SEED={seed}");
        // With a tag, transactions are applied by a shard's replicas and not run by the coordinator. Empty braces are no tag.
        let mut large = large::Large::new(seed, if seed.is_multiple_of(3) { "{k}" } else { "{}" });
        let mut beside = beside::Beside::new(Pair::new(&cluster, &redis));
        beside.run(&beside::words(&["flushall"]));
        while beside.compared < large::Large::COMMANDS {
            let commands = large.transaction();
            match large.rng.below(8) {
                0 => commands.iter().for_each(|command| beside.run(command)),
                1..4 => beside.script(&commands),
                _ => beside.transaction(commands, "exec"),
            }
        }
    }
}
