//! For a backup: reads the shards of the key spaces `raw` (TiKV's raw keys) and `etcd` in the order of their
//! keys (B1). Each is read from one *view*, a snapshot that its node keeps open. If that is lost, the sink is
//! told to discard the shard's data, and the shard is read again. A *step* is a subcommand of `QUORATE BACKUP
//! ORDERED`.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_proto::Moment;
use quorate_proto::ordered::OrderedPiece;
use quorate_request::KeySpace;

use super::calls::backup_step;
use super::{EtcdChoice, Event, Reading, etcd};
use crate::cluster::unexpected;
use crate::views::{View, inconsistent};
use crate::walk::{LOSSES_MAX, too_many_losses};

pub(super) async fn read_raw(reading: &mut Reading<'_>) -> Result<(), Failure> {
    read_all(
        reading,
        |start, name| backup_step(name).arg(start),
        "a shard of raw keys",
    )
    .await
}

pub(super) async fn read_etcd(reading: &mut Reading<'_>) -> Result<(), Failure> {
    const WHAT: &str = "a key space of etcd";
    // A lost view must not take the key spaces before this one with it.
    (reading.sink)(Event::Keep)?;
    let names = match reading.etcd {
        EtcdChoice::All => return read_all(reading, etcd::view_step, WHAT).await,
        EtcdChoice::One(name) => vec![name],
        EtcdChoice::Restored(names) => Vec::from_iter(names),
    };
    for name in names {
        let moment = read_shard(reading, &|step| etcd::view_step(name.address(), step), WHAT).await?;
        if !reading.tally.has_etcd(name) {
            return Err(Failure::new(format!(
                "etcd's key space {name} does not exist, or its restore or import has not ended; see `quorate ctl etcd list`"
            )));
        }
        (reading.sink)(Event::Chosen(moment))?;
    }
    Ok(())
}

/// `command` makes the step with a given name, for the shard that has a key.
async fn read_all(
    reading: &mut Reading<'_>,
    command: fn(&[u8], &str) -> Command,
    what: &str,
) -> Result<(), Failure> {
    let mut start = Vec::new();
    loop {
        let moment = read_shard(reading, &|name| command(&start, name), what).await?;
        start = moment.span.end_key().to_vec();
        if start.is_empty() {
            return Ok(());
        }
    }
}

/// Reads a shard, anew if its view is lost. `command` makes the step with a given name.
async fn read_shard(
    reading: &mut Reading<'_>,
    command: &dyn Fn(&str) -> Command,
    what: &str,
) -> Result<Moment, Failure> {
    for _ in 0..=LOSSES_MAX {
        let View {
            number: view, moment, ..
        } = View::of(&reading.cluster.ask(&command("OPEN")).await?)?;
        let step = |name: &str| command(name).arg(view.to_string());
        let before = reading.tally.clone();
        if moment.span.key_space() != Some(KeySpace::Etcd) {
            reading.pass(&OrderedPiece::RawShard(moment.clone()))?;
        }
        let is_whole = read_view(reading, &step).await;
        // If this fails, the node releases the view after a timeout.
        let _ = reading.cluster.ask(&step("CLOSE")).await;
        if is_whole? {
            return (reading.sink)(Event::Keep).map(|()| moment);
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
        let piece = piece.map_err(|error| inconsistent(error.to_string()))?;
        // The first page shows whether to skip this shard: it holds no key space, or one that is still being
        // restored or imported.
        if let (0, OrderedPiece::EtcdPage(first)) = (page, &piece) {
            let (name, first) = etcd::decode_page(first).map_err(inconsistent)?;
            if first.revision == 0 {
                return Ok(true);
            } else if first.is_unfinished && !matches!(reading.etcd, EtcdChoice::Restored(_)) {
                reading.tally.left_out.push(name);
                return Ok(true);
            }
        }
        reading.pass(&piece)?;
        page += 1;
    }
}
