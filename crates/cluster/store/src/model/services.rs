//! State that all models of a worker share, because it outlives a replica or belongs to no single shard.

use quorate_model_redis::KeyCounts;
use quorate_model_redis::commands::count_receivers;
use quorate_proto::{Answer, ArchiveQuery, ForwardBody, Op, Outcome, Query};
use quorate_storage::engine::{Engine, EngineError};
use quorate_storage::{ClusterId, Identity};

use super::backup_views::BackupViews;
use super::reading::Found;
use super::redis::code_cache::CodeCache;
use super::redis::listings::Listings;
use super::redis::long_replies::LongReplies;
use super::redis::pubsub::{Outbox, PubSub};
use super::verdicts::Served;
use super::worker_io::WorkerIo;
use crate::shared::Shared;

pub(crate) struct Services {
    pub(super) cluster: ClusterId,
    pub(crate) pubsub: PubSub,
    /// Keyspace hits, misses and the like. Writes are counted only at their leader, so that each counts once in the
    /// cluster.
    pub(crate) key_counts: KeyCounts,
    pub(crate) code_cache: CodeCache,
    pub(super) long_replies: LongReplies,
    pub(super) listings: Listings,
    /// Shared by all workers, because a backup's next request may reach any worker of the node.
    pub(super) backup_views: Shared<BackupViews>,
}

impl Services {
    /// Loads the services of a worker. `first` is the first worker's, with which some are shared. `first_id` must
    /// differ between processes.
    pub(crate) fn load(
        engine: &dyn Engine,
        identity: Identity,
        worker: usize,
        first_id: u64,
        first: Option<&Self>,
    ) -> Result<Self, EngineError> {
        Ok(Self {
            cluster: identity.cluster,
            key_counts: KeyCounts::default(),
            pubsub: PubSub::load(engine)?,
            long_replies: LongReplies::new(
                identity.store,
                worker,
                first_id,
                first.map(|first| &first.long_replies),
            ),
            listings: Listings::new(first.map(|first| &first.listings)),
            code_cache: first.map(|first| first.code_cache.clone()).unwrap_or_default(),
            backup_views: match first {
                Some(first) => first.backup_views.clone(),
                None => Shared::new(BackupViews::new(identity.store, first_id)),
            },
        })
    }

    /// Answers a request that needs no routing: an invalid write, or a read of a snapshot that is kept here.
    #[inline]
    pub(crate) fn serve_here(&self, body: &ForwardBody, now_us: u64) -> Option<Served> {
        match body {
            ForwardBody::Read(Query::Backup(query)) => self.backup_views.lock().serve(query.step, now_us),
            ForwardBody::Read(Query::Archive(ArchiveQuery::Base(step))) => {
                self.backup_views.lock().serve(*step, now_us)
            }
            ForwardBody::Read(Query::Rest(rest)) => self.long_replies.go_on(*rest, now_us),
            ForwardBody::Read(Query::Listing { number, page }) => {
                self.listings.further_page(*number, page, now_us)
            }
            // Refuse an oversized call before it reaches a peer or a log.
            body => body.call()?.refusal().map(Served::answer),
        }
    }

    /// Returns a read's answer and adds its key counts, unless the answer is too long and the read will be repeated.
    #[inline]
    pub(crate) fn answer_within(
        &mut self,
        answer: Answer,
        counts: KeyCounts,
        bytes_max: Option<u32>,
    ) -> Served {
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
            Found::TooLong(bytes) => Served::Done(Outcome::TooLong(bytes)),
            Found::ForLeader | Found::Expired(..) | Found::Partial(_) => Served::ELSEWHERE,
        }
    }

    /// Adds to a write what only its leader knows: how many clients receive its messages.
    #[inline]
    pub(crate) fn complete(&self, op: &mut Op) {
        let commands = match op {
            Op::Run(run) => &mut run.commands[..],
            Op::RunIn(run_in) => &mut run_in.run.commands[..],
            _ => &mut [],
        };
        for args in commands {
            count_receivers(args, &|channel, is_sharded| {
                self.pubsub.audience().receivers(channel, is_sharded)
            });
        }
    }

    /// Sends the messages and invalidations of applied entries, once their rows are written to the engine.
    pub(crate) fn written(&mut self, io: &mut impl WorkerIo, now_us: u64, outbox: Outbox) {
        self.key_counts += outbox.led_counts;
        if !outbox.published.is_empty() {
            for (link, role) in outbox.published {
                self.pubsub.applied(io, now_us, link, role);
            }
            self.pubsub.ask_for_receipts(io, now_us);
        }
        if let Some(report) = outbox.changed {
            self.pubsub.listening.report(io, &report);
        }
    }

    /// Drops the snapshots and messages that have been kept for too long.
    pub(crate) fn tick(&mut self, io: &impl WorkerIo, now_us: u64) {
        self.listings.tick(now_us);
        self.pubsub.trim(now_us);
        if io.is_first() {
            self.long_replies.tick(now_us);
            self.backup_views.lock().tick(now_us);
        }
    }
}
