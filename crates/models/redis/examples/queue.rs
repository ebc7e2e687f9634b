//! Whether a queue stays as fast as it was: pushes and pops on the engine of a node, without a log or a network.
//!
//! ```text
//! cargo run --release -p quorate-model-redis --example queue -- DIRECTORY [PAIRS] [list|zset|set] [LENGTH]
//! ```
//!
//! Prints the time of each tenth of PAIRS (a hundred million) pushes and pops, while LENGTH (100,000) elements wait.
//! DIRECTORY must not exist, and is removed at the end.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::error::Error;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_model_redis::{Generations, Keys, Space, Txn, commands};
use quorate_proto::{ReplyWriter, Token};
use quorate_storage::engine::{Engine as _, LsmEngine};

const USAGE: &str = "usage: queue DIRECTORY [PAIRS] [list|zset|set] [LENGTH]";
const SPACE: Space = Space(1);
/// Pushes in one batch of the engine, as in a turn of a node with 64 clients.
const BATCH: u64 = 32;

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().collect();
    let directory = args.get(1).ok_or(USAGE)?;
    let number = |at: usize, default: u64| {
        args.get(at)
            .map_or(Ok(default), |text| text.parse().map_err(|_| USAGE))
    };
    let (tenth, length) = (number(2, 100_000_000)?.div_ceil(10).max(1), number(4, 100_000)?);
    let (push, pop) = match args.get(3).map_or("list", String::as_str) {
        "list" => ("rpush queue", "lpop queue"),
        "zset" => ("zadd queue 0", "zpopmin queue"),
        "set" => ("sadd queue", "spop queue"),
        _ => return Err(USAGE.into()),
    };
    std::fs::create_dir(directory)?;
    let mut engine = LsmEngine::open(directory)?;
    run(&mut engine, 0..length, push, None)?;
    println!("       pairs  seconds  us a pair  to the first  slowest batch, ms  MiB on disk");
    let mut first = None;
    for done in (1..=10).map(|part| part * tenth) {
        let begin = Instant::now();
        let slowest = run(&mut engine, length + done - tenth..length + done, push, Some(pop))?;
        let seconds = begin.elapsed().as_secs_f64();
        println!(
            "{done:12} {seconds:8.2} {:10.2} {:13.2} {:18} {:12}",
            seconds * 1e6 / tenth as f64,
            seconds / *first.get_or_insert(seconds),
            slowest.as_millis(),
            engine.size_bytes() >> 20,
        );
    }
    drop(engine);
    Ok(std::fs::remove_dir_all(directory)?)
}

/// Pushes an element for each number, and pops one after each. Returns the time of the slowest batch.
fn run(
    engine: &mut LsmEngine,
    numbers: Range<u64>,
    push: &'static str,
    pop: Option<&'static str>,
) -> Result<Duration, Box<dyn Error>> {
    let words = |line: &'static str| line.split(' ').map(Bytes::from).collect::<Vec<_>>();
    let (mut push, pop) = (words(push), pop.map(words));
    let (mut generations, mut slowest) = (Generations::new(SPACE), Duration::ZERO);
    for start in numbers.clone().step_by(BATCH as usize) {
        let (begin, end) = (Instant::now(), numbers.end.min(start + BATCH));
        let (mut txn, mut reply) = (Txn::new(engine), ReplyWriter::default());
        let mut keys = Keys::for_write(&mut txn, SPACE, 1, &mut generations, start);
        for number in start..end {
            push.push(format!("job:{number:016}").into());
            for command in std::iter::once(&push).chain(&pop) {
                commands::run(&mut keys, command, &mut reply).map_err(|stop| format!("{stop:?}"))?;
            }
            push.pop();
        }
        let popped = reply
            .finish()
            .tokens()
            .filter(|token| matches!(token, Token::Bulk(_)))
            .count();
        if pop.is_some() && popped as u64 != end - start {
            return Err("a pop found nothing".into());
        }
        let batch = txn.into_batch();
        engine.write(batch)?;
        slowest = slowest.max(begin.elapsed());
    }
    Ok(slowest)
}
