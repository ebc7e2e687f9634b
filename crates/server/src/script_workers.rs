//! The threads that run scripts, so that a long one holds up nothing but the writes of its shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_acl::Table;
use quorate_lua::{CutOff, Flags, Interpreter, MemoryPool, Script, Share};
use quorate_proto::{Library, RedisVersion, Reply};
use quorate_resp::client::Caller;
use quorate_storage::ShardId;
use quorate_store::kv::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_store::{Round, Rounded, Store, StoreError, Times};

use crate::config::ServerConfig;
use crate::memory;

/// So many shards of a node can run scripts at once. A thread is started when all others are busy.
const THREADS_MAX: usize = 16;

/// Scripts nest calls, and so do the libraries that they use.
const STACK_BYTES: usize = 16 << 20;

/// No further script of a round begins after this time.
const ROUND: Duration = Duration::from_millis(10);

/// So much of a round's effects needs no share of the pool, so large scripts cannot starve small ones.
const FREE_EFFECTS_BYTES: usize = 2 << 20;

const NO_ROOM: &[u8] =
    b"ERR what the scripts on this node write, publish and reply needs too much memory together, \
    so this one was cut off; it has changed nothing";

/// A round that has ended, and the memory of its effects.
type Ended = (Rounded, Share);

/// Takes a round that has ended back to the worker that began it.
type Deliver = Arc<dyn Fn(Ended) + Send + Sync>;

/// A round, and the users by which its scripts' commands are judged.
type Job = (Round, Arc<Table>, Deliver);

#[derive(Clone)]
struct Limits {
    time: Duration,
    memory_bytes: usize,
    pool: MemoryPool,
    effects: MemoryPool,
}

/// The threads of a node. All its workers share them.
pub(crate) struct ScriptThreads {
    limits: Limits,
    roster: Arc<Mutex<Roster>>,
}

/// Invariant: no job waits while a thread is idle.
#[derive(Default)]
struct Roster {
    threads: Vec<(Sender<Job>, JoinHandle<()>)>,
    /// The last one has worked last, so it has most scripts compiled.
    idle: Vec<usize>,
    waiting: VecDeque<Job>,
}

impl Roster {
    fn lock(roster: &Mutex<Self>) -> MutexGuard<'_, Self> {
        roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_idle(&mut self, thread: usize) {
        self.idle.push(thread);
        self.hand_out();
    }

    fn hand_out(&mut self) {
        if let Some(thread) = self.idle.pop_if(|_| !self.waiting.is_empty())
            && let Some(job) = self.waiting.pop_front()
        {
            // A thread ends only by a panic, which ends the process.
            let _ = self.threads[thread].0.send(job);
        }
    }
}

impl ScriptThreads {
    pub(crate) fn new(config: &ServerConfig) -> Arc<Self> {
        let share = usize::try_from(memory::for_scripts()).unwrap_or(usize::MAX);
        Arc::new(Self {
            limits: Limits {
                time: Duration::from_millis(config.script_timeout_ms.into()),
                memory_bytes: config.script_memory_bytes,
                pool: MemoryPool::new(share.max(config.script_memory_bytes)),
                effects: MemoryPool::new(usize::try_from(memory::for_effects()).unwrap_or(usize::MAX)),
            },
            roster: Arc::default(),
        })
    }

    fn begin(&self, job: Job) -> std::io::Result<()> {
        let mut roster = Roster::lock(&self.roster);
        if roster.idle.is_empty()
            && roster.threads.len() < THREADS_MAX
            && let Err(error) = self.spawn(&mut roster)
            && roster.threads.is_empty()
        {
            return Err(error);
        }
        roster.waiting.push_back(job);
        roster.hand_out();
        Ok(())
    }

    fn spawn(&self, roster: &mut Roster) -> std::io::Result<()> {
        let (work, inbox) = channel::<Job>();
        let (at, limits) = (roster.threads.len(), self.limits.clone());
        let shared = Arc::clone(&self.roster);
        let builder = std::thread::Builder::new()
            .name("scripts".into())
            .stack_size(STACK_BYTES);
        let thread = builder.spawn(move || {
            let mut worker = Worker::new(limits);
            for (round, users, deliver) in inbox {
                (worker.users, worker.round_began) = (users, Instant::now());
                worker.stop.is_killed.replace(round.is_killed());
                // The scripts of a transaction share one limit, since nothing can come between them.
                worker
                    .stop
                    .deadline
                    .set(worker.round_began + ROUND + worker.limits.time);
                worker
                    .interpreter
                    .report_version(RedisVersion::of(round.cluster_version()));
                // The panics of requests end within the round. Any other ends the node, or the shard would wait for its round for ever.
                let ran = catch_unwind(AssertUnwindSafe(|| round.run(&mut worker)));
                let rounded = ran.unwrap_or_else(|_| std::process::abort());
                // First, so that the shard's next round finds this thread.
                Roster::lock(&shared).set_idle(at);
                deliver((rounded, worker.end_round()));
            }
        })?;
        roster.threads.push((work, thread));
        roster.set_idle(at);
        Ok(())
    }
}

impl Drop for ScriptThreads {
    /// Waits for the threads, which may hold a view of the engine.
    fn drop(&mut self) {
        let roster = std::mem::take(&mut *Roster::lock(&self.roster));
        for (work, thread) in roster.threads {
            drop(work);
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

/// One worker's way to the threads and back.
pub(crate) struct ScriptWorkers {
    threads: Arc<ScriptThreads>,
    deliver: Deliver,
    done: Receiver<Ended>,
    /// The memory of effects, each with the index of its last entry.
    unapplied: Vec<(ShardId, u64, Share)>,
}

impl ScriptWorkers {
    /// `wake` is called after each round.
    pub(crate) fn new(threads: Arc<ScriptThreads>, wake: impl Fn() + Send + Sync + 'static) -> Self {
        let (outbox, done) = channel();
        let deliver = Arc::new(move |ended: Ended| {
            if outbox.send(ended).is_ok() {
                wake();
            }
        });
        Self {
            threads,
            deliver,
            done,
            unapplied: Vec::new(),
        }
    }

    /// Has a round run. Fails only if there is no thread and none can be started.
    pub(crate) fn begin(&self, round: Round, users: Arc<Table>) -> std::io::Result<()> {
        self.threads.begin((round, users, Arc::clone(&self.deliver)))
    }

    /// Gives the store the rounds that have ended.
    pub(crate) fn take_completed(&mut self, store: &mut Store, times: Times) -> Result<(), StoreError> {
        for (rounded, share) in self.done.try_iter() {
            let shard = rounded.shard();
            store.round_ended(times, rounded)?;
            if !share.is_empty()
                && let Some((_, taken)) = store.applied_and_taken(shard)
            {
                self.unapplied.push((shard, taken.0, share));
            }
        }
        Ok(())
    }

    /// Gives back the memory of effects that are applied, or gone from the log.
    #[inline]
    pub(crate) fn release_applied(&mut self, store: &Store) {
        if !self.unapplied.is_empty() {
            self.unapplied.retain(|(shard, last, _)| {
                store
                    .applied_and_taken(*shard)
                    .is_some_and(|(applied, taken)| applied.0 < taken.0.min(*last))
            });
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
    /// What the scripts of the round have written, published and replied so far.
    effects_bytes: usize,
    share: Share,
}

impl Worker {
    fn new(limits: Limits) -> Self {
        let stop = Rc::new(Stop {
            deadline: Cell::new(Instant::now()),
            is_killed: RefCell::default(),
        });
        let asked = Rc::clone(&stop);
        Self {
            interpreter: Interpreter::new(limits.memory_bytes, Rc::new(move || asked.is_due()))
                .sharing(limits.pool.clone()),
            effects_bytes: 0,
            share: Share::of(&limits.effects),
            limits,
            stop,
            users: Arc::default(),
            round_began: Instant::now(),
        }
    }

    fn end_round(&mut self) -> Share {
        self.effects_bytes = 0;
        std::mem::replace(&mut self.share, Share::of(&self.limits.effects))
    }

    fn error_of(&self, cut_off: CutOff) -> Vec<u8> {
        format!("ERR {}; it has changed nothing", self.why(cut_off)).into_bytes()
    }

    fn why(&self, cut_off: CutOff) -> String {
        let Limits {
            time,
            memory_bytes,
            pool,
            ..
        } = &self.limits;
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
            CutOff::PoolEmpty => format!(
                "the scripts that run on this node needed more than {} bytes together, so this one was cut off",
                pool.bytes()
            ),
            CutOff::ReplyTooLong => "the script's reply would be longer than 64 MiB".into(),
        }
    }
}

impl Runner for Worker {
    fn compile(&mut self, digest: &[u8], source: &[u8]) -> Result<(), Vec<u8>> {
        self.interpreter.load(digest, source).map(drop)
    }

    fn describe(&mut self, code: &[u8]) -> Result<Library, Vec<u8>> {
        self.interpreter
            .describe(code)
            .map_err(|cut_off| self.error_of(cut_off))?
    }

    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        source: &[u8],
        shard: &mut Shard<'_, '_>,
    ) -> Result<Reply, Vec<u8>> {
        let caller = OnceCell::new();
        let admit = |flags: Flags| {
            if call.mode == ScriptMode::Read && flags.has_shebang && !flags.no_writes {
                return Err(b"ERR Can not execute a script with write flag using *_ro command.".to_vec());
            }
            caller.get_or_init(|| {
                Caller::decode(
                    call,
                    &self.users,
                    call.mode == ScriptMode::Read || flags.no_writes,
                )
            });
            Ok(())
        };
        let script = Script {
            digest: call.digest,
            source,
            keys: call.keys,
            args: call.args,
            seed: shard.seed,
        };
        let stop = &self.stop;
        let has_room = Cell::new(true);
        let mut afford = |bytes: usize| {
            has_room.set(
                self.share
                    .grow_to((self.effects_bytes + bytes).saturating_sub(FREE_EFFECTS_BYTES)),
            );
            has_room.get()
        };
        // The interpreter looks at the time by instructions, and one of them may be a slow command.
        let mut command = |args| {
            if stop.is_due() {
                None
            } else {
                caller.get()?.call(args, shard).filter(|_| afford(shard.bytes()))
            }
        };
        let ran = match call.function {
            Some(name) => self.interpreter.run_function(&script, name, admit, &mut command),
            None => {
                admit(self.interpreter.load(call.digest, source)?)?;
                self.interpreter.run(&script, &mut command)
            }
        };
        let bytes = ran
            .as_ref()
            .map_or(0, |reply| shard.bytes() + reply.as_bytes().len());
        if !has_room.get() || !afford(bytes) {
            return Err(NO_ROOM.to_vec());
        }
        self.effects_bytes += bytes;
        ran.map_err(|cut_off| self.error_of(cut_off))
    }

    fn has_time(&self) -> bool {
        self.round_began.elapsed() < ROUND
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::{CLUSTER_VERSION_MAX, KeyEvents, Run};
    use quorate_storage::engine::{ModelDisk, ModelEngine};
    use quorate_store::kv::{Space, Txn, scripts};

    use super::*;

    /// Runs a round of one script. Returns its share, unless it has found no room.
    fn run(effects: &MemoryPool, source: &'static str) -> Option<Share> {
        let mut worker = Worker::new(Limits {
            time: Duration::from_secs(600),
            memory_bytes: 64 << 20,
            pool: MemoryPool::new(64 << 20),
            effects: effects.clone(),
        });
        worker.stop.deadline.set(Instant::now() + worker.limits.time);
        let call = ScriptCall {
            caller: &"\0default".into(),
            source: Some(&source.into()),
            mode: ScriptMode::Run,
            digest: &source.into(),
            function: None,
            keys: &[],
            args: &[],
        };
        let run = Run {
            keys: Vec::new(),
            commands: vec![call.command()],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        };
        let setting = scripts::Setting {
            counts: &RefCell::default(),
            spaces: Space(1).into(),
            time: 1u64.into(),
            key_events: KeyEvents::default(),
            cluster_version: CLUSTER_VERSION_MAX,
            receivers: &|_, _| 0,
        };
        let engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let ran = scripts::run(&Txn::new(&engine), setting, (1, 0), &run, &mut worker).unwrap();
        (ran != Some(scripts::nothing(0, NO_ROOM))).then(|| worker.end_round())
    }

    #[test]
    fn the_effects_of_all_scripts_share_one_limit() {
        let pool = MemoryPool::new(1 << 20);
        for large in ["redis.call('setrange', 'k', 4e6, 'x')", "return ('x'):rep(4e6)"] {
            let _held = run(&pool, large).expect("a script that is alone has room");
            assert!(run(&pool, large).is_none(), "{large}");
            assert!(run(&pool, "redis.call('set', 'k', 'x')").is_some());
        }
    }
}
