//! The state that all reads of a worker share, whatever their shard and data model: the counts of keyspace hits and misses,
//! and the engine snapshots (*views*) that backups have open. It is unrelated to the trait `Service`.

use quorate_model_common::counts::KeyCounts;
use quorate_proto::{Answer, ArchiveQuery, ForwardBody, Outcome, Query};
use quorate_storage::{ClusterId, Identity};

use super::backup_views::BackupViews;
use super::reading::Found;
use super::verdicts::Served;
use crate::shared::Shared;

/// The counts of a worker's reads, and the snapshots that backups read.
pub struct Services {
    pub(super) cluster: ClusterId,
    /// Keyspace hits, misses and the like. Writes are counted only at their leader, so that each counts once in the
    /// cluster.
    pub key_counts: KeyCounts,
    /// Shared by all workers, because a backup's next request may reach any worker of the node.
    pub(crate) backup_views: Shared<BackupViews>,
}

impl Services {
    /// `first` is the first worker's, with which the backups' views are shared. `first_id` must differ between processes.
    pub(crate) fn new(identity: Identity, first_id: u64, first: Option<&Self>) -> Self {
        Self {
            cluster: identity.cluster,
            key_counts: KeyCounts::default(),
            backup_views: match first {
                Some(first) => first.backup_views.clone(),
                None => Shared::new(BackupViews::new(identity.store, first_id)),
            },
        }
    }

    /// Answers a request that needs no routing: an invalid write, or a read of a backup's view that is kept here.
    #[inline]
    pub(crate) fn serve_here(&self, body: &ForwardBody, now_us: u64) -> Option<Served> {
        match body {
            ForwardBody::Read(Query::Backup(query)) => self.backup_views.lock().serve(query.step, now_us),
            ForwardBody::Read(Query::Archive(ArchiveQuery::Base(step))) => {
                self.backup_views.lock().serve(*step, now_us)
            }
            // Refuse an oversized call before it reaches a peer or a log.
            body => body.call()?.refusal().map(Served::answer),
        }
    }

    /// Returns a read's answer and adds its key counts, unless the answer is too long and the read will be repeated.
    #[inline]
    pub fn answer_within(&mut self, answer: Answer, counts: KeyCounts, bytes_max: Option<u32>) -> Served {
        if bytes_max.is_some_and(|max| answer.bytes() > max as usize) {
            return Served::Done(Outcome::TooLong(answer.bytes() as u32));
        }
        self.key_counts += counts;
        Served::answer(answer)
    }

    /// The result of a read whose findings need nothing of a leader's state. Any other read is sent to the leader.
    pub(crate) fn served(&mut self, found: Found, bytes_max: Option<u32>) -> Served {
        match found.within(bytes_max) {
            Found::Answer(answer, counts) => self.answer_within(answer, counts, None),
            Found::Unchanged(answer, index) => Served::Held(Box::new(answer), index),
            Found::Refused(outcome) => Served::Done(outcome),
            Found::ForModel(..) => Served::ELSEWHERE,
        }
    }
}
