//! QUORATE BACKUP ORDERED and RESTORE ORDERED: the steps for ordered keys. Calls and answers travel in their wire form.

use quorate_proto::ordered::{Limit, OrderedRead, OrderedWrite};
use quorate_proto::{BackupStep, ControlCommand, ControlQuery, ForwardBody, Op, Query, SafePointCommand};
use quorate_request::{Address, KeySpace};

use super::listings;
use crate::commands::integer;
use crate::connection::reply::Shape;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const BACKUP_USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE BACKUP ORDERED CONFIG, KNOWN, OPEN <key>, PAGE <key> <view> <page>, KEEP <key> <view>, CLOSE <key> \
     <view>, TIMESTAMP, HOLD <timestamp> <milliseconds>, READ <call> or STATUS <call>",
);
const RESTORE_USAGE: Failure =
    Failure::Fixed("ERR usage: QUORATE RESTORE ORDERED FORGET <key>, RAISE <timestamp> or WRITE <call>");

/// Whether a QUORATE BACKUP or RESTORE is one of these.
pub(crate) fn is_ordered_step(args: &Args) -> bool {
    args.len() > 3 && args.get(2).eq_ignore_ascii_case(b"ordered")
}

pub(crate) fn backup(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let view = || integer(args.get(5));
    let of_raw = |step| raw_key(args).map(|start| ForwardBody::Read(Query::RawBackup { start, step }));
    let body = match (args.get(3).to_ascii_lowercase().as_slice(), args.len()) {
        // It names the key spaces. This node may not have heard of one yet, nor of the version that has brought it.
        (b"config", 4) => {
            let body = ForwardBody::Read(Query::Control(ControlQuery::Config { num: -1 }));
            listings::send(session, Shape::Plain, body, ctx);
            return Ok(());
        }
        (b"known", 4) => {
            let ordered = ctx
                .node
                .regions
                .iter()
                .filter_map(|route| route.span.key_space())
                .count();
            session.reply(|writer| writer.int(ordered as i64));
            return Ok(());
        }
        (b"open", 5) => {
            audit(session, args);
            of_raw(BackupStep::Open)?
        }
        (b"page", 7) => of_raw(BackupStep::Page {
            view: view()?,
            page: number(args, 6)?,
        })?,
        (b"keep", 6) => of_raw(BackupStep::Keep { view: view()? })?,
        (b"close", 6) => of_raw(BackupStep::Close { view: view()? })?,
        (b"timestamp", 4) => ForwardBody::Read(Query::TxnTimestamps { count: 1 }),
        (b"hold", 6) => {
            session.audit(args);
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
        // The one write that a reader needs. It changes no value.
        (b"status", 5) => write(args)
            .filter(|write| matches!(write, OrderedWrite::CheckStatus(_)))
            .ok_or(BACKUP_USAGE)?
            .into(),
        _ => return Err(BACKUP_USAGE),
    };
    session.send_ordered(ctx, body, Shape::Encoded)
}

pub(crate) fn restore(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let op = match (args.get(3).to_ascii_lowercase().as_slice(), args.len()) {
        (b"forget", 5) => Op::ForgetSessionsAt(raw_key(args)?),
        (b"raise", 5) => Op::Control(Box::new(ControlCommand::RaiseTimestamps {
            above: number(args, 4)?,
        })),
        (b"write", 5) => Op::Ordered(Box::new(write(args).ok_or(RESTORE_USAGE)?)),
        _ => return Err(RESTORE_USAGE),
    };
    // Of the many writes, only the first on a whole key space.
    if !matches!(&op, Op::Ordered(write) if write.range().is_none_or(|range| !range.start.is_empty())) {
        audit(session, args);
    }
    session.send_ordered(ctx, ForwardBody::Write(op), Shape::Encoded)
}

/// Without the arguments of the step, which hold keys.
fn audit(session: &mut ClientSession, args: &Args) {
    session.audit(&Args::of(&[0, 1, 2, 3].map(|at| args.bytes(at))));
}

fn raw_key(args: &Args) -> Result<Address, Failure> {
    let key = args.get(4);
    Limit::Key
        .check(key.len())
        .map_err(|_| Failure::Fixed("ERR the key is too long"))?;
    Ok(Address::from_key(KeySpace::Raw, key))
}

fn write(args: &Args) -> Option<OrderedWrite> {
    OrderedWrite::decode(&args.bytes(4))
        .ok()
        .filter(|write| write.check().is_ok())
}

fn number(args: &Args, at: usize) -> Result<u64, Failure> {
    u64::try_from(integer(args.get(at))?).map_err(|_| Failure::NotAnInteger)
}
