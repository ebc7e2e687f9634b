//! What writes, reads and scans of the state engine cost.
//!
//! `cargo run --release -p quorate-storage --example engine_bench -- [entries] [directory]`
//!
//! Keys are like the store's: 11 bytes that order them at random, and 20 more. Values have 128 bytes that do not compress.
//! One thread writes, in batches of 8; the engine's own threads do the rest. Processor time is that of the whole process,
//! unless it says "writer".

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_storage::engine::{Engine, LsmEngine, View, WriteBatch};

const SEALED_ENTRIES: u64 = 80_000;

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let entries: u64 = args.next().map_or(Ok(1_000_000), |arg| arg.parse())?;
    let directory = args
        .next()
        .map_or_else(std::env::temp_dir, PathBuf::from)
        .join("quorate-engine-bench");
    println!("{entries} entries; a put is one of a batch of 8");
    for round in 0..3 {
        println!("round {round}");
        run(&directory, entries)?;
    }
    Ok(())
}

fn run(directory: &Path, entries: u64) -> Result<(), Box<dyn Error>> {
    let _ = std::fs::remove_dir_all(directory);
    std::fs::create_dir_all(directory)?;
    let path = directory.join("engine");
    let mut engine = LsmEngine::open(&path)?;
    let say = |what: &str, value: String| println!("  {what:36} {value}");

    let (began, cpu, writer, io) = (Instant::now(), cpu(), writer_cpu(), written_bytes());
    let mut slowest = Duration::ZERO;
    for from in (0..entries).step_by(8) {
        let changes = (from..from + 8).map(|n| (key(n), Some(value(n)))).collect();
        let began = Instant::now();
        engine.write(WriteBatch { changes })?;
        slowest = slowest.max(began.elapsed());
    }
    let per = |time: Duration, count: u64| format!("{:.2} us", time.as_secs_f64() * 1e6 / count as f64);
    say("put, writer", per(writer_cpu() - writer, entries));
    say("put, slowest batch", format!("{slowest:?}"));
    engine.durability().make_durable()?;
    rest();
    say("put, until merged", per(crate::cpu() - cpu, entries));
    say(
        "put, wall time until then",
        format!("{:.1} s", began.elapsed().as_secs_f64()),
    );
    let payload = entries * (31 + 128);
    say(
        "bytes written per byte",
        format!("{:.2}", (written_bytes() - io) as f64 / payload as f64),
    );

    let gets = 200_000;
    let mut waits = Vec::new();
    for n in 0..gets {
        let key = key(mix(n) % entries);
        let began = Instant::now();
        if engine.get(&key)?.is_none() {
            return Err("a key is missing".into());
        }
        waits.push(began.elapsed());
    }
    say("get, all keys", percentiles(&mut waits));
    for n in 0..gets {
        let key = key(entries - 1 - mix(n) % (entries / 20));
        let began = Instant::now();
        engine.get(&key)?;
        waits.push(began.elapsed());
    }
    say("get, the last twentieth", percentiles(&mut waits));
    for is_reverse in [false, true] {
        for n in 0..gets / 20 {
            let key = key(mix(n) % entries);
            let began = Instant::now();
            let found = if is_reverse {
                engine.scan_reverse(b"", &key).take(50).count()
            } else {
                engine.scan(&key, b"").take(50).count()
            };
            waits.push(began.elapsed());
            assert!(found > 0 || is_reverse);
        }
        say(
            if is_reverse {
                "scan of 50, backwards"
            } else {
                "scan of 50"
            },
            percentiles(&mut waits),
        );
    }

    let mut sealing = Vec::new();
    let (cpu, io) = (crate::cpu(), written_bytes());
    let rounds = 5;
    for round in 0..rounds {
        for n in 0..SEALED_ENTRIES {
            let changes = vec![(key(entries + round * SEALED_ENTRIES + n), Some(value(n)))];
            engine.write(WriteBatch { changes })?;
        }
        let began = Instant::now();
        engine.durability().make_durable()?;
        sealing.push(began.elapsed());
    }
    rest();
    sealing.sort();
    say(
        "16 MiB, until durable",
        format!("{:?}", sealing[sealing.len() / 2]),
    );
    say(
        "16 MiB written and merged, CPU",
        format!("{:?}", (crate::cpu() - cpu) / rounds as u32),
    );
    say(
        "16 MiB, bytes written",
        format!(
            "{:.1} MiB",
            (written_bytes() - io) as f64 / rounds as f64 / 1048576.0
        ),
    );

    // Reads concurrent with writes.
    let mut n = 0;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        let changes = (0..8)
            .map(|at| (key(mix(n + at) % entries), Some(value(n + at))))
            .collect();
        engine.write(WriteBatch { changes })?;
        n += 8;
        let key = key(mix(n) % entries);
        let began = Instant::now();
        engine.get(&key)?;
        waits.push(began.elapsed());
        if n % 80 == 0 {
            std::thread::sleep(Duration::from_micros(100));
        }
    }
    say("get beside writes", percentiles(&mut waits));
    drop(engine);
    let began = Instant::now();
    let engine = LsmEngine::open(&path)?;
    say("opened again in", format!("{:?}", began.elapsed()));
    drop(engine);
    std::fs::remove_dir_all(directory)?;
    Ok(())
}

/// Waits until flushes and compactions have ended, that is, until the process is nearly idle for half a second.
fn rest() {
    loop {
        let before = cpu();
        std::thread::sleep(Duration::from_millis(500));
        if cpu() - before < Duration::from_millis(20) {
            return;
        }
    }
}

fn percentiles(waits: &mut Vec<Duration>) -> String {
    waits.sort_unstable();
    let at = |share: f64| waits[((waits.len() - 1) as f64 * share) as usize];
    let line = format!(
        "p50 {:?} p99 {:?} p99.9 {:?} max {:?}",
        at(0.5),
        at(0.99),
        at(0.999),
        at(1.0)
    );
    waits.clear();
    line
}

fn mix(n: u64) -> u64 {
    let n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb) >> 1
}

fn key(n: u64) -> Bytes {
    let mut key = *b"d\0\0\0\x01......user:000000000000000";
    key[5..11].copy_from_slice(&mix(n + 1).to_be_bytes()[2..]);
    key[16..24].copy_from_slice(&n.to_be_bytes());
    Bytes::copy_from_slice(&key)
}

fn value(n: u64) -> Bytes {
    (0..16)
        .flat_map(|word| mix(n * 16 + word + 7).to_le_bytes())
        .collect()
}

/// Processor time of the process; 0 where /proc does not say.
fn cpu() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let ticks = |nth| {
        stat.split_whitespace()
            .nth(nth)
            .and_then(|field| field.parse::<u64>().ok())
    };
    Duration::from_millis(10 * (ticks(13).unwrap_or(0) + ticks(14).unwrap_or(0)))
}

fn writer_cpu() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(
        stat.split(' ')
            .next()
            .and_then(|field| field.parse().ok())
            .unwrap_or(0),
    )
}

fn written_bytes() -> u64 {
    let io = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
}
