//! The threads that run scripts, so that a long one holds up nothing but the writes of its shard.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_access::Table;
use quorate_proto::Reply;
use quorate_script::{CutOff, Interpreter, Script};
use quorate_store::kv::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_store::{Round, Rounded};

use crate::client::Caller;
use crate::config::ServerConfig;

/// So many shards of a node can run scripts at once. A thread is started when all others are busy.
const THREADS_MAX: usize = 16;

/// Scripts nest calls, and so do the libraries that they use.
const STACK_BYTES: usize = 16 << 20;

/// No further script of a round begins after this time.
const ROUND: Duration = Duration::from_millis(10);

/// A round, and the users by which its scripts' commands are judged.
type Job = (Round, Arc<Table>);

#[derive(Clone, Copy)]
struct Limits {
    time: Duration,
    memory_bytes: usize,
}

pub(crate) struct ScriptWorkers {
    limits: Limits,
    threads_max: usize,
    threads: Vec<(Sender<Job>, JoinHandle<()>)>,
    /// The last one has worked last, so it has most scripts compiled.
    idle: Vec<usize>,
    waiting: VecDeque<Job>,
    outbox: Sender<(usize, Rounded)>,
    done: Receiver<(usize, Rounded)>,
    wake: Arc<dyn Fn() + Send + Sync>,
}

impl ScriptWorkers {
    /// For one of so many workers. `wake` is called after each round.
    pub(crate) fn new(
        config: &ServerConfig,
        workers: usize,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let (outbox, done) = channel();
        Self {
            limits: Limits {
                time: Duration::from_millis(config.script_timeout_ms.into()),
                memory_bytes: config.script_memory_bytes,
            },
            threads_max: THREADS_MAX.div_ceil(workers),
            threads: Vec::new(),
            idle: Vec::new(),
            waiting: VecDeque::new(),
            outbox,
            done,
            wake: Arc::new(wake),
        }
    }

    /// Has a round run. Fails only if there is no thread and none can be started.
    pub(crate) fn begin(&mut self, round: Round, users: Arc<Table>) -> std::io::Result<()> {
        self.waiting.push_back((round, users));
        if self.idle.is_empty()
            && self.threads.len() < self.threads_max
            && let Err(error) = self.spawn()
            && self.threads.is_empty()
        {
            return Err(error);
        }
        self.hand_out();
        Ok(())
    }

    /// The next round that has ended.
    pub(crate) fn completed(&mut self) -> Option<Rounded> {
        let (thread, rounded) = self.done.try_recv().ok()?;
        self.idle.push(thread);
        self.hand_out();
        Some(rounded)
    }

    fn hand_out(&mut self) {
        if let Some(thread) = self.idle.pop_if(|_| !self.waiting.is_empty())
            && let Some(job) = self.waiting.pop_front()
        {
            // A thread ends only by a panic, which ends the process.
            let _ = self.threads[thread].0.send(job);
        }
    }

    fn spawn(&mut self) -> std::io::Result<()> {
        let (work, inbox) = channel::<Job>();
        let (at, limits) = (self.threads.len(), self.limits);
        let (outbox, wake) = (self.outbox.clone(), Arc::clone(&self.wake));
        let builder = std::thread::Builder::new()
            .name("scripts".into())
            .stack_size(STACK_BYTES);
        let thread = builder.spawn(move || {
            let mut worker = Worker::new(limits);
            for (round, users) in inbox {
                (worker.users, worker.round_began) = (users, Instant::now());
                worker.stop.is_killed.replace(round.is_killed());
                // As a panic of the reactor would. Otherwise the shard would wait for its round for ever.
                let ran = catch_unwind(AssertUnwindSafe(|| round.run(&mut worker)));
                if outbox
                    .send((at, ran.unwrap_or_else(|_| std::process::abort())))
                    .is_ok()
                {
                    wake();
                }
            }
        })?;
        self.threads.push((work, thread));
        self.idle.push(at);
        Ok(())
    }
}

impl Drop for ScriptWorkers {
    /// Waits for the threads, which may hold a view of the engine.
    fn drop(&mut self) {
        for (work, thread) in self.threads.drain(..) {
            drop(work);
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

/// When the script that runs must stop.
struct Stop {
    deadline: Cell<Instant>,
    is_killed: RefCell<Arc<AtomicBool>>,
}

impl Stop {
    fn is_killed(&self) -> bool {
        self.is_killed.borrow().load(Ordering::Relaxed)
    }

    fn is_due(&self) -> bool {
        self.is_killed() || Instant::now() >= self.deadline.get()
    }
}

struct Worker {
    interpreter: Interpreter,
    limits: Limits,
    stop: Rc<Stop>,
    users: Arc<Table>,
    round_began: Instant,
}

impl Worker {
    fn new(limits: Limits) -> Self {
        let stop = Rc::new(Stop {
            deadline: Cell::new(Instant::now()),
            is_killed: RefCell::default(),
        });
        let asked = Rc::clone(&stop);
        Self {
            interpreter: Interpreter::new(limits.memory_bytes, Rc::new(move || asked.is_due())),
            limits,
            stop,
            users: Arc::default(),
            round_began: Instant::now(),
        }
    }

    fn why(&self, cut_off: CutOff) -> String {
        let Limits { time, memory_bytes } = self.limits;
        match cut_off {
            CutOff::Stopped | CutOff::ByHost if self.stop.is_killed() => {
                "Script killed by user with SCRIPT KILL".into()
            }
            CutOff::Stopped | CutOff::ByHost => {
                format!(
                    "the script ran for more than {} ms (script_timeout_ms)",
                    time.as_millis()
                )
            }
            CutOff::Memory => {
                format!("the script needed more than {memory_bytes} bytes (script_memory_bytes)")
            }
            CutOff::ReplyTooLong => "the script's reply would be longer than 64 MiB".into(),
        }
    }
}

impl Runner for Worker {
    fn compile(&mut self, digest: &[u8], source: &[u8]) -> Result<(), Vec<u8>> {
        // The scripts of a transaction share one limit, since nothing can come between them.
        self.stop
            .deadline
            .set(self.round_began + ROUND + self.limits.time);
        self.interpreter.load(digest, source).map(drop)
    }

    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        source: &[u8],
        shard: &mut Shard<'_, '_>,
    ) -> Result<Reply, Vec<u8>> {
        let flags = self.interpreter.load(call.digest, source)?;
        if call.mode == ScriptMode::Read && flags.has_shebang && !flags.no_writes {
            return Err(b"ERR Can not execute a script with write flag using *_ro command.".to_vec());
        }
        let caller = Caller::decode(
            call.caller,
            &self.users,
            call.mode == ScriptMode::Read || flags.no_writes,
        );
        let script = Script {
            digest: call.digest,
            source,
            keys: call.keys,
            args: call.args,
            seed: shard.seed,
        };
        let stop = &self.stop;
        // The interpreter looks at the time by instructions, and one of them may be a slow command.
        let mut command = |args| {
            if stop.is_due() {
                None
            } else {
                caller.call(args, shard)
            }
        };
        let ran = self.interpreter.run(&script, &mut command);
        ran.map_err(|cut_off| format!("ERR {}; it has changed nothing", self.why(cut_off)).into_bytes())
    }

    fn has_time(&self) -> bool {
        self.round_began.elapsed() < ROUND
    }
}
