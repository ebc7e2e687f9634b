//! Tells publish/subscribe what it must know of the replicas and the requests here.

use quorate_proto::{ShardProgress, Whole};
use quorate_request::Span;
use quorate_storage::engine::Engine;

use super::Store;
use crate::host::Host;
use crate::model::{Here, PubSub};
use crate::replica::Replica;
use crate::time::Times;

impl<E: Engine> Store<E> {
    pub(super) fn with_pubsub<T>(
        &mut self,
        times: Times,
        work: impl FnOnce(&mut PubSub, &mut Host<E>, &Here<'_>) -> T,
    ) -> T {
        let here = Here {
            now_us: times.mono_us,
            replicas: &|| self.shards.iter().filter_map(progress).collect(),
            spans: &|| {
                let wholes = self.shards.wholes().map(|(whole, _)| whole.span());
                wholes
                    .filter(|span| span.database().is_some())
                    .chain([Span::ALL_SLOTS])
                    .collect()
            },
            forwarded_as: &|id| self.requests.forwarded_as(id),
        };
        work(&mut self.services.pubsub, &mut self.host, &here)
    }
}

/// How far a replica has come, if its shard has Redis's keys.
pub(super) fn progress(replica: &Replica) -> Option<ShardProgress> {
    let (descriptor, applied) = (replica.descriptor(), replica.applied());
    let leads = replica.is_leader() && applied.term == replica.raft.term();
    let has_keys = descriptor.span.slot_count() > 0 && descriptor.span.as_whole() != Some(Whole::Coordinator);
    has_keys.then(|| ShardProgress {
        shard: descriptor.shard,
        span: descriptor.span.clone(),
        leads,
        term: applied.term,
        applied: applied.index,
        published: replica.model.last_published(),
    })
}
