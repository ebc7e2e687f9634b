//! The common driver of the scenarios K and T in docs/internals/scenarios.md, each of which is called a *row*: rounds
//! of clients at work while the network and the nodes fail.
//!
//! The clients use the client library, which repeats a write under its session until it has an answer. So every append
//! runs exactly once, and no command returns an error within its deadline.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_client::{Client, Options};
use quorate_linearizability::{Answer, Budget, Command, History, OperationId, assert_linearizable};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::net::{Chance, Net, PATIENCE};

/// Longer than an election timeout with the default settings.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A client's pause between two operations.
const THINK: Duration = Duration::from_millis(5);

/// How long a row runs.
#[derive(Clone, Copy)]
pub(crate) struct Form {
    pub(crate) rounds: u64,
    pub(crate) round: Duration,
}

pub(crate) const SHORT: Form = Form {
    rounds: 1,
    round: Duration::from_millis(1500),
};
pub(crate) const FULL: Form = Form {
    rounds: 3,
    round: Duration::from_secs(5),
};

/// The operations of a client.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Work {
    /// For rows K: appends to a key of the client's own, and reads of it.
    #[default]
    Appends,
    /// For rows T: puts of further keys, and scans of the client's own range.
    Ranges,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Generic {
    pub(crate) work: Work,
    pub(crate) clients: u64,
    /// Losses and delays as in NET-01.
    pub(crate) unreliable: bool,
    pub(crate) crash: bool,
    /// The nodes are divided anew at intervals in this range, in milliseconds.
    pub(crate) partition: Option<(u64, u64)>,
    /// The limit for a shard's log, in bytes.
    pub(crate) log_bound: Option<u64>,
    /// Replicas are added and removed.
    pub(crate) conf: bool,
    /// Shards are split, by size and by hand.
    pub(crate) split: bool,
}

/// The history that all clients record.
pub(crate) struct Recorder {
    began: Instant,
    history: Mutex<History>,
}

impl Recorder {
    pub(crate) fn begin() -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            history: Mutex::default(),
        })
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    pub(crate) fn invoke(&self, client: u64, key: &str, command: Command) -> OperationId {
        let at = self.now();
        self.history
            .lock()
            .unwrap()
            .invoke(client, key.to_owned(), command, at)
    }

    pub(crate) fn done(&self, id: OperationId, answer: Answer) {
        let at = self.now();
        self.history.lock().unwrap().done(id, at, answer);
    }

    /// Check H-06: the history is linearizable.
    pub(crate) fn judge(&self, row: &str) {
        assert_linearizable(row, &self.history.lock().unwrap(), &Budget::default());
    }
}

/// The key or the range of a client at the end of a round, and what it must contain.
struct Left {
    own: String,
    value: String,
    keys: Vec<String>,
}

#[derive(Clone)]
struct Worker {
    id: u64,
    round: u64,
    client: Client,
    recorder: Arc<Recorder>,
    stop: Arc<AtomicBool>,
    /// The operations that all clients have completed in this round.
    completed: Arc<AtomicU64>,
    /// Padding of each value, so that the log reaches its limit.
    padding: usize,
}

impl Worker {
    fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Check H-05: half of the operations are appends, half are reads that must see all earlier appends of this client.
    async fn append(self, mut chance: Chance) -> Left {
        let (key, mut value, mut operations) = (format!("{}.{}", self.round, self.id), String::new(), 0);
        let id = self.recorder.invoke(self.id, &key, Command::put(""));
        self.client.set(&key, "").await.unwrap();
        self.recorder.done(id, Answer::Done);
        while self.goes_on() {
            if chance.below(2) == 0 {
                let token = format!("x {} {operations} y{}", self.id, "-".repeat(self.padding));
                let id = self
                    .recorder
                    .invoke(self.id, &key, Command::append(token.clone()));
                let length = self.client.append(&key, &token).await.unwrap();
                self.recorder.done(id, Answer::Int(length as i64));
                value += &token;
                assert_eq!(
                    length,
                    value.len() as u64,
                    "{key}: {token} is there once, behind the others"
                );
            } else {
                let id = self.recorder.invoke(self.id, &key, Command::Get);
                let found = self
                    .client
                    .get(&key)
                    .await
                    .unwrap()
                    .unwrap_or_else(|| panic!("{key} is gone"));
                assert!(
                    found == value.as_bytes(),
                    "{key}: {} bytes instead of {}",
                    found.len(),
                    value.len()
                );
                self.recorder.done(id, Answer::Value(Some(found)));
            }
            operations += 1;
            self.completed.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(THINK).await;
        }
        Left {
            own: key,
            value,
            keys: Vec::new(),
        }
    }

    /// Half of the operations put the next key, half scan the client's range. All keys of a client are in one slot, so
    /// that they form a range.
    async fn put_and_scan(self, mut chance: Chance) -> Left {
        let own = format!("{} {{{}}} ", self.round, self.id);
        let mut keys = Vec::new();
        while self.goes_on() {
            if chance.below(2) == 0 {
                let key = format!("{own}{:08}", keys.len());
                let value = value_of(&key, self.padding);
                let id = self.recorder.invoke(self.id, &key, Command::put(value.clone()));
                self.client.set(&key, &value).await.unwrap();
                self.recorder.done(id, Answer::Done);
                keys.push(key);
            } else {
                assert_eq!(scan(&self.client, &own).await, keys, "own range of {own}");
            }
            self.completed.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(THINK).await;
        }
        Left {
            own,
            value: String::new(),
            keys,
        }
    }
}

fn value_of(key: &str, padding: usize) -> String {
    format!("value of {key}{}", "-".repeat(padding))
}

/// The keys of a range, in order.
async fn scan(client: &Client, own: &str) -> Vec<String> {
    let mut scan = client.scan().matching(format!("{own}*"));
    let mut found = Vec::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        found.extend(page.iter().map(|key| String::from_utf8(key.to_vec()).unwrap()));
    }
    found.sort();
    found
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}

impl Generic {
    pub(crate) fn run(self, row: &str, form: Form) {
        let m = format!("{}", self.log_bound.unwrap_or(16 << 20));
        let split_bytes = if self.split { "800" } else { "0" };
        let mut net = Net::start(
            row,
            5,
            &[
                "--log-retention-bytes-per-shard",
                &m,
                "--split-bytes",
                split_bytes,
            ],
        );
        let mut chance = net.chance();
        let runtime = runtime();
        let options = Options::default()
            .deadline(PATIENCE)
            .attempt_max(Duration::from_millis(1500));
        let client = runtime
            .block_on(Client::connect_with(net.addrs.clone(), options))
            .unwrap();
        let recorder = Recorder::begin();
        let (mut operations, mut largest) = (0, 0);
        for round in 0..form.rounds {
            if self.unreliable {
                net.unreliable();
            }
            let stop = Arc::new(AtomicBool::new(false));
            let completed = Arc::new(AtomicU64::new(0));
            let mut work = JoinSet::new();
            for id in 0..self.clients {
                let worker = Worker {
                    id,
                    round,
                    client: client.clone(),
                    recorder: recorder.clone(),
                    stop: stop.clone(),
                    completed: completed.clone(),
                    padding: if self.log_bound.is_some() { 600 } else { 0 },
                };
                let own = Chance::new(net.seed ^ (round << 32) ^ ((id + 1) << 16));
                match self.work {
                    Work::Appends => work.spawn_on(worker.append(own), runtime.handle()),
                    Work::Ranges => work.spawn_on(worker.put_and_scan(own), runtime.handle()),
                };
            }
            self.faults(&mut net, &mut chance, form.round);
            // How much gets done in a round depends on the faults and the machine. Losses and delays go on meanwhile.
            net.wait("enough operations to prove something", |_| {
                completed.load(Ordering::Relaxed) >= self.clients
            });
            if self.split {
                net.wait("a shard is split", |net| data_shards(net) > 1);
            }
            stop.store(true, Ordering::Relaxed);
            if self.crash {
                net.crash_all(TIMEOUT);
            }
            net.proxy.heal();
            let left: Vec<Left> = runtime.block_on(async {
                let mut left = Vec::new();
                while let Some(ended) = work.join_next().await {
                    left.push(ended.unwrap());
                }
                left
            });
            net.reliable();
            net.cluster.wait_ready();
            operations += completed.load(Ordering::Relaxed);
            for left in left {
                runtime.block_on(self.check(&client, &left));
            }
            largest = largest.max(self.check_log(&net));
        }
        if self.split {
            net.wait("the split has lasted", |net| data_shards(net) > 1);
            println!("  {} shards in the end", data_shards(&net));
            check_map(&net);
        }
        net.report();
        println!("  {operations} operations, largest log {largest} bytes");
        recorder.judge(row);
    }

    async fn check(self, client: &Client, left: &Left) {
        match self.work {
            Work::Appends => {
                let found = client.get(&left.own).await.unwrap().unwrap();
                assert!(
                    found == left.value.as_bytes(),
                    "{}: not each token once and in order",
                    left.own
                );
            }
            Work::Ranges => {
                assert_eq!(scan(client, &left.own).await, left.keys);
                for key in &left.keys {
                    let found = client.get(key).await.unwrap();
                    let padding = if self.log_bound.is_some() { 600 } else { 0 };
                    assert!(
                        found.is_some_and(|found| found == value_of(key, padding).as_bytes()),
                        "{key}"
                    );
                }
                let gone = client.delete_many(&left.keys).await.unwrap();
                assert_eq!(gone, left.keys.len() as u64);
                assert_eq!(scan(client, &left.own).await, Vec::<String>::new());
            }
        }
    }

    fn faults(self, net: &mut Net, chance: &mut Chance, round: Duration) {
        let end = Instant::now() + round;
        let mut next_split = Instant::now() + Duration::from_millis(300);
        // The first partition begins after a while without any.
        std::thread::sleep(round / 5);
        while Instant::now() < end {
            let pause = match self.partition {
                Some((from, to)) => {
                    net.split_in_two(chance);
                    Duration::from_millis(chance.range(from, to))
                }
                None => Duration::from_millis(100),
            };
            let until = (Instant::now() + pause).min(end);
            while Instant::now() < until {
                if self.conf {
                    let word = if chance.below(2) == 0 { "ADD" } else { "REMOVE" };
                    let shard = 1;
                    let command = format!("QUORATE REPLICA {word} {shard} {}", chance.range(1, 6));
                    request_change(net, chance, &command);
                }
                if self.split && Instant::now() > next_split {
                    let command = format!("QUORATE SPLIT 1 {}", chance.range(1, 16_384));
                    request_change(net, chance, &command);
                    next_split = Instant::now() + Duration::from_millis(chance.range(100, 2_000));
                }
                let rest = Duration::from_millis(if self.conf { chance.below(200) } else { 50 });
                std::thread::sleep(rest.min(until.saturating_duration_since(Instant::now())));
            }
        }
        if self.partition.is_some() {
            net.proxy.heal();
            std::thread::sleep(TIMEOUT);
        }
    }

    /// Checks that no replica's log is longer than allowed. Returns the length of the longest.
    fn check_log(self, net: &Net) -> u64 {
        let allowed = match (self.log_bound, self.work) {
            (None, _) => u64::MAX,
            (Some(m), Work::Appends) => 8 * m,
            (Some(m), Work::Ranges) => 2 * m,
        };
        // The log is shortened only when the engine is durable, which takes a moment.
        let most = |net: &Net| {
            let of = |node| {
                net.rows(node)
                    .into_values()
                    .map(|row| row.log_bytes)
                    .max()
                    .unwrap_or_default()
            };
            net.all().into_iter().map(of).max().unwrap_or_default()
        };
        let first = most(net);
        net.wait("every log is within its bound", |net| most(net) <= allowed);
        if self.log_bound.is_none() && self.work == Work::Appends {
            for node in net.all() {
                assert_eq!(
                    net.snapshots_installed(node),
                    0,
                    "a snapshot although no log was cut"
                );
            }
        }
        first
    }
}

/// The number of shards with keys. All nodes are asked, because some may have lost their replicas.
fn data_shards(net: &Net) -> usize {
    let held = (0..net.nodes()).flat_map(|node| net.rows(node).into_keys());
    held.filter(|shard| *shard > 0).collect::<BTreeSet<u64>>().len()
}

/// Sends a change through a random node, and ignores the answer.
fn request_change(net: &Net, chance: &mut Chance, command: &str) {
    let node = chance.below(net.nodes() as u64) as usize;
    let addr = net.cluster.nodes[node].addr();
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    if let Ok(mut client) = quorate::client::Client::connect(&addr, Duration::from_millis(500)) {
        let _ = client.command(&words);
    }
}

/// Waits until the shards contain every slot exactly once.
fn check_map(net: &Net) {
    net.wait("the shards meet", |net| {
        let shards = crate::support::control::shards(&net.cluster, 0);
        let mut next = 0u32;
        for shard in &shards {
            if u32::from(*shard.slots.start()) != next {
                return false;
            }
            next = u32::from(*shard.slots.end()) + 1;
        }
        next == 16_384
    });
}
