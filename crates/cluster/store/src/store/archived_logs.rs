//! Connects the logs that are kept for an archive (`archive_hold`, `ended_logs`) to the store's replicas and requests.

use quorate_proto::{Answer, ArchiveAnswer, ArchiveQuery, ForwardBody, Frozen, Query};
use quorate_raft::Storage as _;
use quorate_storage::engine::EngineError;

use super::Store;
use crate::model::rsm::CONTROLLER;
use crate::model::{empty_page, page_after};
use crate::records::log_end::LogEnd;
use crate::replica::Replica;
use crate::replica::stage::Stage;
use crate::time::Times;

impl Store {
    /// The archive's newest time, if this store is to keep the later entries.
    #[inline]
    pub(super) fn archived_ms(&self) -> Option<u64> {
        let archive = self
            .control
            .copies
            .archive
            .filter(|_| !self.host.health.is_full())?;
        Some(archive.time_ms)
    }

    /// The bytes of log that the whole store keeps of removed replicas.
    #[must_use]
    pub fn ended_log_bytes(&self) -> u64 {
        self.archive_hold.ended_bytes()
    }

    /// Describes the end of a replica that is about to be removed, if an archive may need its log. `merged` is its
    /// freeze, if this store carries out that merge.
    pub(super) fn log_end(&self, times: Times, at: usize, merged: Option<&Frozen>) -> Option<LogEnd> {
        self.archived_ms()?;
        let replica = &self.shards[at];
        let (of, log, applied) = (replica.descriptor(), replica.raft.log(), replica.applied());
        // The log does not match the engine while a snapshot is being installed.
        if of.shard == CONTROLLER
            || !replica.is_initialized()
            || replica.is_being_rebuilt()
            || matches!(replica.stage(), Stage::Creating { .. })
            || log.term(applied.index).ok()? != applied.term
        {
            return None;
        }
        let last = merged.map_or(applied.index, |frozen| frozen.index);
        let committed = last.max(log.base().0);
        Some(LogEnd {
            shard: of.shard,
            replica: of.replica,
            committed: (committed, log.term(committed).ok()?),
            ended_ms: times.wall_ms,
            page: empty_page(of, last),
            merge: merged.map(|frozen| Box::new(frozen.merge.clone())),
        })
    }

    pub(super) fn archived_logs_tick(&mut self) -> Result<(), EngineError> {
        let time_ms = self.archived_ms();
        if time_ms.is_none() {
            self.archive_hold.forget_all();
        }
        if self.ended_log_bytes() > 0 {
            self.ended_logs
                .trim(&mut self.host, &self.archive_hold, time_ms)?;
        }
        Ok(())
    }

    /// Answers an archiver that asks this store for entries of a shard which it need not hold. `None` for all other
    /// requests.
    #[inline]
    pub(super) fn read_kept_log(&self, body: &ForwardBody) -> Option<Answer> {
        match body {
            ForwardBody::Read(Query::Archive(query)) => self.answer_archiver(*query),
            _ => None,
        }
    }

    #[cold]
    fn answer_archiver(&self, query: ArchiveQuery) -> Option<Answer> {
        let answer = match query {
            ArchiveQuery::EndedLog {
                store,
                shard,
                index,
                term,
            } if store == self.host.id() => self.ended_logs.page_of_merged(shard, (index, term)),
            ArchiveQuery::KeptLog {
                store,
                shard,
                index,
                term,
            } if store == self.host.id() => {
                let has_more = |replica: &&Replica| {
                    shard != CONTROLLER && !replica.is_being_rebuilt() && index < replica.applied().index
                };
                let live = self.shards.get(shard).filter(has_more).and_then(|replica| {
                    let page = empty_page(replica.descriptor(), replica.applied().index);
                    page_after(replica.raft.log(), page, (index, term))
                });
                let page = live.or_else(|| self.ended_logs.page(shard, (index, term)));
                page.map(|page| ArchiveAnswer::Log(Box::new(page)))
            }
            _ => return None,
        };
        Some(answer.map_or(Answer::Nil, Answer::from))
    }
}
