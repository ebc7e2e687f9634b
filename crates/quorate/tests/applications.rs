//! Real applications, with their unmodified libraries, while a node that leads is killed again and again.
//!
//! Each script works in rounds, checks every answer, and prints a line after each round. It ends when its standard
//! input does. It uses two nodes that stay up, because a client whose node is killed loses its connection, as with
//! Redis.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::support::{Cluster, SHARDS, ask};

const PATIENCE: Duration = Duration::from_secs(60);
const KILLS: usize = 3;
/// The node that is killed.
const VICTIM: usize = 2;

struct Application {
    interpreter: &'static str,
    script: &'static str,
}

const DJANGO: Application = Application {
    interpreter: "python3",
    script: "django_cache.py",
};

const CONNECT_REDIS: Application = Application {
    interpreter: "node",
    script: "connect_redis.js",
};

const RESQUE: Application = Application {
    interpreter: "node",
    script: "resque.js",
};

impl Application {
    fn start(&self, cluster: &Cluster) -> Script {
        let path = format!("{}/tests/scripts/{}", env!("CARGO_MANIFEST_DIR"), self.script);
        let mut child = Command::new(self.interpreter)
            .arg(path)
            .args(&cluster.addrs()[..VICTIM])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (round, rounds) = channel();
        let out = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || {
            out.lines()
                .map_while(Result::ok)
                .try_for_each(|line| round.send(line))
        });
        let mut err = child.stderr.take().unwrap();
        let errors = std::thread::spawn(move || {
            let mut text = String::new();
            let _ = err.read_to_string(&mut text);
            text
        });
        Script {
            child,
            rounds,
            errors,
        }
    }
}

/// A script that runs.
struct Script {
    child: Child,
    /// The lines that it prints.
    rounds: Receiver<String>,
    errors: JoinHandle<String>,
}

impl Script {
    /// Waits until the script has finished a round that began after this call.
    fn wait_round(&mut self) -> Result<(), String> {
        while self.rounds.try_recv().is_ok() {}
        for _ in 0..2 {
            let line = self.rounds.recv_timeout(PATIENCE);
            line.map_err(|error| format!("no round of work was finished: {error}"))?;
        }
        Ok(())
    }

    /// Ends the script. Returns its last line, or what went wrong.
    fn finish(mut self, worked: Result<(), String>) -> Result<String, String> {
        drop(self.child.stdin.take());
        let deadline = Instant::now() + PATIENCE;
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            if worked.is_err() || Instant::now() > deadline {
                self.child.kill().unwrap();
            }
            std::thread::sleep(Duration::from_millis(10));
        };
        let errors = self.errors.join().unwrap();
        match worked {
            Ok(()) if status.success() => Ok(self.rounds.iter().last().unwrap_or_default()),
            _ => Err(format!("{status}, {worked:?}\n{errors}")),
        }
    }
}

/// Makes the victim the leader of one shard after the other. Meanwhile the cluster may move some of them back, so the
/// last one is the first shard, which has the databases from 1 on.
fn make_leader(cluster: &Cluster) {
    let mut operator = cluster.client(0);
    let deadline = Instant::now() + PATIENCE;
    // The application's load may split the first shards. Each keeps its id with its first slot.
    for shard in (0..SHARDS).rev() {
        while cluster.wait_leader_of(16384 / SHARDS * shard) != VICTIM {
            // It is refused while the victim is catching up.
            let said = ask(
                &mut operator,
                &format!("QUORATE TRANSFER {} {}", shard + 1, VICTIM + 1),
            );
            assert!(Instant::now() < deadline, "shard {}: {said:?}", shard + 1);
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn kill_leaders(cluster: &mut Cluster, script: &mut Script) -> Result<(), String> {
    script.wait_round()?;
    for _ in 0..KILLS {
        make_leader(cluster);
        cluster.nodes[VICTIM].kill();
        script.wait_round()?;
        cluster.nodes[VICTIM].start();
        cluster.wait_ready();
        script.wait_round()?;
    }
    Ok(())
}

fn check(application: &Application) {
    let mut cluster = Cluster::start(3, &[]);
    let started = Instant::now();
    let mut script = application.start(&cluster);
    let worked = kill_leaders(&mut cluster, &mut script);
    match script.finish(worked) {
        Ok(said) => println!("{said}; {:.1} s", started.elapsed().as_secs_f64()),
        Err(why) => panic!("{}: {why}", application.script),
    }
}

#[test]
#[ignore = "needs Django and redis-py"]
fn djangos_cache_loses_nothing() {
    check(&DJANGO);
}

#[test]
#[ignore = "needs Node with connect-redis"]
fn sessions_of_express_lose_nothing() {
    check(&CONNECT_REDIS);
}

#[test]
#[ignore = "needs Node with node-resque"]
fn jobs_of_resque_run_once() {
    check(&RESQUE);
}
