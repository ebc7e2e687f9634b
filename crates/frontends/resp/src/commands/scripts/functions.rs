//! FCALL and FUNCTION. A function runs like a script. Libraries are stored in the shard of slot 0, with databases 1 to
//! 15.

use bytes::Bytes;
use quorate_model_redis::request::{Internal, SHARED_DATABASE, Step, Work};
use quorate_proto::ClientsQuery;
use quorate_store::RouteMode;

use super::kill::kill;
use super::{code, eval, run};
use crate::commands::table::CommandSpec;
use crate::commands::{Handler, commands};
use crate::connection::CommandContext;
use crate::connection::reply::Shape;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const TO_ALL: &str = "request_policy:all_shards response_policy:all_succeeded";

commands! {
    for Handler { group: "scripting", acl: "scripting", added: Functions, since: "7.0.0" }

    /// Invoke a function
    "fcall" "function numkeys:int [key...] [arg...]" => eval {
        arity: -3, flags: "noscript stale skip_monitor no_mandatory_keys movablekeys",
        keys: &[
            counted(2, "RW access update")
                .notes("We cannot tell how the keys will be used so we assume the worst, RW and UPDATE"),
        ],
        returns_data: Always, writes: true, may_be_put_off: true, complexity: "Depends on the function.",
        order: Announces,
    }

    /// Invoke a read-only function
    "fcall_ro" "function numkeys:int [key...] [arg...]" => eval {
        arity: -3, flags: "readonly noscript stale skip_monitor no_mandatory_keys movablekeys",
        keys: &[
            counted(2, "RO access")
                .notes("We cannot tell how the keys will be used so we assume the worst, RO and ACCESS"),
        ],
        returns_data: Always, may_be_put_off: true, complexity: "Depends on the function.",
    }

    /// A container for commands on libraries of functions
    "function" {
        arity: -2, acl: "", complexity: "Depends on subcommand.",
    }

    /// Delete a library with its functions
    "function|delete" "library-name" => eval {
        arity: 3, flags: "write noscript", tips: TO_ALL, writes: true, is_audited: true, order: Plain,
        complexity: "O(N), N being the number of its functions",
    }

    /// Return all libraries as a payload for FUNCTION RESTORE
    "function|dump" => eval {
        arity: 2, flags: "noscript", returns_data: Always, complexity: "O(N), N being the size of all libraries",
    }

    /// Delete all libraries
    "function|flush" "[async(ASYNC | SYNC)]" => eval {
        arity: -2, flags: "write noscript", tips: TO_ALL, writes: true, is_audited: true, complexity: "O(1)",
        order: Plain,
    }

    /// Show helpful text about the different subcommands
    "function|help" => help {
        arity: 2, flags: "loading stale", complexity: "O(1)",
    }

    /// Kill the function currently in execution
    "function|kill" => kill {
        arity: 2, flags: "noscript allow_busy", tips: "request_policy:all_shards response_policy:one_succeeded",
        is_audited: true, complexity: "O(1)",
    }

    /// List libraries and their functions
    "function|list" "[LIBRARYNAME library-name-pattern] [WITHCODE]" => eval {
        arity: -2, flags: "noscript", tips: "nondeterministic_output_order", returns_data: Always,
        complexity: "O(N), N being the number of functions",
    }

    /// Create or replace a library
    "function|load" "[replace:REPLACE] function-code" => eval {
        arity: -3, flags: "write denyoom noscript", tips: TO_ALL, writes: true, order: Plain,
        complexity: "O(N), N being the length of the code",
    }

    /// Restore libraries from a payload of FUNCTION DUMP
    "function|restore" "serialized-value [policy(FLUSH | APPEND | REPLACE)]" => eval {
        arity: -3, flags: "write denyoom noscript", tips: TO_ALL, writes: true, order: Plain,
        complexity: "O(N), N being the length of the payload",
    }

    /// Show the running function, and count libraries and functions
    "function|stats" => stats {
        arity: 2, flags: "noscript allow_busy",
        tips: "nondeterministic_output request_policy:all_shards response_policy:special",
        complexity: "O(N), N being the number of functions",
    }
}

/// The internal operation that carries a FUNCTION subcommand to the libraries' shard. `None` for all other commands.
pub(crate) fn operation_of(spec: &CommandSpec) -> Option<Internal> {
    match spec.name.strip_prefix("function|")? {
        "load" | "restore" => Some(Internal::AddLibraries),
        "delete" | "flush" => Some(Internal::RemoveLibraries),
        "list" | "dump" | "stats" => Some(Internal::ShowLibraries),
        _ => None,
    }
}

/// Builds a step on the libraries. `words` begin with the subcommand of FUNCTION.
pub(crate) fn prepare_for_libraries(
    ctx: &CommandContext<'_>,
    operation: Internal,
    words: impl IntoIterator<Item = Bytes>,
) -> Step {
    // Cluster clients send the command to every node, so the shard must tolerate repeats. Quorate's own client,
    // which sets its mode explicitly, sends it once.
    let is_repeated = ctx.routing().mode == RouteMode::Redirect && !ctx.routing().has_chosen_mode;
    Step::on_libraries(operation, is_repeated, words)
}

/// Like [`CommandContext::submit`], for commands that may include FCALL and FUNCTION.
pub(crate) fn run_with_libraries(ctx: &mut CommandContext<'_>, mut work: Work, shape: Shape) -> Handled {
    // The shard sends a change back until the leases on the old code have run out. Later commands must neither overtake
    // it nor use such a lease.
    if work.steps().iter().any(|step| step.view().changes_libraries()) {
        ctx.run_alone();
    }
    if ctx.routing().is_in_script_shard(ctx.node) {
        if let [command] = work.steps_mut() {
            code::use_read_only_code(ctx, command);
        }
        return ctx.submit(work, shape);
    }
    let on_libraries = work
        .steps()
        .iter()
        .filter(|step| step.view().is_on_libraries())
        .count();
    if on_libraries == 0 {
        return code::run_with_fetched(ctx, work, shape);
    }
    if on_libraries < work.steps().len() || !work.watched().is_empty() {
        return Err(Failure::Fixed(
            "EXECABORT in a database that is sharded or has a dedicated shard, a transaction cannot have FCALL after a \
             change of libraries, nor under ONCE both FUNCTION and keys; nothing was run",
        ));
    }
    ctx.submit_in(SHARED_DATABASE, work, shape)
}

/// FUNCTION STATS. A function runs wherever its keys are, so the nodes are asked first, and then the libraries' shard.
fn stats(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if !ctx.client_mut().diagnosis.take_functions_reported() {
        let asks_all = ctx.routing().mode == RouteMode::Proxy;
        ctx.ask_clients(ClientsQuery::RunningFunction, asks_all);
        ctx.run_again(args);
        return Ok(());
    }
    run(ctx, args, Shape::FunctionStats)?;
    if ctx.awaits_answer() {
        ctx.run_alone();
    }
    Ok(())
}

/// FUNCTION HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "FUNCTION",
        &[
            ("DELETE <library>", "Delete a library."),
            ("DUMP", "Return all libraries as a payload for RESTORE."),
            ("FLUSH [ASYNC|SYNC]", "Delete all libraries."),
            ("KILL", "The same as SCRIPT KILL."),
            (
                "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
                "List libraries and their functions.",
            ),
            (
                "LOAD [REPLACE] <code>",
                "Keep a library for the whole cluster; return its name.",
            ),
            (
                "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
                "Load all libraries of a payload, or none.",
            ),
            (
                "STATS",
                "Show the running function, and count libraries and functions.",
            ),
        ],
    );
    Ok(())
}
