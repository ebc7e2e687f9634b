//! Keeps a connection's commands behind an earlier MGET or EXISTS on their slots (Q4).
//!
//! Such a read of several slots takes no locks. It *validates* afterwards that its values existed together, and is repeated
//! if that fails. The repeat must not see a later command's effects.
//!
//! Codes such as Q4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_model_redis::slot_of;

use super::pipeline::PipelineOrder;
use super::reply_queue::ReplyQueue;
use crate::commands::table::CommandSpec;
use crate::wire::Args;

/// The slots that validated reads in flight may read again.
#[derive(Debug, Default)]
pub(crate) struct SlotsToValidate {
    slots: BTreeSet<u16>,
    /// The entry id of the newest of these reads.
    last: u32,
    /// The latest consecutive entries of the reply queue that all belong to validated reads.
    entries: Range<u32>,
}

impl SlotsToValidate {
    /// Adds a read that has just got these entries.
    pub(crate) fn add(&mut self, entries: Range<u32>, slots: &[u16]) {
        self.slots.extend(slots);
        self.last = entries.start;
        self.add_entries(entries);
    }

    /// Adds the entries that a read has just got for further requests.
    pub(crate) fn add_entries(&mut self, entries: Range<u32>) {
        if self.entries.end != entries.start {
            self.entries.start = entries.start;
        }
        self.entries.end = entries.end;
    }

    /// Whether no other commands than validated reads are in flight. None of these shares a slot with a new read, which
    /// would have been postponed.
    pub(crate) fn are_all_in_flight(&self, replies: &ReplyQueue) -> bool {
        let Range { start, end } = self.entries;
        replies.is_empty() || end == replies.next() && replies.len() <= end.wrapping_sub(start) as usize
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether a command must wait, because it may use a slot of an unfinished read.
    pub(crate) fn holds_back(
        &mut self,
        spec: &CommandSpec,
        args: &Args,
        replies: &ReplyQueue,
        order: PipelineOrder,
    ) -> bool {
        if !replies.has(self.last) {
            self.slots.clear();
            return false;
        }
        let names_its_keys = spec.handler.is_none() && !spec.keys.is_empty() && spec.reach.is_none();
        let mut waits = !names_its_keys || order == PipelineOrder::Full;
        spec.each_key(args, |at, _| waits |= self.slots.contains(&slot_of(args.get(at))));
        waits
    }
}
