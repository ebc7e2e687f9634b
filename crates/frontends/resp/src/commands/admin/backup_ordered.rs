//! QUORATE BACKUP ORDERED and RESTORE ORDERED: the steps that `quorate backup` and `quorate restore` send for
//! the sorted keys of TiKV's clients (the key spaces `raw` and `txn`) and of etcd's. A *view* is a snapshot
//! of a shard, which is opened, read in pages, kept alive and closed. The *controller* is the shard that
//! manages the cluster.
//!
//! Their calls and answers are passed as bulk strings in the binary encoding that nodes use among themselves.

use quorate_api::etcd::TOO_EARLY;
use quorate_model_etcd::{Name, Read, Write, id_of};
use quorate_proto::ordered::{Limit, OrderedRead, OrderedWrite};
use quorate_proto::{BackupStep, ControlCommand, ControlQuery, ForwardBody, Op, Query, SafePointCommand};
use quorate_request::{Address, KeySpace};

use super::listings;
use crate::commands::{integer, ordered};
use crate::connection::CommandContext;
use crate::connection::reply::Shape;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const BACKUP_USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE BACKUP ORDERED CONFIG, KNOWN, OPEN <key>, PAGE <key> <view> <page>, KEEP <key> <view>, CLOSE <key> \
     <view>, TIMESTAMP, HOLD <timestamp> <milliseconds>, READ <call>, STATUS <call>, or ETCD <name> with OPEN, PAGE, KEEP, CLOSE or READ",
);
const RESTORE_USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE RESTORE ORDERED FORGET <key>, RAISE <timestamp>, WRITE <call> or ETCD <name> <kind> <call>",
);

/// Whether a QUORATE BACKUP or RESTORE has the subcommand ORDERED.
pub(crate) fn is_ordered_step(args: &Args) -> bool {
    args.len() > 3 && args.is(2, "ordered")
}

pub(crate) fn backup(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let view = || integer(args.get(5));
    let of_raw =
        |step| key_in(KeySpace::Raw, args).map(|start| ForwardBody::Read(Query::RawBackup { start, step }));
    let body = match (args.get(3).to_ascii_lowercase().as_slice(), args.len()) {
        // The controller's config lists the key spaces. Ask it, because this node may not have heard of a key space
        // yet, or of the cluster version that introduced it.
        (b"config", 4) => {
            let body = ForwardBody::Read(Query::Control(ControlQuery::Config { num: -1 }));
            listings::send(ctx, Shape::Plain, body);
            return Ok(());
        }
        (b"known", 4) => {
            let ordered = ctx
                .node
                .regions
                .iter()
                .filter_map(|route| route.span.key_space())
                .count();
            ctx.reply(|writer| writer.int(ordered as i64));
            return Ok(());
        }
        (b"open", 5) => {
            audit(ctx, args);
            of_raw(BackupStep::Open)?
        }
        (b"page", 7) => of_raw(BackupStep::Page {
            view: view()?,
            page: number(args, 6)?,
        })?,
        (b"keep", 6) => of_raw(BackupStep::Keep { view: view()? })?,
        (b"close", 6) => of_raw(BackupStep::Close { view: view()? })?,
        (b"etcd", 6..) => etcd_view(ctx, args)?,
        (b"timestamp", 4) => ForwardBody::Read(Query::TxnTimestamps { count: 1 }),
        // Keeps garbage collection from removing the versions that a read at this timestamp needs.
        (b"hold", 6) => {
            ctx.audit(args);
            let (at, ttl_ms) = (number(args, 4)?, number(args, 5)?);
            SafePointCommand::Hold {
                service: format!("backup-{at}").into(),
                at,
                ttl_ms,
            }
            .into_body()
        }
        (b"read", 5) => {
            let read = OrderedRead::decode(&args.bytes(4)).ok();
            read.filter(|read| read.check().is_ok())
                .ok_or(BACKUP_USAGE)?
                .into()
        }
        // The only write that a reader needs, to resolve a lock. It changes no value.
        (b"status", 5) => write(args)
            .filter(|write| matches!(write, OrderedWrite::CheckStatus(_)))
            .ok_or(BACKUP_USAGE)?
            .into(),
        _ => return Err(BACKUP_USAGE),
    };
    ordered::send(ctx, body, Shape::Encoded)
}

pub(crate) fn restore(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let op = match (args.get(3).to_ascii_lowercase().as_slice(), args.len()) {
        (b"forget", 5) => Op::ForgetSessionsAt(key_in(KeySpace::Raw, args)?),
        (b"raise", 5) => Op::Control(Box::new(ControlCommand::RaiseTimestamps {
            above: number(args, 4)?,
        })),
        (b"write", 5) => Op::Ordered(Box::new(write(args).ok_or(RESTORE_USAGE)?)),
        (b"etcd", 7) => return restore_etcd(ctx, args),
        _ => return Err(RESTORE_USAGE),
    };
    // A restore makes many writes. Only the first, which clears a whole key space, is audited.
    if !matches!(&op, Op::Ordered(write) if write.range().is_none_or(|range| !range.start.is_empty())) {
        audit(ctx, args);
    }
    ordered::send(ctx, ForwardBody::Write(op), Shape::Encoded)
}

/// A step of reading one of etcd's key spaces, which is named by its address.
fn etcd_view(ctx: &mut CommandContext<'_>, args: &Args) -> Result<ForwardBody, Failure> {
    let (start, view) = (key_in(KeySpace::Etcd, args)?, || integer(args.get(6)));
    let step = match (args.get(5).to_ascii_lowercase().as_slice(), args.len()) {
        (b"open", 6) => {
            audit(ctx, args);
            BackupStep::Open
        }
        (b"page", 8) => BackupStep::Page {
            view: view()?,
            page: number(args, 7)?,
        },
        (b"keep", 7) => BackupStep::Keep { view: view()? },
        (b"close", 7) => BackupStep::Close { view: view()? },
        (b"read", 8) => {
            let kind = u8::try_from(number(args, 6)?).map_err(|_| BACKUP_USAGE)?;
            return match Read::decode_parts(kind, args.bytes(7)) {
                Some(read @ (Read::State(_) | Read::Range(_) | Read::Leases(_) | Read::Usage(_))) => {
                    Ok(read.body_with_id(args.get(4), id_of(kind, args.get(7))))
                }
                _ => Err(BACKUP_USAGE),
            };
        }
        _ => return Err(BACKUP_USAGE),
    };
    Ok(ForwardBody::Read(Query::RawBackup { start, step }))
}

fn restore_etcd(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    key_in(KeySpace::Etcd, args)?;
    let kind = u8::try_from(number(args, 5)?).map_err(|_| RESTORE_USAGE)?;
    let write = Write::decode_parts(kind, args.bytes(6));
    if let (Some(Write::Delete(_)), Some(name)) = (&write, Name::at(args.get(4)))
        && let Some(eviction) = ctx.node.access.users.eviction(&name)
    {
        ctx.change_first(eviction, args);
        return Ok(());
    }
    let mut write = match write {
        Some(write) if write.cluster_version() > ctx.node.cluster_version => {
            return ctx.reply_error(format!("ERR {TOO_EARLY}").as_bytes());
        }
        Some(write @ Write::Load(_)) => write,
        Some(Write::Import(step)) if step.begin.is_none() && !step.ends => Write::Import(step),
        Some(
            write @ (Write::Create(_)
            | Write::Delete(_)
            | Write::Clear(_)
            | Write::Open(_)
            | Write::Import(_)),
        ) => {
            audit(ctx, args);
            write
        }
        _ => return Err(RESTORE_USAGE),
    };
    write.fit_to(ctx.node.cluster_version);
    ordered::send(
        ctx,
        write.body_with_id(args.get(4), id_of(kind, args.get(6))),
        Shape::Plain,
    )
}

/// Audits a step without its arguments, which contain keys. Of etcd's key spaces it has the name.
fn audit(ctx: &mut CommandContext<'_>, args: &Args) {
    let name = Name::at(args.get(4)).filter(|_| args.is(3, "etcd"));
    let words = (0..4)
        .map(|at| args.bytes(at))
        .chain(name.map(|name| name.to_string().into()));
    ctx.audit(&Args::of(&Vec::from_iter(words)));
}

fn key_in(space: KeySpace, args: &Args) -> Result<Address, Failure> {
    let key = args.get(4);
    Limit::Key
        .check(key.len())
        .map_err(|_| Failure::Fixed("ERR the key is too long"))?;
    Ok(Address::from_key(space, key))
}

fn write(args: &Args) -> Option<OrderedWrite> {
    OrderedWrite::decode(&args.bytes(4))
        .ok()
        .filter(|write| write.check().is_ok())
}

fn number(args: &Args, at: usize) -> Result<u64, Failure> {
    u64::try_from(integer(args.get(at))?).map_err(|_| Failure::NotAnInteger)
}
