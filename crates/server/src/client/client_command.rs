//! CLIENT.
//!
//! A session knows only its own connection, so CLIENT LIST has one line.

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use quorate_proto::TopicKind;

use super::connection::{check_name, is_plain};
use super::failure::{self, Failure};
use super::{ClientContext, ClientSession, Handled};
use crate::resp::{Args, Protocol, parse_i64};

impl ClientSession {
    /// Sets the name; an empty one means none. The name is copied, because a slice would keep the input buffer in
    /// memory as long as the connection.
    pub(super) fn set_name(&mut self, name: &[u8]) {
        self.name = Bytes::copy_from_slice(name);
    }
}

/// CLIENT ID
pub(super) fn id(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let number = session.number;
    session.reply(|writer| writer.int(number as i64));
    Ok(())
}

/// CLIENT GETNAME
pub(super) fn getname(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let name = session.name.clone();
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
pub(super) fn setname(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    check_name(args.get(2))?;
    session.set_name(args.get(2));
    session.reply(|writer| writer.ok());
    Ok(())
}

/// CLIENT SETINFO LIB-NAME name | LIB-VER version
pub(super) fn setinfo(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let plain = is_plain(args.get(3));
    let value = Bytes::copy_from_slice(args.get(3));
    if args.get(2).eq_ignore_ascii_case(b"lib-name") {
        if !plain {
            return Err(Failure::Fixed(
                "ERR lib-name cannot contain spaces, newlines or special characters.",
            ));
        }
        session.library_name = value;
    } else if args.get(2).eq_ignore_ascii_case(b"lib-ver") {
        if !plain {
            return Err(Failure::Fixed(
                "ERR lib-ver cannot contain spaces, newlines or special characters.",
            ));
        }
        session.library_version = value;
    } else {
        let text = failure::quoting("ERR Unrecognized option '", args.get(2), "'");
        session.reply(|writer| writer.error(&text));
        return Ok(());
    }
    session.reply(|writer| writer.ok());
    Ok(())
}

/// CLIENT INFO
pub(super) fn info(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let line = describe(session, args, ctx);
    session.reply(|writer| writer.verbatim(&line));
    Ok(())
}

/// `CLIENT LIST [TYPE type] [ID id ...]`
pub(super) fn list(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut listed = true;
    if args.len() == 4 && args.get(2).eq_ignore_ascii_case(b"type") {
        match args.get(3).to_ascii_lowercase().as_slice() {
            b"normal" => {}
            b"master" | b"replica" | b"slave" | b"pubsub" => listed = false,
            _ => {
                let text = failure::quoting("ERR Unknown client type '", args.get(3), "'");
                session.reply(|writer| writer.error(&text));
                return Ok(());
            }
        }
    } else if args.len() > 3 && args.get(2).eq_ignore_ascii_case(b"id") {
        listed = false;
        for id in args.iter().skip(3) {
            let id = parse_i64(id).filter(|id| *id >= 0);
            let id = id.ok_or(Failure::Fixed("ERR Invalid client ID"))?;
            listed |= id == session.number as i64;
        }
    } else if args.len() != 2 {
        return Err(Failure::Syntax);
    }
    let line = if listed {
        describe(session, args, ctx)
    } else {
        String::new()
    };
    session.reply(|writer| writer.verbatim(&line));
    Ok(())
}

/// Describes the connection as Redis does: with the fields of 7.0 in their order, and then those of 7.2 that are known
/// here.
pub(super) fn describe(session: &ClientSession, args: &Args, ctx: &ClientContext<'_>) -> String {
    let age_s = ctx.wall_ms.saturating_sub(session.created_ms) / 1000;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let argument_bytes: usize = args.iter().map(<[u8]>::len).sum();
    let (input, output) = (session.input.capacity(), session.output.capacity());
    let fields: [(&str, &dyn Display); 30] = [
        ("id", &session.number),
        ("addr", &session.peer_addr),
        ("laddr", &local_address(ctx)),
        // The session has no socket.
        ("fd", &-1),
        ("name", &text(&session.name)),
        ("age", &age_s),
        ("idle", &0),
        (
            "flags",
            &(if session.subscriptions.is_empty() {
                "N"
            } else {
                "P"
            }),
        ),
        ("db", &session.numbering.shown(session.database)),
        ("sub", &session.subscriptions.count(TopicKind::Channel)),
        ("psub", &session.subscriptions.count(TopicKind::Pattern)),
        ("ssub", &session.subscriptions.count(TopicKind::Sharded)),
        ("multi", &-1),
        ("qbuf", &session.input.len()),
        ("qbuf-free", &(input - session.input.len())),
        ("argv-mem", &argument_bytes),
        ("multi-mem", &0),
        ("rbs", &output),
        ("rbp", &output),
        ("obl", &session.output.len()),
        ("oll", &session.ring.len()),
        ("omem", &0),
        (
            "tot-mem",
            &(size_of::<ClientSession>() + input + output + argument_bytes),
        ),
        ("events", &"r"),
        ("cmd", &super::table::look_up(args).map_or("", |spec| spec.name)),
        ("user", &String::from_utf8_lossy(session.user_name())),
        ("redir", &-1),
        ("resp", &(if session.protocol == Protocol::Resp2 { 2 } else { 3 })),
        ("lib-name", &text(&session.library_name)),
        ("lib-ver", &text(&session.library_version)),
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
fn local_address(ctx: &ClientContext<'_>) -> String {
    let own = ctx.node.store_info(ctx.node.store);
    let host = own.map_or("", |own| own.client_host.as_str());
    format!("{host}:{}", ctx.node.tcp_port)
}

/// CLIENT REPLY: only ON is accepted. Without replies, a client could not tell which writes are safe.
pub(super) fn reply(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    match args.get(2).to_ascii_lowercase().as_slice() {
        b"on" => session.reply(|writer| writer.ok()),
        b"off" | b"skip" => return Err(Failure::Fixed("ERR CLIENT REPLY OFF and SKIP are not supported")),
        _ => return Err(Failure::Syntax),
    }
    Ok(())
}

/// CLIENT NO-EVICT and NO-TOUCH ON | OFF: accepted, because there is no eviction.
pub(super) fn no_evict(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    if !args.get(2).eq_ignore_ascii_case(b"on") && !args.get(2).eq_ignore_ascii_case(b"off") {
        return Err(Failure::Syntax);
    }
    session.reply(|writer| writer.ok());
    Ok(())
}

/// CLIENT HELP
pub(super) fn help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
        "CLIENT",
        &[
            ("GETNAME", "Return the name of the current connection."),
            ("ID", "Return the ID of the current connection."),
            ("INFO", "Return information about the current client connection."),
            (
                "LIST [options ...]",
                "Return information about the current client connection, if it matches.",
            ),
            ("NO-EVICT (ON|OFF)", "Accepted; there is no eviction."),
            ("NO-TOUCH (ON|OFF)", "Accepted; there is no eviction."),
            ("REPLY ON", "Accepted; replies are always sent."),
            (
                "SETINFO (LIB-NAME|LIB-VER) <value>",
                "Set the client library's name or version.",
            ),
            (
                "SETNAME <name>",
                "Assign the name <name> to the current connection.",
            ),
            (
                "UNBLOCK <clientid> [TIMEOUT|ERROR]",
                "End the wait of a blocked client of this node.",
            ),
        ],
    );
    Ok(())
}

impl ClientSession {
    /// The reply of a HELP subcommand, in Redis's form.
    pub(super) fn reply_help(&mut self, container: &str, subcommands: &[(&str, &str)]) {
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
