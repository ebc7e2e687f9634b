//! Shards as plain maps of rows, and a coordinator that never fails.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::cross_shard::participant::Fetcher;
use quorate_model_redis::cross_shard::{BatchExecutor, ClockReading, LocalTime, Need, Signals, Transaction};
use quorate_model_redis::scripts::{self, Runner, ScriptCall, Setting, Shard};
use quorate_model_redis::{EntryTime, KeyEvents, Space, Spaces, Txn, key_stats};
use quorate_proto::{
    Answer, BatchId, CLUSTER_VERSION_MAX, CrossShard, Library, LockSlots, LockToken, LockedSlots, Outcome,
    Prepare, Ran, Reply, ReplyWriter, Run, Token,
};
use quorate_request::{Address, Span};
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine};

use super::passes::PROGRAMS;
use crate::redis::line;

/// Small, so that answers are often cut short.
const ANSWER_BYTES_MAX: usize = 32 << 10;

const INJECTED_PANIC: &str = "the script has called `panic`";

/// Stands in for Lua. A script with arguments is one of [`script_of`](super::script_of), or of
/// [`PROGRAMS`](super::passes::PROGRAMS). A script without any reads the keys `n0`, `n1` and so on up to the first one that is
/// absent, and replies with their number.
#[derive(Default)]
struct Scripts {
    calls: usize,
}

impl Scripts {
    fn run_listed(&mut self, times: &[u8], listed: &[Bytes], shard: &mut Shard<'_, '_>) -> Option<Reply> {
        let number = |word: &[u8]| std::str::from_utf8(word).unwrap().parse::<usize>().unwrap();
        let mut replies = ReplyWriter::default();
        for _ in 0..number(times) {
            let mut rest = listed;
            while let [length, words @ ..] = rest {
                let command;
                (command, rest) = words.split_at(number(length));
                self.calls += 1;
                assert!(command[0] != "panic", "{INJECTED_PANIC}");
                replies.reply(&shard.call(command.to_vec())?);
            }
        }
        Some(replies.finish())
    }
}

impl Runner for Scripts {
    fn compile(&mut self, _digest: &[u8], _source: &[u8]) -> Result<(), Vec<u8>> {
        Ok(())
    }

    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        _source: &[u8],
        shard: &mut Shard<'_, '_>,
    ) -> Result<Reply, Vec<u8>> {
        if let [name, args @ ..] = call.args
            && let Some((_, program)) = PROGRAMS.iter().find(|(known, _)| name == known)
        {
            let mut call = |text: &str| {
                self.calls += 1;
                shard.call(line(text)).map(|reply| reply.tokens().collect())
            };
            let args = Vec::from_iter(args.iter().map(|arg| std::str::from_utf8(arg).unwrap()));
            let count = program(&mut call, &args).ok_or("failed")?;
            return Ok(Reply::of(|reply| reply.length(count as u64)));
        }
        if let [times, listed @ ..] = call.args {
            return Ok(self.run_listed(times, listed, shard).ok_or("cut off")?);
        }
        let mut count = 0;
        while let Some(Token::Bulk(_)) = shard
            .call(line(&format!("get n{count}")))
            .ok_or("cut off")?
            .tokens()
            .next()
        {
            count += 1;
        }
        Ok(Reply::of(|reply| reply.int(count)))
    }

    fn describe(&mut self, _code: &[u8]) -> Result<Library, Vec<u8>> {
        unreachable!()
    }

    fn has_time(&self) -> bool {
        true
    }
}

fn with_setting<T>(spaces: Spaces, now_ms: u64, work: impl FnOnce(Setting<'_>) -> T) -> T {
    work(Setting {
        budget: quorate_model_redis::Budget::UNLIMITED,
        temporaries: None,
        counts: &Default::default(),
        adds_data: &Default::default(),
        is_out_of_space: false,
        awaited: None,
        spaces,
        time: EntryTime {
            shard_ms: now_ms,
            wall_ms: Some(now_ms),
        },
        key_events: KeyEvents::default(),
        cluster_version: CLUSTER_VERSION_MAX,
        receivers: &|_, _| 0,
    })
}

fn reply_in(outcome: &Outcome) -> Reply {
    match outcome {
        Outcome::Done(Answer::Reply(reply)) => reply.clone(),
        other => panic!("{other:?}"),
    }
}

pub(super) struct Part {
    engine: ModelEngine,
    spaces: Spaces,
    slots: Range<u16>,
    generation: u64,
    keeps_counts: bool,
}

impl Part {
    pub(super) fn new(slots: Range<u16>) -> Self {
        Self {
            engine: ModelEngine::open(&ModelDisk::new()).unwrap(),
            spaces: Space(7).into(),
            slots,
            generation: 0,
            keeps_counts: false,
        }
    }

    /// Runs commands in database 1, whose keys are all in one shard.
    pub(super) fn run(&mut self, run: &Run, now_ms: u64) -> Reply {
        self.run_in(1, run, now_ms)
    }

    /// Runs commands in any database, as a shard that has all slots does.
    pub(super) fn run_in(&mut self, database: u8, run: &Run, now_ms: u64) -> Reply {
        let ran = with_setting(self.spaces, now_ms, |setting| {
            scripts::run(
                &Txn::new(&self.engine),
                setting,
                (database, 0, &Default::default()),
                run,
                &mut Scripts::default(),
            )
            .unwrap()
            .unwrap()
        });
        self.write(ran.changes);
        ran.reply
    }

    fn write(&mut self, changes: Vec<(Bytes, Option<Bytes>)>) {
        let mut txn = Txn::new(&self.engine);
        scripts::apply(
            &mut txn,
            self.spaces,
            &Ran {
                changes,
                ..scripts::nothing(0, b"")
            },
        )
        .unwrap();
        if self.keeps_counts {
            key_stats::step(&mut txn, self.spaces, self.slots.clone(), 1).unwrap();
            key_stats::settle(&mut txn, self.spaces).unwrap();
        }
        let batch = txn.into_batch();
        self.engine.write(batch).unwrap();
    }

    fn names(&self) -> (Address, BatchId, LockToken) {
        let (shard, term) = (ShardId(1), Default::default());
        let batch = BatchId {
            coordinator: shard,
            lane: 1,
            term,
            number: 1,
        };
        (
            Address::from_slot(self.slots.start),
            batch,
            LockToken { shard, term },
        )
    }

    /// Returns the number of rows in the answer.
    fn fetch(&self, needs: &[Need], draft: &mut BatchExecutor, wall_ms: u64) -> usize {
        let (at, batch, lock_token) = self.names();
        let mut hold = LockSlots::new(at, batch, None);
        let own = Vec::from_iter(needs.iter().filter(|need| self.slots.contains(&need.slot())));
        for need in &own {
            need.add_to(&mut hold);
        }
        let mut fetcher = Fetcher::new(&self.engine, self.spaces, self.slots.clone(), ANSWER_BYTES_MAX);
        let held = LockedSlots {
            lock_token,
            span: Span::from_slots(self.slots.clone()),
            shard_ms: 0,
            generation: self.generation,
            rows: fetcher.rows(&hold.rows).unwrap(),
            ranges: hold
                .ranges
                .iter()
                .filter_map(|range| fetcher.range(range).unwrap())
                .collect(),
            sessions: Vec::new(),
            watched: Vec::new(),
            view: None,
        };
        let rows = held.rows.len() + held.ranges.iter().map(|range| range.rows.len()).sum::<usize>();
        if !own.is_empty() {
            let clock = ClockReading {
                wall_ms,
                asked_us: 0,
                answered_us: 0,
            };
            draft
                .fetched
                .add((!hold.is_whole).then_some(&hold.slots), held, clock);
        }
        rows
    }

    fn commit(&mut self, draft: &BatchExecutor) {
        let Some(Prepare {
            flushes,
            changes,
            generation,
            ..
        }) = draft.prepare(&self.slots, self.names().1, self.names().2)
        else {
            return;
        };
        self.spaces.data.0 += u32::from(flushes);
        self.generation = self.generation.max(generation);
        self.write(changes);
    }
}

pub(super) struct Shards {
    parts: [Part; 3],
    pub(super) now_ms: u64,
    /// How many passes the last batch needed.
    pub(super) passes: usize,
    /// How many round trips it made to fetch rows.
    pub(super) trips: usize,
    pub(super) fetched_rows: usize,
    pub(super) fetched_bytes: usize,
    /// The commands that scripts have called, in all passes.
    pub(super) calls: usize,
    /// How often a script has called `panic`. Any other panic in a pass fails the test.
    pub(super) panics: usize,
}

impl Shards {
    pub(super) fn new() -> Self {
        Self {
            parts: [0..5000, 5000..11000, 11000..16384].map(|slots| {
                let mut part = Part {
                    keeps_counts: true,
                    ..Part::new(slots)
                };
                part.write(Vec::new());
                part
            }),
            now_ms: 1_700_000_000_000,
            passes: 0,
            trips: 0,
            fetched_rows: 0,
            fetched_bytes: 0,
            calls: 0,
            panics: 0,
        }
    }

    /// Runs transactions that begin in database 0, in as few batches as they allow.
    pub(super) fn run(&mut self, runs: &[Run]) -> Vec<Reply> {
        let all = runs
            .iter()
            .map(|run| Arc::new(Transaction::new(CrossShard::of(0, 0, run.clone()).work, None)));
        let (all, mut replies) = (Vec::from_iter(all), Vec::new());
        self.reset_counts();
        while replies.len() < all.len() {
            let draft = self.draft(&all[replies.len()..]);
            self.parts.iter_mut().for_each(|part| part.commit(&draft));
            self.fetched_bytes += draft.fetched.bytes();
            replies.extend(draft.outcomes().map(reply_in));
        }
        replies
    }

    /// Runs a transaction without committing it.
    pub(super) fn try_run(&mut self, run: Run) -> Reply {
        self.reset_counts();
        let transaction = Transaction::new(CrossShard::of(0, 0, run).work, None);
        let draft = self.draft(&[Arc::new(transaction)]);
        reply_in(draft.outcomes().next().unwrap())
    }

    fn reset_counts(&mut self) {
        (self.passes, self.trips, self.calls) = (0, 0, 0);
        (self.fetched_rows, self.fetched_bytes) = (0, 0);
    }

    fn draft(&mut self, transactions: &[Arc<Transaction>]) -> BatchExecutor {
        let mut draft = BatchExecutor::default();
        let mut needs = Vec::from_iter(transactions.iter().flat_map(|transaction| transaction.needs()));
        loop {
            while !needs.is_empty() {
                self.trips += 1;
                for part in &self.parts {
                    self.fetched_rows += part.fetch(&needs, &mut draft, self.now_ms);
                }
                needs.retain_mut(|need| draft.fetched.lacks(need));
            }
            self.passes += 1;
            let left = &transactions[draft.count()..];
            assert!(self.passes < 300, "no end: {:?}", left[0]);
            let now = LocalTime {
                mono_us: 0,
                wall_ms: self.now_ms,
            };
            assert!(draft.choose_times(now).is_empty(), "answers take no time");
            let mut scripts = Scripts::default();
            let pass = |setting: Setting<'_>| draft.pass(left, setting, &Signals::default(), &mut scripts);
            needs = with_setting(Space(0).into(), self.now_ms, pass).concat();
            self.calls += scripts.calls;
            for panic in draft.panics.drain(..) {
                assert_eq!(panic.reason, INJECTED_PANIC, "a pass has panicked");
                self.panics += 1;
            }
            if needs.is_empty() {
                return draft;
            }
        }
    }
}
