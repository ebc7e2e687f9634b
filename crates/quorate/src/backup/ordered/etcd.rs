//! Backs up and restores etcd's key space. It is one shard, so one view has all of it as of one revision.

use bytes::Bytes;
use prost::Message;
use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::{BackupPage, RestoreStep, State};
use quorate_model_etcd::{Write, decode_answer};
use quorate_proto::Answer;
use quorate_proto::ordered::OrderedPiece;

use super::calls::{backup_step, restore_step};
use crate::backup::cluster::Cluster;
use crate::backup::views::{View, inconsistent};
use crate::cli::Failure;
use crate::kv::unexpected;

pub(super) fn view_step(name: &str) -> Command {
    backup_step("ETCD").arg(name)
}

pub(super) fn decode_page(page: &Bytes) -> Result<BackupPage, String> {
    BackupPage::decode(page.clone()).map_err(|error| error.to_string())
}

/// Whether the key space has a key.
pub(super) async fn has_keys(cluster: &Cluster) -> Result<bool, Failure> {
    let view = View::of(&cluster.ask(&view_step("OPEN")).await?)?
        .number
        .to_string();
    let mut number = 0u64;
    let found = loop {
        let piece = match cluster
            .ask(&view_step("PAGE").arg(&view).arg(number.to_string()))
            .await?
        {
            Reply::Bulk(piece) => OrderedPiece::decode(&piece.into()),
            Reply::Simple(_) => break false,
            other => return Err(unexpected(&other)),
        };
        if let Ok(OrderedPiece::EtcdPage(page)) = piece
            && !decode_page(&page).map_err(inconsistent)?.kvs.is_empty()
        {
            break true;
        }
        number += 1;
    };
    // If this fails, the node releases the view after a timeout.
    let _ = cluster.ask(&view_step("CLOSE").arg(&view)).await;
    Ok(found)
}

/// Every step of a restore is harmless to repeat.
async fn write<M: Message + Default>(cluster: &Cluster, write: &Write) -> Result<M, Failure> {
    let (kind, data) = write.encode();
    let step = restore_step("ETCD");
    match cluster.ask(&step.arg(kind.to_string()).arg(data)).await? {
        Reply::Bulk(answer) => decode_answer(Answer::Bulk(answer.into()))
            .map_err(|error| Failure::new(format!("etcd's keys: {error}"))),
        other => Err(unexpected(&other)),
    }
}

/// The number of the last restore. No restore has the number 0, so this step only reads.
async fn last_restore(cluster: &Cluster) -> Result<u64, Failure> {
    let state: State = write(cluster, &Write::Clear(RestoreStep { restore: 0 })).await?;
    Ok(state.restore)
}

/// Deletes all keys, leases and history. Clients are refused from now until [`open`].
pub(super) async fn clear(cluster: &Cluster) -> Result<(), Failure> {
    let restore = last_restore(cluster).await? + 1;
    loop {
        let state: State = write(cluster, &Write::Clear(RestoreStep { restore })).await?;
        if state.restore != restore {
            return Err(Failure::new("another restore of etcd's keys has begun"));
        } else if state.clear_from.is_empty() {
            return Ok(());
        }
    }
}

pub(super) async fn load(cluster: &Cluster, page: &Bytes) -> Result<(), Failure> {
    let page = decode_page(page).map_err(inconsistent)?;
    write::<Empty>(cluster, &Write::Load(page)).await.map(drop)
}

/// Lets clients use the key space again, at a revision that none of them has seen.
pub(super) async fn open(cluster: &Cluster) -> Result<(), Failure> {
    let restore = last_restore(cluster).await?;
    match write(cluster, &Write::Open(RestoreStep { restore })).await? {
        State {
            is_restoring: true, ..
        } => Err(Failure::new("another restore of etcd's keys has begun")),
        _ => Ok(()),
    }
}
