//! The interpreter: a long-lived Lua state that runs one script after another, and caches their compiled code. A script
//! that exceeds its limit on time or memory is *cut off*: aborted in a way that it cannot catch. A *library* is the code
//! of FUNCTION LOAD, and a `Slot` is a value that the state keeps for Rust.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use quorate_proto::{Library, LibraryFunction, Reply};

use crate::budget::Budget;
use crate::raise::{Done, Raise};
use crate::text::{one_line, trimmed};
use crate::vm::{Host, Kind, Slot, Stack, Vm};
use crate::{ClaimMemory, Clock, CutOff, Flags, Script, convert, functions, library, sandbox, shebang};

/// The highest memory limit. Less than Lua's largest table needs, so that no table overflows while Rust fills it.
const MEMORY_BYTES_MAX: usize = 1 << 30;
/// When the compiled scripts reach this size, or a 32nd of a script's memory if that is less, the whole cache is dropped.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The minimum size that is counted for a compiled script.
const SCRIPT_BYTES_MIN: usize = 2 << 10;
/// Between scripts, garbage is collected once it exceeds the live memory by this much.
const GARBAGE_BYTES_MAX: usize = 1 << 20;

/// A chunk's name in error messages, and the prefix of its compile errors.
type Origin = (&'static str, &'static str);
const SCRIPT: Origin = ("@user_script", "ERR Error compiling script (new function): ");
const LIBRARY: Origin = ("@user_function", "ERR Error compiling function: ");

const WHILE_LOADING: &[u8] = b"ERR only the functions of a library can call commands";
/// A library may not seed the generator while loading, since every call starts with its own seed. Redis refuses this
/// too.
const SEEDED_WHILE_LOADING: &[u8] =
    b"ERR Error registering functions: only the functions of a library can call math.randomseed";

/// Runs scripts, one at a time. Its thread needs a stack of 8 MiB.
pub struct Interpreter {
    memory_bytes: usize,
    claim_memory: ClaimMemory,
    must_stop: Rc<dyn Fn() -> bool>,
    clock: Option<Clock>,
    /// Created on demand, and dropped after a cut-off, so that nothing depends on where a script was aborted.
    state: Option<State>,
}

struct State {
    vm: Vm,
    cached_bytes: usize,
    /// The bytes in use after the last full collection.
    alive_bytes: usize,
}

impl fmt::Debug for Interpreter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Interpreter")
            .field("memory_bytes", &self.memory_bytes)
            .finish_non_exhaustive()
    }
}

impl Interpreter {
    /// Creates an interpreter in which each script may allocate `memory_bytes`, up to 1 GiB. `must_stop` is polled
    /// about every thousand instructions, and while a long script is compiled.
    pub fn new(memory_bytes: usize, must_stop: Rc<dyn Fn() -> bool>) -> Self {
        Self {
            memory_bytes: memory_bytes.min(MEMORY_BYTES_MAX),
            must_stop,
            clock: None,
            claim_memory: Rc::new(|_| {}),
            state: None,
        }
    }

    /// Makes large scripts claim their memory from the node before they use it.
    #[must_use]
    pub fn claiming(self, claim_memory: ClaimMemory) -> Self {
        Self {
            claim_memory,
            state: None,
            ..self
        }
    }

    /// Gives scripts a clock. Without one, `os.clock` returns 0.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self {
            clock: Some(clock),
            state: None,
            ..self
        }
    }

    /// Compiles a script.
    ///
    /// # Errors
    /// The text of the error for the client.
    pub fn load(&mut self, digest: &[u8], source: &[u8]) -> Result<Flags, Vec<u8>> {
        let (flags, body) = shebang::split(source).map_err(|text| one_line(&text))?;
        let outcome = self.enter(&mut |_| None, |stack, cached_bytes| {
            push_compiled(stack, SCRIPT, digest, body, cached_bytes)
        });
        match outcome {
            Ok(compiled) => compiled.map(|()| flags),
            Err(CutOff::Memory) => Err(compile_error(SCRIPT, b"not enough memory")),
            Err(_) => Err(compile_error(SCRIPT, b"it takes too long")),
        }
    }

    /// Runs a script, compiling it first if it is not cached. `call` executes its Redis commands.
    ///
    /// # Errors
    /// The script was aborted. Errors raised by the script itself are returned as replies.
    pub fn run(
        &mut self,
        script: &Script<'_>,
        call: &mut dyn FnMut(Vec<Bytes>) -> Option<Reply>,
    ) -> Result<Reply, CutOff> {
        let body = match shebang::split(script.source) {
            Ok((_, body)) => body,
            Err(text) => return Ok(convert::error_reply(&text)),
        };
        self.enter(call, |stack, cached_bytes| {
            match push_compiled(stack, SCRIPT, script.digest, body, cached_bytes)? {
                Ok(()) => run_top(stack, script),
                Err(text) => Ok(convert::error_reply(&text)),
            }
        })
    }

    /// Runs the code of a library, and returns what it registers, or the error for the client.
    ///
    /// # Errors
    /// The library's code was aborted.
    pub fn describe(&mut self, code: &[u8]) -> Result<Result<Library, Vec<u8>>, CutOff> {
        let digest = crate::digest(code);
        let mut refuse = |_| Some(convert::error_reply(WHILE_LOADING));
        self.enter(&mut refuse, |stack, cached_bytes| {
            Ok(match open_library(stack, &digest, code, cached_bytes)? {
                Ok(_) if stack.session().has_own_seed.get() => Err(SEEDED_WHILE_LOADING.to_vec()),
                Ok((name, registered)) => functions::list(stack, registered)?.map(|functions| Library {
                    name,
                    digest,
                    functions,
                }),
                Err(text) => Err(one_line(&text)),
            })
        })
    }

    /// Runs the function `name` of the library whose code is the source of `script`. `admit` is given the function's
    /// flags first, and may refuse the call.
    ///
    /// The library's code is run again before every call. Variables that outlived a call would differ between threads
    /// and leaders, survive a rollback, and escape the memory limit.
    ///
    /// # Errors
    /// As [`Interpreter::run`].
    pub fn run_function(
        &mut self,
        script: &Script<'_>,
        name: &[u8],
        admit: impl FnOnce(Flags) -> Result<(), Vec<u8>>,
        call: &mut dyn FnMut(Vec<Bytes>) -> Option<Reply>,
    ) -> Result<Reply, CutOff> {
        let is_admitted = Cell::new(false);
        let mut call = |words| {
            if is_admitted.get() {
                call(words)
            } else {
                Some(convert::error_reply(WHILE_LOADING))
            }
        };
        self.enter(&mut call, |stack, cached_bytes| {
            let registered = match open_library(stack, script.digest, script.source, cached_bytes)? {
                Ok((_, registered)) => registered,
                Err(text) => return Ok(convert::error_reply(&text)),
            };
            let Some(function) = functions::push_callback(stack, registered, name)? else {
                return Ok(convert::error_reply(b"ERR Function not found"));
            };
            let flags = Flags {
                has_shebang: true,
                no_writes: function.flags & LibraryFunction::NO_WRITES != 0,
                allows_oom: function.flags & LibraryFunction::ALLOW_OOM != 0,
            };
            if let Err(text) = admit(flags) {
                return Ok(convert::error_reply(&text));
            }
            is_admitted.set(true);
            stack.session().seed(script.seed);
            reply_of(stack, stack.top(), &[script.keys, script.args], &function.name)
        })
    }

    /// Runs `work` in the Lua state with fresh limits, and tidies up afterwards. `host` executes Redis commands.
    fn enter<T>(
        &mut self,
        host: &mut Host<'_>,
        work: impl FnOnce(&mut Stack<'_>, &mut usize) -> Done<T>,
    ) -> Result<T, CutOff> {
        let mut state = self.state.take().unwrap_or_else(|| self.new_state());
        state.vm.budget().begin();
        let outcome = state.vm.enter(host, |stack| {
            let outcome = work(stack, &mut state.cached_bytes)?;
            stack.push_nil()?;
            stack.set_slot(Slot::Names);
            stack.clear();
            if stack.budget().used() > 2 * state.alive_bytes + GARBAGE_BYTES_MAX {
                stack.collect();
                state.alive_bytes = stack.budget().used();
            }
            Ok::<T, Raise>(outcome)
        });
        match (state.vm.budget().cut_off(), outcome) {
            (None, Ok(outcome)) => {
                self.state = Some(state);
                Ok(outcome)
            }
            // Outside of the script, the only other possible failure is an overflow of Lua's stack.
            (reason, _) => Err(reason.unwrap_or(CutOff::Memory)),
        }
    }

    fn new_state(&self) -> State {
        let mut vm = Vm::new(Budget::new(
            self.memory_bytes,
            Rc::clone(&self.claim_memory),
            Rc::clone(&self.must_stop),
        ));
        vm.enter(&mut |_| None, |stack| {
            if let Some(clock) = &self.clock {
                stack.session().clock.get_or_init(|| Rc::clone(clock));
            }
            sandbox::build(stack)?;
            library::set_version(stack)?;
            clear_lists(stack)
        })
        .expect("no limit holds before the first script");
        State {
            alive_bytes: vm.budget().used(),
            cached_bytes: 0,
            vm,
        }
    }
}

fn compile_error((_, begin): Origin, reason: &[u8]) -> Vec<u8> {
    one_line(&[begin.as_bytes(), trimmed(reason)].concat())
}

/// Pushes a script's compiled function, from the cache if possible, or returns the error for the client.
fn push_compiled(
    stack: &mut Stack<'_>,
    origin: Origin,
    digest: &[u8],
    body: &[u8],
    cached_bytes: &mut usize,
) -> Done<Result<(), Vec<u8>>> {
    stack.budget().saw_block(body.len());
    let mut scripts = stack.push_slot(Slot::Scripts)?;
    stack.push_text(digest)?;
    if stack.get(scripts) == Kind::Function {
        return Ok(Ok(()));
    }
    if *cached_bytes >= CACHE_BYTES_MAX.min(stack.budget().allowance / 32) {
        scripts = stack.push_table()?;
        stack.push_copy(scripts)?;
        stack.set_slot(Slot::Scripts);
        *cached_bytes = 0;
    }
    let before = stack.budget().used();
    match stack.compile(body, origin.0.as_bytes()) {
        Err(Raise::Top) => return Ok(Err(compile_error(origin, stack.top_text()))),
        outcome => outcome?,
    }
    // The collector may have freed other things meanwhile, so the growth alone can be too little.
    *cached_bytes += stack
        .budget()
        .used()
        .saturating_sub(before)
        .max(body.len())
        .max(SCRIPT_BYTES_MIN);
    let function = stack.top();
    stack.push_text(digest)?;
    stack.push_copy(function)?;
    stack.set(scripts).map(Ok)
}

/// Runs the code of a library. Returns its name and the stack index of its registrations, or the error for the client.
fn open_library(
    stack: &mut Stack<'_>,
    digest: &[u8],
    code: &[u8],
    cached_bytes: &mut usize,
) -> Done<Result<(Bytes, i32), Vec<u8>>> {
    let (name, body) = match shebang::split_library(code) {
        Ok(parts) => parts,
        Err(text) => return Ok(Err(text)),
    };
    if let Err(text) = push_compiled(stack, LIBRARY, digest, body, cached_bytes)? {
        return Ok(Err(text));
    }
    Ok(functions::run_library(stack)?.map(|registered| (name.into(), registered)))
}

/// Runs the compiled script on top of the stack.
fn run_top(stack: &mut Stack<'_>, script: &Script<'_>) -> Done<Reply> {
    let function = stack.top();
    stack.session().begin(script.seed);
    let globals = stack.push_slot(Slot::Globals)?;
    for (name, words) in [("KEYS", script.keys), ("ARGV", script.args)] {
        stack.set_field(globals, name, |stack| push_list(stack, words))?;
    }
    let reply = reply_of(stack, function, &[], script.digest)?;
    clear_lists(stack).map(|()| reply)
}

/// Resets `KEYS` and `ARGV` to `false`. Not to nil, because removing and re-adding a key could change the order of
/// `pairs(_G)`.
fn clear_lists(stack: &mut Stack<'_>) -> Done {
    let globals = stack.push_slot(Slot::Globals)?;
    ["KEYS", "ARGV"]
        .iter()
        .try_for_each(|name| stack.set_field(globals, name, |stack| stack.push_bool(false)))
}

fn push_list(stack: &mut Stack<'_>, words: &[Bytes]) -> Done {
    let list = stack.push_table()?;
    words.iter().zip(1..).try_for_each(|(word, index)| {
        stack.push_text(word)?;
        stack.set_at(list, index)
    })
}

/// Calls the function at a stack index with these lists as arguments, and converts its result or error to a reply.
/// `name` appears in error messages.
fn reply_of(stack: &mut Stack<'_>, function: i32, lists: &[&[Bytes]], name: &[u8]) -> Done<Reply> {
    let handler = stack.push_slot(Slot::Handler)?;
    stack.push_copy(function)?;
    lists.iter().try_for_each(|words| push_list(stack, words))?;
    match stack.call_with_handler(lists.len() as i32, Some(handler)) {
        Ok(()) => convert::to_reply(stack),
        Err(Raise::Top) => Ok(convert::error_reply(&sandbox::error_text(stack, name)?)),
        Err(raise) => Err(raise),
    }
}
