//! Supplies calls of scripts and functions with their code.
//!
//! Code is stored in the shard of slot 0, but runs in the shard of its keys. So the node sends the code along with the call.
//! Usually it has the code in its [`CodeCache`](quorate_redis_shard::CodeCache). Otherwise the call waits for a [`CodeFetch`].
//!
//! The fetch of a function must begin after the FCALL or its EXEC has arrived, or it could miss an acknowledged FUNCTION LOAD
//! (X5). So it serves only consecutive calls that had already arrived in the same pipeline.
//!
//! Codes such as X5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::request::{Access, ScriptCall, ScriptMode, Step, Work};

use super::code_fetch::{CodeFetch, Fetched};
use super::{is_read, script_of};
use crate::commands::table::CommandSpec;
use crate::commands::{once, permissions, table};
use crate::connection::reply::Shape;
use crate::connection::{Client, CommandContext, NodeView, Part};
use crate::failure::{Failure, Handled, Text};
use crate::wire::Args;

/// More code than this is not kept for the next call.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// The longest script that a connection remembers.
const LAST_SCRIPT_BYTES_MAX: usize = 16 << 10;
/// How much of a pipeline is searched for further scripts at once.
const SEARCHED_BYTES_MAX: usize = 64 << 10;
const SEARCHED_COMMANDS_MAX: usize = 256;

/// The code that a connection has obtained for its calls.
#[derive(Debug, Default)]
pub(crate) struct ClientCode {
    /// The result of the lookup for the present command. While it is set, that command is not postponed again.
    fetched: Option<Fetched>,
    functions: Option<Box<FunctionCodes>>,
    /// The last script that was found in the node's cache, if it is short. Comparing a text is much cheaper than hashing it.
    last_script: Option<Box<Code>>,
    /// How far the client's input has been searched for scripts. Those that do not compile are never cached, and a second
    /// search would send them again.
    searched_bytes: usize,
}

/// The library code that a connection has fetched.
#[derive(Debug, Default)]
struct FunctionCodes {
    /// By function name, with whether it is known to have the flag `no-writes`. The code is empty if the function does not
    /// exist.
    by_function: BTreeMap<Bytes, (Code, bool)>,
    bytes: usize,
    /// The [position](CommandContext::position) of the connection after the last call. The code is valid only for a call at this
    /// position, because any command in between may have changed a library, or waited for a change.
    valid_at: Option<u32>,
    /// Input has arrived since the first read began, so the cached code may be too old for it.
    is_outdated: bool,
}

impl ClientCode {
    /// Keeps the result of a lookup for the command that needs it.
    pub(crate) fn receive(&mut self, mut fetched: Fetched) {
        if let Fetched::Functions(libraries) = &mut fetched {
            let codes = self.functions.get_or_insert_default();
            for (name, code) in libraries.drain(..) {
                codes.bytes += name.len() + code.text.len() + size_of::<Code>();
                codes.by_function.insert(name, (code, false));
            }
        }
        self.fetched = Some(fetched);
    }

    /// The script that was found for the present command, or the error with which its fetch has failed.
    pub(super) fn take_fetched(&mut self) -> Result<Option<Code>, Text> {
        match self.fetched.take() {
            Some(Fetched::Script(code)) => Ok(Some(code)),
            Some(Fetched::Failed(text)) => Err(text),
            Some(Fetched::NoScript | Fetched::Functions(_)) | None => Ok(None),
        }
    }

    /// Drops a result that its command has not used.
    #[inline]
    pub(crate) fn end_command(&mut self) {
        // The test spares all other commands a call of the destructor.
        if self.fetched.is_some() {
            self.fetched = None;
        }
    }

    /// Notes that more input has arrived, for which the libraries may be too old.
    #[inline]
    pub(crate) fn input_arrived(&mut self) {
        if let Some(codes) = &mut self.functions {
            codes.is_outdated = true;
        }
    }

    /// Looks a script up in the node's cache, and returns a fetch if it is not there.
    fn fetch_script(
        &mut self,
        spec: &CommandSpec,
        args: &Args,
        node: &NodeView,
        now_us: u64,
    ) -> Option<(CodeFetch, Part)> {
        let is_named = |code: &&Code| args.get(1) == if has_text(spec) { &code.text } else { &code.digest };
        let last = self.last_script.as_deref().filter(is_named);
        let digest = match last {
            Some(code) => code.digest.clone(),
            None => script_of(spec, args).ok()?.0,
        };
        let Some(text) = node.scripts.script(&digest, now_us) else {
            let source = has_text(spec).then(|| args.bytes(1));
            return Some(CodeFetch::script(digest, source, now_us));
        };
        let code = Code { digest, text };
        if last.is_none() && code.text.len() <= LAST_SCRIPT_BYTES_MAX {
            self.last_script = Some(Box::new(code.clone()));
        }
        self.receive(Fetched::Script(code));
        None
    }

    /// Looks functions up for a call at this position of the connection, and returns a fetch for those that are not cached.
    fn fetch_functions(
        &mut self,
        mut names: BTreeSet<Bytes>,
        position: u32,
        node: &NodeView,
        now_us: u64,
    ) -> Option<(CodeFetch, Part)> {
        self.functions
            .take_if(|codes| codes.is_outdated || codes.valid_at != Some(position));
        if names.is_empty() {
            return None;
        }
        let codes = self.functions.get_or_insert_default();
        for name in &names {
            if let Some(leased) = node.scripts.function(name, now_us) {
                codes.bytes += name.len() + size_of::<Code>();
                codes.by_function.insert(name.clone(), leased);
            }
        }
        names.retain(|name| !codes.by_function.contains_key(name));
        (!names.is_empty()).then(|| CodeFetch::functions(names))
    }
}

/// Starts a fetch if a command needs code that the node lacks. Returns whether the command must wait for it.
pub(crate) fn fetch_missing(ctx: &mut CommandContext<'_>, spec: &'static CommandSpec, args: &Args) -> bool {
    let (node, now_us, position) = (ctx.node, ctx.now_us(), ctx.position());
    let Client {
        code,
        routing,
        transaction,
        ..
    } = ctx.client_mut();
    if routing.is_in_script_shard(node) || code.fetched.is_some() {
        return false;
    }
    let inner = (spec.name == "once").then(|| once::inner(args)).flatten();
    let (spec, args) = inner.as_ref().map_or((spec, args), |(spec, args)| (*spec, args));
    let fetch = match spec.name {
        "fcall" | "fcall_ro" if !transaction.is_open() => {
            code.fetch_functions([args.bytes(1)].into(), position, node, now_us)
        }
        "exec" => code.fetch_functions(transaction.queued_functions(), position, node, now_us),
        name if name.starts_with("eval") => code.fetch_script(spec, args, node, now_us),
        _ => None,
    };
    let Some((mut fetch, request)) = fetch else {
        return false;
    };
    if has_text(spec) {
        fetch.also_store(upcoming_scripts(ctx));
    }
    ctx.start(fetch, vec![request]);
    true
}

fn has_text(spec: &CommandSpec) -> bool {
    matches!(spec.name, "eval" | "eval_ro")
}

/// The scripts of the pipeline's next EVALs that the node has not cached. Some programs write their values into the text,
/// and would otherwise wait for a fetch at every call.
///
/// The search ends at the first command that could notice a script being stored early, or change who may store it.
fn upcoming_scripts(ctx: &mut CommandContext<'_>) -> Vec<Code> {
    let (mut scripts, mut position) = (BTreeMap::new(), ctx.parsed_bytes());
    let client = ctx.client();
    let Some(login) = client
        .auth
        .login()
        .filter(|_| position > client.code.searched_bytes)
    else {
        return Vec::new();
    };
    for args in ctx
        .peek(SEARCHED_BYTES_MAX)
        .take(ctx.window().min(SEARCHED_COMMANDS_MAX))
    {
        let Ok(spec) = table::resolve(&args) else { break };
        if has_text(spec) && permissions::check(login.user(), spec, &args).is_ok() {
            scripts.insert(quorate_lua::digest(args.get(1)), args.bytes(1));
        } else if spec.keys.is_empty() || spec.may_be_put_off || spec.alone || spec.has_flag("blocking") {
            break;
        }
        position += args.wire_bytes();
    }
    ctx.client_mut().code.searched_bytes = position;
    scripts.retain(|digest, _| ctx.node.scripts.script(digest, ctx.now_us()).is_none());
    Vec::from_iter(scripts.into_iter().map(|(digest, text)| Code { digest, text }))
}

fn with_code(call: ScriptCall<'_>, code: &Code, has_flag: bool) -> Step {
    let call = ScriptCall {
        digest: &code.digest,
        source: Some(&code.text),
        ..call
    };
    Step::script(call, Access::of(!is_read(&call, has_flag)))
}

/// In the shard that stores the libraries, a call needs no code from its node. But if the code is known to have the flag
/// `no-writes`, then with it the call can be a read.
pub(crate) fn use_read_only_code(ctx: &CommandContext<'_>, command: &mut Step) {
    if let Some(call) = command.view().script()
        && call.mode == ScriptMode::Run
        && let Some(name) = call.function
        && let Some((code, has_flag @ true)) = ctx.node.scripts.function(name, ctx.now_us())
    {
        *command = with_code(call, &code, has_flag);
    }
}

/// Like [`CommandContext::submit`], but inserts the fetched code into each function call.
pub(crate) fn run_with_fetched(ctx: &mut CommandContext<'_>, mut work: Work, shape: Shape) -> Handled {
    let Some(mut codes) = ctx.client_mut().code.functions.take() else {
        return ctx.submit(work, shape);
    };
    if let Err(text) = ctx.client_mut().code.take_fetched() {
        return ctx.reply_error(&text);
    }
    let (mut code_bytes, mut bytes) = (0, 0);
    for command in work.steps_mut() {
        if let Some(call) = command.view().script()
            && let Some((code, has_flag)) = call.function.and_then(|name| codes.by_function.get(name))
        {
            code_bytes += code.text.len();
            *command = with_code(call, code, *has_flag);
        }
        bytes += command.key_bytes() + command.word_bytes();
    }
    bytes += work
        .watched()
        .iter()
        .map(|(key, mark)| key.len() + size_of_val(mark))
        .sum::<usize>();
    if code_bytes > 0 && bytes > ctx.node.config.wire.frame_bytes_max {
        return Err(Failure::Fixed(
            "ERR the request is too long with the library code of each FCALL (frame_bytes_max); nothing was run",
        ));
    }
    ctx.submit(work, shape)?;
    ctx.charge_bytes(code_bytes);
    // Keep the code only if more input is waiting, and only after a function call: for that, `fetch_functions` has
    // checked that no other command ran since the code was read.
    if code_bytes > 0 && codes.bytes <= KEPT_BYTES_MAX && ctx.has_more_input() {
        codes.valid_at = Some(ctx.position());
        ctx.client_mut().code.functions = Some(codes);
    }
    Ok(())
}
