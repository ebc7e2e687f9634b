//! Generates a history from a seed: transfers in cross-shard batches and in Percolator's transactions, splits, garbage
//! collection and the archiver's reads, all interleaved entry by entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::ordered::{Change, KeyRange, LockOptions, Mutation, OrderedWrite, Prewrite};
use quorate_proto::{BatchId, Decide, Finish, LockToken, Op, Prepare, TIMESTAMP_COUNT_BITS};
use quorate_random::Rng;
use quorate_request::{Address, KeySpace, Span, Unsplittable};
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::world::{COORDINATOR, World};

const STEPS: usize = 1500;
const ACCOUNTS: u64 = 8;
/// How far garbage collection trails the present.
const RETENTION_MS: u64 = 1000;

/// Moves 1 between two accounts, and leaves a receipt next to each.
pub(crate) struct Transfer {
    pub(crate) is_txn: bool,
    pub(crate) receipts: [String; 2],
    pub(crate) begun_ms: u64,
    /// `None` unless it has committed.
    pub(crate) committed_ms: Option<u64>,
    accounts: [String; 2],
}

/// The keys and values that a transfer writes for one account: its balance, and a receipt.
type Writes = [(String, String); 2];

/// A step of a transfer.
enum Step {
    /// An entry for the shard that has this address.
    Write(Address, Op),
    /// Takes the commit timestamp, which decides the further steps.
    Timestamp(u64),
    Committed,
}

/// A transfer under way, by its index.
struct Running(usize, VecDeque<Step>);

pub(crate) struct Workload {
    pub(crate) world: World,
    pub(crate) transfers: Vec<Transfer>,
    rng: Rng,
    skew_ms: u64,
    balances: BTreeMap<String, i64>,
    /// One in lane 0 of the first coordinator, and two in lanes of a further one.
    batches: [Option<Running>; 3],
    further_coordinator: ShardId,
    /// The Finish entries that are still to be sent, and the batches whose decision is kept.
    finishes: Vec<Finish>,
    decided: Vec<BatchId>,
    txns: [Option<Running>; 3],
    /// When the round under way began, and the shards that it has read.
    round: Option<(u64, BTreeSet<ShardId>)>,
    /// The first piece of the checkpoint under way, and the shards that have their bases.
    checkpoint: Option<(u64, BTreeSet<ShardId>)>,
    archiver_down_until_ms: u64,
}

pub(crate) fn timestamp(ms: u64) -> u64 {
    ms << TIMESTAMP_COUNT_BITS
}

pub(crate) fn prewrite(start_ts: u64, primary: &str, key: &str, value: &str) -> OrderedWrite {
    OrderedWrite::Prewrite(Prewrite {
        start_ts,
        primary: primary.to_owned().into(),
        ttl_ms: 3000,
        for_update_ts: 0,
        options: LockOptions::default(),
        mutations: vec![Mutation::new(
            Bytes::from(key.to_owned()),
            Change::Put(value.to_owned().into()),
        )],
    })
}

pub(crate) fn commit(start_ts: u64, commit_ts: u64, key: &str) -> OrderedWrite {
    let keys = vec![key.to_owned().into()];
    OrderedWrite::Commit {
        start_ts,
        commit_ts,
        keys,
    }
}

fn on_key(key: &str, write: OrderedWrite) -> Step {
    Step::Write(
        Address::from_key(KeySpace::Txn, key.as_bytes()),
        Op::Ordered(Box::new(write)),
    )
}

/// A string's row as a Prepare carries it: without the shard's prefix.
pub(crate) fn row(key: &str, value: &str) -> (Bytes, Option<Bytes>) {
    let mut row = kv::data_key(kv::Space(0), key.as_bytes());
    row.drain(1..5);
    (row.into(), Some(format!("\0{value}").into()))
}

impl Workload {
    /// Plays a history in which each leader's clock is off by up to `skew_ms`.
    pub(crate) fn play(seed: u64, skew_ms: u64) -> Self {
        let mut load = Self {
            world: World::new(),
            transfers: Vec::new(),
            rng: Rng::new(seed),
            skew_ms,
            balances: BTreeMap::new(),
            batches: [None, None, None],
            further_coordinator: COORDINATOR,
            finishes: Vec::new(),
            decided: Vec::new(),
            txns: [None, None, None],
            round: None,
            checkpoint: None,
            archiver_down_until_ms: 0,
        };
        (0..50).for_each(|_| load.step_archiver());
        let txn = load.world.create(Span::whole(KeySpace::Txn));
        load.world.read_log(txn);
        load.further_coordinator = load.world.create(Unsplittable::coordinator(1).span());
        load.world.read_log(load.further_coordinator);
        load.world.split(Address::from_key(KeySpace::Txn, b"t4"));
        for _ in 0..STEPS {
            load.world.now_ms += load.rng.below(4);
            match load.rng.below(100) {
                0..20 => load.step_batch(),
                20..32 => load.finish_batch(),
                32..72 => load.step_txn(),
                72..94 => load.step_archiver(),
                94..99 => load.change_leader(),
                _ if load.rng.one_in(3) => load.merge(),
                _ if load.rng.one_in(2) => load.split(),
                _ => load.collect_garbage(),
            }
        }
        load
    }

    fn change_leader(&mut self) {
        let shard = *self.rng.pick(&Vec::from_iter(self.world.logs.keys().copied()));
        let skew_ms = self.rng.below(2 * self.skew_ms + 1).cast_signed() - self.skew_ms.cast_signed();
        self.world.logs.get_mut(&shard).unwrap().skew_ms = skew_ms;
    }

    fn split(&mut self) {
        let account = self.rng.below(ACCOUNTS);
        if self.rng.one_in(2) {
            self.world
                .split(Address::from_key(KeySpace::Txn, format!("t{account}").as_bytes()));
        } else if self.batches.iter().all(Option::is_none) {
            // A shard that is still prepared refuses this.
            self.world
                .split(Address::hashed(format!("r{account}").as_bytes()));
        }
    }

    fn merge(&mut self) {
        let account = self.rng.below(ACCOUNTS);
        if self.rng.one_in(2) {
            self.world.merge(&Address::from_key(
                KeySpace::Txn,
                format!("t{account}").as_bytes(),
            ));
        } else if self.batches.iter().all(Option::is_none) {
            self.world
                .merge(&Address::hashed(format!("r{account}").as_bytes()));
        }
    }

    fn collect_garbage(&mut self) {
        // With clocks that differ by more than the retention, a restore may rightly be refused.
        if self.skew_ms > RETENTION_MS / 4 {
            return;
        }
        let running = self
            .txns
            .iter()
            .flatten()
            .map(|Running(number, _)| self.transfers[*number].begun_ms);
        let ts = timestamp(running.fold(self.world.now_ms - RETENTION_MS, u64::min));
        let shards = self
            .world
            .cluster
            .shards()
            .filter(|shard| shard.span.key_space().is_some());
        for start in Vec::from_iter(shards.map(|shard| shard.span.start_key().to_vec())) {
            let range = KeyRange::new(start.clone(), Bytes::new());
            self.world.write_txn(
                &start,
                OrderedWrite::RaiseSafePoint {
                    range: range.clone(),
                    ts,
                },
            );
            self.world.write_txn(
                &start,
                OrderedWrite::Collect {
                    range,
                    resolved_ts: ts,
                },
            );
        }
    }

    /// Begins a transfer in a lane of batches, or else in `txn`, unless an account is busy. Returns its index and its writes.
    fn begin(&mut self, lane: Option<u8>) -> Option<(usize, [Writes; 2])> {
        let is_txn = lane.is_none();
        let (number, prefix) = (self.transfers.len(), if is_txn { 't' } else { 'r' });
        let accounts = [(); 2].map(|()| format!("{prefix}{}", self.rng.below(ACCOUNTS)));
        let is_used = |all: &[Option<Running>], account: &String| {
            (all.iter().flatten()).any(|running| self.transfers[running.0].accounts.contains(account))
        };
        let is_busy = |account: &String| match is_txn {
            true => is_used(&self.txns, account),
            false => {
                let shard = self.world.holder(&Address::hashed(account.as_bytes()));
                let (prepared, key) = (
                    quorate_redis_shard::offline::prepared(&self.world.cluster, shard).unwrap(),
                    row(account, "").0,
                );
                let is_in_the_way = |prepare: &Prepare| {
                    Some(prepare.batch.lane) == lane || prepare.changes.iter().any(|(row, _)| *row == key)
                };
                is_used(&self.batches, account) || prepared.iter().any(is_in_the_way)
            }
        };
        if accounts[0] == accounts[1] || accounts.iter().any(is_busy) {
            return None;
        }
        let receipts = accounts.clone().map(|account| match is_txn {
            true => format!("{account}/{number}"),
            false => format!("{{{account}}}/{number}"),
        });
        let writes = [(0, -1), (1, 1)].map(|(side, change)| {
            let balance = self.balances.get(&accounts[side]).unwrap_or(&0) + change;
            [
                (accounts[side].clone(), balance.to_string()),
                (receipts[side].clone(), "0".to_owned()),
            ]
        });
        self.transfers.push(Transfer {
            is_txn,
            receipts,
            begun_ms: self.world.now_ms,
            committed_ms: None,
            accounts,
        });
        self.world.now_ms += 1;
        Some((number, writes))
    }

    /// Takes the next step of a transfer. Returns it unless it has ended.
    fn advance(&mut self, Running(number, mut steps): Running) -> Option<Running> {
        match steps.pop_front()? {
            Step::Write(_, Op::Finish(finish)) => self.finishes.push(*finish),
            Step::Write(address, op) => self.world.write(self.world.holder(&address), op),
            Step::Timestamp(start_ts) => steps = self.second_phase(number, start_ts),
            Step::Committed => unreachable!("it follows a write"),
        }
        if let Some(Step::Committed) = steps.front() {
            steps.pop_front();
            let transfer = &mut self.transfers[number];
            transfer.committed_ms = Some(self.world.now_ms);
            for (account, change) in transfer.accounts.iter().zip([-1, 1]) {
                *self.balances.entry(account.clone()).or_default() += change;
            }
        }
        Some(Running(number, steps))
    }

    fn step_batch(&mut self) {
        let lane = self.rng.below(3) as u8;
        self.batches[usize::from(lane)] = match self.batches[usize::from(lane)].take() {
            Some(running) => self.advance(running),
            None => self.begin_batch(lane),
        };
    }

    fn begin_batch(&mut self, lane: u8) -> Option<Running> {
        let (number, writes) = self.begin(Some(lane))?;
        let (term, commits) = (FIRST.1, !self.rng.one_in(6));
        let coordinator = if lane == 0 {
            COORDINATOR
        } else {
            self.further_coordinator
        };
        let batch = BatchId {
            coordinator,
            lane,
            term,
            number: number as u64,
        };
        let mut prepares = BTreeMap::new();
        for (key, value) in writes.as_flattened() {
            let at = Address::hashed(key.as_bytes());
            let shard = self.world.holder(&at);
            let prepare = prepares.entry(shard).or_insert(Prepare {
                at,
                batch,
                lock_token: LockToken { shard, term },
                flushes: false,
                changes: Vec::new(),
                publications: Vec::new(),
                answers: Vec::new(),
                generation: 0,
                frees_space: false,
            });
            prepare.changes.push(row(key, value));
        }
        let places = Vec::from_iter(prepares.values().map(|prepare| prepare.at.clone()));
        let prepare = |prepare: Prepare| Step::Write(prepare.at.clone(), Op::Prepare(Box::new(prepare)));
        let mut steps = VecDeque::from_iter(prepares.into_values().map(prepare));
        if commits {
            let is_finished = |batch: &mut BatchId| {
                let is_running = |Running(number, _): &Running| *number as u64 == batch.number;
                batch.coordinator == coordinator
                    && !self.batches.iter().flatten().any(is_running)
                    && self.finishes.iter().all(|finish| finish.batch != *batch)
            };
            let decide = Decide {
                commits: Some((batch, places.iter().map(Address::slot).collect())),
                forgets: self.decided.extract_if(.., is_finished).collect(),
            };
            self.decided.push(batch);
            let coordinator = self.world.descriptor(coordinator).span.start().clone();
            steps.extend([
                Step::Write(coordinator, Op::Decide(Box::new(decide))),
                Step::Committed,
            ]);
        }
        let finish =
            |at: Address| Step::Write(at.clone(), Op::Finish(Box::new(Finish { at, batch, commits })));
        steps.extend(places.into_iter().map(finish));
        Some(Running(number, steps))
    }

    /// Finish entries arrive in any order, also during later batches.
    fn finish_batch(&mut self) {
        if !self.finishes.is_empty() {
            let finish = self
                .finishes
                .swap_remove(self.rng.below(self.finishes.len() as u64) as usize);
            self.world
                .write(self.world.holder(&finish.at), Op::Finish(Box::new(finish)));
        }
    }

    fn step_txn(&mut self) {
        // The last client is slow, so that its locks and its commit timestamp grow old.
        let client = (self.rng.below(13) / 6) as usize;
        self.txns[client] = match self.txns[client].take() {
            Some(running) => self.advance(running),
            None => self.begin_txn(),
        };
    }

    fn begin_txn(&mut self) -> Option<Running> {
        let (number, writes) = self.begin(None)?;
        let (start_ts, primary) = (timestamp(self.transfers[number].begun_ms), &writes[0][0].0);
        let prewrites = writes.as_flattened().iter();
        let mut steps = VecDeque::from_iter(
            prewrites.map(|(key, value)| on_key(key, prewrite(start_ts, primary, key, value))),
        );
        steps.rotate_left(self.rng.below(4) as usize);
        steps.push_back(Step::Timestamp(start_ts));
        Some(Running(number, steps))
    }

    fn second_phase(&mut self, number: usize, start_ts: u64) -> VecDeque<Step> {
        let commit_ts = timestamp(self.world.now_ms);
        self.world.now_ms += 1;
        let Transfer {
            accounts: [primary, other],
            receipts,
            ..
        } = &self.transfers[number];
        let commit_ts = (!self.rng.one_in(6)).then_some(commit_ts);
        let resolve = |key: &String| {
            let keys = vec![key.clone().into()];
            on_key(
                key,
                OrderedWrite::ResolveKeys {
                    start_ts,
                    commit_ts,
                    keys,
                },
            )
        };
        let mut steps = VecDeque::from(match commit_ts {
            Some(commit_ts) => [
                on_key(primary, commit(start_ts, commit_ts, primary)),
                Step::Committed,
            ],
            // Another client has rolled it back, so its own commit is refused.
            None => [
                resolve(primary),
                on_key(primary, commit(start_ts, start_ts + 1, primary)),
            ],
        });
        for key in [other, &receipts[0], &receipts[1]] {
            steps.push_back(match commit_ts {
                Some(commit_ts) if self.rng.one_in(2) => on_key(key, commit(start_ts, commit_ts, key)),
                _ => resolve(key),
            });
        }
        // A prewrite that was delayed in the network.
        steps.push_back(on_key(other, prewrite(start_ts, primary, other, "late")));
        steps
    }

    fn step_archiver(&mut self) {
        if self.world.now_ms < self.archiver_down_until_ms {
            return;
        }
        let (begun_ms, read) = self.round.get_or_insert((self.world.now_ms, BTreeSet::new()));
        let unread = Vec::from_iter(
            self.world
                .known_shards()
                .into_iter()
                .filter(|shard| !read.contains(shard)),
        );
        if !unread.is_empty() {
            let shard = *self.rng.pick(&unread);
            read.insert(shard);
            return self.world.read_log(shard);
        }
        self.world.end_round(*begun_ms);
        self.round = None;
        if let Some((first, based)) = &mut self.checkpoint {
            // A few bases in each round, so that they are of different moments and in the middle of transactions.
            let left = Vec::from_iter(
                self.world
                    .cluster
                    .shards()
                    .map(|of| of.shard)
                    .filter(|shard| !based.contains(shard)),
            );
            if left.is_empty() {
                self.world.end_checkpoint(*first);
                self.checkpoint = None;
                return;
            }
            for _ in 0..left.len().min(4) {
                let shard = *self.rng.pick(&left);
                if based.insert(shard) {
                    self.world.read_base(shard);
                }
            }
        } else if self.rng.one_in(5) {
            self.checkpoint = Some((self.world.end_piece(), BTreeSet::new()));
        } else if self.rng.one_in(8) {
            self.archiver_down_until_ms = self.world.now_ms + 600;
        }
    }
}
