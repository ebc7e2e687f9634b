//! AUTH, ECHO, HELLO, PING, QUIT, RESET and SELECT: the basic commands on a connection.

use quorate_model_redis::DATABASES;
use quorate_proto::REDIS_VERSION;
use quorate_store::{ReadFrom, RouteMode};

use crate::commands::server::modules;
use crate::commands::{Handler, commands, integer, pubsub, tracking};
use crate::connection::CommandContext;
use crate::connection::identity::Label;
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Protocol, parse_i64};

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Authenticate to the server
    "auth" "[username@6.0.0] password" => auth {
        arity: -2, flags: "noscript loading stale fast no_auth allow_busy", since: "1.0.0", complexity: "O(1)",
    }

    /// Echo the given string
    "echo" "message" => echo {
        arity: 2, flags: "loading stale fast", since: "1.0.0", complexity: "O(1)",
    }

    /// Handshake with Redis
    "hello" "[arguments(protover:int [AUTH username_password(username password)] [SETNAME clientname])]" => hello {
        arity: -1, flags: "noscript loading stale fast no_auth allow_busy", since: "6.0.0", complexity: "O(1)",
    }

    /// Ping the server
    "ping" "[message]" => ping {
        arity: -1, flags: "fast", tips: "request_policy:all_shards response_policy:all_succeeded",
        while_subscribed: true,
        since: "1.0.0", complexity: "O(1)",
    }

    /// Close the connection
    "quit" => quit {
        arity: -1, flags: "noscript loading stale fast no_auth allow_busy", skips_queue: true, sets_context: true,
        while_subscribed: true,
        since: "1.0.0", complexity: "O(1)",
    }

    /// Reset the connection
    "reset" => reset {
        arity: 1, flags: "noscript loading stale fast no_auth allow_busy", skips_queue: true, while_subscribed: true,
        since: "6.2.0", complexity: "O(1)",
    }

    /// Change the selected database for the current connection
    "select" "index:int" => select {
        arity: 2, flags: "loading stale fast", sets_context: true, since: "1.0.0", complexity: "O(1)",
    }
}

/// `PING [message]`
fn ping(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    match args.len() {
        1 | 2 if ctx.client().is_in_subscriber_mode() => ctx.reply(|writer| {
            writer.array(2);
            writer.bulk(b"pong");
            writer.bulk(args.iter().nth(1).unwrap_or_default());
        }),
        1 => ctx.reply(|writer| writer.simple("PONG")),
        2 => ctx.reply(|writer| writer.bulk(args.get(1))),
        _ => return Err(Failure::Arity("ping")),
    }
    Ok(())
}

/// ECHO message
fn echo(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    ctx.reply(|writer| writer.bulk(args.get(1)));
    Ok(())
}

/// `AUTH [username] password`
fn auth(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let user = match args.len() {
        2 if ctx.node.access.users.default_user().passwords().is_none() => {
            return Err(Failure::Fixed(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ));
        }
        2 => quorate_acl::DEFAULT,
        3 => args.get(1),
        _ => return Err(Failure::Syntax),
    };
    if ctx.log_in(user, args.get(args.len() - 1), args) {
        ctx.reply(|writer| writer.ok());
    }
    Ok(())
}

/// `HELLO [protover [AUTH username password] [SETNAME clientname]]`
fn hello(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let mut protocol = ctx.client().protocol;
    if args.len() > 1 {
        protocol = match parse_i64(args.get(1)) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Err(Failure::Fixed("NOPROTO unsupported protocol version")),
            None => {
                return Err(Failure::Fixed(
                    "ERR Protocol version is not an integer or out of range",
                ));
            }
        };
    }
    let (mut name, mut login) = (None, None);
    let mut at = 2;
    while at < args.len() {
        let left = args.len() - at - 1;
        if args.is(at, "auth") && left >= 2 {
            login = Some((args.get(at + 1), args.get(at + 2)));
            at += 3;
        } else if args.is(at, "setname") && left >= 1 {
            check_name(args.get(at + 1))?;
            name = Some(args.bytes(at + 1));
            at += 2;
        } else {
            let text = failure::quoting("ERR Syntax error in HELLO option '", args.get(at), "'");
            return ctx.reply_error(&text);
        }
    }
    if login.is_some_and(|(user, password)| !ctx.log_in(user, password, args)) {
        return Ok(());
    }
    if ctx.client().auth.login().is_none() {
        return Err(Failure::Fixed(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
        ));
    }
    ctx.client_mut().protocol = protocol;
    if let Some(name) = name {
        ctx.client_mut().identity.set_label(Label::Name, &name);
    }
    let (number, mode) = (ctx.client().identity.number, ctx.routing().mode);
    let is_sentinel = ctx.client().is_sentinel;
    let built_in = if is_sentinel { &[] } else { &modules::MODULES[..] };
    ctx.reply(|writer| {
        writer.map(if is_sentinel { 6 } else { 7 });
        writer.bulk(b"server");
        writer.bulk(b"redis");
        writer.bulk(b"version");
        writer.bulk(REDIS_VERSION.as_bytes());
        writer.bulk(b"proto");
        writer.int(if protocol == Protocol::Resp2 { 2 } else { 3 });
        writer.bulk(b"id");
        writer.int(number as i64);
        writer.bulk(b"mode");
        writer.bulk(match mode {
            _ if is_sentinel => b"sentinel",
            RouteMode::Proxy => b"standalone",
            RouteMode::Redirect => b"cluster",
        });
        if !is_sentinel {
            writer.bulk(b"role");
            writer.bulk(b"master");
        }
        writer.bulk(b"modules");
        modules::write_list(built_in, writer);
    });
    Ok(())
}

/// CLIENT LIST separates its fields by spaces, so a client's name must not contain any.
pub(crate) fn check_name(name: &[u8]) -> Handled {
    if is_plain(name) {
        Ok(())
    } else {
        Err(Failure::Fixed(
            "ERR Client names cannot contain spaces, newlines or special characters.",
        ))
    }
}

/// Whether a text has only printable characters and no spaces.
pub(crate) fn is_plain(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

/// SELECT index
fn select(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let index = integer(args.get(1))?;
    if i32::try_from(index).is_err() {
        return Err(Failure::Fixed(
            "ERR value is out of range, value must between -2147483648 and 2147483647",
        ));
    }
    if index != 0 && ctx.routing().mode == RouteMode::Redirect {
        return Err(Failure::Fixed("ERR SELECT is not allowed in cluster mode"));
    }
    let shown = u8::try_from(index).ok().filter(|shown| *shown < DATABASES);
    let shown = shown.ok_or(Failure::Fixed("ERR DB index is out of range"))?;
    ctx.client_mut().routing.database = ctx.routing().numbering.real(shown);
    ctx.reply_ok()
}

/// QUIT
fn quit(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply(|writer| writer.ok());
    ctx.close();
    Ok(())
}

/// RESET: puts the connection into its initial state.
fn reset(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    pubsub::unsubscribe_all(ctx);
    tracking::end(ctx);
    ctx.muting().switch_on();
    if ctx.routing().mode != ctx.node.mode_default || ctx.routing().order.is_some() {
        ctx.finish_pipeline();
    }
    let (node, client) = (ctx.node, ctx.client_mut());
    client.protocol = Protocol::Resp2;
    client.routing.reset(node.mode_default, node.numbering);
    client.routing.read_from = ReadFrom::Leader;
    client.routing.order = None;
    client.transaction.end();
    client.diagnosis.stop_monitoring();
    client.identity.set_label(Label::Name, b"");
    client.auth.log_out();
    ctx.reply(|writer| writer.simple("RESET"));
    Ok(())
}
