//! FCALL and FUNCTION. A function runs like a script. Libraries are stored in the shard of slot 0, with databases 1 to
//! 15.

use bytes::Bytes;
use quorate_model_redis::commands::functions::{
    ADD_LIBRARIES, REMOVE_LIBRARIES, SHOW_LIBRARIES, TO_EACH_NODE, is_change_of_libraries, is_on_libraries,
};
use quorate_proto::{ClientsQuery, Feature};
use quorate_store::RouteMode;

use super::{eval, kill};
use crate::commands::data::Prepared;
use crate::commands::table::CommandSpec;
use crate::commands::{Handler, commands};
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const TO_ALL: &str = "request_policy:all_shards response_policy:all_succeeded";

commands! {
    for Handler { group: "scripting", acl: "scripting", feature: Functions, since: "7.0.0" }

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

/// The internal command that carries a FUNCTION subcommand to the libraries' shard. `None` for all other commands.
pub(crate) fn inner_name(spec: &CommandSpec) -> Option<&'static str> {
    match spec.name.strip_prefix("function|")? {
        "load" | "restore" => Some(ADD_LIBRARIES),
        "delete" | "flush" => Some(REMOVE_LIBRARIES),
        "list" | "dump" | "stats" => Some(SHOW_LIBRARIES),
        _ => None,
    }
}

impl ClientSession {
    /// Builds the internal command `name`. `words` begin with the subcommand of FUNCTION.
    pub(crate) fn prepare_for_libraries(
        &self,
        name: &'static str,
        words: impl IntoIterator<Item = Bytes>,
    ) -> Prepared {
        // Cluster clients send the command to every node, so the shard must tolerate repeats. Quorate's own client,
        // which sets its mode explicitly, sends it once.
        let is_repeated = self.routing.mode == RouteMode::Redirect && !self.routing.has_chosen_mode;
        let head = [name, if is_repeated { TO_EACH_NODE } else { "" }].map(Bytes::from);
        Prepared::own(
            Vec::new(),
            head.into_iter().chain(words).collect(),
            name != SHOW_LIBRARIES,
        )
    }

    /// Like [`ClientSession::run`], for commands that may include FCALL and FUNCTION.
    pub(crate) fn run_with_libraries(
        &mut self,
        ctx: &mut ClientContext<'_>,
        mut all: Vec<Prepared>,
        watched: Option<Vec<(Bytes, u128)>>,
    ) -> Handled {
        // The shard sends a change back until the leases on the old code have run out. Later commands must neither overtake
        // it nor use such a lease.
        if all.iter().any(|command| is_change_of_libraries(command.words())) {
            self.order.run_alone();
        }
        if self.is_in_script_shard(ctx.node) {
            if let [command] = &mut all[..] {
                self.use_read_only_code(command, ctx);
            }
            return self.run(ctx, all, watched, Shape::Plain);
        }
        let on_libraries = all
            .iter()
            .filter(|command| is_on_libraries(command.words()))
            .count();
        if on_libraries == 0 {
            return self.run_with_fetched(ctx, all, watched);
        }
        if on_libraries < all.len() || watched.as_ref().is_some_and(|watched| !watched.is_empty()) {
            return Err(Failure::Fixed(
                "EXECABORT in a database that is sharded or has a dedicated shard, a transaction cannot have FCALL after a \
                 change of libraries, nor under ONCE both FUNCTION and keys; nothing was run",
            ));
        }
        let selected = self.routing.database;
        self.routing.database = 1;
        let handled = self.run(ctx, all, watched, Shape::Plain);
        self.routing.database = selected;
        handled
    }
}

/// FUNCTION STATS. A function runs wherever its keys are, so the nodes are asked first, and then the libraries' shard.
fn stats(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let running = &mut session.diagnosis.running_function;
    if !std::mem::take(&mut running.is_answered) {
        let asks_all = session.routing.mode == RouteMode::Proxy && ctx.node.knows(Feature::Redis8Behavior);
        session.ask_clients(ClientsQuery::RunningFunction, asks_all);
        session.order.postpone(args);
        session.statistics.leave_untimed();
        return Ok(());
    }
    let entry_id = session.replies.next();
    eval(session, args, ctx)?;
    if let Some(Entry::Single { shape, .. }) = session.replies.get_mut(entry_id) {
        *shape = Shape::FunctionStats;
        session.order.run_alone();
    }
    Ok(())
}

/// FUNCTION HELP
fn help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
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
