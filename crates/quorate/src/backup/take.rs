//! Takes a backup: writes the users, function libraries, ordered keys and all shards to a `Destination`, and rolls back
//! whatever has to be read again.

use std::io;

use bytes::Bytes;
use quorate_model_etcd::Name;
use quorate_proto::Moment;
use quorate_request::{KeySpace, Span};

use super::cluster::Cluster;
use super::destination::Destination;
use super::format::{Writer, mark_newer_records};
use super::ordered::{self, EtcdChoice, Event};
use super::pace::Pace;
use super::report::Report;
use super::walk::{Step, Timing, Walk};
use crate::cli::Failure;

pub(super) async fn take(
    cluster: &Cluster,
    mut to: Destination,
    users: Option<Bytes>,
    only_etcd: Option<&Name>,
    timing: Timing,
    rate: Option<u64>,
) -> Result<Report, Failure> {
    let name = to.name().to_owned();
    let failed = |error: io::Error| Failure::new(format!("cannot write {name}: {error}"));
    let (functions, spaces) = match only_etcd {
        Some(_) => (None, vec![KeySpace::Etcd]),
        None => (
            super::functions::dump(cluster).await?,
            ordered::needed(cluster).await?,
        ),
    };
    let etcd = only_etcd.map_or(EtcdChoice::All, EtcdChoice::One);
    let mut writer =
        Writer::begin(to.file(), users.as_deref(), functions.as_deref(), &spaces).map_err(failed)?;
    to.keep().map_err(failed)?;
    let (mut kept, mut lost, mut chosen) = (writer, 0, None);
    let mut write = |event: Event<'_>| {
        let written = match event {
            Event::Piece(piece) => writer.ordered(to.file(), piece),
            Event::Chosen(moment) => {
                chosen = Some(moment);
                Ok(())
            }
            Event::Keep => {
                kept = writer;
                to.keep()
            }
            Event::Lost => {
                (writer, lost) = (kept, lost + 1);
                to.roll_back()
            }
        };
        written.map_err(failed)
    };
    let ordered = match spaces[..] {
        [] => None,
        _ => Some(ordered::read(cluster, &spaces, etcd, Pace::new("backup", rate), &mut write).await?),
    };
    let mut walk = Walk::new(cluster, Pace::new("backup", rate), timing, 0);
    if let Some(moment) = chosen {
        // Every backup covers all slots. In this one they are empty.
        let moment = Moment {
            span: Span::ALL_SLOTS,
            ..moment
        };
        writer.shard(to.file(), &moment).map_err(failed)?;
        walk.contents.begin_shard(moment).map_err(Failure::new)?;
    }
    while only_etcd.is_none()
        && let Some(step) = walk.next().await?
    {
        let written = match step {
            Step::Shard(moment) => writer.shard(to.file(), &moment),
            Step::Page(records) if records.is_empty() => Ok(()),
            Step::Page(records) => writer.page(to.file(), &records),
            Step::Final => {
                kept = writer;
                to.keep()
            }
            Step::Lost => {
                (writer, lost) = (kept, lost + 1);
                to.roll_back()
            }
        };
        if let Err(error) = written {
            walk.stop().await;
            return Err(failed(error));
        }
    }
    // Only one shard has the key that tells a restore to correct an import's deadlines, and it was read at another time.
    if timing == Timing::ShardByShard && walk.contents.hints_at_import && !walk.contents.has_import {
        return Err(Failure::new(
            "a following import seems to have begun or ended meanwhile, so deadlines would be restored wrongly; take the backup without --shard-by-shard",
        ));
    }
    let sum = walk.contents.end().map_err(Failure::new)?;
    writer.end(to.file(), sum).map_err(failed)?;
    if !to.is_stream() {
        mark_newer_records(to.file(), &walk.contents).map_err(failed)?;
    }
    to.finish().await.map_err(failed)?;
    if only_etcd.is_none() {
        cluster.report_backup().await;
    }
    Ok(Report {
        ordered,
        users,
        functions,
        read_anew: Some(lost),
        is_one_moment: Some(walk.timing != Timing::ShardByShard),
        ..Report::new(walk.contents, writer.bytes)
    })
}
