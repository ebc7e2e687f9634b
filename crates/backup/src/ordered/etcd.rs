//! Backs up and restores etcd's *key spaces*. A cluster can have several, each with a name and like an etcd of its own.
//! Each is one shard, so one *view* (a snapshot that a node keeps open) has all of it as of one revision. A *step* is a
//! subcommand of `QUORATE BACKUP ORDERED` or `QUORATE RESTORE ORDERED`.
//!
//! A restore calls `clear`, `load` for each page, and `open`. Restores of a key space are numbered, so that one notices
//! if another has begun.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::{BackupPage, Create, RestoreStep, State};
use quorate_model_etcd::{Error, Name, Write, decode_answer};
use quorate_proto::Answer;
use quorate_proto::ordered::OrderedPiece;

use super::calls::{backup_step, restore_step};
use crate::cluster::Cluster;
use crate::cluster::unexpected;
use crate::views::{View, inconsistent};

const PURGE_POLL: Duration = Duration::from_millis(200);

/// A random number by which a key space tells this process's steps from those of another restore.
static RUN: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()).max(1));

/// A step on a view of the shard that has this address.
pub(super) fn view_step(address: &[u8], step: &str) -> Command {
    backup_step("ETCD").arg(address).arg(step)
}

/// A page, and the name of its key space.
pub(super) fn decode_page(page: &Bytes) -> Result<(Name, BackupPage), String> {
    let page = BackupPage::decode(page.clone()).map_err(|error| error.to_string())?;
    Ok((
        Name::at(&page.name).ok_or_else(|| Error::InvalidName.reason())?,
        page,
    ))
}

/// The cluster's key spaces, and for each whether it has a key.
pub(super) async fn key_spaces(cluster: &Cluster) -> Result<Vec<(Name, bool)>, Failure> {
    let (mut found, mut start) = (Vec::new(), Vec::new());
    loop {
        let View { number, moment, .. } = View::of(&cluster.ask(&view_step(&start, "OPEN")).await?)?;
        let step = |name| view_step(&start, name).arg(number.to_string());
        let mut seen = None;
        for page in 0u64.. {
            // A simple string instead of a page ends the view.
            let piece = match cluster.ask(&step("PAGE").arg(page.to_string())).await? {
                Reply::Bulk(piece) => OrderedPiece::decode(&piece.into()),
                Reply::Simple(_) => break,
                other => return Err(unexpected(&other)),
            };
            if let Ok(OrderedPiece::EtcdPage(page)) = piece {
                let (name, page) = decode_page(&page).map_err(inconsistent)?;
                seen = (page.revision > 0).then_some((name, !page.kvs.is_empty()));
            }
            if matches!(seen, Some((_, true))) {
                break;
            }
        }
        found.extend(seen);
        // If this fails, the node releases the view after a timeout.
        let _ = cluster.ask(&step("CLOSE")).await;
        start = moment.span.end_key().to_vec();
        if start.is_empty() {
            return Ok(found);
        }
    }
}

/// Every step of a restore is harmless to repeat. The inner error is the key space's refusal.
async fn try_write<M: Message + Default>(
    cluster: &Cluster,
    name: &Name,
    id: Option<u64>,
    write: &Write,
) -> Result<Result<M, Error>, Failure> {
    let (kind, data) = write.encode(id);
    let step = restore_step("ETCD").arg(name.address());
    match cluster.ask(&step.arg(kind.to_string()).arg(data)).await? {
        Reply::Bulk(answer) => Ok(decode_answer(Answer::Bulk(answer.into()))),
        other => Err(unexpected(&other)),
    }
}

fn refused(name: &Name, error: Error) -> Failure {
    Failure::new(format!("etcd's key space {name}: {}", error.reason()))
}

async fn write<M: Message + Default>(cluster: &Cluster, name: &Name, write: &Write) -> Result<M, Failure> {
    try_write(cluster, name, None, write)
        .await?
        .map_err(|error| refused(name, error))
}

/// No restore has the number 0, so this step only reads. `None` if the key space does not exist.
async fn state(cluster: &Cluster, name: &Name) -> Result<Option<State>, Failure> {
    match try_write(
        cluster,
        name,
        None,
        &Write::Clear(RestoreStep {
            restore: 0,
            ..RestoreStep::default()
        }),
    )
    .await?
    {
        Err(Error::UnknownKeySpace) => Ok(None),
        state => state.map(Some).map_err(|error| refused(name, error)),
    }
}

/// Fails if a client has written to the key space, or an import is under way.
pub(super) async fn check_unused(cluster: &Cluster, name: &Name) -> Result<(), Failure> {
    match state(cluster, name).await? {
        Some(state) if !state.may_be_restored() => Err(Failure::new(format!(
            "etcd's key space {name} is in use; nothing was written. --replace-ordered replaces it, and --as restores under another name"
        ))),
        _ => Ok(()),
    }
}

/// Prepares for a restore of the key spaces `kept`: empties those that exist, and deletes all others.
pub(super) async fn clear_all(cluster: &Cluster, kept: &BTreeSet<Name>) -> Result<(), Failure> {
    for (name, _) in key_spaces(cluster).await? {
        if kept.contains(&name) {
            clear(cluster, &name).await?;
        } else if name == Name::DEFAULT {
            // It goes on serving, so its revisions must not begin anew.
            clear(cluster, &name).await?;
            open(cluster, &name).await?;
            (cluster.note)(&format!(
                "etcd's key space {name} is empty, because the backup lacks it"
            ));
        } else if let Some(state) = state(cluster, &name).await? {
            // The only refusal says that it is deleted already.
            let _ = try_write::<State>(cluster, &name, Some(state.id), &Write::Delete(Empty {})).await?;
            (cluster.note)(&format!(
                "etcd's key space {name} is deleted, because the backup lacks it; its users are off"
            ));
        }
    }
    Ok(())
}

/// Creates a key space, or deletes its keys, leases and history. Clients are refused from now until [`open`].
pub(super) async fn clear(cluster: &Cluster, name: &Name) -> Result<(), Failure> {
    let create = Write::Create(Create {
        is_for_restore: true,
        ..Create::default()
    });
    let restore = loop {
        if let Some(state) = state(cluster, name).await? {
            break state.restore + 1;
        }
        match try_write::<State>(cluster, name, None, &create).await? {
            Ok(_) | Err(Error::KeySpaceExists) => {}
            Err(Error::BeingDeleted) => tokio::time::sleep(PURGE_POLL).await,
            Err(error) => return Err(refused(name, error)),
        }
    };
    loop {
        let state: State = write(
            cluster,
            name,
            &Write::Clear(RestoreStep {
                restore,
                run: *RUN,
                ..RestoreStep::default()
            }),
        )
        .await?;
        if state.restore != restore || state.is_restored_by_another(*RUN) {
            return Err(refused(name, Error::OtherImport));
        } else if state.clear_from.is_empty() {
            return Ok(());
        }
    }
}

pub(super) async fn load(cluster: &Cluster, page: &Bytes) -> Result<(), Failure> {
    let (name, page) = decode_page(page).map_err(inconsistent)?;
    write::<Empty>(cluster, &name, &Write::Load(BackupPage { run: *RUN, ..page }))
        .await
        .map(drop)
}

/// Lets clients use the key space again, at a revision that none of them has seen.
pub(super) async fn open(cluster: &Cluster, name: &Name) -> Result<(), Failure> {
    let restore = state(cluster, name).await?.unwrap_or_default().restore;
    match write(
        cluster,
        name,
        &Write::Open(RestoreStep {
            restore,
            run: *RUN,
            ..RestoreStep::default()
        }),
    )
    .await?
    {
        State {
            is_restoring: true, ..
        } => Err(refused(name, Error::OtherImport)),
        _ => Ok(()),
    }
}
