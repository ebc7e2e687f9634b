//! Takes a backup of a running cluster, as its client, and writes it to a `Destination`: a file, a pipe or a bucket.
//!
//! The users and the function libraries come first. Then come the *ordered keys*: the sorted key spaces `raw`, `txn` and
//! `etcd`, which exist beside Redis's. Last, a `Walk` reads Redis's keys, from a *view* (a snapshot in the node) of each
//! shard.
//!
//! A view can be lost while it is read. So both readers say when all that they have delivered is final (`Keep`, `Final`),
//! and when the rest must be read again (`Lost`). The output is then rolled back to the last final point.

use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate_archive::BucketFile;
use quorate_migrate::{Cause, Failure};
use quorate_model_etcd::Name;
use quorate_proto::Moment;
use quorate_request::{KeySpace, Span};

use super::cluster::{Cluster, Settings, block_on};
use super::destination::Destination;
use super::format::{Writer, mark_newer_records};
use super::ordered::{self, EtcdChoice, Event};
use super::pace::Pace;
use super::report::Report;
use super::users::{self, USERS_ADVICE};
use super::walk::{Step, Timing, Walk};

/// What a backup is to hold.
pub struct Take<'a> {
    /// Whether it has the users. One of `only_etcd` has none.
    pub users: WithUsers,
    /// Only this one of etcd's key spaces, and no other keys.
    pub only_etcd: Option<&'a Name>,
    /// Each shard at a moment of its own, which needs no coordinator.
    pub is_shard_by_shard: bool,
}

/// Whether a backup has the users.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WithUsers {
    /// It leaves them out.
    No,
    /// If they can be read. The keys alone are better than no backup.
    IfReadable,
    /// It fails without them.
    Required,
}

/// A backup that was written.
pub struct Taken {
    /// What it holds.
    pub report: Report,
    /// Whether it went to a pipe or a device.
    pub is_stream: bool,
    /// What it lacks although it was asked for, each with the reason.
    pub gaps: Vec<String>,
}

/// Takes a backup, to `object` if there is one, and otherwise to `path`, where `-` is standard output.
///
/// # Errors
/// If there is no new backup. An older file is then unchanged.
pub fn take(
    settings: &Settings,
    path: &Path,
    object: Option<BucketFile>,
    what: &Take<'_>,
) -> Result<Taken, Failure> {
    block_on(async {
        let cluster = Cluster::connect(settings).await?;
        let (mut users, mut without_users) = (None, None);
        if what.users != WithUsers::No && what.only_etcd.is_none() {
            match users::dump(&cluster).await {
                Ok(dump) => users = Some(dump),
                Err(failure) if what.users == WithUsers::Required => return Err(failure),
                Err(Failure { message, cause }) => {
                    let advice = match cause {
                        Cause::Forbidden => USERS_ADVICE,
                        _ => "--no-users accepts that",
                    };
                    without_users = Some(format!("the backup has no users: {message}; {advice}"));
                }
            }
        }
        let to = match object {
            Some(object) => Destination::in_bucket(path, object).await?,
            None => Destination::create(path)?,
        };
        let is_stream = to.is_stream();
        let timing = if what.is_shard_by_shard {
            Timing::ShardByShard
        } else {
            Timing::OneMomentIfKnown
        };
        let report = write(&cluster, to, users, what.only_etcd, timing, settings.rate).await?;
        let left_out = (report.ordered.iter().flat_map(|tally| &tally.left_out)).map(|name| {
            format!("etcd's key space {name} is left out, because its restore or import has not ended")
        });
        let gaps = left_out.chain(without_users).collect();
        Ok(Taken {
            report,
            is_stream,
            gaps,
        })
    })
}

async fn write(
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
    // `kept` is the writer's state at the last final point, and `lost` counts the rollbacks. `chosen` is the point in time
    // at which the key space of `only_etcd` was read.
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
    // The 0 is a start time for comparing keys by their remaining life, which taking a backup does not do.
    let mut walk = Walk::new(cluster, Pace::new("backup", rate), timing, 0);
    if let Some(moment) = chosen {
        // A backup of one etcd key space has no Redis keys. But the format requires shards that cover all slots, so it gets
        // a single empty one.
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
            Step::Index(index) => writer.index(to.file(), &index),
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
    // A *following import* keeps copying from a live Redis. Meanwhile it stores expiry times shifted far into the future,
    // and one marker key tells a restore to shift them back. Here there are keys of such an import (`hints_at_import`) but
    // no marker (`has_import`), whose shard was read at another time.
    if timing == Timing::ShardByShard && walk.contents.hints_at_import && !walk.contents.has_import {
        return Err(Failure::new(
            "a following import seems to have begun or ended meanwhile, so deadlines would be restored wrongly; take the backup without --shard-by-shard",
        ));
    }
    let sum = walk.contents.end().map_err(Failure::new)?;
    writer.end(to.file(), sum).map_err(failed)?;
    // Raises the format version in the header if some records need a newer build to read them. A stream cannot be
    // rewritten.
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
