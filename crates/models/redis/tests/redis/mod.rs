//! Differential tests against a real Redis 8: the same commands must get the same replies, byte for byte, in RESP2
//! and RESP3.
//!
//! Each family has a generator of random commands over a few keys, so that commands meet keys of other types. A table
//! adds the cases that a generator would rarely find. `QUORATE_COMMANDS` sets how many commands each generator sends.

mod bits;
mod blocking;
pub(crate) mod corrected;
mod databases;
mod dump;
mod events;
mod geo;
mod hash;
mod hyperloglog;
mod key;
mod lcs;
mod list;
mod newer;
mod order;
pub(crate) mod peer;
mod set;
mod sort;
mod sorted_set;
mod stream;
mod stream_times;
mod string;

use std::fmt::Write as _;
use std::time::Instant;

use bytes::Bytes;
use peer::{Ours, Redis};
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::parity::are_bytes_alike;
use quorate_testing::setting;

/// Commands of one generator in a default run.
const COMMANDS: u64 = 20_000;

pub(crate) type Generator = Box<dyn Fn(&mut Rng) -> Vec<Bytes>>;

/// The generators of the families that have collections, or commands on several keys.
pub(crate) fn generators() -> Vec<Generator> {
    vec![
        Box::new(bits::generate),
        Box::new(blocking::generate),
        Box::new(geo::generate),
        Box::new(hash::generate),
        Box::new(key::generate),
        Box::new(list::generate),
        Box::new(set::generate),
        Box::new(sort::generate),
        Box::new(sorted_set::generate),
        Box::new(string::generate),
        Box::new(stream::generator()),
    ]
}

/// Keys that all generators use, so that commands meet keys of other types. They share a slot.
pub(crate) fn key(rng: &mut Rng) -> String {
    format!("{{k}}{}", rng.below(6))
}

/// Picks one of the words at random.
pub(crate) fn word(rng: &mut Rng, words: &[&str]) -> String {
    (*rng.pick(words)).to_owned()
}

/// A command from its words.
pub(crate) fn command(words: &[&str]) -> Vec<Bytes> {
    words
        .iter()
        .map(|word| Bytes::copy_from_slice(word.as_bytes()))
        .collect()
}

/// Splits a line at its blanks, as a terminal does.
pub(crate) fn line(text: &str) -> Vec<Bytes> {
    command(&text.split(' ').collect::<Vec<_>>())
}

/// Sends the same commands to both, and compares each reply.
pub(crate) struct Beside {
    redis: Redis,
    ours: Ours,
    version: Resp,
    sent: Vec<String>,
    begin: Instant,
}

impl Beside {
    pub(crate) fn new(version: Resp) -> Self {
        Self::of(Redis::start(version), version)
    }

    fn of(redis: Redis, version: Resp) -> Self {
        Self {
            redis,
            ours: Ours::default(),
            version,
            sent: Vec::new(),
            begin: Instant::now(),
        }
    }

    pub(crate) fn run(&mut self, args: &[Bytes]) {
        let mut text = String::new();
        for arg in args {
            let _ = write!(text, "{} ", short(arg));
        }
        self.sent.push(text);
        let theirs = if blocking::may_block(&args[0])
            || quorate_model_redis::commands::stream_read(args).is_some_and(|read| read.block_ms.is_some())
        {
            self.redis.run_in_transaction(args)
        } else {
            self.redis.run(args)
        };
        let ours = self.ours.run(args, self.version);
        let name = String::from_utf8_lossy(&args[0]);
        if !are_bytes_alike(&name, &ours, &theirs, self.begin.elapsed())
            && !stream::are_alike(&name, &ours, &theirs)
        {
            let from = self.sent.len().saturating_sub(30);
            let same = theirs.iter().zip(&ours).take_while(|(a, b)| a == b).count();
            let shown = same.saturating_sub(60);
            panic!(
                "{name} replies differently\n  Redis:   {}\n  Quorate: {}\nafter\n  {}",
                short(&theirs[shown..]),
                short(&ours[shown..]),
                self.sent[from..].join("\n  ")
            );
        }
    }
}

fn short(bytes: &[u8]) -> String {
    let text = bytes[..bytes.len().min(400)].escape_ascii().to_string();
    if bytes.len() > 400 { text + "..." } else { text }
}

/// Runs a table of cases, then a generator's commands.
pub(crate) fn compare(seed: u64, table: &[&str], generate: impl Fn(&mut Rng) -> Vec<Bytes>) {
    for version in [Resp::Two, Resp::Three] {
        let mut beside = Beside::new(version);
        for case in table {
            beside.run(&line(case));
        }
        beside.run(&line("flushall"));
        let mut rng = Rng::new(seed);
        let count = setting("QUORATE_COMMANDS", COMMANDS);
        for _ in 0..count / 2 {
            beside.run(&generate(&mut rng));
        }
    }
}
