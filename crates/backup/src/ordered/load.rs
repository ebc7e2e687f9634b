//! Restores the *ordered* key spaces of a backup (`raw` and `txn` for TiKV's clients, and `etcd`) into a cluster that
//! no client is using. The caller passes each *piece* of the backup to `prepare` and `load`, and then calls `finish`.
//! Each piece of `txn` is written as an ordinary two-phase transaction.
//!
//! Codes such as B3 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_proto::ordered::{
    Change, Column, KeyRange, LockOptions, Mutation, OrderedAnswer, OrderedError, OrderedPiece, OrderedWrite,
    Prewrite,
};
use quorate_request::KeySpace;

use super::calls::{self, refused, restore_step};
use super::{EtcdChoice, Tally, etcd};
use crate::cluster::Cluster;
use crate::cluster::unexpected;
use crate::pace::Pace;

const LOCK_TTL_MS: u64 = 60_000;

pub(super) type Pair = (Bytes, Bytes);

/// Deletes all ordered keys, before those of `wanted` are restored.
pub(crate) async fn clear(cluster: &Cluster, wanted: &Tally) -> Result<(), Failure> {
    for space in super::existing(cluster).await? {
        clear_space(cluster, space, wanted).await?;
    }
    Ok(())
}

pub(super) async fn clear_space(cluster: &Cluster, space: KeySpace, wanted: &Tally) -> Result<(), Failure> {
    match space {
        KeySpace::Raw => {
            for column in Column::ALL {
                on_all_keys(cluster, |range| OrderedWrite::RawDeleteRange { column, range }).await?;
            }
            Ok(())
        }
        KeySpace::Txn => on_all_keys(cluster, |range| OrderedWrite::DestroyRange { range }).await,
        KeySpace::Etcd => etcd::clear_all(cluster, &wanted.etcd_names()).await,
    }
}

/// Prepares the cluster for a key space, if this piece begins one. Must finish before later pieces are loaded.
pub(crate) async fn prepare(cluster: &Cluster, piece: &OrderedPiece) -> Result<(), Failure> {
    match piece {
        OrderedPiece::RawShard(moment) if moment.span.start_key().is_empty() => {
            forget_sessions(cluster).await
        }
        // Raise the timestamp oracle: applications may have stored timestamps, and this cluster's clock may lag (B3).
        OrderedPiece::Snapshot(ts) => cluster
            .ask(&restore_step("RAISE").arg(ts.to_string()))
            .await
            .map(drop),
        OrderedPiece::EtcdPage(page) => match etcd::decode_page(page) {
            Ok((name, page)) if page.is_first => etcd::clear(cluster, &name).await,
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Writes the pairs of a piece.
pub(crate) async fn load(cluster: &Cluster, piece: OrderedPiece) -> Result<(), Failure> {
    match piece {
        OrderedPiece::RawPairs { column, pairs } => {
            let put = |pairs: &[Pair]| OrderedWrite::RawWrite {
                column,
                changes: pairs
                    .iter()
                    .cloned()
                    .map(|(key, value)| (key, Some(value)))
                    .collect(),
            };
            by_shards(cluster, &pairs, put).await
        }
        OrderedPiece::TxnPairs(pairs) if !pairs.is_empty() => commit(cluster, &pairs).await,
        OrderedPiece::EtcdPage(page) => etcd::load(cluster, &page).await,
        _ => Ok(()),
    }
}

async fn commit(cluster: &Cluster, all: &[Pair]) -> Result<(), Failure> {
    let start_ts = calls::timestamp(cluster).await?;
    let prewrite = |pairs: &[Pair]| {
        OrderedWrite::Prewrite(Prewrite {
            start_ts,
            primary: all[0].0.clone(),
            ttl_ms: LOCK_TTL_MS,
            for_update_ts: 0,
            options: LockOptions::default(),
            mutations: pairs
                .iter()
                .cloned()
                .map(|(key, value)| Mutation::new(key, Change::Put(value)))
                .collect(),
        })
    };
    by_shards(cluster, all, prewrite).await?;
    let commit_ts = calls::timestamp(cluster).await?;
    let commit = |pairs: &[Pair]| OrderedWrite::Commit {
        start_ts,
        commit_ts,
        keys: pairs.iter().map(|(key, _)| key.clone()).collect(),
    };
    by_shards(cluster, all, commit).await
}

/// Ends a restore: reads the keys back, and compares them.
pub(crate) async fn finish(cluster: &Cluster, wanted: &Tally) -> Result<(), Failure> {
    let (spaces, names) = (wanted.spaces(), wanted.etcd_names());
    // Sessions are forgotten last, as that of this restore is among them.
    for space in spaces.iter().rev() {
        match space {
            KeySpace::Raw => forget_sessions(cluster).await?,
            KeySpace::Etcd => {}
            // Raise the safe point, because a read at an earlier timestamp would miss restored keys (B3).
            KeySpace::Txn => {
                let ts = calls::timestamp(cluster).await?;
                on_all_keys(cluster, |range| OrderedWrite::RaiseSafePoint { range, ts }).await?;
            }
        }
    }
    let found = super::read(
        cluster,
        &spaces,
        EtcdChoice::Restored(&names),
        Pace::new("compare", None),
        &mut |_| Ok(()),
    )
    .await?;
    if found.end() != wanted.end() {
        return Err(Failure::new(format!(
            "the cluster's {} ordered keys differ from the backup's {}; no client may write during a restore",
            found.keys(),
            wanted.keys()
        )));
    }
    // Only now, because leases expire from then on.
    for name in &names {
        etcd::open(cluster, name).await?;
    }
    Ok(())
}

/// Makes one call per shard, in key order. A shard that is sent keys beyond its range names the first of them, and the
/// call is split there.
async fn by_shards(
    cluster: &Cluster,
    mut left: &[Pair],
    call: impl Fn(&[Pair]) -> OrderedWrite,
) -> Result<(), Failure> {
    let mut count = left.len();
    while !left.is_empty() {
        let answer = calls::write(cluster, &call(&left[..count])).await?;
        if answer == OrderedAnswer::Done {
            left = &left[count..];
            count = left.len();
        } else if let OrderedAnswer::Refused(errors) = &answer
            && let [OrderedError::OutsideShard { key: outside, .. }] = &errors[..]
            && let Some(inside @ 1..) = left[..count].iter().position(|(key, _)| key == outside)
        {
            count = inside;
        } else {
            return Err(refused(&answer));
        }
    }
    Ok(())
}

async fn on_all_keys(cluster: &Cluster, call: impl Fn(KeyRange) -> OrderedWrite) -> Result<(), Failure> {
    let mut left = Some(KeyRange::default());
    while let Some(range) = left {
        left = match calls::write(cluster, &call(range)).await? {
            OrderedAnswer::Step { rest } => rest,
            other => return Err(refused(&other)),
        };
    }
    Ok(())
}

/// Makes the shards of `raw` forget all exactly-once sessions, so that a retry of an old write cannot change the
/// restored data (B2). `txn` needs no such step, because its calls are idempotent.
async fn forget_sessions(cluster: &Cluster) -> Result<(), Failure> {
    let mut key = Vec::new();
    loop {
        key = match cluster.ask(&restore_step("FORGET").arg(&key)).await? {
            Reply::Bulk(next) if next >= key => next,
            Reply::Nil => return Ok(()),
            other => return Err(unexpected(&other)),
        };
    }
}
