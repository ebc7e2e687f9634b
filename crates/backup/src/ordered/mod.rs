//! Backs up and restores the *ordered* key spaces that a cluster has beside Redis's: `raw` and `txn` for TiKV's
//! clients, and `etcd`. A backup holds them as a sequence of *pieces*. They are read with subcommands (*steps*) of
//! `QUORATE BACKUP ORDERED`, mostly from *views*: snapshots that the nodes keep open.
//!
//! | file | what it does |
//! | --- | --- |
//! | `calls` | sends the steps |
//! | `tally` | checks that pieces are whole, and counts them |
//! | `shards`, `txn` | read a key space: by views of its shards, or at a timestamp |
//! | `etcd` | the steps on etcd's key spaces |
//! | `load` | writes pieces into a cluster that no client uses |
//! | `partial` | restores one key space, or some of its keys |
//! | `live` | writes pairs while clients use the key space |

mod calls;
mod etcd;
mod live;
mod load;
mod partial;
mod shards;
mod tally;
mod txn;

use std::collections::BTreeSet;

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_model_etcd::Name;
use quorate_proto::ordered::{Column, KeyRange, OrderedPiece, OrderedRead, Scan};
use quorate_proto::{Moment, decode_config};
use quorate_request::KeySpace;

use super::cluster::Cluster;
use super::pace::Pace;
use super::report::Report;
use super::views::inconsistent;
use super::walk::KEEP_EVERY;
use crate::cluster::unexpected;
use calls::backup_step;
pub(super) use load::{clear, finish, load, prepare};
pub use partial::{OldKeys, OrderedRestore};
pub(super) use tally::Tally;

/// An event that the reader passes to its sink.
pub(super) enum Event<'a> {
    /// The bytes of an [`OrderedPiece`].
    Piece(&'a [u8]),
    /// The pieces so far are final.
    Keep,
    /// The pieces since the last `Keep` must be discarded.
    Lost,
    /// The key space of etcd that was chosen by name has been read, as of this moment.
    Chosen(Moment),
}

/// Which of etcd's key spaces are read.
#[derive(Clone, Copy)]
pub(super) enum EtcdChoice<'a> {
    /// All but those that are being restored or imported.
    All,
    One(&'a Name),
    /// Those that a restore has loaded, and not opened yet.
    Restored(&'a BTreeSet<Name>),
}

type Sink<'a> = &'a mut dyn FnMut(Event<'_>) -> Result<(), Failure>;

/// Reads key spaces, in the order of [`KeySpace::ALL`].
pub(super) async fn read(
    cluster: &Cluster,
    spaces: &[KeySpace],
    etcd: EtcdChoice<'_>,
    pace: Pace,
    sink: Sink<'_>,
) -> Result<Tally, Failure> {
    let mut reading = Reading {
        cluster,
        etcd,
        pace,
        tally: Tally::default(),
        sink,
    };
    for space in spaces {
        match space {
            KeySpace::Raw => shards::read_raw(&mut reading).await?,
            KeySpace::Txn => txn::read(&mut reading).await?,
            KeySpace::Etcd => shards::read_etcd(&mut reading).await?,
        }
    }
    reading.pass(&reading.tally.end())?;
    (reading.sink)(Event::Keep)?;
    Ok(reading.tally)
}

struct Reading<'a> {
    cluster: &'a Cluster,
    etcd: EtcdChoice<'a>,
    pace: Pace,
    tally: Tally,
    sink: Sink<'a>,
}

impl Reading<'_> {
    /// Checks and counts a piece, and gives it to the sink.
    fn pass(&mut self, piece: &OrderedPiece) -> Result<(), Failure> {
        self.tally.add(piece).map_err(inconsistent)?;
        let mut bytes = Vec::new();
        piece.encode(&mut bytes);
        self.pace.count(bytes.len());
        self.pace.show_at(0, self.tally.keys());
        (self.sink)(Event::Piece(&bytes))
    }

    /// Waits for the rate limit. During a long pause it sends `keep`, so that the cluster keeps the view or snapshot.
    async fn pause(&self, keep: &Command) -> Result<(), Failure> {
        while let Some(pause) = self.pace.pause() {
            tokio::time::sleep(pause.min(KEEP_EVERY)).await;
            if pause > KEEP_EVERY {
                self.cluster.ask(keep).await?;
            }
        }
        Ok(())
    }
}

/// The key spaces that have a key or a lock.
pub(super) async fn occupied(cluster: &Cluster) -> Result<Vec<KeySpace>, Failure> {
    select(cluster, false).await
}

/// The key spaces that a backup needs. That of etcd counts without keys too, because its revision must not repeat.
pub(super) async fn needed(cluster: &Cluster) -> Result<Vec<KeySpace>, Failure> {
    select(cluster, true).await
}

async fn select(cluster: &Cluster, with_empty_etcd: bool) -> Result<Vec<KeySpace>, Failure> {
    let mut spaces = Vec::new();
    for space in existing(cluster).await? {
        let mut has_keys = false;
        match space {
            KeySpace::Raw => {
                for column in Column::ALL {
                    has_keys |= finds_any(cluster, |scan| OrderedRead::RawScan { column, scan }).await?;
                }
            }
            KeySpace::Txn => {
                let ts = calls::timestamp(cluster).await?;
                has_keys = finds_any(cluster, |scan| OrderedRead::Scan { at: ts.into(), scan }).await?;
            }
            KeySpace::Etcd => {
                has_keys = with_empty_etcd
                    || etcd::key_spaces(cluster)
                        .await?
                        .iter()
                        .any(|(_, has_keys)| *has_keys)
            }
        }
        spaces.extend(has_keys.then_some(space));
    }
    Ok(spaces)
}

/// Refuses to replace all of etcd's key spaces by a backup of one, which would delete those of the other tenants.
pub(super) async fn check_no_tenant_is_lost(cluster: &Cluster, backup: &Report) -> Result<(), Failure> {
    let Some(only) = backup.only_etcd_key_space() else {
        return Ok(());
    };
    if !existing(cluster).await?.contains(&KeySpace::Etcd) {
        return Ok(());
    }
    let all = etcd::key_spaces(cluster).await?;
    // The default key space always exists, and is only emptied.
    match all
        .iter()
        .find(|(name, has_keys)| *name != only && (*has_keys || *name != Name::DEFAULT))
    {
        None => Ok(()),
        Some((other, _)) => Err(Failure::new(format!(
            "the backup has only etcd's key space {only}, so this would delete the others, such as {other}; nothing was \
             written. To replace only {only}, give --etcd-key-space {only} --replace-ordered"
        ))),
    }
}

/// The key spaces that exist. Any call on another one would create it.
async fn existing(cluster: &Cluster) -> Result<Vec<KeySpace>, Failure> {
    let config = match cluster.ask(&backup_step("CONFIG")).await {
        Ok(Reply::Bulk(config)) => {
            decode_config(&config.into()).map_err(|error| inconsistent(error.to_string()))?
        }
        Ok(other) => return Err(unexpected(&other)),
        // Redis's keys can be read without the controller, and losing it is a good reason to take a backup.
        Err(failure) => {
            if !matches!(cluster.ask(&backup_step("KNOWN")).await, Ok(Reply::Int(0))) {
                return Err(failure);
            }
            (cluster.note)(
                "the controller does not answer; going on without ordered keys, as the node knows of none",
            );
            return Ok(Vec::new());
        }
    };
    let exists = |space: &KeySpace| {
        config
            .shards
            .values()
            .any(|place| place.span.key_space() == Some(*space))
    };
    Ok(KeySpace::ALL.into_iter().filter(exists).collect())
}

async fn finds_any(cluster: &Cluster, call: impl Fn(Scan) -> OrderedRead) -> Result<bool, Failure> {
    let mut left = Some(KeyRange::default());
    while let Some(range) = left {
        let page = calls::scan(
            cluster,
            &call(Scan {
                keys_only: true,
                ..Scan::new(range, 1)
            }),
        )
        .await?;
        if !page.pairs.is_empty() {
            return Ok(true);
        }
        left = page.rest;
    }
    Ok(false)
}
