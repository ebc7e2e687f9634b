//! CLIENT and most of its subcommands. `kill` has CLIENT KILL, `pause` has CLIENT PAUSE, and `basic` has PING, HELLO,
//! AUTH, SELECT and the like. `filters` has Valkey's filters of LIST and KILL.
//!
//! Outside cluster mode the cluster appears as one server, so CLIENT LIST, KILL and UNBLOCK reach the connections of
//! all nodes. The driver (the server's event loop) puts the query to every session (a connection's state) through
//! `ClientSession::answer`.

pub(crate) mod basic;
pub(crate) mod description;
pub(crate) mod filters;
pub(crate) mod kill;
pub(crate) mod pause;

use quorate_proto::ClientsQuery;
use quorate_store::RouteMode;

use super::{Handler, TO_ALL_NODES, commands};
use crate::connection::CommandContext;
use crate::connection::identity::Label;
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Writer, parse_i64};
use basic::{check_name, is_plain};

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// A container for client connection commands
    "client" {
        arity: -2, acl: "", since: "2.4.0", complexity: "Depends on subcommand.",
    }

    /// Declare what the client can handle
    "client|capa" "capability..." => capabilities {
        arity: -3, flags: "noscript loading stale", since: "8.0.0", complexity: "O(1)",
    }

    /// Get the current connection name
    "client|getname" => getname {
        arity: 2, flags: "noscript loading stale", since: "2.6.9", complexity: "O(1)",
    }

    /// Show helpful text about the different subcommands
    "client|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Returns the client ID for the current connection
    "client|id" => id {
        arity: 2, flags: "noscript loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Mark the connection as the source of an import, if the server is in import mode
    "client|import-source" "enabled(ON | OFF)" => import_source {
        arity: 3, flags: "noscript loading stale", since: "8.1.0", complexity: "O(1)",
    }

    /// Returns information about the current client connection.
    "client|info" => info {
        arity: 2, flags: "noscript loading stale", tips: "nondeterministic_output", since: "6.2.0", complexity: "O(1)",
    }

    /// Get the list of client connections
    "client|list" "[TYPE normal_master_replica_pubsub(NORMAL | MASTER | REPLICA | PUBSUB)@5.0.0] \
                   [ID client-id:int@6.2.0...]" => list {
        arity: -2, flags: "admin noscript loading stale", tips: "nondeterministic_output",
        since: "2.4.0", complexity: "O(1)",
    }

    /// Set client eviction mode for the current connection
    "client|no-evict" "enabled(ON | OFF)" => no_evict {
        arity: 3, flags: "admin noscript loading stale", since: "7.0.0", complexity: "O(1)",
    }

    /// Controls whether commands sent by the client affect the LRU/LFU of accessed keys
    "client|no-touch" "enabled(ON | OFF)" => no_evict {
        arity: 3, flags: "noscript loading stale", since: "7.2.0", complexity: "O(1)",
    }

    /// Instruct the server whether to reply to commands
    "client|reply" "on_off_skip(ON | OFF | SKIP)" => reply {
        arity: 3, flags: "noscript loading stale", since: "3.2.0", complexity: "O(1)",
    }

    /// Set client or connection specific info
    "client|setinfo" "attr(LIB-NAME libname | LIB-VER libver)" => setinfo {
        arity: 4, flags: "noscript loading stale", tips: TO_ALL_NODES,
        since: "7.2.0", complexity: "O(1)",
    }

    /// Set the current connection name
    "client|setname" "connection-name" => setname {
        arity: 3, flags: "noscript loading stale", tips: TO_ALL_NODES,
        since: "2.6.9", complexity: "O(1)",
    }
}

/// Writes the reply to a query about clients, given the lines that the nodes have answered with.
pub(crate) fn reply_about_clients(query: &ClientsQuery, lines: &str, writer: &mut Writer<'_>) {
    match query {
        ClientsQuery::List { .. } | ClientsQuery::Matching { killer: None, .. } => writer.verbatim(lines),
        ClientsQuery::Unblock { .. }
        | ClientsQuery::Kill { counts: true, .. }
        | ClientsQuery::Matching { .. } => writer.int(lines.lines().count() as i64),
        ClientsQuery::Kill { .. } if lines.is_empty() => writer.error(b"ERR No such client"),
        ClientsQuery::Kill { .. }
        | ClientsQuery::Monitor
        | ClientsQuery::Survey(_)
        | ClientsQuery::Pause { .. }
        | ClientsQuery::Unpause => writer.ok(),
        // FUNCTION STATS is executed again, and replies then.
        ClientsQuery::RunningFunction => {}
    }
}

/// CLIENT REPLY ON | OFF | SKIP
fn reply(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    match args.get(2).to_ascii_lowercase().as_slice() {
        b"on" => ctx.muting().switch_on(),
        b"off" => ctx.muting().switch_off(),
        b"skip" => ctx.muting().skip_next(),
        _ => return Err(Failure::Syntax),
    }
    ctx.reply_ok()
}

/// CLIENT ID
fn id(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let number = ctx.client().identity.number;
    ctx.reply(|writer| writer.int(number as i64));
    Ok(())
}

/// CLIENT GETNAME
fn getname(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let name = ctx.client().identity.label(Label::Name).clone();
    ctx.reply(|writer| {
        if name.is_empty() {
            writer.null()
        } else {
            writer.bulk(&name)
        }
    });
    Ok(())
}

/// CLIENT SETNAME name
fn setname(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args.get(2))?;
    ctx.client_mut().identity.set_label(Label::Name, args.get(2));
    ctx.reply_ok()
}

/// CLIENT SETINFO LIB-NAME name | LIB-VER version
fn setinfo(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (label, name) = match &args.get(2).to_ascii_lowercase()[..] {
        b"lib-name" => (Label::Library, "lib-name"),
        b"lib-ver" => (Label::LibraryVersion, "lib-ver"),
        _ => return ctx.reply_error(&failure::quoting("ERR Unrecognized option '", args.get(2), "'")),
    };
    if !is_plain(args.get(3)) {
        let text = format!("ERR {name} cannot contain spaces, newlines or special characters.");
        return ctx.reply_error(text.as_bytes());
    }
    ctx.client_mut().identity.set_label(label, args.get(3));
    ctx.reply_ok()
}

/// CLIENT CAPA. As in Valkey, unknown capabilities are ignored. The only known one allows `-REDIRECT`, which no node
/// needs to send, so it only serves as a filter.
fn capabilities(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if (2..args.len()).any(|at| args.is(at, "redirect")) {
        ctx.client_mut().identity.set_label(Label::Capabilities, b"r");
    }
    ctx.reply_ok()
}

/// CLIENT IMPORT-SOURCE ON | OFF. There is no import mode, outside which Valkey refuses any argument but OFF.
fn import_source(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if !args.is(2, "off") {
        return Err(Failure::Fixed("ERR Server is not in import mode"));
    }
    ctx.reply_ok()
}

/// CLIENT INFO
fn info(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let line = ctx.describe_client(args);
    ctx.reply(|writer| writer.verbatim(&line));
    Ok(())
}

/// `CLIENT LIST [TYPE type] [ID id ...]`
fn list(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (mut ids, mut subscribes) = (Vec::new(), None);
    if args.len() == 4 && args.is(2, "type") {
        match args.get(3).to_ascii_lowercase().as_slice() {
            b"normal" => subscribes = Some(false),
            b"pubsub" => subscribes = Some(true),
            b"master" | b"primary" | b"replica" | b"slave" => {
                ctx.reply(|writer| writer.verbatim(""));
                return Ok(());
            }
            _ => {
                return ctx.reply_error(&failure::quoting("ERR Unknown client type '", args.get(3), "'"));
            }
        }
    } else if args.len() > 3 && args.is(2, "id") && !args.iter().skip(4).any(filters::is_name) {
        for id in args.iter().skip(3) {
            let id = parse_i64(id).filter(|id| *id >= 0);
            let id = id.ok_or(Failure::Fixed("ERR Invalid client ID"))?;
            ids.push(id.cast_unsigned());
        }
        ids.sort_unstable();
    } else if args.len() != 2 {
        return filters::ask(ctx, args);
    }
    // Cluster clients ask every node. To other clients the cluster is one server.
    let is_for_all_nodes = ctx.routing().mode == RouteMode::Proxy;
    ctx.ask_clients(ClientsQuery::List { ids, subscribes }, is_for_all_nodes);
    Ok(())
}

/// CLIENT NO-EVICT and NO-TOUCH ON | OFF: accepted, because there is no eviction.
fn no_evict(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if !args.is(2, "on") && !args.is(2, "off") {
        return Err(Failure::Syntax);
    }
    ctx.reply_ok()
}

/// CLIENT HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "CLIENT",
        &[
            (
                "CACHING (YES|NO)",
                "Track the keys of the next command, or not, in the modes OPTIN and OPTOUT.",
            ),
            ("CAPA <capability> ...", "Declare what the client can handle."),
            (
                "GETREDIR",
                "Return the ID of the connection that gets the invalidations.",
            ),
            ("GETNAME", "Return the name of the current connection."),
            ("ID", "Return the ID of the current connection."),
            (
                "IMPORT-SOURCE (ON|OFF)",
                "Only OFF is accepted; there is no import mode.",
            ),
            ("INFO", "Return information about the current client connection."),
            (
                "KILL <option> <value> ...",
                "Close the connections that fit filters such as ID, TYPE, USER, ADDR, NAME, IDLE and MAXAGE.",
            ),
            (
                "LIST [options ...]",
                "Return information about the client connections of all nodes; in cluster mode, of this one.",
            ),
            ("NO-EVICT (ON|OFF)", "Accepted; there is no eviction."),
            ("NO-TOUCH (ON|OFF)", "Accepted; there is no eviction."),
            (
                "PAUSE <timeout> [WRITE|ALL]",
                "Hold back all commands, or the writes, for <timeout> milliseconds.",
            ),
            (
                "REPLY (ON|OFF|SKIP)",
                "Control the replies to the current connection.",
            ),
            (
                "SETINFO (LIB-NAME|LIB-VER) <value>",
                "Set the client library's name or version.",
            ),
            (
                "SETNAME <name>",
                "Assign the name <name> to the current connection.",
            ),
            (
                "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN] [OPTOUT] [NOLOOP]",
                "Report changes of keys, for a cache in the client.",
            ),
            ("TRACKINGINFO", "Return how the current connection tracks keys."),
            (
                "UNBLOCK <clientid> [TIMEOUT|ERROR]",
                "End the wait of a blocked client.",
            ),
            ("UNPAUSE", "End a pause."),
        ],
    );
    Ok(())
}
