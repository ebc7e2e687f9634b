//! Decides which keys of database 0 a Lua script may use while it runs at one shard's leader. If it uses any other, it must
//! run at a coordinator of cross-shard transactions instead. Those lock keys in *batches*, whose locks a script must
//! respect.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_proto::Run;

use crate::layout::slot_of;
use crate::routing::{has_several_slots, slots_of_run};

/// The slots that scripts may use without declaring them: those of the shard that no cross-shard batch has locked.
/// The default has none.
#[derive(Clone, Debug, Default)]
pub struct FreeSlots {
    /// The shard's slots.
    pub span: Range<u16>,
    /// The slots that a batch has locked.
    pub locked: BTreeSet<u16>,
}

/// The keys that the scripts of one request may use.
#[derive(Debug)]
pub struct Scope<'a> {
    /// The slot by which the request was routed.
    slot: u16,
    /// The slots of the declared keys, if there are several. The request has waited for their locks.
    declared: BTreeSet<u16>,
    free: &'a FreeSlots,
}

impl<'a> Scope<'a> {
    pub(super) fn new(slot: u16, run: &Run, free: &'a FreeSlots) -> Self {
        let mut declared = BTreeSet::new();
        if has_several_slots(run) {
            declared.extend(slots_of_run(run));
        }
        Self { slot, declared, free }
    }

    /// Whether a script may use this key. Without `may_cross` it is confined to one slot, as in Redis Cluster.
    #[must_use]
    pub fn has(&self, key: &[u8], may_cross: bool) -> bool {
        let slot = slot_of(key);
        let is_free = || self.free.span.contains(&slot) && !self.free.locked.contains(&slot);
        slot == self.slot || may_cross && (is_free() || self.declared.contains(&slot))
    }
}
