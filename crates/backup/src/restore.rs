//! Restores a whole backup into an empty cluster, and reads the result back to compare it. Redis's keys come in *pages* of
//! records. Each page becomes an entry in the log of its shard. It is sent under a *session* (a client id with sequence
//! numbers), so that it is written once. *Ordered keys* are those of the other key spaces: `raw`, `txn` and `etcd`.
//!
//! Codes such as B2 name rules in `docs/internals/rules.md`.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::{Cause, Existing, Failure, UserData};
use quorate_model_redis::backup::{Definition, slot_of_record};
use quorate_proto::Record;
use quorate_proto::ordered::OrderedPiece;
use quorate_request::{DATABASES_SLOT, SLOTS, Unsplittable};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::cluster::{Cluster, Settings, block_on};
use super::contents::Contents;
use super::format::{Piece, Reader, Refusal};
use super::pace::Pace;
use super::reading::{about, user_data_of, verify_file};
use super::report::Report;
use super::views::{View, with};
use super::walk::{Timing, Walk};
use super::{functions, ordered, users};
use crate::cluster::unexpected;

/// The most pages in flight, and the most bytes. A single page may be larger.
const PAGES_MAX: usize = 8;
const BYTES_MAX: usize = 4 << 20;
/// The final comparison covers only keys that live at least this much longer, because the nodes' clocks differ.
const MARGIN_MS: u64 = 10_000;

const START_OVER: &str = "empty it with FLUSHALL and restore again";

/// A message from the thread that reads the backup.
enum Read {
    /// Comes first, if the backup has users that are to be restored.
    Users(Bytes),
    Functions(Bytes),
    Index(Definition),
    Ordered(OrderedPiece, usize),
    Page(Vec<Record>, Bytes),
    End(Box<Report>),
}

/// Restores a whole backup into a cluster without keys, and compares the result. `replace_ordered` first deletes the ordered
/// keys that the cluster has.
///
/// # Errors
/// With [`Cause::UnknownOutcome`] if the cluster may hold a part of the backup. Otherwise no key was written.
pub fn restore_all(
    settings: &Settings,
    (file, path): (File, &Path),
    with_users: bool,
    replace_ordered: bool,
) -> Result<Report, Failure> {
    let is_file = file.metadata().is_ok_and(|about| about.is_file());
    if replace_ordered && !is_file {
        return Err(Failure::usage(
            "--replace-ordered needs a file, which is verified before anything is deleted",
        ));
    }
    block_on(async {
        let cluster = Cluster::connect(settings).await?;
        let (mut user_data, mut wanted) = (UserData { is_of_import: false }, None);
        if is_file {
            let report = verify_file(&file, path)?;
            // These must show before anything is deleted.
            if replace_ordered {
                if with_users && report.users.as_ref().is_some_and(|dump| !users::is_empty(dump)) {
                    users::check_permitted(&cluster).await?;
                }
                ordered::check_no_tenant_is_lost(&cluster, &report).await?;
            }
            (user_data, wanted) = (user_data_of(&report, settings.note), report.ordered);
        }
        if let Some(database) = occupied_database(&cluster).await? {
            return Err(not_empty(database, is_file));
        }
        if replace_ordered {
            let cleared = ordered::clear(&cluster, &wanted.unwrap_or_default()).await;
            cleared.map_err(|failure| failure.because(Cause::UnknownOutcome))?;
        }
        check_no_ordered_keys(&cluster).await?;
        restore(&cluster, (file, path), user_data, with_users, settings).await
    })
}

/// Whether the cluster has any of Redis's keys, so that [`restore_all`] would refuse it.
///
/// # Errors
/// If the cluster cannot be read.
pub fn has_keys(settings: &Settings) -> Result<bool, Failure> {
    block_on(async {
        Ok(occupied_database(&Cluster::connect(settings).await?)
            .await?
            .is_some())
    })
}

/// A database that has keys, if there is one.
async fn occupied_database(cluster: &Cluster) -> Result<Option<usize>, Failure> {
    let mut walk = Walk::new(cluster, Pace::new("check", None), Timing::ShardByShard, 0);
    while walk.next().await?.is_some() {
        if let Some(database) = walk.contents.databases.iter().position(|keys| *keys > 0) {
            walk.stop().await;
            return Ok(Some(database));
        }
    }
    Ok(None)
}

/// The refusal of a cluster that has keys. It suggests deleting them only if the source is known to be sound.
fn not_empty(database: usize, is_verified: bool) -> Failure {
    let advice = if is_verified {
        format!("If they are what is left of a restore that was cut off, {START_OVER}")
    } else {
        "The backup is not checked yet, so run `quorate backup verify` before you delete any".to_owned()
    };
    Failure::new(format!(
        "the cluster is not empty: database {database} has keys; nothing was written. To restore beside them, give \
         --key-space, --etcd-key-space, --database, --match or --existing. {advice}"
    ))
}

async fn check_no_ordered_keys(cluster: &Cluster) -> Result<(), Failure> {
    match ordered::occupied(cluster).await?.first() {
        None => Ok(()),
        Some(space) => Err(Failure::new(format!(
            "the cluster is not empty: the key space {space} has keys; nothing was written. --replace-ordered deletes them, \
             and --key-space or --etcd-key-space restores one key space beside the others"
        ))),
    }
}

async fn restore(
    cluster: &Cluster,
    (file, path): (File, &Path),
    user_data: UserData,
    with_users: bool,
    settings: &Settings,
) -> Result<Report, Failure> {
    let since_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as u64);
    // Read on another thread, so that a stalled pipe does not delay the pages in flight.
    let (sender, mut receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        if let Err(refusal) = read(file, since_ms, user_data, with_users, &sender) {
            let _ = sender.blocking_send(Err(refusal));
        }
    });
    let mut next = async || match receiver.recv().await {
        Some(read) => read.map_err(|refusal| about(path, refusal)),
        None => Err(about(path, "reading has stopped")),
    };
    let (mut first, mut dump) = (next().await?, None);
    if let Read::Users(found) = first {
        users::check_permitted(cluster).await?;
        (first, dump) = (next().await?, Some(found));
    }
    // Invalidate all sessions, so that a client that retries an old write cannot change the restored data (B2).
    forget_sessions(cluster).await?;
    let written = async {
        let mut report = load_all(cluster, first, next, settings).await?;
        if let Some(wanted) = &report.ordered {
            ordered::finish(cluster, wanted).await?;
        }
        // Invalidate sessions again: a piped backup may contain writes of sessions opened after the restore began (B2).
        forget_sessions(cluster).await?;
        report.found = Some(compare(cluster, &report.contents, since_ms).await?);
        Ok(report)
    };
    let mut report = written.await.map_err(|failure: Failure| Failure {
        message: format!(
            "{}. The cluster may hold a part of the backup: {START_OVER}",
            failure.message
        ),
        cause: Cause::UnknownOutcome,
    })?;
    // The users come last, because this program's login may not be among them.
    if let Some(dump) = dump {
        let restored = users::load(cluster, &dump, Existing::Keep, report.ordered.is_some()).await;
        report.restored_users = Some(restored.map_err(|failure| Failure {
            message: format!(
                "{}. The cluster has all keys, but may lack the users that protect them: run `quorate restore --users`",
                failure.message
            ),
            cause: Cause::UnknownOutcome,
        })?);
    }
    Ok(report)
}

fn read(
    file: File,
    since_ms: u64,
    user_data: UserData,
    with_users: bool,
    sender: &mpsc::Sender<Result<Read, Refusal>>,
) -> Result<(), Refusal> {
    let mut reader = Reader::new(BufReader::new(file), since_ms)?;
    if let Some(dump) = reader
        .users
        .clone()
        .filter(|dump| with_users && !users::is_empty(dump))
    {
        let _ = sender.blocking_send(Ok(Read::Users(dump)));
    }
    if let Some(dump) = reader.functions.clone() {
        let _ = sender.blocking_send(Ok(Read::Functions(dump)));
    }
    // What the cluster is to have in the end.
    let mut contents = Contents::new(since_ms);
    let verified = "the reader has checked that";
    while !sender.is_closed() {
        let read = match reader.next()? {
            Piece::Shard => {
                let moment = reader.contents().shards.last().expect(verified);
                contents.begin_shard(moment.clone()).expect(verified);
                continue;
            }
            Piece::Index(index) => {
                contents.add_index(&index).expect(verified);
                Read::Index(index)
            }
            Piece::Ordered(piece, bytes) => Read::Ordered(piece, bytes),
            Piece::Page(..) if reader.contents().has_import && !user_data.is_of_import => {
                return Err(Refusal::PipedImport);
            }
            Piece::Page(mut records, mut bytes) => {
                if user_data.extract(&mut records) {
                    bytes = encoded(&records);
                }
                contents.add(&records).expect(verified);
                Read::Page(records, bytes)
            }
            Piece::End => break,
        };
        let _ = sender.blocking_send(Ok(read));
    }
    let report = Report {
        contents,
        ..reader.into_report()
    };
    let _ = sender.blocking_send(Ok(Read::End(Box::new(report))));
    Ok(())
}

fn encoded(records: &[Record]) -> Bytes {
    let mut bytes = Vec::new();
    records.iter().for_each(|record| record.encode(&mut bytes));
    bytes.into()
}

async fn load_all(
    cluster: &Cluster,
    mut read: Read,
    mut next: impl AsyncFnMut() -> Result<Read, Failure>,
    settings: &Settings,
) -> Result<Report, Failure> {
    let (mut pace, mut in_flight, mut keys) = (Pace::new("restore", settings.rate), InFlight::default(), 0);
    loop {
        let (records, page) = match read {
            Read::Page(records, page) => (records, page),
            Read::Users(_) => unreachable!("the users are taken before the first page"),
            Read::Functions(dump) => {
                functions::restore(cluster, &dump, Existing::Replace).await?;
                read = next().await?;
                continue;
            }
            Read::Index(index) => {
                // This blocks the thread. The indexes precede their keys, which are then indexed as they are loaded.
                in_flight.wait(0, 0).await?;
                quorate_migrate::restore_indexes(
                    &settings.nodes,
                    Existing::Replace,
                    [Ok(index)].into_iter(),
                )?;
                read = next().await?;
                continue;
            }
            Read::Ordered(piece, bytes) => {
                ordered::prepare(cluster, &piece).await?;
                in_flight.admit(PAGES_MAX - 1, bytes, &mut pace).await?;
                let cluster = cluster.clone();
                in_flight
                    .loads
                    .spawn(async move { ordered::load(&cluster, piece).await.map(|()| bytes) });
                read = next().await?;
                continue;
            }
            Read::End(report) => {
                in_flight.wait(0, 0).await?;
                return Ok(*report);
            }
        };
        if let Some(first) = records.first() {
            // Pages take effect in any order, so a page that continues a collection waits for all earlier ones.
            let pages_max = if first.is_first { PAGES_MAX - 1 } else { 0 };
            in_flight.admit(pages_max, page.len(), &mut pace).await?;
            keys += records.iter().filter(|record| record.is_first).count() as u64;
            pace.show_at(slot_of_record(first), keys);
            in_flight.loads.spawn(load(cluster.clone(), records, page));
        }
        read = next().await?;
    }
}

#[derive(Default)]
struct InFlight {
    loads: JoinSet<Result<usize, Failure>>,
    bytes: usize,
}

impl InFlight {
    /// Waits until at most `others` pages are in flight and the limits allow `bytes` more, then accounts for them.
    async fn admit(&mut self, others: usize, bytes: usize, pace: &mut Pace) -> Result<(), Failure> {
        self.wait(others, BYTES_MAX.saturating_sub(bytes)).await?;
        if let Some(pause) = pace.pause() {
            tokio::time::sleep(pause).await;
        }
        pace.count(bytes);
        self.bytes += bytes;
        Ok(())
    }

    /// Waits until at most this many pages and bytes are in flight.
    async fn wait(&mut self, pages: usize, bytes: usize) -> Result<(), Failure> {
        while (self.loads.len() > pages || self.bytes > bytes)
            && let Some(ended) = self.loads.join_next().await
        {
            self.bytes -= ended.map_err(|error| Failure::new(error.to_string()))??;
        }
        Ok(())
    }
}

/// Writes a page, and returns its length. A shard takes the records that are its own, and the others go to the next one.
async fn load(cluster: Cluster, records: Vec<Record>, page: Bytes) -> Result<usize, Failure> {
    let (mut left, mut bytes) = (&records[..], page.clone());
    while let Some(first) = left.first() {
        let begun = Command::write("QUORATE").arg("RESTORE").arg("LOAD");
        let command = begun.slot(slot_of_record(first)).arg(&bytes);
        left = match cluster.ask(&command).await? {
            Reply::Int(count) if (1..=left.len() as i64).contains(&count) => &left[count as usize..],
            other => return Err(unexpected(&other)),
        };
        bytes = encoded(left);
    }
    Ok(page.len())
}

/// Makes every shard forget all sessions. Each shard replies with the slot at which it ends. A shard that is split off
/// later inherits the effect.
async fn forget_sessions(cluster: &Cluster) -> Result<(), Failure> {
    // The command is idempotent, so it is retried like a read, without a session.
    let forget = |slot| Command::read("QUORATE").arg("RESTORE").arg("FORGET").slot(slot);
    let mut slot = 0;
    while slot < SLOTS {
        slot = match cluster.ask(&forget(slot)).await? {
            Reply::Int(next) if (slot.into()..=SLOTS.into()).contains(&next) => next as u16,
            other => return Err(unexpected(&other)),
        };
    }
    // Databases from 1 on may have moved to dedicated shards, which have no hash slots. A snapshot (view) of the first
    // shard lists them.
    let first = View::open(cluster, DATABASES_SLOT, None).await?;
    let dedicated = first.dedicated;
    first.close(cluster).await;
    for database in dedicated.databases() {
        let (command, again) = (
            with(forget(DATABASES_SLOT), "DATABASE", Some(database)),
            Unsplittable::Database(database).slot(),
        );
        while cluster.ask(&command).await? == Reply::Int(again.into()) {}
    }
    Ok(())
}

/// Reads the cluster back, and returns the number of its keys if they are those of the backup.
async fn compare(cluster: &Cluster, wanted: &Contents, since_ms: u64) -> Result<u64, Failure> {
    let mut walk = Walk::new(
        cluster,
        Pace::new("compare", None),
        Timing::ShardByShard,
        since_ms,
    );
    while walk.next().await?.is_some() {}
    let found = &walk.contents;
    let last_ms = found.shards.iter().map(|moment| moment.wall_ms).max();
    let until_ms = last_ms.unwrap_or(since_ms).saturating_add(MARGIN_MS);
    let [found_keys, wanted_keys] = [found, wanted].map(|contents| contents.sum().keys);
    if found.outliving(until_ms) != wanted.outliving(until_ms) || found_keys > wanted_keys {
        return Err(Failure::new(format!(
            "the cluster's {found_keys} keys differ from the backup's {wanted_keys}; no client may write during a restore"
        )));
    }
    Ok(found_keys)
}
