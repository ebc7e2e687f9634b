//! Reads all shards in the order of their slots, each from one view (B1).
//!
//! It needs no map of the shards: it asks for a view of the first slot that it lacks, and the answer says where that shard ends.
//! A view is lost with the node that keeps it. Then its slots are read anew.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_proto::{Moment, decode_moment};
use quorate_request::SLOTS;
use quorate_store::kv::backup;

use super::cluster::Cluster;
use super::contents::Contents;
use super::pace::Pace;
use crate::cli::Failure;
use crate::kv::unexpected;

/// The views of one shard that may be lost before the walk fails.
pub(super) const LOSSES_MAX: u32 = 10;
/// During a pause the view is asked for so often. Nodes let it go after a minute.
pub(super) const KEEP_EVERY: Duration = Duration::from_secs(10);

/// What a walk has come to.
pub(super) enum Step {
    Shard(Moment),
    Page(Bytes),
    /// All pages of the shard have come.
    ShardEnd,
    /// The shard that began last is void, with its pages.
    Lost,
}

pub(super) struct Walk<'a> {
    cluster: &'a Cluster,
    pace: Pace,
    /// What has come, without what was lost.
    pub(super) contents: Contents,
    view: Option<View>,
    losses: u32,
}

struct View {
    slot: u16,
    number: i64,
    pages: u64,
    /// The contents without this shard.
    before: Contents,
}

impl<'a> Walk<'a> {
    pub(super) fn new(cluster: &'a Cluster, pace: Pace, since_ms: u64) -> Self {
        Self {
            cluster,
            pace,
            contents: Contents::new(since_ms),
            view: None,
            losses: 0,
        }
    }

    /// `None` behind the last shard.
    pub(super) async fn next(&mut self) -> Result<Option<Step>, Failure> {
        let Some(mut view) = self.view.take() else {
            return self.open().await;
        };
        while let Some(pause) = self.pace.pause() {
            tokio::time::sleep(pause.min(KEEP_EVERY)).await;
            if pause > KEEP_EVERY {
                self.cluster.ask(&view.command("KEEP")).await?;
            }
        }
        let page = view.command("PAGE").arg(view.pages.to_string());
        match self.cluster.ask(&page).await? {
            Reply::Bulk(page) => {
                let page = Bytes::from(page);
                let records = backup::decode(&page).map_err(unsound)?;
                self.contents.add(&records).map_err(unsound)?;
                self.pace.count(page.len());
                self.pace.show(&self.contents);
                view.pages += 1;
                self.view = Some(view);
                Ok(Some(Step::Page(page)))
            }
            Reply::Simple(_) => {
                self.losses = 0;
                view.close(self.cluster).await;
                Ok(Some(Step::ShardEnd))
            }
            Reply::Nil if self.losses < LOSSES_MAX => {
                self.losses += 1;
                self.contents = view.before;
                Ok(Some(Step::Lost))
            }
            Reply::Nil => Err(too_many_losses(&format!("the shard of slot {}", view.slot))),
            other => Err(unexpected(&other)),
        }
    }

    async fn open(&mut self) -> Result<Option<Step>, Failure> {
        let slot = self.contents.next_slot();
        if slot == SLOTS {
            return Ok(None);
        }
        let (number, moment) = opened(&self.cluster.ask(&command("OPEN", slot)).await?)?;
        self.view = Some(View {
            slot,
            number,
            pages: 0,
            before: self.contents.clone(),
        });
        self.contents.begin_shard(moment.clone()).map_err(unsound)?;
        Ok(Some(Step::Shard(moment)))
    }

    /// Ends the walk early.
    pub(super) async fn stop(self) {
        if let Some(view) = self.view {
            view.close(self.cluster).await;
        }
    }
}

impl View {
    fn command(&self, step: &str) -> Command {
        command(step, self.slot).arg(self.number.to_string())
    }

    async fn close(self, cluster: &Cluster) {
        // If this fails, the node lets the view go by itself.
        let _ = cluster.ask(&self.command("CLOSE")).await;
    }
}

fn command(step: &str, slot: u16) -> Command {
    Command::read("QUORATE").arg("BACKUP").arg(step).slot(slot)
}

pub(super) fn unsound(why: String) -> Failure {
    Failure::new(format!("what the cluster has sent makes no backup: {why}"))
}

/// The number and the moment of a view that was opened.
pub(super) fn opened(reply: &Reply) -> Result<(i64, Moment), Failure> {
    let Reply::Array(items) = reply else {
        return Err(unexpected(reply));
    };
    let [Reply::Int(number), Reply::Bulk(moment)] = items.as_slice() else {
        return Err(unexpected(reply));
    };
    let moment = decode_moment(&moment.clone().into()).map_err(|error| unsound(error.to_string()))?;
    Ok((*number, moment))
}

pub(super) fn too_many_losses(shard: &str) -> Failure {
    Failure::new(format!(
        "{shard} was begun anew {LOSSES_MAX} times, because its leader changed; try again when the cluster is calmer, or \
         with a higher --rate"
    ))
}
