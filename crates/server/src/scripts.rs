//! Runs Lua scripts on a thread pool, so that a slow script delays only the writes of its own shard.
//!
//! The store hands out a *round*: a snapshot of one shard, and a batch of its writes that contains scripts. A thread runs
//! the round in its own interpreter and returns the scripts' effects, which the leader then replicates. This module
//! enforces the limits on a script's time and memory, and claims that memory from the node's *account*, its budget of
//! working memory. The coordinator of cross-shard transactions also hands out rounds, which execute its transactions on the
//! rows that it has fetched. Read-only scripts come one by one, and have threads of their own, so that no write waits for
//! their threads.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_acl::Table;
use quorate_lua::{CutOff, Flags, Interpreter, Script};
use quorate_model_redis::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_proto::{Library, Reply};
use quorate_redis_shard::{RedisStore as _, Round, RoundResult};
use quorate_resp::{Caller, ScriptNode};
use quorate_storage::claims;
use quorate_store::{Store, StoreError, Times};
use quorate_text::phrases::{SCRIPT_REPLY_TOO_LONG, SCRIPT_TOO_LARGE, SCRIPT_TOO_SLOW};

use crate::config::ServerConfig;
use crate::memory;
use crate::memory::{Account, Claim, Claimer};
use crate::pool::{Inbox, Options, Pool};

/// How many shards of a node can run scripts at once, and how many read-only scripts can run. The threads never time out,
/// so they keep their compiled scripts.
const THREADS_MAX: usize = 16;

/// Large, because scripts and their libraries can recurse deeply.
const STACK_BYTES: usize = 16 << 20;

/// A round starts no further script after this long.
const ROUND: Duration = Duration::from_millis(10);

/// So many bytes of a round's messages and replies need no claim, so that small scripts never wait for large ones.
const FREE_SENT_BYTES: usize = 2 << 20;

/// The result of a round, and the memory that it has claimed.
type Ended = (RoundResult, Option<Claim>);

#[derive(Clone)]
struct Limits {
    time: Duration,
    memory_bytes: usize,
    /// See [`Runner::bytes_max`].
    data_bytes: usize,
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
            },
            threads: threads("scripts"),
            read_threads: threads("scripts-read"),
            account,
        })
    }
}

/// One worker's access to the script threads.
pub(crate) struct Scripts {
    pool: Arc<ScriptPool>,
    inbox: Arc<Inbox<Ended>>,
}

impl Scripts {
    /// `wake` is called when there is something for [`Scripts::take_completed`].
    pub(crate) fn new(pool: Arc<ScriptPool>, wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            pool,
            inbox: Inbox::new(wake),
        }
    }

    /// Starts a round, whose commands are checked against `users`. Fails only if there is no thread and none can be started.
    pub(crate) fn begin(&self, round: Round, users: Arc<Table>, node: ScriptNode) -> std::io::Result<()> {
        let limits = self.pool.limits.clone();
        let (threads, claimer) = if round.is_read() {
            (&self.pool.read_threads, Claimer::ReadOnlyScript)
        } else {
            (&self.pool.threads, Claimer::Script)
        };
        let account = Arc::clone(&self.pool.account);
        let task = move |runner: &mut Option<ScriptRunner>| {
            let runner = runner.get_or_insert_with(|| ScriptRunner::new(limits));
            let stop = Rc::clone(&runner.stop);
            account.run(
                claimer,
                move |waited| stop.postpone(waited),
                || runner.run_round(round, users, node),
            )
        };
        threads.submit(&self.inbox, [task])
    }

    /// Hands the finished rounds to the store.
    pub(crate) fn take_completed(&mut self, store: &mut Store, times: Times) -> Result<(), StoreError> {
        for (rounded, _claim) in self.inbox.take() {
            store.round_ended(times, rounded)?;
        }
        Ok(())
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

/// What a round holds besides its rows, which its transaction claims.
#[derive(Default)]
struct RoundMemory {
    /// What the current script has claimed for Lua's heap and its unfinished reply.
    heap_bytes: Cell<usize>,
    /// The messages and replies of the scripts that have ended.
    sent_bytes: Cell<usize>,
}

impl RoundMemory {
    /// Returns once the node has room, also for so many bytes of the current script's messages.
    fn claim(&self, published_bytes: usize) {
        let sent_bytes = (self.sent_bytes.get() + published_bytes).saturating_sub(FREE_SENT_BYTES);
        // A claim covers copies too, and the heap has none.
        if let bytes @ 1.. = self.heap_bytes.get() as u64 / claims::COPIES + sent_bytes as u64 {
            claims::besides(bytes);
        }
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
    memory: Rc<RoundMemory>,
}

impl ScriptRunner {
    fn new(limits: Limits) -> Self {
        let stop = Rc::new(Stop {
            deadline: Cell::new(Instant::now()),
            longest_spill: Cell::default(),
            is_killed: RefCell::default(),
        });
        let (asked, began) = (Rc::clone(&stop), Instant::now());
        let memory = Rc::<RoundMemory>::default();
        let for_heap = Rc::clone(&memory);
        Self {
            interpreter: Interpreter::new(limits.memory_bytes, Rc::new(move || asked.is_due()))
                .with_clock(Rc::new(move || began.elapsed()))
                .claiming(Rc::new(move |bytes| {
                    for_heap.heap_bytes.set(bytes);
                    for_heap.claim(0);
                })),
            memory,
            limits,
            stop,
            users: Arc::default(),
            node: None,
            round_began: Instant::now(),
        }
    }

    /// A panic in one request is contained by the round. Any other panic reaches the pool, which aborts the process.
    fn run_round(&mut self, round: Round, users: Arc<Table>, node: ScriptNode) -> RoundResult {
        (self.users, self.node) = (users, Some(node));
        self.stop.is_killed.replace(round.is_killed());
        self.start_clock();
        let result = round.run(self);
        self.node = None;
        self.memory.heap_bytes.set(0);
        self.memory.sent_bytes.set(0);
        result
    }

    fn error_of(&self, cut_off: CutOff) -> Vec<u8> {
        format!("ERR {}; it has changed nothing", self.why(cut_off)).into_bytes()
    }

    fn why(&self, cut_off: CutOff) -> String {
        let Limits {
            time, memory_bytes, ..
        } = &self.limits;
        match cut_off {
            CutOff::Stopped | CutOff::ByHost if self.stop.is_killed() => {
                "Script killed by user with SCRIPT KILL".into()
            }
            CutOff::Stopped | CutOff::ByHost => {
                format!("{SCRIPT_TOO_SLOW} {} ms (script_timeout_ms)", time.as_millis())
            }
            CutOff::Memory => {
                format!("{SCRIPT_TOO_LARGE} {memory_bytes} bytes (script_memory_bytes)")
            }
            CutOff::ReplyTooLong => {
                format!("{SCRIPT_REPLY_TOO_LONG} {} MiB", (memory_bytes >> 21).max(64))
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
        let (stop, memory) = (&self.stop, &self.memory);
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
            memory.claim(shard.published_bytes());
            reply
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
        if let Ok(reply) = &ran {
            let bytes = shard.published_bytes() + reply.as_bytes().len();
            memory.sent_bytes.update(|before| before + bytes);
            // The interpreter has claimed the reply while it grew.
            (memory.heap_bytes).update(|claimed| claimed.saturating_sub(reply.as_bytes().len()));
            memory.claim(0);
        }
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
    use quorate_proto::{CLUSTER_VERSION_MAX, KeyEvents, Run, Token};
    use quorate_storage::engine::{ModelDisk, ModelEngine};

    use super::*;

    /// Notes the highest claim.
    struct Claimed(Rc<Cell<u64>>);

    impl claims::Claimant for Claimed {
        fn read_bytes_max(&self) -> u64 {
            u64::MAX
        }

        fn grow_to(&mut self, bytes: u64, _: Option<&dyn Fn() -> String>) {
            self.0.update(|most| most.max(bytes));
        }
    }

    /// Runs a round of one script. Returns how many bytes it has claimed.
    fn run(source: &'static str) -> u64 {
        let mut runner = ScriptRunner::new(Limits {
            time: Duration::from_secs(600),
            memory_bytes: 64 << 20,
            data_bytes: 64 << 20,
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
            receivers: &|_, _| 1,
        };
        let engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let (txn, claimed) = (Txn::new(&engine), Rc::new(Cell::new(0)));
        let ran = claims::under(Claimed(Rc::clone(&claimed)), 1 << 20, || {
            scripts::run(&txn, setting, (1, 0, &Default::default()), &run, &mut runner)
        });
        let reply = ran.unwrap().unwrap().reply;
        assert!(
            !reply.tokens().any(|token| matches!(token, Token::Error(_))),
            "{reply:?}"
        );
        claimed.get()
    }

    #[test]
    fn a_script_claims_its_heap_its_rows_its_messages_and_its_reply() {
        // The heap is not copied, so it claims less than the others.
        let heap = "local t = {} for i = 1, 100 do t[i] = ('x'):rep(1e5) .. i end";
        assert!(run(heap) * claims::COPIES > 8 << 20);
        for large in [
            "local x = ('x'):rep(1e5) for i = 1, 100 do redis.call('set', i, x) end",
            "local x = ('x'):rep(1e5) for i = 1, 100 do redis.call('publish', 'c', x) end",
            "local x, t = ('x'):rep(1e5), {} for i = 1, 100 do t[i] = x end return t",
        ] {
            assert!(run(large) > 8 << 20, "{large}");
        }
        assert_eq!(run("return redis.call('set', 'k', 'x')"), 0);
    }
}
