//! EVAL, EVALSHA and SCRIPT.
//!
//! A script is sent with its text to the leader of its keys' shard, which runs it and replicates only its effects.
//! One that cannot write is sent as a read.
//! `code` and `code_fetch` supply code that the command does not carry, `functions` has FCALL and FUNCTION,
//! `kill` stops scripts, and `caller` and `node_calls` handle the commands that a running script calls.

pub(crate) mod caller;
pub(crate) mod code;
pub(crate) mod code_fetch;
pub(crate) mod functions;
mod kill;
pub(crate) mod node_calls;

use bytes::Bytes;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::request::{Access, Internal, ScriptCall, ScriptMode, Step, Work};

use super::table::{self, CommandSpec};
use super::{Handler, commands, integer};
use crate::connection::CommandContext;
use crate::connection::reply::Shape;
use crate::failure::{Failure, Handled, Text};
use crate::wire::Args;
use caller::Caller;

commands! {
    for Handler { group: "scripting", acl: "scripting" }

    /// Execute a Lua script server side
    "eval" "script numkeys:int [key...] [arg...]" => eval {
        arity: -3, flags: "noscript stale skip_monitor no_mandatory_keys movablekeys",
        keys: &[
            counted(2, "RW access update")
                .notes("We cannot tell how the keys will be used so we assume the worst, RW and UPDATE"),
        ],
        returns_data: Always, writes: true, may_be_put_off: true, order: Announces,
        since: "2.6.0", complexity: "Depends on the script.",
    }

    /// Execute a read-only Lua script server side
    "eval_ro" "script numkeys:int [key...] [arg...]" => eval {
        arity: -3, flags: "readonly noscript stale skip_monitor no_mandatory_keys movablekeys",
        keys: &[
            counted(2, "RO access")
                .notes("We cannot tell how the keys will be used so we assume the worst, RO and ACCESS"),
        ],
        returns_data: Always, may_be_put_off: true,
        since: "7.0.0", complexity: "Depends on the script.",
    }

    /// Execute a Lua script server side
    "evalsha" "sha1 numkeys:int [key...] [arg...]" => eval {
        arity: -3, flags: "noscript stale skip_monitor no_mandatory_keys movablekeys",
        keys: &[counted(2, "RW access update")], returns_data: Always, writes: true, may_be_put_off: true,
        order: Announces,
        since: "2.6.0", complexity: "Depends on the script.",
    }

    /// Execute a read-only Lua script server side
    "evalsha_ro" "sha1 numkeys:int [key...] [arg...]" => eval {
        arity: -3, flags: "readonly noscript stale skip_monitor no_mandatory_keys movablekeys",
        keys: &[counted(2, "RO access")], returns_data: Always, may_be_put_off: true,
        since: "7.0.0", complexity: "Depends on the script.",
    }

    /// A container for Lua scripts management commands
    "script" {
        arity: -2, acl: "", since: "2.6.0", complexity: "Depends on subcommand.",
    }

    /// Check existence of scripts in the script cache.
    "script|exists" "sha1..." => eval {
        arity: -3, flags: "noscript", tips: "request_policy:all_shards response_policy:agg_logical_and",
        since: "2.6.0", complexity: "O(N), N being the number of digests",
    }

    /// Remove all the scripts from the script cache.
    "script|flush" "[async(ASYNC | SYNC)@6.2.0]" => eval {
        arity: -2, flags: "noscript", tips: "request_policy:all_nodes response_policy:all_succeeded", is_audited: true,
        since: "2.6.0", complexity: "O(1)",
    }

    /// Show helpful text about the different subcommands
    "script|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Kill the script currently in execution.
    "script|kill" => kill::kill {
        arity: 2, flags: "noscript allow_busy", tips: "request_policy:all_shards response_policy:one_succeeded",
        is_audited: true,
        since: "2.6.0", complexity: "O(1)",
    }

    /// Get the text of a script in the script cache
    "script|show" "sha1" => eval {
        arity: 3, flags: "noscript stale", returns_data: Always, added: ValkeyOptions, since: "8.0.0", complexity: "O(1)",
    }

    /// Load the specified Lua script into the script cache.
    "script|load" "script" => eval {
        arity: 3, flags: "noscript stale", tips: "request_policy:all_nodes response_policy:all_succeeded",
        since: "2.6.0", complexity: "O(N), N being the length of the script",
    }
}

/// The longest text of a script.
pub(crate) const SOURCE_BYTES_MAX: usize = 4 << 20;

const DIGEST_BYTES: usize = 40;

/// The digest of the script of an EVAL or an EVALSHA, and its text if the command has it.
pub(crate) fn script_of(spec: &CommandSpec, args: &Args) -> Result<(Bytes, Option<Bytes>), Failure> {
    if !spec.name.starts_with("evalsha") {
        return with_digest(args.bytes(1));
    }
    if args.get(1).len() != DIGEST_BYTES {
        return Err(Failure::Fixed("NOSCRIPT No matching script. Please use EVAL."));
    }
    Ok((args.get(1).to_ascii_lowercase().into(), None))
}

/// The digest of a script, and its text.
pub(crate) fn with_digest(source: Bytes) -> Result<(Bytes, Option<Bytes>), Failure> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err(Failure::Fixed("ERR a script has at most 4 MiB"));
    }
    Ok((quorate_lua::digest(&source), Some(source)))
}

/// Whether a call can be sent as a read. `has_flag` says that its code is known to have the flag `no-writes`.
fn is_read(call: &ScriptCall<'_>, has_flag: bool) -> bool {
    // The keys that a script reads for a tracking client are reported by its log entry.
    (has_flag || call.mode == ScriptMode::Read) && !Caller::tracks(call)
}

/// Whether a shard can run this scripting command as part of a transaction.
pub(crate) fn may_queue_script(ctx: &CommandContext<'_>, spec: &CommandSpec) -> bool {
    // SCRIPT can be part of a transaction only in the shard that stores the texts.
    let manages = matches!(
        spec.name,
        "script|load" | "script|exists" | "script|flush" | "script|show"
    ) && ctx.routing().is_in_script_shard(ctx.node);
    !spec.keys.is_empty() || manages || functions::operation_of(spec).is_some()
}

/// Translates an EVAL, FCALL, FUNCTION or SCRIPT into the step that a shard executes. `loaded` is the script of an
/// EVALSHA, if an earlier command of its transaction loads it.
pub(crate) fn prepare_script(
    ctx: &mut CommandContext<'_>,
    spec: &CommandSpec,
    args: &Args,
    loaded: Option<Code>,
) -> Result<Step, Text> {
    let found = ctx.client_mut().code.take_fetched();
    let prepared = if let Some(operation) = functions::operation_of(spec) {
        if operation == Internal::AddLibraries {
            // Audited without the code, which may contain secrets.
            ctx.audit(&Args::of(&[args.bytes(0), args.bytes(1)]));
        }
        Ok(functions::prepare_for_libraries(
            ctx,
            operation,
            args.bytes_from(1),
        ))
    } else if !spec.keys.is_empty() {
        let code = if loaded.is_some() { loaded } else { found? };
        prepare_eval(ctx, spec, args, code, ctx.client().script_tracker())
    } else {
        prepare_management(spec, args, ctx)
    };
    match prepared {
        Err(failure) if ctx.client().transaction.is_open() => {
            Ok(Step::internal(Internal::Fail, [failure.to_string().into()]))
        }
        prepared => prepared.map_err(|failure| failure.to_string().into_bytes()),
    }
}

fn prepare_eval(
    ctx: &CommandContext<'_>,
    spec: &CommandSpec,
    args: &Args,
    found: Option<Code>,
    tracker: Option<u64>,
) -> Result<Step, Failure> {
    let function = spec.name.starts_with("fcall").then(|| args.bytes(1));
    let (digest, source) = match (&function, found) {
        (Some(_), _) if integer(args.get(2)).is_err() => {
            return Err(Failure::Fixed("ERR Bad number of keys provided"));
        }
        (Some(_), _) => (Bytes::new(), None),
        (None, Some(Code { digest, text })) => (digest, Some(text)),
        (None, None) => script_of(spec, args)?,
    };
    let words: Vec<Bytes> = args.bytes_from(3).collect();
    let keys = usize::try_from(integer(args.get(2))?);
    let keys = keys.map_err(|_| Failure::Fixed("ERR Number of keys can't be negative"))?;
    let too_many = Failure::Fixed("ERR Number of keys can't be greater than number of args");
    let (keys, args) = words.split_at_checked(keys).ok_or(too_many)?;
    // Every command waits for an earlier script that may run cross-shard. Outside database 0 a script needs that only for
    // another database, which the read-only forms do without.
    let may_cross = ctx.allows_cross_shard() && (ctx.routing().database == 0 || !spec.name.ends_with("_ro"));
    let expects_stored_code = source.is_none() && ctx.routing().is_in_script_shard(ctx.node);
    let (numbering, user) = (ctx.routing().numbering, ctx.client().auth.user_name());
    let call = ScriptCall {
        caller: &Caller::encode(numbering, may_cross, expects_stored_code, tracker, user),
        source: source.as_ref(),
        mode: if spec.name.ends_with("_ro") {
            ScriptMode::Read
        } else {
            ScriptMode::Run
        },
        digest: &digest,
        function: function.as_ref(),
        keys,
        args,
    };
    // The shard that stores the texts looks them up by itself, and stores that of an EVAL when it runs it as a write.
    let stores_texts = function.is_none() && ctx.routing().is_in_script_shard(ctx.node);
    let stored = stores_texts
        .then(|| ctx.node.scripts.script(&digest, ctx.now_us()))
        .flatten();
    let must_store = stores_texts && source.is_some() && stored.is_none();
    let text = call.source.or(stored.as_ref());
    let has_flag = text.is_some_and(|text| quorate_lua::flags_of(text).no_writes);
    let writes = must_store || !is_read(&call, has_flag);
    Ok(Step::script(call, Access::of(writes)))
}

fn prepare_management(spec: &CommandSpec, args: &Args, ctx: &CommandContext<'_>) -> Result<Step, Failure> {
    Ok(match spec.name {
        "script|load" => {
            let (digest, source) = with_digest(args.bytes(2))?;
            Step::store_script(ScriptMode::Load, &digest, source.as_ref())
        }
        "script|show" => Step::internal(Internal::ShowScript, args.bytes_from(2)),
        "script|exists" => Step::internal(Internal::ScriptsExist, args.bytes_from(2)),
        _ => {
            let is_known =
                |word: &[u8]| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
            if args.len() > 3 || !args.iter().skip(2).all(is_known) {
                return Err(Failure::Fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
            }
            ctx.node.scripts.forget_scripts();
            Step::internal(Internal::ForgetScripts, [])
        }
    })
}

/// `EVAL script numkeys [key ...] [arg ...]`, EVALSHA, FCALL, their read-only forms, FUNCTION, and SCRIPT LOAD,
/// EXISTS, SHOW and FLUSH
pub(crate) fn eval(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    run(ctx, args, Shape::Plain)
}

/// Sends a scripting command to its shard. The answer is replied in this shape.
fn run(ctx: &mut CommandContext<'_>, args: &Args, shape: Shape) -> Handled {
    let spec = table::look_up(args).map_err(|_| Failure::Syntax)?;
    match prepare_script(ctx, spec, args, None) {
        Ok(command) => return functions::run_with_libraries(ctx, Work::Single(command), shape),
        Err(text) => ctx.reply(|writer| writer.error(&text)),
    }
    Ok(())
}

/// SCRIPT HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "SCRIPT",
        &[
            (
                "EXISTS <sha1> [<sha1> ...]",
                "Tell for each digest whether its script is known.",
            ),
            ("FLUSH [ASYNC|SYNC]", "Forget all scripts."),
            (
                "KILL",
                "Cut off the scripts that hold up a shard. They change nothing.",
            ),
            (
                "LOAD <script>",
                "Keep a script for the whole cluster; return its digest.",
            ),
            ("SHOW <sha1>", "Return the text of a script."),
        ],
    );
    Ok(())
}
