//! [`Redis`]: the in-memory state of one replica of a shard of Redis keys. It has the leader's concurrency control
//! (`sequencer`), and the progress of background work such as expiry. The keys themselves are in the storage engine.

use std::any::Any;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::Generations;
use quorate_proto::EntryMark;
use quorate_raft::Index;
use quorate_store::redis_hooks::ShardModel;
use quorate_store::rsm::CONTROLLER;
use quorate_store::{Applied, Descriptor};

use crate::conversion::Conversion;
use crate::counting::Counting;
use crate::databases::copying::Moving;
use crate::expiry::state::Expiry;
use crate::indexing::Indexing;
use crate::pubsub::unknown_through;
use crate::sequencer::Sequencer;

pub(crate) struct Redis {
    /// Shard 0 has no slots, but stores the keys of requests that address it by id. The simulator uses those to check its reads and
    /// writes like any other shard's.
    pub(crate) is_controller: bool,
    pub(crate) generations: Generations,
    pub(crate) expiry: Expiry,
    pub(crate) conversion: Conversion,
    pub(crate) removals: Removals,
    pub(crate) counting: Counting,
    pub(crate) indexing: Indexing,
    pub(crate) moving: Moving,
    pub(crate) sequencer: Sequencer,
    /// No applied entry after this one has published anything.
    pub(crate) last_published: EntryMark,
}

/// Expired keys that reads have found, with the index at which their removal was proposed. `until` is the highest of
/// these indexes.
#[derive(Default)]
pub(crate) struct Removals {
    pub(crate) keys: BTreeMap<(u8, Bytes), Index>,
    pub(crate) until: Index,
}

impl Redis {
    /// The model of a replica, unless that is a coordinator's or has ordered keys.
    pub(crate) fn of(model: &dyn ShardModel) -> Option<&Self> {
        (model as &dyn Any).downcast_ref()
    }

    pub(crate) fn of_mut(model: &mut dyn ShardModel) -> Option<&mut Self> {
        (model as &mut dyn Any).downcast_mut()
    }

    pub(crate) fn new(descriptor: &Descriptor, applied: Applied) -> Self {
        Self {
            is_controller: descriptor.shard == CONTROLLER,
            generations: Generations::new(descriptor.sessions),
            conversion: Conversion::default(),
            removals: Removals::default(),
            counting: Counting::default(),
            indexing: Indexing::default(),
            moving: Moving::default(),
            sequencer: Sequencer::default(),
            last_published: unknown_through(descriptor, applied),
            expiry: Expiry::default(),
        }
    }

    pub(crate) fn snapshot_installed(&mut self, descriptor: &Descriptor, applied: Applied) {
        self.last_published = unknown_through(descriptor, applied);
        self.generations = Generations::new(descriptor.space);
        self.indexing.forget();
        self.sequencer.forget_watches();
    }

    pub(crate) fn forget_cached(&mut self, descriptor: &Descriptor) {
        self.generations = Generations::new(descriptor.sessions);
        self.indexing.forget();
    }

    /// Whether the leader has yet to confirm that no key has an old encoding.
    pub(crate) fn is_converting(&self) -> bool {
        !self.is_controller && !self.conversion.has_ended
    }

    pub(crate) fn proposals_failed(&mut self) {
        self.expiry.proposals_failed();
        self.counting = Counting::default();
        self.indexing.proposals_failed();
        self.moving = Moving::default();
        self.removals.keys.clear();
        self.conversion = Conversion::default();
    }
}
