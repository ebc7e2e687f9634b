//! What stands in for the threads that run scripts: the real interpreter, with limits that count steps instead of time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_lua::{Interpreter, Script};
use quorate_proto::Reply;
use quorate_resp::client::{Access, Caller};
use quorate_store::kv::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_store::{Round, Rounded};

/// How the reply of a script that was cut off begins.
pub(crate) const CUT_OFF: &str = "CUTOFF";

/// How often the interpreter may ask whether a script must stop.
const POLLS_MAX: u64 = 64;
const MEMORY_BYTES: usize = 2 << 20;

/// The rounds of a process.
#[derive(Default)]
pub(super) struct Rounds {
    /// Made for the first script, since most processes run none.
    worker: Option<Worker>,
    pub(super) running: BTreeMap<u64, Round>,
    begun: u64,
    /// What the next turn takes.
    pub(super) ended: Vec<Rounded>,
}

impl Rounds {
    /// Returns the round's number.
    pub(super) fn begin(&mut self, round: Round) -> u64 {
        self.begun += 1;
        self.running.insert(self.begun, round);
        self.begun
    }

    /// Runs a round, with time for so many scripts. That happens at its end, when the engine is farthest from its view.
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
}
