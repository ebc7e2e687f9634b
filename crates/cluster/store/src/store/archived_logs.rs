//! Keeps Raft log entries until the archiver (the continuous backup) has copied them, and answers its requests for entries
//! that a shard's leader no longer has. This file joins the two parts: `archive_hold` delays log compaction, and
//! `ended_logs` keeps the logs of replicas that were merged or moved away.

use quorate_proto::{Answer, ArchiveAnswer, ArchiveQuery, ForwardBody, Frozen, Query};
use quorate_raft::Storage as _;
use quorate_storage::engine::EngineError;

use super::archive_hold::ArchiveHold;
use super::ended_logs::EndedLogs;
use crate::host::Host;
use crate::model::rsm::CONTROLLER;
use crate::model::{empty_page, page_after};
use crate::records::log_end::LogEnd;
use crate::replica::Replica;
use crate::replica::stage::Stage;
use crate::shards::Shards;
use crate::time::Times;

/// One worker's part in the logs that its store keeps for an archive. Each worker gets a clone of the new value.
#[derive(Clone)]
pub(super) struct ArchivedLogs {
    pub(super) hold: ArchiveHold,
    pub(super) ended: EndedLogs,
}

impl ArchivedLogs {
    pub(super) fn new(budget: u64) -> Self {
        Self {
            hold: ArchiveHold::new(budget),
            ended: EndedLogs::default(),
        }
    }

    /// Takes a replica that has stopped, and keeps its log if `end` is given.
    pub(super) fn take(
        &mut self,
        host: &mut Host,
        replica: Replica,
        end: Option<LogEnd>,
    ) -> Result<(), EngineError> {
        self.ended.take(host, &mut self.hold, replica, end)
    }

    /// Describes the end of a replica that is about to be removed, if an archive may need its log. `merged` is its
    /// freeze, if this store carries out that merge.
    pub(super) fn log_end(replica: &Replica, times: Times, merged: Option<&Frozen>) -> Option<LogEnd> {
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

    /// Drops what an archive with this newest time has passed.
    pub(super) fn tick(&mut self, host: &mut Host, time_ms: Option<u64>) -> Result<(), EngineError> {
        if time_ms.is_none() {
            self.hold.forget_all();
        }
        if self.hold.ended_bytes() > 0 {
            self.ended.trim(host, &self.hold, time_ms)?;
        }
        Ok(())
    }

    /// Answers an archiver that asks this store for entries of a shard which it need not hold. `None` for all other
    /// requests.
    #[inline]
    pub(super) fn read(&self, host: &Host, shards: &Shards, body: &ForwardBody) -> Option<Answer> {
        match body {
            ForwardBody::Read(Query::Archive(query)) => self.answer_archiver(host, shards, *query),
            _ => None,
        }
    }

    #[cold]
    fn answer_archiver(&self, host: &Host, shards: &Shards, query: ArchiveQuery) -> Option<Answer> {
        let answer = match query {
            ArchiveQuery::EndedLog {
                store,
                shard,
                index,
                term,
            } if store == host.id() => self.ended.page_of_merged(shard, (index, term)),
            ArchiveQuery::KeptLog {
                store,
                shard,
                index,
                term,
            } if store == host.id() => {
                let has_more = |replica: &&Replica| {
                    shard != CONTROLLER && !replica.is_being_rebuilt() && index < replica.applied().index
                };
                let live = shards.get(shard).filter(has_more).and_then(|replica| {
                    let page = empty_page(replica.descriptor(), replica.applied().index);
                    page_after(replica.raft.log(), page, (index, term))
                });
                let page = live.or_else(|| self.ended.page(shard, (index, term)));
                page.map(|page| ArchiveAnswer::Log(Box::new(page)))
            }
            _ => return None,
        };
        Some(answer.map_or(Answer::Nil, Answer::from))
    }
}
