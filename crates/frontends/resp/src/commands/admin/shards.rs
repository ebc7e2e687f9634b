//! QUORATE REPLICA, TRANSFER, SPLIT, ATOMIC and STORES: change and list the shards and their stores.
//!
//! Any node accepts these commands and forwards them to the shard's leader, whatever the mode of the
//! connection. A *store* is a node. A shard's *border* is the slot or key at which it begins. A *dedicated*
//! shard has one of the databases 1 to 15 alone. The *controller*, shard 0, manages the cluster, and its
//! *scheduler* splits and merges shards.

use quorate_api::arguments;
use quorate_proto::{DiskReport, ForwardBody, Manage, Unsplittable};
use quorate_request::{DATABASES, DATABASES_SLOT};
use quorate_store::Target;
use quorate_store::rsm::CONTROLLER;

use super::add_replicas::AddReplicas;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const REPLICA_USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE REPLICA ADD|REMOVE <shard> <store> [<store> ...], QUORATE REPLICA MOVE <shard> <from> <to> or \
     QUORATE REPLICA ABORT <shard>",
);

/// Parses the number of a database that can have a dedicated shard, by the cluster's database numbers, which may differ
/// from the clients'.
pub(crate) fn database(text: &[u8]) -> Result<Unsplittable, Failure> {
    let number = arguments::number(text).and_then(|number: u64| u8::try_from(number).ok());
    let number = number.filter(|number| (1..DATABASES).contains(number));
    number.map(Unsplittable::Database).ok_or(Failure::Fixed(
        "ERR only the databases 1 to 15 can have a shard of their own",
    ))
}

/// `QUORATE REPLICA ADD|REMOVE shard store...`, `MOVE shard from to`, `ABORT shard`. Replies OK once the shard's leader
/// has accepted the change. QUORATE SHARDS shows its progress.
pub(crate) fn replica(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() < 4 {
        return Err(REPLICA_USAGE);
    }
    let stores = args.iter().skip(4).map(arguments::store);
    let stores: Vec<_> = stores.collect::<Result<_, _>>()?;
    let change = match (args.get(2).to_ascii_lowercase().as_slice(), stores.as_slice()) {
        (b"add", [_, ..]) => Manage::Change {
            add: stores,
            remove: Vec::new(),
        },
        (b"remove", [_, ..]) => Manage::Change {
            add: Vec::new(),
            remove: stores,
        },
        (b"move", [from, to]) => Manage::Change {
            add: vec![*to],
            remove: vec![*from],
        },
        (b"abort", []) => Manage::Abort,
        _ => return Err(REPLICA_USAGE),
    };
    send(ctx, args.get(3), change)
}

/// `QUORATE TRANSFER shard store`: replies OK once the shard's leader has begun to transfer leadership.
pub(crate) fn transfer(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() != 4 {
        return Err(Failure::Arity("quorate|transfer"));
    }
    let to = arguments::store(args.get(3))?;
    send(ctx, args.get(2), Manage::Transfer { to })
}

/// `QUORATE SPLIT shard [slot]`: replies OK once the slots from `slot` on are a shard of their own. Without a slot, the
/// new shard gets about half of the data. `QUORATE SPLIT raw|txn key` splits the shard that has the key, and `QUORATE
/// SPLIT DATABASE n` moves a database to a dedicated shard.
pub(crate) fn split(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() == 4
        && let Some(space) = arguments::key_space(args.get(2))
    {
        let body = ForwardBody::Manage(Manage::SplitAt(arguments::split_key(space, args.get(3))?));
        let target = Target::of_ordered(&body);
        ctx.send(Part::new(target, body), Shape::Plain);
        return Ok(());
    }
    if args.len() == 4 && args.is(2, "database") {
        let body = ForwardBody::Manage(Manage::SplitAt(database(args.get(3))?.address()));
        let request = Part::to_slot(DATABASES_SLOT, body);
        ctx.send(request, Shape::Plain);
        return Ok(());
    }
    let slot = match args.len() {
        3 => None,
        4 => Some(arguments::split_slot(arguments::number(args.get(3)))?),
        _ => return Err(Failure::Arity("quorate|split")),
    };
    send(ctx, args.get(2), Manage::Split { slot, ids: None })
}

/// `QUORATE MERGE ALLOW shard`: lets the scheduler remove the border at which the shard begins.
pub(crate) fn allow_merge(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if arguments::shard(args.get(3))? == CONTROLLER {
        return Err(Failure::Fixed("ERR the controller's shard has no border"));
    }
    send(ctx, args.get(3), Manage::ReleaseStart)
}

fn send(ctx: &mut CommandContext<'_>, shard: &[u8], change: Manage) -> Handled {
    let shard = arguments::shard(shard)?;
    // The shard must be known, with or without slots.
    arguments::route(shard, &ctx.node.routes)
        .or_else(|_| arguments::route(shard, &ctx.node.regions).map(|_| None))?;
    if matches!(&change, Manage::Change { add, .. } if !add.is_empty()) {
        ctx.start(
            AddReplicas::new(shard, change),
            vec![AddReplicas::controller_query()],
        );
        return Ok(());
    }
    let request = Part::to_shard(shard, ForwardBody::Manage(change));
    ctx.send(request, Shape::Plain);
    Ok(())
}

/// QUORATE STORES: for each store its id and addresses, whether this node is connected to it, and how many shards it
/// holds and leads as far as this node knows. Shard 0 is not counted. A store with a slow disk has its figures too.
pub(crate) fn stores(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() != 2 {
        return Err(Failure::Arity("quorate|stores"));
    }
    let (stores, routes) = (&ctx.node.stores, ctx.node.routes.iter().chain(&ctx.node.regions));
    ctx.reply(|writer| {
        writer.array(stores.len());
        for info in stores {
            let holds = routes.clone().filter(|route| route.stores.contains(&info.id));
            let leads = routes.clone().filter(|route| route.leader == Some(info.id));
            let disk = ctx.node.disks.get(&info.id).map(slow_disk).unwrap_or_default();
            writer.map(7 + usize::from(info.is_relayed) + disk.len());
            writer.bulk(b"store");
            writer.int(info.id.0 as i64);
            writer.bulk(b"host");
            writer.bulk(info.client_host.as_bytes());
            writer.bulk(b"port");
            writer.int(i64::from(info.client_port));
            writer.bulk(b"peer-port");
            writer.int(i64::from(info.peer_port));
            writer.bulk(b"up");
            writer.int(i64::from(info.up));
            writer.bulk(b"shards");
            writer.int(holds.count() as i64);
            writer.bulk(b"leads");
            writer.int(leads.count() as i64);
            if info.is_relayed {
                writer.bulk(b"relayed");
                writer.int(1);
            }
            for (name, value) in disk {
                writer.bulk(name.as_bytes());
                writer.int(value as i64);
            }
        }
    });
    Ok(())
}

/// The fields that describe a disk which is slow or hangs. Any other has none.
fn slow_disk(report: &DiskReport) -> Vec<(&'static str, u64)> {
    let fields = [
        ("slow", Some(1)),
        ("sync-us", Some(report.sync_us)),
        ("peers-sync-us", report.peers_sync_us),
        ("recovers-in-ms", report.recovers_in_ms()),
        ("hung-ms", report.hung_ms()),
    ];
    let shown = fields.into_iter().filter(|_| report.is_slow());
    shown.filter_map(|(name, value)| Some((name, value?))).collect()
}
