//! CLIENT and most of its subcommands. `kill` has CLIENT KILL, `pause` has CLIENT PAUSE, and `basic` has PING, HELLO,
//! AUTH, SELECT and the like.
//!
//! Outside cluster mode the cluster appears as one server, so CLIENT LIST, KILL and UNBLOCK reach the connections of
//! all nodes. The driver (the server's event loop) puts the query to every session (a connection's state) through
//! [`ClientSession::answer`].

pub(crate) mod basic;
pub(crate) mod kill;
pub(crate) mod pause;

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use quorate_proto::{ClientsQuery, TopicKind};
use quorate_store::{RequestId, RouteMode};

use super::transactions::Transaction;
use super::{Handler, TO_ALL_NODES, commands};
use crate::connection::identity::Label;
use crate::connection::reply::muting;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Protocol, Writer, parse_i64};
use basic::{check_name, is_plain};

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// A container for client connection commands
    "client" {
        arity: -2, acl: "", since: "2.4.0", complexity: "Depends on subcommand.",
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
    "client|reply" "on_off_skip(ON | OFF | SKIP)" => muting::client_reply {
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

impl ClientSession {
    /// Applies the query of a [`PendingAction::Clients`](crate::PendingAction::Clients) to this connection.
    /// If the connection matches, returns its line for the reply.
    pub fn answer(&mut self, query: &ClientsQuery, ctx: &mut ClientContext<'_>) -> Option<String> {
        let is_found = match query {
            ClientsQuery::List { ids, subscribes } => {
                !self.ended()
                    && (ids.is_empty() || ids.binary_search(&self.identity.number).is_ok())
                    && *subscribes != Some(self.subscriptions.is_empty())
            }
            ClientsQuery::Unblock { client, with_error } => {
                *client == self.identity.number && self.unblock(*with_error, ctx)
            }
            ClientsQuery::Kill { filter, .. } => return self.end_if(filter, ctx).then(|| "\n".into()),
            ClientsQuery::Monitor
            | ClientsQuery::Survey(_)
            | ClientsQuery::Pause { .. }
            | ClientsQuery::Unpause
            | ClientsQuery::RunningFunction => false,
        };
        is_found.then(|| describe(self, None, ctx))
    }

    /// Finishes the command of a [`PendingAction::Clients`](crate::PendingAction::Clients), given the lines that the
    /// nodes have answered with.
    pub fn complete_clients(
        &mut self,
        id: RequestId,
        query: &ClientsQuery,
        lines: &str,
        ctx: &mut ClientContext<'_>,
    ) {
        if *query == ClientsQuery::RunningFunction {
            self.take_running_functions(lines);
        }
        self.complete_pending_action(id, |writer| reply_about_clients(query, lines, writer));
        self.process(ctx);
    }
}

fn reply_about_clients(query: &ClientsQuery, lines: &str, writer: &mut Writer<'_>) {
    match query {
        ClientsQuery::List { .. } => writer.verbatim(lines),
        ClientsQuery::Unblock { .. } | ClientsQuery::Kill { counts: true, .. } => {
            writer.int(lines.lines().count() as i64)
        }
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

/// CLIENT ID
fn id(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let number = session.identity.number;
    session.reply(|writer| writer.int(number as i64));
    Ok(())
}

/// CLIENT GETNAME
fn getname(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let name = session.identity.label(Label::Name).clone();
    session.reply(|writer| {
        if name.is_empty() {
            writer.null()
        } else {
            writer.bulk(&name)
        }
    });
    Ok(())
}

/// CLIENT SETNAME name
fn setname(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    check_name(args.get(2))?;
    session.identity.set_label(Label::Name, args.get(2));
    session.reply_ok()
}

/// CLIENT SETINFO LIB-NAME name | LIB-VER version
fn setinfo(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let (label, name) = match &args.get(2).to_ascii_lowercase()[..] {
        b"lib-name" => (Label::Library, "lib-name"),
        b"lib-ver" => (Label::LibraryVersion, "lib-ver"),
        _ => return session.reply_error(&failure::quoting("ERR Unrecognized option '", args.get(2), "'")),
    };
    if !is_plain(args.get(3)) {
        let text = format!("ERR {name} cannot contain spaces, newlines or special characters.");
        return session.reply_error(text.as_bytes());
    }
    session.identity.set_label(label, args.get(3));
    session.reply_ok()
}

/// CLIENT INFO
fn info(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let line = describe(session, Some(args), ctx);
    session.reply(|writer| writer.verbatim(&line));
    Ok(())
}

/// `CLIENT LIST [TYPE type] [ID id ...]`
fn list(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let (mut ids, mut subscribes) = (Vec::new(), None);
    if args.len() == 4 && args.is(2, "type") {
        match args.get(3).to_ascii_lowercase().as_slice() {
            b"normal" => subscribes = Some(false),
            b"pubsub" => subscribes = Some(true),
            b"master" | b"replica" | b"slave" => {
                session.reply(|writer| writer.verbatim(""));
                return Ok(());
            }
            _ => {
                return session.reply_error(&failure::quoting("ERR Unknown client type '", args.get(3), "'"));
            }
        }
    } else if args.len() > 3 && args.is(2, "id") {
        for id in args.iter().skip(3) {
            let id = parse_i64(id).filter(|id| *id >= 0);
            let id = id.ok_or(Failure::Fixed("ERR Invalid client ID"))?;
            ids.push(id.cast_unsigned());
        }
        ids.sort_unstable();
    } else if args.len() != 2 {
        return Err(Failure::Syntax);
    }
    // Cluster clients ask every node. To other clients the cluster is one server.
    let is_for_all_nodes = session.routing.mode == RouteMode::Proxy;
    session.ask_clients(ClientsQuery::List { ids, subscribes }, is_for_all_nodes);
    Ok(())
}

/// Describes the connection for CLIENT LIST and INFO: the fields of Redis 7.4, in their order. `args` is the command that
/// the connection is executing.
pub(crate) fn describe(session: &ClientSession, args: Option<&Args>, ctx: &ClientContext<'_>) -> String {
    let age_s = ctx.wall_ms.saturating_sub(session.identity.created_ms) / 1000;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let argument_bytes: usize = args.map_or(0, |args| args.iter().map(<[u8]>::len).sum());
    let (command, active_ms) = session
        .statistics
        .last()
        .unwrap_or(("NULL", session.identity.created_ms));
    let queued = session.transaction.as_ref().map(Transaction::len);
    let flags = [
        ('O', session.is_monitor()),
        ('P', !session.subscriptions.is_empty()),
        ('x', queued.is_some()),
        ('b', session.is_blocked()),
        ('t', session.tracks()),
        ('R', session.has_broken_redirect()),
        ('B', session.tracks_by_prefix()),
    ];
    let flags: String = flags
        .into_iter()
        .filter_map(|(flag, is_set)| is_set.then_some(flag))
        .collect();
    let (input, output) = (session.input().capacity(), session.output.capacity());
    let fields: [(&str, &dyn Display); 31] = [
        ("id", &session.identity.number),
        ("addr", &session.peer()),
        ("laddr", &local_address(ctx)),
        // The session has no socket.
        ("fd", &-1),
        ("name", &text(session.identity.label(Label::Name))),
        ("age", &age_s),
        ("idle", &(ctx.wall_ms.saturating_sub(active_ms) / 1000)),
        ("flags", &(if flags.is_empty() { "N" } else { flags.as_str() })),
        ("db", &session.routing.numbering.shown(session.routing.database)),
        ("sub", &session.subscriptions.count(TopicKind::Channel)),
        ("psub", &session.subscriptions.count(TopicKind::Pattern)),
        ("ssub", &session.subscriptions.count(TopicKind::Sharded)),
        ("multi", &queued.map_or(-1, |count| count as i64)),
        ("watch", &session.watched.len()),
        ("qbuf", &session.input().len()),
        ("qbuf-free", &(input - session.input().len())),
        ("argv-mem", &argument_bytes),
        ("multi-mem", &session.queued_bytes()),
        ("rbs", &output),
        ("rbp", &output),
        ("obl", &session.output.len()),
        ("oll", &session.replies.len()),
        ("omem", &(session.output.len() + session.replies.bytes())),
        (
            "tot-mem",
            &(size_of::<ClientSession>() + session.held().max(input + output) + argument_bytes),
        ),
        ("events", &(if session.output.is_empty() { "r" } else { "rw" })),
        ("cmd", &command),
        ("user", &String::from_utf8_lossy(session.user_name())),
        ("redir", &session.redirect_number()),
        ("resp", &(if session.protocol == Protocol::Resp2 { 2 } else { 3 })),
        ("lib-name", &text(session.identity.label(Label::Library))),
        ("lib-ver", &text(session.identity.label(Label::LibraryVersion))),
    ];
    let mut line = String::new();
    for (name, value) in fields {
        let blank = if line.is_empty() { "" } else { " " };
        // Writing to a string cannot fail.
        let _ = write!(line, "{blank}{name}={value}");
    }
    line.push('\n');
    line
}

/// The address at which clients reach this node.
pub(crate) fn local_address(ctx: &ClientContext<'_>) -> String {
    let own = ctx.node.store_info(ctx.node.store);
    let host = own.map_or("", |own| own.client_host.as_str());
    format!("{host}:{}", ctx.node.tcp_port)
}

/// CLIENT NO-EVICT and NO-TOUCH ON | OFF: accepted, because there is no eviction.
fn no_evict(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    if !args.is(2, "on") && !args.is(2, "off") {
        return Err(Failure::Syntax);
    }
    session.reply_ok()
}

/// CLIENT HELP
fn help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
        "CLIENT",
        &[
            (
                "CACHING (YES|NO)",
                "Track the keys of the next command, or not, in the modes OPTIN and OPTOUT.",
            ),
            (
                "GETREDIR",
                "Return the ID of the connection that gets the invalidations.",
            ),
            ("GETNAME", "Return the name of the current connection."),
            ("ID", "Return the ID of the current connection."),
            ("INFO", "Return information about the current client connection."),
            (
                "KILL <option> <value> ...",
                "Close the connections that fit ID, TYPE, USER, ADDR, LADDR, SKIPME and MAXAGE.",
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

impl ClientSession {
    /// Replies to a HELP subcommand in Redis's format.
    pub(crate) fn reply_help(&mut self, container: &str, subcommands: &[(&str, &str)]) {
        self.reply(|writer| {
            writer.array(2 * subcommands.len() + 3);
            writer.simple(&format!(
                "{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
            ));
            for (usage, meaning) in subcommands {
                writer.simple(usage);
                writer.simple(&format!("    {meaning}"));
            }
            writer.simple("HELP");
            writer.simple("    Prints this help.");
        });
    }
}
