//! Reads the shards of `raw` in the order of their keys, each from one view (B1).
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_proto::Moment;
use quorate_proto::ordered::OrderedPiece;

use super::calls::backup_step;
use super::{Event, Reading};
use crate::backup::views::{View, inconsistent};
use crate::backup::walk::{LOSSES_MAX, too_many_losses};
use crate::cli::Failure;
use crate::kv::unexpected;

pub(super) async fn read(reading: &mut Reading<'_>) -> Result<(), Failure> {
    let (mut start, mut losses) = (Vec::new(), 0);
    loop {
        let View {
            number: view, moment, ..
        } = View::of(&reading.cluster.ask(&backup_step("OPEN").arg(&start)).await?)?;
        let step = |name: &str| backup_step(name).arg(&start).arg(view.to_string());
        let (before, end) = (reading.tally.clone(), moment.span.end_key().to_vec());
        let is_whole = read_view(reading, moment, &step).await;
        // If this fails, the node releases the view after a timeout.
        let _ = reading.cluster.ask(&step("CLOSE")).await;
        if is_whole? {
            (reading.sink)(Event::Keep)?;
            if end.is_empty() {
                return Ok(());
            }
            (start, losses) = (end, 0);
        } else if losses < LOSSES_MAX {
            (reading.sink)(Event::Lost)?;
            (reading.tally, losses) = (before, losses + 1);
        } else {
            return Err(too_many_losses("a shard of raw keys"));
        }
    }
}

/// Reads all pages of a view. Returns false if the view was lost first.
async fn read_view(
    reading: &mut Reading<'_>,
    moment: Moment,
    step: &dyn Fn(&str) -> Command,
) -> Result<bool, Failure> {
    reading.pass(&OrderedPiece::RawShard(moment))?;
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
