//! The random comparison of `quorate-resp` with Redis, on a real node and with keys in many shards.
//!
//! `QUORATE_PARITY_COMMANDS` sets the number of commands (default 3,000), and `QUORATE_PARITY_SEED` the seed.

#[path = "../../../resp/tests/resp_parity_types/beside.rs"]
mod beside;
#[path = "../../../resp/tests/resp_parity_types/generator.rs"]
#[allow(dead_code, reason = "other test programs use the rest")]
mod generator;
#[path = "../../../resp/tests/resp_parity_types/mix.rs"]
mod mix;
#[path = "../../../keyspace/tests/redis/reply.rs"]
#[allow(dead_code, reason = "other test programs use the rest")]
mod reply;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use quorate_testing::RedisServer;

use crate::support::Cluster;

/// A connection to a node beside one to Redis.
pub(crate) struct Pair {
    ours: TcpStream,
    redis: UnixStream,
    begun: Instant,
}

impl Pair {
    fn ask_ours(&mut self, request: &[u8]) -> Vec<u8> {
        ask(&mut self.ours, request)
    }

    fn ask_redis(&mut self, request: &[u8]) -> Vec<u8> {
        ask(&mut self.redis, request)
    }

    fn age(&self) -> Duration {
        self.begun.elapsed()
    }
}

/// The replies end where that of an ECHO begins.
fn ask(stream: &mut (impl Read + Write), request: &[u8]) -> Vec<u8> {
    stream
        .write_all(&[request, b"ECHO the-end\r\n"].concat())
        .unwrap();
    let (mut replies, mut piece) = (Vec::new(), [0; 4096]);
    loop {
        let length = stream.read(&mut piece).unwrap();
        assert!(length > 0, "closed after {}", request.escape_ascii());
        replies.extend_from_slice(&piece[..length]);
        if let Some(replies) = replies.strip_suffix(b"$7\r\nthe-end\r\n") {
            return replies.to_vec();
        }
    }
}

fn encode(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    quorate_client::resp::encode(&mut bytes, words);
    bytes
}

#[test]
#[ignore = "needs redis-server"]
fn keys_without_tags_get_the_replies_of_redis() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (cluster, redis) = (Cluster::alone_with(super::PATIENT), RedisServer::start());
    super::open(&cluster, 0);
    let mut generator = generator::Generator::new(setting("QUORATE_PARITY_SEED", 1));
    generator.has_tags = false;
    for protocol in ["2", "3"] {
        let pair = Pair {
            ours: TcpStream::connect(cluster.nodes[0].addr()).unwrap(),
            redis: redis.connect(),
            begun: Instant::now(),
        };
        let commands = setting("QUORATE_PARITY_COMMANDS", 3_000) / 2;
        mix::compare(
            beside::Beside::new(pair),
            &mut generator,
            (protocol, "0"),
            commands,
        );
    }
}
