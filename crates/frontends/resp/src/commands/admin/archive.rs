//! QUORATE ARCHIVE: the steps that `quorate archive` sends.
//!
//! Any node forwards a step to the leader of its shard. Answers are bulk strings in the binary encoding that nodes use
//! among themselves.

use std::collections::BTreeMap;

use quorate_api::arguments;
use quorate_proto::{
    ArchiveAnswer, ArchiveQuery, BackupStep, ControlCommand, ControlQuery, CopyReport, Feature, ForwardBody,
    Op, Query, encode_archive_answer,
};
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;
use quorate_store::rsm::CONTROLLER;

use crate::commands::integer;
use crate::connection::reply::Shape;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE ARCHIVE SHARDS, CONTROLLER, LOG <shard> <index> <term> [<replica>], ENDED <shard> <index> \
     <term> <store>, OPEN <shard>, PAGE <shard> <view> <page>, CLOSE <shard> <view>, BEGIN, REACHED <milliseconds> \
     or FORGET",
);
const NO_ARCHIVES: Failure = Failure::Fixed(
    "LOADING the cluster has no archives yet; retry in a moment if the cluster is new, and otherwise upgrade all \
     nodes and finish the upgrade",
);

/// The replies of a connection keep their order, so a shard without a leader holds up all others for this long.
const TIMEOUT_MS: u32 = 2_000;

pub(super) fn archive(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if !ctx.node.knows(Feature::Archives) {
        return Err(NO_ARCHIVES);
    }
    let number = |at| u64::try_from(integer(args.get(at))?).map_err(|_| Failure::NotAnInteger);
    let view = || integer(args.get(4));
    let mut carrier = None;
    let word = args.iter().nth(2).unwrap_or_default().to_ascii_lowercase();
    let query = match (word.as_slice(), args.len()) {
        (b"shards", 3) => return shards(session, ctx),
        (b"controller", 3) => {
            return read(
                session,
                ctx,
                CONTROLLER,
                Query::Control(ControlQuery::ForArchiver),
            );
        }
        (b"begin", 3) => {
            session.audit(args);
            return report(session, ctx, CopyReport::ArchiveBegun);
        }
        (b"reached", 4) => return report(session, ctx, CopyReport::Archived(number(3)?)),
        (b"forget", 3) => {
            session.audit(args);
            return report(session, ctx, CopyReport::ArchiveEnded);
        }
        (b"log", 6) => ArchiveQuery::Log {
            index: Index(number(4)?),
            term: Term(number(5)?),
        },
        (b"log", 7) => {
            let (shard, nth) = (arguments::shard(args.get(3))?, number(6)?);
            let mut routes = ctx.node.routes.iter().chain(&ctx.node.regions);
            let stores = routes
                .find(|route| route.shard == shard)
                .map(|route| &route.stores);
            let Some(&store) = stores.and_then(|stores| stores.get(usize::try_from(nth).ok()?)) else {
                return session.reply_ok();
            };
            if !ctx.node.store_info(store).is_some_and(|info| info.up) && store != ctx.node.store {
                return Err(Failure::Fixed("CLUSTERDOWN the replica's store is not connected"));
            }
            ArchiveQuery::LogAt {
                store,
                index: Index(number(4)?),
                term: Term(number(5)?),
            }
        }
        (b"ended", 7) => {
            // The request goes to the nth connected store, by way of any shard that it holds.
            let routes = ctx.node.routes.iter().chain(&ctx.node.regions);
            let mut stores: BTreeMap<_, _> = routes
                .flat_map(|route| route.stores.iter().map(|store| (*store, route.shard)))
                .collect();
            stores.retain(|store, _| {
                *store == ctx.node.store || ctx.node.store_info(*store).is_some_and(|info| info.up)
            });
            let nth = usize::try_from(number(6)?).unwrap_or(usize::MAX);
            let Some((&store, &shard)) = stores.iter().nth(nth).filter(|_| ctx.node.knows(Feature::Merges))
            else {
                return session.reply_ok();
            };
            carrier = Some(shard);
            ArchiveQuery::EndedLog {
                store,
                shard: arguments::shard(args.get(3))?,
                index: Index(number(4)?),
                term: Term(number(5)?),
            }
        }
        (b"open", 4) => {
            session.audit(args);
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
        session.order.run_alone();
        send(
            session,
            ctx,
            shard,
            ForwardBody::Read(Query::Archive(query)),
            None,
        );
        return Ok(());
    }
    // The log has every value that is written, so the audit log names who reads it, once for each connection.
    if !std::mem::replace(&mut session.audits.has_read_logs, true) {
        session.audit(args);
    }
    read(session, ctx, shard, Query::Archive(query))
}

/// Records in the controller's log how recent a copy of the data is.
pub(super) fn report(
    session: &mut ClientSession,
    ctx: &mut ClientContext<'_>,
    report: CopyReport,
) -> Handled {
    if !ctx.node.knows(Feature::Archives) {
        return Err(NO_ARCHIVES);
    }
    let op = Op::Control(Box::new(ControlCommand::Copied(report)));
    send(session, ctx, CONTROLLER, ForwardBody::Write(op), Some(TIMEOUT_MS));
    Ok(())
}

fn shards(session: &mut ClientSession, ctx: &ClientContext<'_>) -> Handled {
    let routes = ctx.node.routes.iter().chain(&ctx.node.regions);
    let answer = ArchiveAnswer::Shards {
        cluster: ctx.node.cluster,
        shards: routes.map(|route| route.shard).collect(),
    };
    let mut bytes = Vec::new();
    encode_archive_answer(&mut bytes, &answer);
    session.reply(|writer| writer.bulk(&bytes));
    Ok(())
}

fn read(session: &mut ClientSession, ctx: &mut ClientContext<'_>, shard: ShardId, query: Query) -> Handled {
    send(session, ctx, shard, ForwardBody::Read(query), Some(TIMEOUT_MS));
    Ok(())
}

fn send(
    session: &mut ClientSession,
    ctx: &mut ClientContext<'_>,
    shard: ShardId,
    body: ForwardBody,
    timeout_ms: Option<u32>,
) {
    session.send_one(ctx, 0, Part::to_shard(shard, body), Shape::Plain, None);
    if let (Some(request), Some(timeout_ms)) = (ctx.forward_last(), timeout_ms) {
        request.timeout_ms = request.timeout_ms.min(timeout_ms);
    }
}
