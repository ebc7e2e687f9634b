//! `ctl may-stop`: whether every shard keeps its majority if a node stops now. The node itself is asked.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use quorate_server::json;
use serde_json::Value;

use super::rows::{self, Fields as _, Row};
use super::store_name::StoreName;
use super::table::{Format, named};
use super::wait::Waiting;
use crate::cli::{Failure, NO_ANSWER, USAGE};
use crate::client::Reply;
use crate::kv::{Target, unexpected};

/// `ctl may-stop`
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "The answer is yes if each shard of the node, the controller's included, keeps a majority of voters that \
                  are current and connected to each other. A yes reserves the stop: for 30 seconds, or until the node's process \
                  ends, the answers for other nodes count it as stopped.

Exit codes: 0 for yes, 1 for no, 4 if the node gives no answer."
)]
pub(super) struct MayStop {
    /// Id or address of the store [default: the node of --endpoints, if that names one]
    store: Option<StoreName>,
    /// Seconds to wait for a yes
    #[arg(long, default_value_t = 0, value_name = "S")]
    wait: u64,
    /// Only ask, and reserve nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(target: &Target, args: &MayStop, format: Format) -> Result<(), Failure> {
    let mut waiting = Waiting::up_to(args.wait);
    let answer = loop {
        let answer = ask(target, args);
        match &answer {
            Ok(answer) if is_yes(answer) => break Ok(answer.clone()),
            Ok(answer) => waiting.tell(reasons(answer).join("; "), None),
            Err(failure) if failure.code == USAGE => break answer,
            Err(failure) => waiting.tell(failure.message.clone(), None),
        }
        if !waiting.goes_on() {
            break answer;
        }
    };
    drop(waiting);
    let answer = answer.map_err(|failure| match failure.code {
        USAGE => failure,
        _ => failure.with_code(NO_ANSWER),
    })?;
    let node = answer
        .number("store")
        .map_or("the node".to_owned(), |store| format!("store {store}"));
    if format == Format::Json {
        println!("{}", Value::from(answer.clone()));
    } else if is_yes(&answer) {
        println!("{node} may stop");
    } else {
        reasons(&answer).iter().for_each(|reason| println!("{reason}"));
    }
    if is_yes(&answer) {
        Ok(())
    } else {
        Err(Failure::new(format!("{node} must not stop now")))
    }
}

/// A line for each reason, with its shards.
fn reasons(answer: &Row) -> Vec<String> {
    let mut by_reason = BTreeMap::<&str, BTreeSet<u64>>::new();
    for row in answer.rows("shards") {
        by_reason
            .entry(row.text("reason"))
            .or_default()
            .extend(row.number("shard"));
    }
    let lines = by_reason
        .iter()
        .map(|(reason, shards)| format!("{} would have no majority: {reason}", named("shard", shards)));
    lines.collect()
}

/// Asks the node over a direct connection, because the client library would fail over to another node.
fn ask(target: &Target, args: &MayStop) -> Result<Row, Failure> {
    let store = args.store.as_ref().map(|name| name.id(target)).transpose()?;
    let address = match store {
        Some(store) => address_of(target, store)?,
        None => only_endpoint(target)?,
    };
    let words: &[&[u8]] = &[b"QUORATE", b"MAYSTOP", b"RESERVE"];
    let words = if args.dry_run { &words[..2] } else { words };
    let reply = target.node(&address)?.command(words);
    let answer = match reply.map_err(|error| Failure::new(format!("{address} does not answer: {error}")))? {
        Reply::Error(why) => return Err(Failure::new(why)),
        reply => json::row(&reply).ok_or_else(|| unexpected(&reply))?,
    };
    match store {
        Some(store) if answer.number("store") != Some(store) => Err(Failure::new(format!(
            "another store than {store} answers at {address}"
        ))),
        _ => Ok(answer),
    }
}

fn is_yes(answer: &Row) -> bool {
    answer.number("may-stop") == Some(1)
}

fn address_of(target: &Target, store: u64) -> Result<String, Failure> {
    let stores = rows::stores_of_node(target)?;
    match stores.iter().find(|row| row.number("store") == Some(store)) {
        None => Err(Failure::usage(format!(
            "there is no store {store}; `quorate ctl stores` lists the stores"
        ))),
        Some(row) if row.text("client").is_empty() => {
            Err(Failure::new(format!("the address of store {store} is not known")))
        }
        Some(row) => Ok(row.text("client").to_owned()),
    }
}

fn only_endpoint(target: &Target) -> Result<String, Failure> {
    match &target.credentials.with(&target.endpoints, 0)?.0[..] {
        [address] => Ok(address.clone()),
        _ => Err(Failure::usage(
            "name the store that is to stop, or give only its address as --endpoints",
        )),
    }
}
