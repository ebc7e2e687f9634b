//! Runs one *round* of the archiver: reads the new Raft log entries of every shard, also of those that a merge has ended,
//! and dumps the ACL users if need be. This file makes the requests; `progress` turns the answers into the archive's records.

use std::collections::VecDeque;

use quorate_storage::ShardId;
use tokio::task::JoinSet;

use super::{Archiver, Error, Older, Round, Source};
use crate::objects::joined;

/// The most logs that are read at once.
const READS_MAX: usize = 16;

impl<S: Source> Archiver<'_, S> {
    /// Reads the logs of all shards. Returns the shards that the node has listed.
    pub(super) async fn round(&mut self) -> Result<Vec<ShardId>, Error> {
        let begun = self.writer.now();
        let mut round = self.progress.begin_round(begun.wall_ms);
        let listed = self.shards().await?;
        // Without the controller no round is complete, but the entries are saved all the same.
        let controller = self.cluster.controller().await;
        let controller = self.tolerate(controller)?;
        let key_spaces = controller.as_ref().map(|(key_spaces, _)| &key_spaces[..]);
        loop {
            let shards = self.progress.next_shards(&mut round, &listed, key_spaces);
            if !shards.is_empty() {
                self.read_logs(&mut round, shards.into()).await?;
            } else if let Some(shard) = self.progress.next_ended(&mut round, &listed) {
                self.read_ended(&mut round, shard).await?;
            } else {
                break;
            }
        }
        if let Some((key_spaces, users)) = &controller
            && self.has_same_history().await?
        {
            if self.writer.settings().has_users && self.users.needs_dump(*users) {
                let dump = self.cluster.users().await?;
                self.users
                    .take_dump(&mut self.progress, *users, dump, self.writer.now());
            }
            let ended = self.writer.now();
            if self.clock.trusts(begun) && self.clock.trusts(ended) {
                self.progress
                    .end_round(round, &listed, key_spaces, ended.wall_ms + 1);
            }
        }
        Ok(listed)
    }

    async fn read_logs(&mut self, round: &mut Round, mut waiting: VecDeque<ShardId>) -> Result<(), Error> {
        let mut reads = JoinSet::new();
        loop {
            while reads.len() < READS_MAX
                && let Some(shard) = waiting.pop_front()
            {
                let (cluster, after) = (self.cluster.clone(), self.progress.position(shard));
                reads.spawn(async move { (shard, cluster.log(shard, after).await) });
            }
            let Some(read) = reads.join_next().await else {
                return Ok(());
            };
            let (shard, answer) = joined(read);
            let Some(page) = self.tolerate(answer)? else {
                continue;
            };
            if page.as_ref().is_none_or(|page| !page.entries.is_empty()) {
                self.quiet_rounds = 0;
            }
            // A leader that has begun with a snapshot, as after a move, lacks entries that other stores may have.
            if page.is_none() {
                let older = self.cluster.older_log(shard, self.progress.position(shard)).await;
                waiting.extend(self.progress.take_older(round, shard, older)?.then_some(shard));
            } else if self.progress.take_log(round, shard, page)? {
                waiting.push_back(shard);
            }
            self.append_if_due().await?;
        }
    }

    /// Reads the last entries of a shard that a merge has ended, if any node has them.
    async fn read_ended(&mut self, round: &mut Round, shard: ShardId) -> Result<(), Error> {
        loop {
            let after = self.progress.position(shard);
            let has_more = if let Some((page, merge)) = self.cluster.ended_log(shard, after).await {
                self.progress.take_ended(round, shard, page, &merge)?
            } else if let Older::Found(page) = self.cluster.older_log(shard, after).await {
                self.progress.take_unlisted(round, shard, page)?
            } else {
                return Ok(());
            };
            self.quiet_rounds = 0;
            self.append_if_due().await?;
            if !has_more {
                return Ok(());
            }
        }
    }
}
