//! Reads Redis's keys for a backup, an export or the checks of a restore: all shards in slot order, each from one
//! view, which is a snapshot that a node keeps open (B1).
//!
//! No map of the shards is needed, because each view reports its range of slots (*span*). If a node fails, its views
//! are lost, and all views that were opened together with them are read again. A database from 1 on that has a shard
//! of its own (a *dedicated* shard) counts as part of the first shard.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_model_redis::backup::{self, Definition};
use quorate_proto::Moment;
use quorate_request::{DATABASES_SLOT, SLOTS};

use super::cluster::Cluster;
use super::contents::Contents;
use super::pace::Pace;
use super::views::{View, inconsistent};
use crate::cluster::unexpected;

/// How many times the same views may be lost before the walk fails.
pub(super) const LOSSES_MAX: u32 = 10;
/// The interval of keep-alives for open views. Nodes release an unused view after a minute.
pub(super) const KEEP_EVERY: Duration = Duration::from_secs(10);

/// When the views are opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// All at one moment.
    OneMoment,
    /// All at one moment if the cluster can have a coordinator. Otherwise it has no cross-shard transactions, and
    /// shards are read one by one.
    OneMomentIfKnown,
    /// Each just before its shard is read.
    ShardByShard,
}

/// An event of a walk.
pub(super) enum Step {
    Shard(Moment),
    /// A search index. The first shard has them before its keys.
    Index(Definition),
    Page(Bytes),
    /// Everything so far is final.
    Final,
    /// Everything since the last `Final` must be discarded.
    Lost,
}

pub(super) struct Walk<'a> {
    cluster: &'a Cluster,
    pace: Pace,
    pub(super) timing: Timing,
    /// The contents read so far, without those that were discarded.
    pub(super) contents: Contents,
    /// The contents as of the last `Final`.
    before: Contents,
    /// The open views, in the order in which they are read.
    views: VecDeque<View>,
    /// The number of pages read from the first view.
    pages: u64,
    kept: Instant,
    losses: u32,
}

impl<'a> Walk<'a> {
    pub(super) fn new(cluster: &'a Cluster, pace: Pace, timing: Timing, since_ms: u64) -> Self {
        Self {
            cluster,
            pace,
            timing,
            contents: Contents::new(since_ms),
            before: Contents::new(since_ms),
            views: VecDeque::new(),
            pages: 0,
            kept: Instant::now(),
            losses: 0,
        }
    }

    /// Returns the next event, or `None` after the last shard.
    pub(super) async fn next(&mut self) -> Result<Option<Step>, Failure> {
        if self.views.is_empty() {
            if self.contents.next_slot() == SLOTS {
                return Ok(None);
            }
            if !self.open().await? {
                tokio::time::sleep(self.cluster.timeout / LOSSES_MAX).await;
                return self.lose().await.map(Some);
            }
        }
        while let Some(shard) = self.views.iter().find(|view| view.moment.span.has_hash_slots()) {
            if self.contents.shards.last() != Some(&shard.moment) {
                self.contents
                    .begin_shard(shard.moment.clone())
                    .map_err(inconsistent)?;
                return Ok(Some(Step::Shard(shard.moment.clone())));
            }
            // The reply is a page, a simple string after the view's last page, or nil if a view is lost.
            match self.page().await? {
                Reply::Bulk(page) if backup::is_index(&page) => {
                    let index = backup::decode_index(&page.into()).map_err(inconsistent)?;
                    self.contents.add_index(&index).map_err(inconsistent)?;
                    self.pages += 1;
                    return Ok(Some(Step::Index(index)));
                }
                Reply::Bulk(page) => {
                    let page = Bytes::from(page);
                    let records = backup::decode(&page).map_err(inconsistent)?;
                    self.contents.add(&records).map_err(inconsistent)?;
                    self.pace.count(page.len());
                    self.pace.show(&self.contents);
                    self.pages += 1;
                    return Ok(Some(Step::Page(page)));
                }
                Reply::Simple(_) => self.close(1).await,
                Reply::Nil => return self.lose().await.map(Some),
                other => return Err(unexpected(&other)),
            }
        }
        if self.timing != Timing::ShardByShard {
            self.contents.end().map_err(inconsistent)?;
        }
        (self.before, self.losses) = (self.contents.clone(), 0);
        Ok(Some(Step::Final))
    }

    /// Opens the next views. Returns false if one is missing because the node does not know a database's dedicated
    /// shard yet.
    async fn open(&mut self) -> Result<bool, Failure> {
        self.kept = Instant::now();
        if self.timing != Timing::ShardByShard
            && let Some(all) = View::open_all(self.cluster).await?
        {
            let dedicated = Vec::from_iter(all.iter().filter_map(|view| view.moment.span.database()));
            let has_all = all.first().is_some_and(|first| {
                first
                    .dedicated
                    .databases()
                    .all(|database| dedicated.contains(&database))
            });
            self.views = all.into();
            // Dedicated shards are sorted last, but are read first, as part of the first shard.
            self.views.rotate_right(dedicated.len());
            return Ok(has_all);
        }
        if self.timing == Timing::OneMoment {
            return Err(Failure::new(
                "a snapshot needs a coordinator, which only the controller can create",
            ));
        }
        self.timing = Timing::ShardByShard;
        let shard = View::open(self.cluster, self.contents.next_slot(), None).await?;
        for database in shard.dedicated.databases() {
            self.views
                .push_back(View::open(self.cluster, DATABASES_SLOT, Some(database)).await?);
        }
        self.views.push_back(shard);
        Ok(true)
    }

    /// Asks for the next page when it is due. Nil if any view is lost.
    async fn page(&mut self) -> Result<Reply, Failure> {
        loop {
            if self.kept.elapsed() >= KEEP_EVERY {
                for view in &self.views {
                    if view.ask(self.cluster, "KEEP", None).await? == Reply::Nil {
                        return Ok(Reply::Nil);
                    }
                }
                self.kept = Instant::now();
            }
            match self.pace.pause() {
                Some(pause) => tokio::time::sleep(pause.min(KEEP_EVERY)).await,
                None => return self.views[0].ask(self.cluster, "PAGE", Some(self.pages)).await,
            }
        }
    }

    async fn lose(&mut self) -> Result<Step, Failure> {
        self.stop().await;
        self.contents = self.before.clone();
        self.losses += 1;
        match self.timing {
            _ if self.losses <= LOSSES_MAX => Ok(Step::Lost),
            Timing::ShardByShard => Err(too_many_losses(&format!(
                "the shard of slot {}",
                self.contents.next_slot()
            ))),
            Timing::OneMoment | Timing::OneMomentIfKnown => Err(too_many_losses("the backup")),
        }
    }

    async fn close(&mut self, count: usize) {
        self.pages = 0;
        for view in self.views.drain(..count) {
            view.close(self.cluster).await;
        }
    }

    /// Closes all views.
    pub(super) async fn stop(&mut self) {
        self.close(self.views.len()).await;
    }
}

pub(super) fn too_many_losses(shard: &str) -> Failure {
    Failure::new(format!(
        "{shard} was begun anew {LOSSES_MAX} times, because a leader changed; try again when the cluster is calmer, or \
         with a higher --rate"
    ))
}
