//! Simulates the threads that run Lua scripts. It uses the real interpreter, with limits that count steps instead of
//! time. A *round* is a batch of scripts that one shard runs in sequence.
//!
//! A round begins in a turn of the event loop, and a later event calls `end`. Normally its duration is random. *With
//! prices* it follows from the work, which is counted in rows (key-value pairs of the storage engine).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_lua::{Interpreter, Script};
use quorate_model_redis::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_proto::Reply;
use quorate_redis_shard::{Round, RoundResult};
use quorate_resp::{Access, Caller};
use quorate_storage::engine::ModelDisk;

use super::jobs::Pool;

/// The prefix of the error for a script that exceeded its limits.
pub(crate) const CUT_OFF: &str = "CUTOFF";

/// A script is aborted after the interpreter has polled its stop flag this often.
const POLLS_MAX: u64 = 64;
const MEMORY_BYTES: usize = 2 << 20;

/// With prices, the work between two polls takes as long as this many rows.
pub(crate) const POLL_ROWS: u64 = 10;
/// With prices, a round begins no further script after this long, as in the server.
const ROUND_US: u64 = 10_000;

/// A worker's rounds of scripts.
#[derive(Default)]
pub(super) struct Rounds {
    /// Created on first use, because most processes run no script.
    worker: Option<Worker>,
    pub(super) running: BTreeMap<u64, Round>,
    /// The results of priced rounds, until their time is over.
    done: BTreeMap<u64, RoundResult>,
    pool: Pool,
    begun: u64,
    /// Results for the worker's next event-loop turn.
    pub(super) ended: Vec<RoundResult>,
}

impl Rounds {
    /// Returns the round's number.
    pub(super) fn begin(&mut self, round: Round) -> u64 {
        self.begun += 1;
        self.running.insert(self.begun, round);
        self.begun
    }

    /// Executes a round at once, to learn how long it takes at the price of a row. Returns in how many microseconds it
    /// ends. A round may also be a *pass*, in which a coordinator runs cross-shard transactions on rows that it has
    /// fetched. Those cannot be counted, so each of its commands or scripts is taken to read `step_rows`.
    pub(super) fn price(
        &mut self,
        number: u64,
        (engine, step_rows): (&ModelDisk, u64),
        row_us: u64,
        now_us: u64,
    ) -> u64 {
        let round = self.running.remove(&number).expect("the round has just begun");
        let worker = self.worker.get_or_insert_with(Worker::new);
        (worker.scripts_left, worker.row_us, worker.elapsed_us) = (u64::MAX, row_us, 0);
        worker.step_rows = if round.is_pass() { step_rows } else { 0 };
        worker.steps.set(0);
        worker.scanned = Some((engine.clone(), engine.rows_scanned()));
        self.done.insert(number, round.run(worker));
        self.pool.take(now_us, row_us + worker.elapsed_us())
    }

    /// Executes a round, with time for `scripts` scripts. Doing this at the round's end makes its view of the engine as
    /// stale as possible.
    pub(super) fn end(&mut self, number: u64, scripts: u64) {
        if let Some(round) = self.running.remove(&number) {
            let worker = self.worker.get_or_insert_with(Worker::new);
            worker.scripts_left = scripts;
            self.ended.push(round.run(worker));
        }
        self.ended.extend(self.done.remove(&number));
    }
}

/// A simulated script thread. It is not a worker of the node's event loop.
struct Worker {
    interpreter: Interpreter,
    polls: Rc<Cell<u64>>,
    scripts_left: u64,
    /// The price of a row, or zero, and the time of this round's scripts at that price.
    row_us: u64,
    elapsed_us: u64,
    /// The engine whose rows have that price too, and its count of them when the round began.
    scanned: Option<(ModelDisk, u64)>,
    /// The steps of this round that have ended, and the rows that each counts besides.
    steps: Cell<u64>,
    step_rows: u64,
}

impl Worker {
    fn new() -> Self {
        let polls = Rc::new(Cell::new(0));
        let counted = Rc::clone(&polls);
        let must_stop = move || counted.replace(counted.get() + 1) >= POLLS_MAX;
        Self {
            interpreter: Interpreter::new(MEMORY_BYTES, Rc::new(must_stop)),
            polls,
            scripts_left: 0,
            row_us: 0,
            elapsed_us: 0,
            scanned: None,
            steps: Cell::new(0),
            step_rows: 0,
        }
    }
}

impl Runner for Worker {
    fn compile(&mut self, digest: &[u8], source: &[u8]) -> Result<(), Vec<u8>> {
        self.polls.set(0);
        self.interpreter.load(digest, source).map(drop)
    }

    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        source: &[u8],
        shard: &mut Shard<'_, '_>,
    ) -> Result<Reply, Vec<u8>> {
        self.scripts_left = self.scripts_left.saturating_sub(1);
        let script = Script {
            digest: call.digest,
            source,
            keys: call.keys,
            args: call.args,
            seed: shard.seed,
        };
        // Only a script that has come through a session has a caller.
        let caller = (!call.caller.is_empty())
            .then(|| Caller::decode(call, &Access::default().users, call.mode == ScriptMode::Read));
        let mut command = |args| match &caller {
            Some(caller) => caller.call(args, shard),
            None => shard.call(args),
        };
        let polls = self.polls.get();
        let ran = match call.function {
            Some(name) => self
                .interpreter
                .run_function(&script, name, |_| Ok(()), &mut command),
            None => self.interpreter.run(&script, &mut command),
        };
        self.elapsed_us += (1 + (self.polls.get() - polls) * POLL_ROWS) * self.row_us;
        ran.map_err(|why| format!("{CUT_OFF} {why:?}").into_bytes())
    }

    fn describe(&mut self, code: &[u8]) -> Result<quorate_proto::Library, Vec<u8>> {
        self.polls.set(0);
        self.interpreter
            .describe(code)
            .map_err(|why| format!("{CUT_OFF} {why:?}").into_bytes())?
    }

    fn elapsed_us(&self) -> u64 {
        let rows = (self.scanned.as_ref()).map_or(0, |(engine, before)| engine.rows_scanned() - before);
        self.elapsed_us + (rows + self.steps.get() * self.step_rows) * self.row_us
    }

    fn has_time(&self) -> bool {
        self.steps.set(self.steps.get() + 1);
        self.scripts_left > 0 && self.elapsed_us() < ROUND_US
    }

    /// As on a server with much memory, scripts get the highest limit.
    fn bytes_max(&self) -> usize {
        quorate_proto::limits::current().effects
    }
}
