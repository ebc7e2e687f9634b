//! Runs Lua scripts on a thread pool, so that a slow script delays only the writes of its own shard.
//!
//! The store hands out a *round*: a snapshot of one shard, and a batch of its writes that contains scripts. A thread runs
//! the round in its own interpreter and returns the scripts' effects, which the leader then replicates. This module
//! enforces the limits on a script's time and memory. The coordinator of cross-shard transactions runs its passes as
//! rounds too. Read-only scripts come one by one, and have threads of their own, so that they never delay a write.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_acl::Table;
use quorate_lua::{CutOff, Flags, Interpreter, MemoryPool, Script, Share};
use quorate_model_redis::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_proto::{Library, RedisVersion, Reply};
use quorate_redis_shard::{RedisStore as _, Round, RoundResult};
use quorate_resp::{Caller, ScriptNode};
use quorate_storage::ShardId;
use quorate_store::{Store, StoreError, Times};

use crate::config::ServerConfig;
use crate::memory;
use crate::memory::{Account, Claim};
use crate::pool::{Inbox, Options, Pool};

/// How many shards of a node can run scripts at once, and how many read-only scripts can run. The threads never time out,
/// so they keep their compiled scripts.
const THREADS_MAX: usize = 16;

/// Large, because scripts and their libraries can recurse deeply.
const STACK_BYTES: usize = 16 << 20;

/// A round starts no further script after this long.
const ROUND: Duration = Duration::from_millis(10);

/// This much of a round's effects is not charged to the node's limit, so that large scripts cannot starve small ones.
const FREE_EFFECTS_BYTES: usize = 2 << 20;

const EFFECTS_TOO_LARGE: &[u8] =
    b"ERR what the scripts on this node write, publish and reply needs too much memory together, \
    so this one was cut off; it has changed nothing";

/// The result of a round, and the memory that its effects have reserved.
type Ended = ((RoundResult, Share), Option<Claim>);

#[derive(Clone)]
struct Limits {
    time: Duration,
    memory_bytes: usize,
    /// See [`Runner::bytes_max`].
    data_bytes: usize,
    /// The memory for all running scripts of the node.
    pool: MemoryPool,
    /// The memory for all effects that are not applied yet.
    effects: MemoryPool,
}

/// The script threads of a node, which all workers share.
pub(crate) struct ScriptPool {
    limits: Limits,
    threads: Pool<Ended, Option<ScriptRunner>>,
    read_threads: Pool<Ended, Option<ScriptRunner>>,
    account: Arc<Account>,
}

impl ScriptPool {
    pub(crate) fn new(config: &ServerConfig, account: Arc<Account>) -> Arc<Self> {
        let share = usize::try_from(memory::for_scripts()).unwrap_or(usize::MAX);
        let threads = |name| {
            Pool::new(Options {
                stack_bytes: Some(STACK_BYTES),
                ..Options::new(name, THREADS_MAX)
            })
        };
        Arc::new(Self {
            limits: Limits {
                time: Duration::from_millis(config.script_timeout_ms.into()),
                memory_bytes: config.script_memory_bytes,
                data_bytes: memory::for_one_script(),
                pool: MemoryPool::new(share.max(config.script_memory_bytes)),
                effects: MemoryPool::new(usize::try_from(memory::for_effects()).unwrap_or(usize::MAX)),
            },
            threads: threads("scripts"),
            read_threads: threads("scripts-read"),
            account,
        })
    }

    /// Tells how much memory the Lua interpreters are using.
    pub(crate) fn gauge(&self) -> impl Fn() -> usize + use<> {
        let pool = self.limits.pool.clone();
        move || pool.used()
    }
}

/// One worker's access to the script threads.
pub(crate) struct Scripts {
    pool: Arc<ScriptPool>,
    inbox: Arc<Inbox<Ended>>,
    /// The memory reserved for effects that are proposed but not applied, each with the index of its last entry.
    unapplied: Vec<(ShardId, u64, Share)>,
}

impl Scripts {
    /// `wake` is called when there is something for [`Scripts::take_completed`].
    pub(crate) fn new(pool: Arc<ScriptPool>, wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            pool,
            inbox: Inbox::new(wake),
            unapplied: Vec::new(),
        }
    }

    /// Starts a round, whose commands are checked against `users`. Fails only if there is no thread and none can be started.
    pub(crate) fn begin(&self, round: Round, users: Arc<Table>, node: ScriptNode) -> std::io::Result<()> {
        let limits = self.pool.limits.clone();
        let threads = if round.is_read() {
            &self.pool.read_threads
        } else {
            &self.pool.threads
        };
        let account = Arc::clone(&self.pool.account);
        let task = move |runner: &mut Option<ScriptRunner>| {
            let runner = runner.get_or_insert_with(|| ScriptRunner::new(limits));
            let stop = Rc::clone(&runner.stop);
            account.run(
                move |waited| stop.postpone(waited),
                || runner.run_round(round, users, node),
            )
        };
        threads.submit(&self.inbox, [task])
    }

    /// Hands the finished rounds to the store.
    pub(crate) fn take_completed(&mut self, store: &mut Store, times: Times) -> Result<(), StoreError> {
        for ((rounded, share), _claim) in self.inbox.take() {
            let shard = rounded.shard();
            store.round_ended(times, rounded)?;
            if !share.is_empty()
                && let Some(shard) = shard
                && let Some((_, taken)) = store.applied_and_taken(shard)
            {
                self.unapplied.push((shard, taken.0, share));
            }
        }
        Ok(())
    }

    /// Releases the memory of effects that have been applied, or truncated from the log.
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

/// The conditions that abort the running script: its deadline, and SCRIPT KILL.
struct Stop {
    deadline: Cell<Instant>,
    /// The longest call so far that has written to disk.
    longest_spill: Cell<Duration>,
    is_killed: RefCell<Arc<AtomicBool>>,
}

impl Stop {
    fn is_killed(&self) -> bool {
        self.is_killed.borrow().load(Ordering::Relaxed)
    }

    fn start(&self, deadline: Instant) {
        self.deadline.set(deadline);
        self.longest_spill.take();
    }

    /// Takes the longest such call off the clock, so that a script can trim a value of any size, but cannot do so for ever.
    fn note_spill(&self, took: Duration) {
        let longest = self.longest_spill.get();
        self.postpone(took.saturating_sub(longest));
        self.longest_spill.set(longest.max(took));
    }

    fn postpone(&self, by: Duration) {
        self.deadline.set(self.deadline.get() + by);
    }

    fn is_due(&self) -> bool {
        self.is_killed() || Instant::now() >= self.deadline.get()
    }
}

/// The interpreter of one thread, and the state of its current round.
struct ScriptRunner {
    interpreter: Interpreter,
    limits: Limits,
    stop: Rc<Stop>,
    users: Arc<Table>,
    /// `None` between rounds.
    node: Option<ScriptNode>,
    round_began: Instant,
    /// The size of what the round's scripts have written, published and replied so far.
    effects_bytes: usize,
    share: Share,
}

impl ScriptRunner {
    fn new(limits: Limits) -> Self {
        let stop = Rc::new(Stop {
            deadline: Cell::new(Instant::now()),
            longest_spill: Cell::default(),
            is_killed: RefCell::default(),
        });
        let (asked, began) = (Rc::clone(&stop), Instant::now());
        Self {
            interpreter: Interpreter::new(limits.memory_bytes, Rc::new(move || asked.is_due()))
                .with_clock(Rc::new(move || began.elapsed()))
                .sharing(limits.pool.clone()),
            effects_bytes: 0,
            share: Share::of(&limits.effects),
            limits,
            stop,
            users: Arc::default(),
            node: None,
            round_began: Instant::now(),
        }
    }

    /// A panic in one request is contained by the round. Any other panic reaches the pool, which aborts the process.
    fn run_round(&mut self, round: Round, users: Arc<Table>, node: ScriptNode) -> (RoundResult, Share) {
        (self.users, self.node) = (users, Some(node));
        self.stop.is_killed.replace(round.is_killed());
        self.start_clock();
        self.interpreter
            .report_version(RedisVersion::of(round.cluster_version()));
        (round.run(self), self.end_round())
    }

    fn end_round(&mut self) -> Share {
        (self.effects_bytes, self.node) = (0, None);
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
            CutOff::ReplyTooLong => {
                format!(
                    "the script's reply would be longer than {} MiB",
                    (memory_bytes >> 21).max(64)
                )
            }
        }
    }
}

impl Runner for ScriptRunner {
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
        let _running = self
            .node
            .as_ref()
            .and_then(|node| node.view.diagnosis.begin_function(call, node.wall_ms));
        let (caller, allows_oom) = (OnceCell::new(), Cell::new(false));
        let admit = |flags: Flags| {
            allows_oom.set(flags.allows_oom);
            if call.mode == ScriptMode::Read && flags.has_shebang && !flags.no_writes {
                return Err(b"ERR Can not execute a script with write flag using *_ro command.".to_vec());
            }
            caller.get_or_init(|| {
                Caller::decode(
                    call,
                    &self.users,
                    call.mode == ScriptMode::Read || flags.no_writes,
                )
                .on(self.node.clone())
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
        let has_capacity = Cell::new(true);
        let mut afford = |bytes: usize| {
            has_capacity.set(
                self.share
                    .grow_to((self.effects_bytes + bytes).saturating_sub(FREE_EFFECTS_BYTES)),
            );
            has_capacity.get()
        };
        // The interpreter checks the time only every so many instructions, and each of them may be a slow command.
        let mut command = |args| {
            let began = Instant::now();
            if stop.is_killed() || began >= stop.deadline.get() {
                return None;
            }
            let spilled_bytes = shard.spilled_bytes();
            let reply = caller.get()?.call(args, shard);
            if shard.spilled_bytes() != spilled_bytes {
                stop.note_spill(began.elapsed());
            }
            reply.filter(|_| afford(shard.bytes()))
        };
        let ran = match call.function {
            Some(name) => self.interpreter.run_function(&script, name, admit, &mut command),
            None => {
                admit(quorate_lua::flags_of(source))?;
                self.interpreter.run(&script, &mut command)
            }
        };
        if allows_oom.get() {
            shard.allow_on_full_disk();
        }
        let bytes = ran
            .as_ref()
            .map_or(0, |reply| shard.bytes() + reply.as_bytes().len());
        if !has_capacity.get() || !afford(bytes) {
            return Err(EFFECTS_TOO_LARGE.to_vec());
        }
        self.effects_bytes += bytes;
        ran.map_err(|cut_off| self.error_of(cut_off))
    }

    /// One deadline for the whole round: the scripts of a transaction cannot be separated, so they share a limit.
    fn start_clock(&mut self) {
        self.round_began = Instant::now();
        self.stop.start(self.round_began + ROUND + self.limits.time);
    }

    fn start_again(&mut self) {
        self.stop.start(Instant::now() + self.limits.time);
    }

    fn elapsed_us(&self) -> u64 {
        self.round_began.elapsed().as_micros() as u64
    }

    fn has_time(&self) -> bool {
        self.round_began.elapsed() < ROUND
    }

    fn bytes_max(&self) -> usize {
        self.limits.data_bytes
    }
}

#[cfg(test)]
mod tests {
    use quorate_model_redis::Space;
    use quorate_model_redis::Txn;
    use quorate_model_redis::scripts;
    use quorate_proto::{CLUSTER_VERSION_MAX, KeyEvents, Run};
    use quorate_storage::engine::{ModelDisk, ModelEngine};

    use super::*;

    /// Runs a round of one script. Returns its reservation, or `None` if it exceeded the memory for effects.
    fn run(effects: &MemoryPool, source: &'static str) -> Option<Share> {
        let mut runner = ScriptRunner::new(Limits {
            time: Duration::from_secs(600),
            memory_bytes: 64 << 20,
            data_bytes: 64 << 20,
            pool: MemoryPool::new(64 << 20),
            effects: effects.clone(),
        });
        runner.stop.deadline.set(Instant::now() + runner.limits.time);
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
            budget: quorate_model_redis::Budget::UNLIMITED,
            temporaries: None,
            counts: &RefCell::default(),
            adds_data: &Default::default(),
            is_out_of_space: false,
            awaited: None,
            spaces: Space(1).into(),
            time: 1u64.into(),
            key_events: KeyEvents::default(),
            cluster_version: CLUSTER_VERSION_MAX,
            receivers: &|_, _| 0,
        };
        let engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let ran = scripts::run(
            &Txn::new(&engine),
            setting,
            (1, 0, &Default::default()),
            &run,
            &mut runner,
        )
        .unwrap();
        (ran != Some(scripts::nothing(0, EFFECTS_TOO_LARGE))).then(|| runner.end_round())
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
