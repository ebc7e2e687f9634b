//! A process is killed in the middle of its writes; the next one finds an exact prefix of its batches.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_storage::engine::suite::{Script, contents};
use quorate_storage::engine::{Engine, LsmEngine, LsmOptions};

const DIRECTORY: &str = "QUORATE_ENGINE_KILL_DIRECTORY";
const SCRIPT: Script = Script {
    seed: 11,
    keys: 3_000,
    value_bytes_max: 900,
};

/// Small memtables, so that kills also hit flushes and compactions.
fn open(path: &Path) -> LsmEngine {
    let options = LsmOptions {
        memtable_bytes: 256 << 10,
        table_bytes: 1 << 20,
        ..LsmOptions::default()
    };
    LsmEngine::open_with(path, options).unwrap()
}

/// The child process. It writes until it is killed, and reports how far its writes are durable.
fn write_until_killed(path: &Path) -> ! {
    let mut engine = open(path);
    let mut durability = engine.durability();
    let mut number = Script::position(&engine);
    loop {
        for _ in 0..500 {
            number += 1;
            engine.write(SCRIPT.batch(number)).unwrap();
        }
        durability.make_durable().unwrap();
        println!("\ndurable {number}");
    }
}

#[test]
fn killed_writer_leaves_an_exact_prefix() {
    if let Some(path) = std::env::var_os(DIRECTORY) {
        write_until_killed(Path::new(&path));
    }
    let path = std::env::temp_dir().join(format!("quorate-engine-kill-{}", std::process::id()));
    let _ = fs::remove_dir_all(&path);
    for round in 0..6 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "engine_kill::killed_writer_leaves_an_exact_prefix",
                "--nocapture",
            ])
            .env(DIRECTORY, &path)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut durable = 0;
        // The kill comes at once after a mark, wherever the child is by then.
        let mut marks = 3 + round * 5;
        while marks > 0 {
            let line = lines.next().expect("the child runs until it is killed").unwrap();
            if let Some(number) = line.strip_prefix("durable ") {
                durable = number.parse().unwrap();
                marks -= 1;
            }
        }
        child.kill().unwrap();
        child.wait().unwrap();
        let engine = open(&path);
        let found = Script::position(&engine);
        assert!(
            found >= durable,
            "round {round}: batch {durable} was durable, {found} is the last one found"
        );
        assert!(
            contents(&engine) == SCRIPT.contents(found),
            "round {round}: exactly the first {found} batches"
        );
    }
    fs::remove_dir_all(&path).unwrap();
}
