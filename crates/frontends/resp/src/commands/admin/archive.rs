//! QUORATE ARCHIVE: the steps that `quorate archive` (the *archiver*) sends. It keeps a continuous backup: a
//! *base* of each shard (its whole state, read with OPEN, PAGE and CLOSE), and the log entries after that
//! (LOG, or ENDED for a shard that a merge has ended). It reports its progress to the *controller*, the shard
//! that manages the cluster.
//!
//! Any node forwards a step to the leader of its shard. Answers are bulk strings in the binary encoding that nodes use
//! among themselves.

use std::collections::BTreeMap;

use quorate_api::arguments;
use quorate_proto::{
    ArchiveAnswer, ArchiveQuery, BackupStep, ControlCommand, ControlQuery, CopyReport, ForwardBody, Op,
    Query, decode_archive_report, encode_archive_answer,
};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use crate::commands::integer;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE ARCHIVE SHARDS, CONTROLLER, LOG <shard> <index> <term> [<nth store>], ENDED <shard> <index> \
     <term> <nth store>, OPEN <shard>, PAGE <shard> <view> <page>, CLOSE <shard> <view>, BEGIN, REACHED <milliseconds> \
     or REPORT <report>, LIST, FORGET [<destination>]",
);

/// The replies of a connection keep their order, so a shard without a leader holds up all others for this long.
const TIMEOUT_MS: u32 = 2_000;

pub(super) fn archive(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let number = |at| u64::try_from(integer(args.get(at))?).map_err(|_| Failure::NotAnInteger);
    let view = || integer(args.get(4));
    // The shard by which the request is routed, if that may differ from the one whose log is read.
    let mut carrier = None;
    let word = args.iter().nth(2).unwrap_or_default().to_ascii_lowercase();
    let query = match (word.as_slice(), args.len()) {
        (b"shards", 3) => return shards(ctx),
        (b"controller", 3) => {
            return read(ctx, CONTROLLER, Query::Control(ControlQuery::ForArchiver));
        }
        (b"begin", 3) => {
            ctx.audit(args);
            return report(ctx, CopyReport::ArchiveBegun);
        }
        (b"reached", 4) => return report(ctx, CopyReport::Archived(number(3)?)),
        (b"forget", 3) => {
            ctx.audit(args);
            return report(ctx, CopyReport::ArchiveEnded);
        }
        (b"report", 4) => {
            let report = decode_archive_report(&args.get(3).to_vec().into()).map_err(|_| Failure::Syntax)?;
            return propose(ctx, ControlCommand::TrackArchive(report));
        }
        (b"forget", 4) => {
            ctx.audit(args);
            return propose(ctx, ControlCommand::ForgetArchive(args.get(3).to_vec().into()));
        }
        // QUORATE ARCHIVES, for a user who has only an archiver's permissions.
        (b"list", 3) => {
            super::listings::query(ctx, ControlQuery::Archives);
            return Ok(());
        }
        (b"log", 6) => ArchiveQuery::Log {
            index: Index(number(4)?),
            term: Term(number(5)?),
        },
        // The last argument is not a store's id, but a position in `stores_to_ask`. The reply is OK if the
        // position is past the last store.
        (b"log" | b"ended", 7) => {
            let (shard, index, term) = (
                arguments::shard(args.get(3))?,
                Index(number(4)?),
                Term(number(5)?),
            );
            let (is_ended, nth) = (
                word == b"ended",
                usize::try_from(number(6)?).unwrap_or(usize::MAX),
            );
            let Some((store, by)) = stores_to_ask(ctx, shard).into_iter().nth(nth) else {
                return ctx.reply_ok();
            };
            if store != ctx.node.store && !ctx.node.store_info(store).is_some_and(|info| info.up) {
                // Not an error, which the archiver's client would retry before it asks the next store.
                ctx.reply(|writer| if is_ended { writer.null() } else { writer.int(0) });
                return Ok(());
            }
            carrier = (shard != CONTROLLER).then_some(by);
            if is_ended {
                ArchiveQuery::EndedLog {
                    store,
                    shard,
                    index,
                    term,
                }
            } else {
                ArchiveQuery::KeptLog {
                    store,
                    shard,
                    index,
                    term,
                }
            }
        }
        (b"open", 4) => {
            ctx.audit(args);
            ArchiveQuery::Base(BackupStep::Open)
        }
        (b"page", 6) => ArchiveQuery::Base(BackupStep::Page {
            view: view()?,
            page: number(5)?,
        }),
        (b"close", 5) => ArchiveQuery::Base(BackupStep::Close { view: view()? }),
        _ => return Err(USAGE),
    };
    let shard = carrier.map_or_else(|| arguments::shard(args.get(3)), Ok)?;
    if shard == CONTROLLER {
        return Err(Failure::Fixed("ERR the controller's shard is not archived"));
    }
    if matches!(query, ArchiveQuery::Base(_)) {
        // A job reads each page, and only then is it known where the next begins.
        ctx.run_alone();
        let request = Part::to_shard(shard, ForwardBody::Read(Query::Archive(query)));
        ctx.send(request.forwarded(), Shape::Plain);
        return Ok(());
    }
    // The log has every value that is written, so the audit log names who reads it, once for each connection.
    ctx.audit_log_read(args);
    read(ctx, shard, Query::Archive(query))
}

/// Records in the controller's log how recent a copy of the data is.
pub(super) fn report(ctx: &mut CommandContext<'_>, report: CopyReport) -> Handled {
    propose(ctx, ControlCommand::Copied(report))
}

fn propose(ctx: &mut CommandContext<'_>, command: ControlCommand) -> Handled {
    let op = Op::Control(Box::new(command));
    send(ctx, CONTROLLER, ForwardBody::Write(op));
    Ok(())
}

/// The stores that may have old entries of a shard, those of its replicas first. Each comes with a shard to which the
/// request can be addressed.
fn stores_to_ask(ctx: &CommandContext<'_>, shard: ShardId) -> Vec<(StoreId, ShardId)> {
    let routes = || ctx.node.routes.iter().chain(&ctx.node.regions);
    let own = routes().find(|route| route.shard == shard);
    let holders = routes()
        .chain(own)
        .flat_map(|route| route.stores.iter().map(|store| (*store, route.shard)));
    let mut stores = BTreeMap::from_iter(holders);
    if let Some(route) = own.or(routes().next()) {
        stores.extend(ctx.node.stores.iter().map(|store| (store.id, route.shard)));
    }
    let mut stores = Vec::from_iter(stores);
    stores.sort_by_key(|(store, _)| !own.is_some_and(|route| route.stores.contains(store)));
    stores
}

fn shards(ctx: &mut CommandContext<'_>) -> Handled {
    let routes = ctx.node.routes.iter().chain(&ctx.node.regions);
    let answer = ArchiveAnswer::Shards {
        cluster: ctx.node.cluster,
        shards: routes.map(|route| route.shard).collect(),
    };
    let mut bytes = Vec::new();
    encode_archive_answer(&mut bytes, &answer);
    ctx.reply(|writer| writer.bulk(&bytes));
    Ok(())
}

fn read(ctx: &mut CommandContext<'_>, shard: ShardId, query: Query) -> Handled {
    send(ctx, shard, ForwardBody::Read(query));
    Ok(())
}

fn send(ctx: &mut CommandContext<'_>, shard: ShardId, body: ForwardBody) {
    let request = Part::to_shard(shard, body).forwarded().within(TIMEOUT_MS);
    ctx.send(request, Shape::Plain);
}
