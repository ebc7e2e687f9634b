//! Commands without keys that can be part of a transaction or a script, such as PING and TIME.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use quorate_proto::{ReplyWriter, Token};

use super::{Args, Done, Function, commands};
use crate::keys::Keys;

commands! {
    for Function { is_inner: true }

    /// ECHO in a transaction or a script
    "echo" => echo {
        arity: 2, added: Databases,
    }

    /// INFO in a transaction
    NodeText => node_text {
        arity: 2, added: CrossShard,
    }

    /// PING in a transaction or a script
    "ping" => ping {
        arity: -1, added: Databases,
    }

    /// TIME in a transaction or a script
    "time" => time {
        arity: 1, added: CrossShard,
    }

    /// UNWATCH in a transaction
    "unwatch" => unwatch {
        arity: 1, added: Databases,
    }
}

fn node_text(_keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.token(&Token::Verbatim([&b"txt:"[..], args.get(1)?].concat().into()));
    Ok(())
}

fn echo(_keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.bulk(args.get(1)?);
    Ok(())
}

fn ping(_keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    match args.from(1) {
        [] => reply.status("PONG"),
        [message] => reply.bulk(message),
        _ => return Err(args.wrong_number().into()),
    }
    Ok(())
}

/// The time does not advance within a transaction or a script.
fn time(keys: &mut Keys<'_, '_>, _args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let now_ms = keys.transaction_ms();
    reply.array(2);
    reply.bulk((now_ms / 1000).to_string().as_bytes());
    reply.bulk((now_ms % 1000 * 1000).to_string().as_bytes());
    Ok(())
}

/// Does nothing: the watched keys were checked before the transaction's first command.
fn unwatch(_keys: &mut Keys<'_, '_>, _args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.ok();
    Ok(())
}
