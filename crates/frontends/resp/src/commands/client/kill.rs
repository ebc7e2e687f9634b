//! CLIENT KILL: parses the filter, which the driver (the server's event loop) then applies to every session (a
//! connection's state).

use bytes::Bytes;
use quorate_proto::{ClientFilter, ClientsQuery};
use quorate_store::RouteMode;

use super::description::local_address;
use super::filters;
use crate::commands::{Handler, commands};
use crate::connection::{Client, CommandContext, NodeView};
use crate::failure::{self, Failure, Handled, Text};
use crate::wire::{Args, parse_i64};

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Kill the connection of a client
    "client|kill" "[address] [ID client-id:int] [TYPE type(NORMAL | MASTER | REPLICA | PUBSUB)] [USER username] [ADDR addr] \
                   [LADDR laddr] [SKIPME skipme(YES | NO)] [MAXAGE maxage:int]" => kill {
        arity: -3, flags: "admin noscript loading stale", is_audited: true, alone: true,
        since: "2.4.0", complexity: "O(N), N being the number of connections",
    }
}

/// Addresses are truncated to this, because the filter is sent to every node. No real address is as long.
const ADDRESS_BYTES_MAX: usize = 1024;

/// Whether CLIENT KILL with this filter ends a client's connection.
pub(crate) fn selects(filter: &ClientFilter, client: &Client, node: &NodeView, wall_ms: u64) -> bool {
    let is = |wanted: &Option<Bytes>, own: &[u8]| wanted.as_ref().is_none_or(|wanted| wanted == own);
    let number = client.identity.number;
    let is_spared = filter.spares_asker && filter.asker == number;
    !is_spared
        && filter.id.is_none_or(|id| id == number)
        && filter.subscribes != Some(client.subscriptions.is_empty())
        && wall_ms.saturating_sub(client.identity.created_ms) / 1000 >= filter.age_s_min
        && is(&filter.user, client.auth.user_name())
        && is(&filter.address, client.identity.peer.as_bytes())
        && is(&filter.local_address, local_address(node).as_bytes())
}

/// `CLIENT KILL address`, or with filters
fn kill(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    // Nodes of all versions know the query for Redis's filters.
    let is_of_redis = |at| {
        ["id", "maxage", "addr", "laddr", "skipme", "type", "user"]
            .iter()
            .any(|name| args.is(at, name))
    };
    if args.len() > 3 && !(2..args.len()).step_by(2).all(is_of_redis) {
        return filters::ask(ctx, args);
    }
    let is_for_all_nodes = ctx.routing().mode == RouteMode::Proxy;
    match query(args, ctx.client().identity.number, ctx) {
        Ok(Some(query)) => ctx.ask_clients(query, is_for_all_nodes),
        Ok(None) => ctx.reply(|writer| writer.int(0)),
        Err(text) => ctx.reply(|writer| writer.error(&text)),
    }
    Ok(())
}

/// Parses CLIENT KILL. `None` if it names a type of client that Quorate does not have.
fn query(args: &Args, asker: u64, ctx: &CommandContext<'_>) -> Result<Option<ClientsQuery>, Text> {
    let address = |at| Some(args.bytes(at).slice(..args.get(at).len().min(ADDRESS_BYTES_MAX)));
    let syntax = || Failure::Syntax.to_string().into_bytes();
    let counts = args.len() > 3;
    let mut filter = Box::new(ClientFilter {
        asker,
        spares_asker: counts,
        ..ClientFilter::default()
    });
    if !counts {
        filter.address = address(2);
    } else if !args.len().is_multiple_of(2) {
        return Err(syntax());
    }
    let mut can_exist = true;
    for at in (3..args.len()).step_by(2) {
        let value = args.get(at);
        let positive = parse_i64(value)
            .filter(|number| *number > 0)
            .map(i64::cast_unsigned);
        match (
            &args.get(at - 1).to_ascii_lowercase()[..],
            &value.to_ascii_lowercase()[..],
        ) {
            (b"id", _) => filter.id = Some(positive.ok_or("ERR client-id should be greater than 0")?),
            (b"maxage", _) => filter.age_s_min = positive.ok_or("ERR maxage should be greater than 0")?,
            (b"addr", _) => filter.address = address(at),
            (b"laddr", _) => filter.local_address = address(at),
            (b"skipme", answer @ (b"yes" | b"no")) => filter.spares_asker = answer == b"yes",
            (b"type", kind @ (b"normal" | b"pubsub")) => filter.subscribes = Some(kind == b"pubsub"),
            (b"type", b"master" | b"primary" | b"replica" | b"slave") => can_exist = false,
            (b"type", _) => return Err(failure::quoting("ERR Unknown client type '", value, "'")),
            (b"user", _) if ctx.node.access.users.get(value).is_some() => filter.user = Some(args.bytes(at)),
            (b"user", _) => return Err(failure::quoting("ERR No such user '", value, "'")),
            _ => return Err(syntax()),
        }
    }
    Ok(can_exist.then_some(ClientsQuery::Kill { filter, counts }))
}
