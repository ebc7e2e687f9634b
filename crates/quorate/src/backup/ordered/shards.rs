//! Reads the shards of `raw` in the order of their keys, and the one of `etcd`, each from one view (B1).
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_proto::ordered::OrderedPiece;
use quorate_request::{KeySpace, Span};

use super::calls::backup_step;
use super::{Event, Reading, etcd};
use crate::backup::views::{View, inconsistent};
use crate::backup::walk::{LOSSES_MAX, too_many_losses};
use crate::cli::Failure;
use crate::kv::unexpected;

pub(super) async fn read_raw(reading: &mut Reading<'_>) -> Result<(), Failure> {
    let mut start = Vec::new();
    loop {
        let span = read_shard(
            reading,
            &|name| backup_step(name).arg(&start),
            "a shard of raw keys",
        )
        .await?;
        start = span.end_key().to_vec();
        if start.is_empty() {
            return Ok(());
        }
    }
}

pub(super) async fn read_etcd(reading: &mut Reading<'_>) -> Result<(), Failure> {
    // A lost view must not take the key spaces before this one with it.
    (reading.sink)(Event::Keep)?;
    read_shard(reading, &etcd::view_step, "etcd's key space")
        .await
        .map(drop)
}

/// Reads a shard, anew if its view is lost. `command` makes the step with a given name.
async fn read_shard(
    reading: &mut Reading<'_>,
    command: &dyn Fn(&str) -> Command,
    what: &str,
) -> Result<Span, Failure> {
    for _ in 0..=LOSSES_MAX {
        let View {
            number: view, moment, ..
        } = View::of(&reading.cluster.ask(&command("OPEN")).await?)?;
        let step = |name: &str| command(name).arg(view.to_string());
        let (before, span) = (reading.tally.clone(), moment.span.clone());
        if span.key_space() != Some(KeySpace::Etcd) {
            reading.pass(&OrderedPiece::RawShard(moment))?;
        }
        let is_whole = read_view(reading, &step).await;
        // If this fails, the node releases the view after a timeout.
        let _ = reading.cluster.ask(&step("CLOSE")).await;
        if is_whole? {
            return (reading.sink)(Event::Keep).map(|()| span);
        }
        (reading.sink)(Event::Lost)?;
        reading.tally = before;
    }
    Err(too_many_losses(what))
}

/// Reads all pages of a view. Returns false if the view was lost first.
async fn read_view(reading: &mut Reading<'_>, step: &dyn Fn(&str) -> Command) -> Result<bool, Failure> {
    let mut page = 0u64;
    loop {
        reading.pause(&step("KEEP")).await?;
        let piece = match reading.cluster.ask(&step("PAGE").arg(page.to_string())).await? {
            Reply::Bulk(piece) => OrderedPiece::decode(&piece.into()),
            Reply::Simple(_) => return Ok(true),
            Reply::Nil => return Ok(false),
            other => return Err(unexpected(&other)),
        };
        reading.pass(&piece.map_err(|error| inconsistent(error.to_string()))?)?;
        page += 1;
    }
}
