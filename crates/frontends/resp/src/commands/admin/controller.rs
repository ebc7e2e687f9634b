//! QUORATE JOIN, STORE, PLACE, PLAN, CONFIG, MOVES, MERGE and TSO: commands and queries that any node forwards to the
//! controller, the placement service that runs in shard 0.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_api::arguments;
use quorate_proto::{
    ControlCommand, ControlQuery, ForwardBody, GroupId, Groups, LABELS_MAX, Labels, Op, PlacementCommand,
    Query, Service, StoreRecord, TIMESTAMPS_MAX,
};
use quorate_storage::{Incarnation, StoreId};

use super::listings;
use crate::connection::CommandContext;
use crate::connection::reply::Shape;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

fn send_command(ctx: &mut CommandContext<'_>, command: ControlCommand) {
    let body = ForwardBody::Write(Op::Control(Box::new(command)));
    listings::send(ctx, Shape::Plain, body);
}

/// `QUORATE STORE DRAIN|UNDRAIN|REMOVE store`: replies OK once the controller has recorded it. QUORATE REGISTRY shows
/// the progress.
pub(crate) fn store(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() != 4 {
        return Err(Failure::Arity("quorate|store"));
    }
    let service = match args.get(2).to_ascii_lowercase().as_slice() {
        b"drain" => Service::Draining,
        b"undrain" => Service::Active,
        b"remove" => Service::Removed,
        _ => {
            return Err(Failure::Fixed(
                "ERR usage: QUORATE STORE DRAIN|UNDRAIN|REMOVE <store>",
            ));
        }
    };
    let store = arguments::store(args.get(3))?;
    send_command(ctx, ControlCommand::SetStore { store, service });
    Ok(())
}

/// `QUORATE PLACE …`: replies with the number of the placement config that contains the change.
pub(crate) fn place(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let command = placement(args)?;
    send_command(ctx, ControlCommand::Place(command));
    Ok(())
}

/// `QUORATE PLAN …`: lists the shards that would change their group if PLACE had the same arguments.
pub(crate) fn plan(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let command = placement(args)?;
    listings::query(ctx, ControlQuery::Plan(command));
    Ok(())
}

const PLACE_USAGE: Failure = Failure::Fixed(arguments::PLACE_USAGE.0);

fn placement(args: &Args) -> Result<PlacementCommand, Failure> {
    let not_a_number = Failure::Fixed("ERR the group is not a number");
    let group = |text: &[u8]| arguments::number(text).map(GroupId).ok_or(not_a_number);
    if args.len() < 3 {
        return Err(PLACE_USAGE);
    }
    let args_from = |from: usize| (from..args.len()).map(|at| args.get(at));
    Ok(match (args.get(2).to_ascii_lowercase().as_slice(), args.len()) {
        (b"join", _) => {
            let mut groups = Groups::new();
            for text in args_from(3) {
                let equals = text.iter().position(|byte| *byte == b'=').ok_or(PLACE_USAGE)?;
                let stores = text[equals + 1..].split(|byte| *byte == b',');
                let stores = stores.filter(|store| !store.is_empty()).map(arguments::store);
                let stores = stores.collect::<Result<_, _>>()?;
                if groups.insert(group(&text[..equals])?, stores).is_some() {
                    return Err(Failure::Fixed("ERR a group is given twice"));
                }
            }
            PlacementCommand::Join(groups)
        }
        (b"leave", 4..) => PlacementCommand::Leave(args_from(3).map(group).collect::<Result<_, _>>()?),
        (b"move", 5) => PlacementCommand::Move {
            shard: arguments::shard(args.get(3))?,
            group: group(args.get(4))?,
        },
        (b"group", 6..) => {
            let stores = args_from(5).map(arguments::store).collect::<Result<_, _>>()?;
            let (add, remove) = match args.get(4).to_ascii_lowercase().as_slice() {
                b"add" => (stores, BTreeSet::new()),
                b"remove" => (BTreeSet::new(), stores),
                _ => return Err(PLACE_USAGE),
            };
            PlacementCommand::Regroup {
                group: group(args.get(3))?,
                add,
                remove,
            }
        }
        (b"rebalance", 3) => PlacementCommand::Rebalance,
        _ => return Err(PLACE_USAGE),
    })
}

/// `QUORATE CONFIG [num]`: shows the placement config with that number, or the newest.
pub(crate) fn config(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let num = arguments::config(&Vec::from_iter(args.iter().skip(2)))?;
    listings::query(ctx, ControlQuery::Config { num });
    Ok(())
}

/// `QUORATE MOVES [RECENT]`: lists the shards that are misplaced or changing their members, with their destinations.
/// With `RECENT`, lists the scheduling operations that are impossible, running, or have ended lately.
pub(crate) fn moves(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let query = match args.len() {
        2 => ControlQuery::Moves,
        3 if args.is(2, "recent") => ControlQuery::Operations,
        _ => return Err(Failure::Arity("quorate|moves")),
    };
    listings::query(ctx, query);
    Ok(())
}

/// `QUORATE ARCHIVES` and `QUORATE HOLDS`
pub(crate) fn archives_or_holds(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (name, query) = if args.is(1, "archives") {
        ("quorate|archives", ControlQuery::Archives)
    } else {
        ("quorate|holds", ControlQuery::Holds)
    };
    if args.len() != 2 {
        return Err(Failure::Arity(name));
    }
    listings::query(ctx, query);
    Ok(())
}

/// `QUORATE MERGE SLOT slot` and `QUORATE MERGE raw|txn key`: has the controller merge the shard that begins there with
/// the one before it. Replies with nil until that is done, and then with the id of the shard that has the slot or key.
pub(crate) fn merge(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() != 4 {
        return Err(Failure::Arity("quorate|merge"));
    }
    let query = ControlQuery::Merge(arguments::border(args.get(2), args.get(3))?);
    listings::send(ctx, Shape::Plain, ForwardBody::Read(Query::Control(query)));
    Ok(())
}

/// `QUORATE TSO [count]`: allocates `count` timestamps, by default one, and replies with the first. No timestamp is
/// ever given out twice.
pub(crate) fn timestamps(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let count = match args.len() {
        2 => Some(1),
        3 => std::str::from_utf8(args.get(2))
            .ok()
            .and_then(|text| text.parse().ok()),
        _ => return Err(Failure::Arity("quorate|tso")),
    };
    let count = count
        .filter(|count| (1..=TIMESTAMPS_MAX).contains(count))
        .ok_or(Failure::Fixed("ERR the count is not a number from 1 to 262144"))?;
    let body = ForwardBody::Read(Query::Timestamps { count });
    listings::send(ctx, Shape::Plain, body);
    Ok(())
}

/// `QUORATE JOIN incarnation client peer http roles [name=value ...]`: a new store asks for an id. The reply is an
/// [`Admission`](quorate_proto::Admission) as a bulk string.
pub(crate) fn join(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let login = ctx.client().auth.login();
    if ctx.node.access.needs_token && !login.is_some_and(|login| login.user().is_token(ctx.wall_ms)) {
        return Err(Failure::Fixed("NOPERM a node needs a token to join this cluster"));
    }
    if !(7..=7 + LABELS_MAX).contains(&args.len()) {
        return Err(Failure::Arity("quorate|join"));
    }
    let mut labels = Labels::new();
    for at in 7..args.len() {
        let label = args.get(at);
        let equals = label.iter().position(|byte| *byte == b'=');
        let equals = equals.ok_or(Failure::Fixed("ERR a label is not name=value"))?;
        let (name, value) = label.split_at(equals);
        labels.insert(Bytes::copy_from_slice(name), Bytes::copy_from_slice(&value[1..]));
    }
    let incarnation = std::str::from_utf8(args.get(2))
        .ok()
        .and_then(|text| u128::from_str_radix(text, 16).ok())
        .ok_or(Failure::Fixed(
            "ERR the incarnation is not a number in hexadecimal",
        ))?;
    let roles = std::str::from_utf8(args.get(6))
        .ok()
        .and_then(|text| text.parse().ok());
    let roles = roles.ok_or(Failure::Fixed(
        "ERR the roles are not controller, store or controller,store",
    ))?;
    let address = |at: usize| Bytes::copy_from_slice(args.get(at));
    let record = StoreRecord {
        store: StoreId(0),
        incarnation: Incarnation(incarnation),
        client: address(3),
        peer: address(4),
        http: address(5),
        labels,
        roles,
    };
    send_command(ctx, ControlCommand::Admit(record));
    Ok(())
}
