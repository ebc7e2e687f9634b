//! A shard's side of the commands that read a search index: answers one message of a client's node, from a snapshot.
//!
//! A shard that has all slots runs the whole command at once (`Round::Whole`). Otherwise the node asks all shards in
//! *rounds*: for their statistics (`Describe`), for their best rows (`Select`), and for the documents of the reply
//! (`Load`). Only the snapshot is kept between rounds, so each message repeats the command, which is parsed and
//! planned again.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::Reply;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use crate::aggregate::Memory;
use crate::cache::IndexCache;
use crate::catalog::{CatalogRows, Definition, stored_schema};
use crate::command::Command;
use crate::error::{Error, Refusal, refuse, shown};
use crate::index::Index;
use crate::info;
use crate::keyspace::Shard;
use crate::plan::{KEY, Plan, Shape};
use crate::rounds::{Output, Request, Round, Summary, Told, decode, encode};
use crate::scoring::Statistics;
use crate::tasks::unfilled_slots;

/// A shard's answer.
#[derive(Debug)]
pub enum Served {
    /// The command ends with this reply.
    Reply(Reply),
    /// A message for the node's [`Gather`](crate::Gather).
    Message {
        /// The encoded message.
        bytes: Bytes,
        /// Whether the snapshot is needed for a further round.
        keeps_snapshot: bool,
    },
    /// The shard cannot give a whole answer until it has applied further entries, which its leader proposes anyway. The
    /// caller tries again then, or gives up with this error.
    Behind(Reply),
}

impl From<Told> for Served {
    fn from(told: Told) -> Self {
        Self::message(&told, false)
    }
}

impl Served {
    fn message(told: &Told, keeps_snapshot: bool) -> Self {
        let bytes = encode(told);
        Self::Message {
            bytes,
            keeps_snapshot,
        }
    }
}

/// Answers a message. Whatever has expired by `now_ms` is left out.
///
/// # Errors
///
/// If the storage engine fails, holds corrupt data, or postpones a read.
pub fn serve(
    view: &dyn View,
    shard: &Shard<'_>,
    cache: &IndexCache,
    now_ms: u64,
    message: &[u8],
) -> Result<Served, EngineError> {
    let Ok((request, round)) = decode(message) else {
        return Ok(Served::Reply(
            Refusal("ERR a node has sent a malformed query".to_owned()).into(),
        ));
    };
    match answer(view, shard, (cache, now_ms), &request, round) {
        Ok(served) => Ok(served),
        Err(Error::Refused(refusal)) => Ok(Served::Reply(refusal.into())),
        Err(Error::Engine(error)) => Err(error),
    }
}

fn answer(
    view: &dyn View,
    shard: &Shard<'_>,
    (cache, now_ms): (&IndexCache, u64),
    request: &Request,
    round: Round,
) -> Result<Served, Error> {
    if matches!(round, Round::Close) || matches!(round, Round::Whole) && shard.slots != (0..SLOTS) {
        return Ok(Told::AskAll.into());
    }
    let ((command, name), rows) = (
        Command::parse(&request.words)?,
        CatalogRows::new(shard.space, &shard.slots),
    );
    let mut catalog = rows.catalog(view)?;
    let mut summary = Summary {
        slots: shard.slots.clone(),
        ..Summary::default()
    };
    let listed = match (&command, catalog.find(name)) {
        (Command::List, _) => {
            summary.names = catalog.0.into_iter().map(|index| index.name).collect();
            return describe(&command, summary, request, &round);
        }
        (_, Some(at)) => catalog.0.swap_remove(at),
        (Command::Info, None) => refuse!("Unknown index name"),
        (Command::TagValues(_), None) => refuse!("Unknown Index name"),
        (_, None) => refuse!("{}: no such index", shown(name)),
    };
    listed.check_readable(&request.readable)?;

    let behind = |reason: String| match round {
        Round::Describe => Told::Behind.into(),
        _ => Served::Behind(Refusal(format!("TRYAGAIN the index {} {reason}", shown(name))).into()),
    };
    summary.unfilled_slots = unfilled_slots(view, shard.space, &shard.slots, listed.id)?;
    if summary.unfilled_slots > 0 && !matches!(command, Command::Info | Command::Explain(..)) {
        let percent = 100 - usize::from(summary.unfilled_slots) * 100 / shard.slots.len();
        return Ok(behind(format!(
            "is still being filled; a shard is at {} %",
            percent.min(99)
        )));
    }
    let arguments = rows.arguments(view, listed.id)?;
    let (schema, mut overlay) = (stored_schema(&arguments)?, Txn::new(view));
    let Some(index) = Index::open(&mut overlay, shard, (listed.id, &schema), cache, now_ms)? else {
        return Ok(behind(
            "has many documents that have expired, and are still being removed".to_owned(),
        ));
    };
    summary.statistics = Statistics::of_totals(index.totals);
    summary.definition = Some(Definition {
        name: listed.name.clone(),
        arguments,
        aliases: listed.aliases,
    });
    let Some((plan, shape)) = Plan::new(&command, &schema, request.resume)? else {
        info::complete(&command, &index, &mut summary)?;
        return describe(&command, summary, request, &round);
    };
    if plan.formula.is_some() && matches!(round, Round::Whole | Round::Describe) {
        summary.statistics = index.statistics(&plan.query.root)?;
    }
    Ok(match (round, &shape) {
        (Round::Whole, _) => match whole(
            (&index, &listed.name),
            (&plan, &shape),
            &summary.statistics,
            request.is_resp3,
        )? {
            Output::Reply(reply) => Served::Reply(reply),
            Output::Page(page) => Told::Page(page).into(),
        },
        (Round::Describe, _) => Served::message(&Told::Summary(Box::new(summary)), true),
        (Round::Select { statistics }, _) => {
            let memory = Memory::share(index.totals.documents, statistics.totals.documents);
            let collected = index.select(&plan, &statistics, &memory)?;
            Served::message(
                &Told::Collected(collected),
                matches!(&shape, Shape::Hits(hits) if hits.reads_documents()),
            )
        }
        (Round::Load { keys, total }, Shape::Hits(hits)) => {
            Told::Contents(hits.load(&index, &keys, &Memory::share(keys.len() as u64, total as u64))?).into()
        }
        (Round::Wait | Round::Close | Round::Load { .. }, _) => Told::AskAll.into(),
    })
}

/// Answers a command that needs only a summary.
fn describe(
    command: &Command<'_>,
    summary: Summary,
    request: &Request,
    round: &Round,
) -> Result<Served, Error> {
    Ok(match round {
        Round::Whole => Served::Reply(info::reply(command, &summary, request.is_resp3)?),
        Round::Describe => Told::Summary(Box::new(summary)).into(),
        _ => Told::AskAll.into(),
    })
}

/// All rounds at once.
fn whole(
    (index, name): (&Index<'_>, &Bytes),
    (plan, shape): (&Plan, &Shape),
    statistics: &Statistics,
    is_resp3: bool,
) -> Result<Output, Error> {
    let memory = Memory::whole();
    let (total, rows) = plan.finish(vec![index.select(plan, statistics, &memory)?], &memory)?;
    Ok(match shape {
        Shape::Table(table) => table.output(name, (total, &rows), is_resp3, &memory)?,
        Shape::Hits(hits) => {
            let keys = Vec::from_iter(
                rows.iter()
                    .filter(|_| hits.reads_documents())
                    .filter_map(|row| row[KEY].as_text()),
            );
            Output::Reply(hits.reply(total, &rows, &hits.load(index, &keys, &memory)?, is_resp3))
        }
    })
}
