//! Simulates the threads that run Lua scripts. It uses the real interpreter, with limits that count steps instead of
//! time. A *round* is a batch of scripts that one shard runs in sequence.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_lua::{Interpreter, Script};
use quorate_proto::Reply;
use quorate_resp::{Access, Caller};
use quorate_store::kv::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_store::{Round, RoundResult};

/// The prefix of the error for a script that exceeded its limits.
pub(crate) const CUT_OFF: &str = "CUTOFF";

/// A script is aborted after the interpreter has polled its stop flag this often.
const POLLS_MAX: u64 = 64;
const MEMORY_BYTES: usize = 2 << 20;

/// A worker's rounds of scripts.
#[derive(Default)]
pub(super) struct Rounds {
    /// Created on first use, because most processes run no script.
    worker: Option<Worker>,
    pub(super) running: BTreeMap<u64, Round>,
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

    /// Executes a round, with time for `scripts` scripts. Doing this at the round's end makes its view of the engine as
    /// stale as possible.
    pub(super) fn end(&mut self, number: u64, scripts: u64) {
        if let Some(round) = self.running.remove(&number) {
            let worker = self.worker.get_or_insert_with(Worker::new);
            worker.scripts_left = scripts;
            self.ended.push(round.run(worker));
        }
    }
}

struct Worker {
    interpreter: Interpreter,
    polls: Rc<Cell<u64>>,
    scripts_left: u64,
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
        let ran = match call.function {
            Some(name) => self
                .interpreter
                .run_function(&script, name, |_| Ok(()), &mut command),
            None => self.interpreter.run(&script, &mut command),
        };
        ran.map_err(|why| format!("{CUT_OFF} {why:?}").into_bytes())
    }

    fn describe(&mut self, code: &[u8]) -> Result<quorate_proto::Library, Vec<u8>> {
        self.polls.set(0);
        self.interpreter
            .describe(code)
            .map_err(|why| format!("{CUT_OFF} {why:?}").into_bytes())?
    }

    fn has_time(&self) -> bool {
        self.scripts_left > 0
    }

    /// As on a server with much memory, scripts get the highest limit.
    fn bytes_max(&self) -> usize {
        quorate_proto::limits::current().effects
    }
}
