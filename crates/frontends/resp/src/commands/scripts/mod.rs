//! EVAL, EVALSHA and SCRIPT.
//!
//! A script is sent with its text to the leader of its keys' shard, which runs it and replicates only its effects.
//! One that cannot write is sent as a read.
//! `text_cache` and `function_code` fetch code that the command does not carry, `functions` has FCALL and FUNCTION, and
//! `caller` and `node_calls` handle the commands that a running script calls.

pub(crate) mod caller;
pub(crate) mod function_code;
pub(crate) mod functions;
pub(crate) mod node_calls;
pub(crate) mod text_cache;

use bytes::Bytes;
use quorate_model_redis::commands::functions::{ADD_LIBRARIES, Code};
use quorate_model_redis::commands::{FAIL, FORGET_SCRIPTS, SCRIPTS_EXIST};
use quorate_model_redis::scripts::{ScriptCall, ScriptMode};
use quorate_proto::{Feature, ForwardBody, Query};
use quorate_store::ShardRoute;

use super::data::{self, Prepared};
use super::table::{self, CommandSpec};
use super::{Handler, commands, integer};
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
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
    "script|exists" "sha1..." => manage {
        arity: -3, flags: "noscript", tips: "request_policy:all_shards response_policy:agg_logical_and",
        since: "2.6.0", complexity: "O(N), N being the number of digests",
    }

    /// Remove all the scripts from the script cache.
    "script|flush" "[async(ASYNC | SYNC)@6.2.0]" => manage {
        arity: -2, flags: "noscript", tips: "request_policy:all_nodes response_policy:all_succeeded", is_audited: true,
        since: "2.6.0", complexity: "O(1)",
    }

    /// Show helpful text about the different subcommands
    "script|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Kill the script currently in execution.
    "script|kill" => kill {
        arity: 2, flags: "noscript allow_busy", tips: "request_policy:all_shards response_policy:one_succeeded",
        is_audited: true,
        since: "2.6.0", complexity: "O(1)",
    }

    /// Load the specified Lua script into the script cache.
    "script|load" "script" => manage {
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

/// The internal command that stores a script's text.
pub(crate) fn store_command(mode: ScriptMode, digest: &Bytes, source: Option<&Bytes>) -> Vec<Bytes> {
    ScriptCall {
        caller: &Bytes::new(),
        source,
        mode,
        digest,
        function: None,
        keys: &[],
        args: &[],
    }
    .command()
}

/// Whether a call can be sent as a read. `has_flag` says that its code is known to have the flag `no-writes`.
fn is_read(call: &ScriptCall<'_>, has_flag: bool, ctx: &ClientContext<'_>) -> bool {
    // The keys that a script reads for a tracking client are reported by its log entry.
    (has_flag || call.mode == ScriptMode::Read)
        && !Caller::tracks(call)
        && ctx.node.knows(Feature::ReadOnlyScripts)
}

impl ClientSession {
    /// Whether a shard can run this scripting command as part of a transaction.
    pub(crate) fn may_queue_script(&self, spec: &CommandSpec, ctx: &ClientContext<'_>) -> bool {
        // SCRIPT can be part of a transaction only in the shard that stores the texts.
        let manages = matches!(spec.name, "script|load" | "script|exists" | "script|flush")
            && self.is_in_script_shard(ctx.node);
        ctx.node.has_queues() && (!spec.keys.is_empty() || manages || functions::inner_name(spec).is_some())
    }

    /// Translates an EVAL, FCALL, FUNCTION or SCRIPT into the internal command that a shard executes.
    pub(crate) fn prepare_script(
        &mut self,
        spec: &CommandSpec,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> Result<Prepared, Text> {
        let found = self.executing.found_script.take();
        let prepared = if let Some(name) = functions::inner_name(spec) {
            if name == ADD_LIBRARIES {
                // Audited without the code, which may contain secrets.
                self.audit(&Args::of(&[args.bytes(0), args.bytes(1)]));
            }
            Ok(self.prepare_for_libraries(name, args.bytes_from(1)))
        } else if !spec.keys.is_empty() {
            let code = found.transpose()?.flatten();
            self.prepare_eval(spec, args, code, ctx, self.script_tracker(ctx))
        } else {
            prepare_management(spec, args, ctx)
        };
        match prepared {
            Err(failure) if self.transaction.is_some() => Ok(Prepared::own(
                Vec::new(),
                vec![FAIL.into(), failure.to_string().into()],
                false,
            )),
            prepared => prepared.map_err(|failure| failure.to_string().into_bytes()),
        }
    }

    fn prepare_eval(
        &self,
        spec: &CommandSpec,
        args: &Args,
        found: Option<Code>,
        ctx: &ClientContext<'_>,
        tracker: Option<u64>,
    ) -> Result<Prepared, Failure> {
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
        // Every command waits for an earlier script that may run cross-shard. So outside database 0, a script may do that only
        // if its MOVE, COPY or SWAPDB could need a second shard.
        let may_cross = match self.routing.database {
            0 => self.allows_cross_shard(ctx),
            _ => self.reaches_dedicated_shards(ctx) && !spec.name.ends_with("_ro"),
        };
        let expects_stored_code = source.is_none()
            && self.is_in_script_shard(ctx.node)
            && ctx.node.knows(Feature::MovableDatabases);
        let (numbering, user) = (self.routing.numbering, self.user_name());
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
        let stores_texts = function.is_none() && self.is_in_script_shard(ctx.node);
        let stored = stores_texts
            .then(|| ctx.node.scripts.script(&digest, self.executing.now_us))
            .flatten();
        let must_store = stores_texts && source.is_some() && stored.is_none();
        let text = call.source.or(stored.as_ref());
        let has_flag = text.is_some_and(|text| quorate_lua::flags_of(text).no_writes);
        let writes = must_store || !is_read(&call, has_flag, ctx);
        Ok(Prepared::own(keys.to_vec(), call.command(), writes))
    }
}

fn prepare_management(spec: &CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> Result<Prepared, Failure> {
    let named = |name: &'static str| Bytes::from_static(name.as_bytes());
    let (command, writes) = match spec.name {
        "script|load" => {
            let (digest, source) = with_digest(args.bytes(2))?;
            (store_command(ScriptMode::Load, &digest, source.as_ref()), true)
        }
        "script|exists" => {
            let digests = args.bytes_from(2);
            ([named(SCRIPTS_EXIST)].into_iter().chain(digests).collect(), false)
        }
        _ => {
            let is_known =
                |word: &[u8]| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
            if args.len() > 3 || !args.iter().skip(2).all(is_known) {
                return Err(Failure::Fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
            }
            ctx.node.scripts.forget_scripts();
            (vec![named(FORGET_SCRIPTS)], true)
        }
    };
    Ok(Prepared::own(Vec::new(), command, writes))
}

/// `EVAL script numkeys [key ...] [arg ...]`, EVALSHA, FCALL, their read-only forms, and FUNCTION
pub(crate) fn eval(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if !ctx.node.has_queues() {
        return data::unknown(session, args, ctx);
    }
    let spec = table::look_up(args).map_err(|_| Failure::Syntax)?;
    let prepared = match spec.too_new(args, ctx.node.cluster_version) {
        Some(failure) => Err(failure.text().to_vec()),
        None => session.prepare_script(spec, args, ctx),
    };
    match prepared {
        Ok(command) => return session.run_with_libraries(ctx, vec![command], None),
        Err(text) => session.reply(|writer| writer.error(&text)),
    }
    Ok(())
}

/// `SCRIPT LOAD script`, `SCRIPT EXISTS sha1 [sha1 ...]` and `SCRIPT FLUSH [ASYNC | SYNC]`
fn manage(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let selected = session.routing.database;
    session.routing.database = selected.max(1);
    let handled = eval(session, args, ctx);
    session.routing.database = selected;
    handled
}

/// SCRIPT KILL and FUNCTION KILL
pub(crate) fn kill(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if !ctx.node.has_queues() {
        return data::unknown(session, args, ctx);
    }
    let ask = |route: &ShardRoute| Part::to_shard(route.shard, ForwardBody::Read(Query::KillScript));
    let is_unsplittable =
        |route: &&ShardRoute| session.allows_cross_shard(ctx) && route.span.as_unsplittable().is_some();
    let unsplittables = ctx.node.regions.iter().filter(is_unsplittable);
    let parts: Vec<Part> = ctx
        .node
        .covered(session.routing.mode)
        .chain(unsplittables)
        .map(ask)
        .collect();
    if parts.is_empty() {
        return Err(Failure::Fixed(NOT_BUSY));
    }
    session.send_parts(ctx, (0, false, Gather::Killed(0)), parts);
    Ok(())
}

pub(crate) const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";

/// SCRIPT HELP
fn help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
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
        ],
    );
    Ok(())
}
