//! CLIENT KILL: parses the filter, which the driver (the server's event loop) then applies to every session (a
//! connection's state).

use bytes::Bytes;
use quorate_proto::{ClientFilter, ClientsQuery};
use quorate_store::RouteMode;

use super::local_address;
use crate::commands::{Handler, commands};
use crate::connection::{ClientContext, ClientSession};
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

impl ClientSession {
    /// Ends the session if it matches the filter. Returns whether it matches.
    pub(crate) fn end_if(&mut self, filter: &ClientFilter, ctx: &mut ClientContext<'_>) -> bool {
        let is = |wanted: &Option<Bytes>, own: &[u8]| wanted.as_ref().is_none_or(|wanted| wanted == own);
        let number = self.identity.number;
        let is_spared = filter.spares_asker && filter.asker == number;
        // A session that has ended still counts while its replies take memory.
        let is_gone = self.closing() && self.output.is_empty();
        let fits = filter.id.is_none_or(|id| id == number)
            && filter.subscribes != Some(self.subscriptions.is_empty())
            && ctx.wall_ms.saturating_sub(self.identity.created_ms) / 1000 >= filter.age_s_min
            && is(&filter.user, self.user_name())
            && is(&filter.address, self.peer().as_bytes())
            && is(&filter.local_address, local_address(ctx).as_bytes());
        if is_spared || is_gone || !fits {
            return false;
        }
        self.order.drop_waiting();
        self.end();
        self.notice_hang_up(ctx);
        true
    }
}

/// `CLIENT KILL address`, or with filters
fn kill(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let is_for_all_nodes = session.routing.mode == RouteMode::Proxy;
    match query(args, session.identity.number, ctx) {
        Ok(Some(query)) => session.ask_clients(query, is_for_all_nodes),
        Ok(None) => session.reply(|writer| writer.int(0)),
        Err(text) => session.reply(|writer| writer.error(&text)),
    }
    Ok(())
}

/// Parses CLIENT KILL. `None` if it names a type of client that Quorate does not have.
fn query(args: &Args, asker: u64, ctx: &ClientContext<'_>) -> Result<Option<ClientsQuery>, Text> {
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
            (b"type", b"master" | b"replica" | b"slave") => can_exist = false,
            (b"type", _) => return Err(failure::quoting("ERR Unknown client type '", value, "'")),
            (b"user", _) if ctx.node.access.users.get(value).is_some() => filter.user = Some(args.bytes(at)),
            (b"user", _) => return Err(failure::quoting("ERR No such user '", value, "'")),
            _ => return Err(syntax()),
        }
    }
    Ok(can_exist.then_some(ClientsQuery::Kill { filter, counts }))
}
