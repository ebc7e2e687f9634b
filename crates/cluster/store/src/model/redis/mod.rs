//! The Redis data model's state at a replica. The crate `quorate-model-redis` implements the commands; this module has
//! what a replica needs around them.
//!
//! | file | contents |
//! | --- | --- |
//! | `apply`, `summary` | applying writes, and passing the changed rows on |
//! | `reads`, `key_reads` | serving reads |
//! | `long_replies`, `listings` | reads that take several requests |
//! | `sweeps`, `expiry`, `pace` | active expiry and garbage collection (rules T) |
//! | `conversion` | migrating large keys from older encodings |
//! | `sequencer` | concurrency control at the leader: which requests wait, and for what |
//! | `queue` | the requests that wait for scripts (rules X) |
//! | `written_keys` | which keys have a write under way, for reads that must follow it (R8) |
//! | `unapplied_writes` | which writes can be answered before they are applied, and which reads then wait (A12) |
//! | `rounds`, `round` | running scripts |
//! | `overlay` | the rows of unapplied entries, which scripts see |
//! | `script_reads` | read-only scripts |
//! | `code_cache`, `function_leases` | a node's cache of scripts and functions, and what keeps it current |
//! | `waits`, `waking`, `dry_run`, `reservations` | blocked clients, at the leader (rules W) |
//! | `ready_keys`, `readiness`, `yield_queue`, `yielding` | serving blocked clients before the next command on their keys (W5) |
//! | `blocked` | a blocked client, at its own node |
//! | `watching`, `watch_handover` | WATCH (rules V) |
//! | `pubsub`, `audience` | publish/subscribe and key tracking (rules E) |
//! | `participant` | slot locks and two-phase commit for cross-shard transactions (rules C) |
//! | `idle` | how long the shard may hibernate (rules Z) |
//! | `counting` | building the key statistics |
//! | `moving` | copying a database for a dedicated shard (rules I) |
//! | `missing_code` | adding their code to the calls of scripts that are under way when a database moves (I7) |
//!
//! The rules are listed in `docs/internals/rules.md`.

mod apply;
pub(super) mod audience;
pub(super) mod blocked;
pub(super) mod code_cache;
mod conversion;
mod counting;
mod dry_run;
mod expiry;
mod function_leases;
mod idle;
mod key_reads;
pub(super) mod listings;
pub(super) mod long_replies;
pub(super) mod missing_code;
pub(super) mod moving;
pub(super) mod overlay;
pub(super) mod pace;
pub(super) mod participant;
pub(super) mod pubsub;
mod queue;
mod readiness;
mod reads;
mod ready_keys;
mod reservations;
pub(super) mod round;
mod rounds;
pub(super) mod script_reads;
pub(super) mod sequencer;
pub(super) mod summary;
mod sweeps;
pub(super) mod unapplied_writes;
mod waits;
mod waking;
mod watch_handover;
pub(super) mod watching;
mod written_keys;
mod yield_queue;
mod yielding;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_redis::{Generations, key_stats};
use quorate_proto::EntryMark;
use quorate_raft::Index;
use quorate_storage::engine::EngineError;

use self::conversion::Conversion;
use self::counting::Counting;
use self::expiry::Expiry;
use self::moving::{DatabaseMove, Moving};
use self::pubsub::unknown_through;
use self::sequencer::Sequencer;
use crate::records::descriptor::{Applied, Descriptor};

pub(crate) struct Redis {
    generations: Generations,
    expiry: Expiry,
    conversion: Conversion,
    removals: Removals,
    counting: Counting,
    moving: Moving,
    pub(super) sequencer: Sequencer,
    /// No applied entry after this one has published anything.
    last_published: EntryMark,
}

/// Expired keys that reads have found, with the index at which their removal was proposed. `until` is the highest of
/// these indexes.
#[derive(Default)]
struct Removals {
    keys: BTreeMap<(u8, Bytes), Index>,
    until: Index,
}

impl Redis {
    pub(super) fn new(descriptor: &Descriptor, applied: Applied) -> Self {
        Self {
            generations: Generations::new(descriptor.sessions),
            conversion: Conversion::default(),
            removals: Removals::default(),
            counting: Counting::default(),
            moving: Moving::default(),
            sequencer: Sequencer::default(),
            last_published: unknown_through(descriptor, applied),
            expiry: Expiry::default(),
        }
    }

    pub(super) fn snapshot_installed(&mut self, descriptor: &Descriptor, applied: Applied) {
        self.last_published = unknown_through(descriptor, applied);
        self.generations = Generations::new(descriptor.space);
        self.sequencer.forget_watches();
    }

    pub(super) fn forget_cached(&mut self, descriptor: &Descriptor) {
        self.generations = Generations::new(descriptor.sessions);
    }

    /// Whether the leader has yet to confirm that no key has an old encoding.
    pub(super) fn is_converting(&self) -> bool {
        !self.conversion.has_ended
    }

    pub(super) fn database_move(&self) -> Option<DatabaseMove> {
        self.moving.current
    }

    pub(super) fn last_published(&self) -> EntryMark {
        self.last_published
    }

    pub(super) fn proposals_failed(&mut self) {
        self.expiry.proposals_failed();
        self.counting = Counting::default();
        self.moving = Moving::default();
        self.removals.keys.clear();
        self.conversion = Conversion::default();
    }
}

/// Gives the new shard of a split its generation counter (which numbers large collections) and its key statistics.
pub(super) fn split_off(
    txn: &mut Txn<'_>,
    parent: &Descriptor,
    child: &Descriptor,
) -> Result<(), EngineError> {
    Generations::new(parent.sessions).copy_to(txn, child.sessions)?;
    if child.span.as_unsplittable().is_none() {
        key_stats::split(txn, parent.spaces(), child.sessions, child.span.first_slot())?;
    }
    Ok(())
}
