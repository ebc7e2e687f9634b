//! The fast path for commands on one slot, and for reads of a few strings.
//!
//! Much of the cost of a small command is in creating, routing and tracking a request. So the session (a connection's
//! state) first offers it directly to the store's [`FastPath`], which accepts it if this worker leads the key's shard
//! and the command has nothing to wait for. Otherwise it takes the ordinary path.

use quorate_model_redis::request::Access;
use quorate_proto::{Answer, ForwardBody, Query};
use quorate_store::{FastPath, ReadFrom, Target, Times};

use super::dispatch::REQUESTS_PER_CALL;
use super::pipeline::Footprint;
use super::reply::Shape;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession};

impl ClientSession {
    /// The store's fast path, unless the command would overtake one that it must follow, or is under ONCE (the
    /// exactly-once wrapper) or CLIENT TRACKING.
    #[inline(always)]
    fn fast_path<'c>(
        &mut self,
        ctx: &'c mut ClientContext<'_>,
        slot: u16,
    ) -> Option<(&'c mut dyn FastPath, Times)> {
        self.pipeline.follow(self.pipeline_rules(ctx));
        // The store has not seen `ctx.requests` yet. If there are many, assume a conflict instead of searching them.
        let may_overtake = ctx.requests.len() > REQUESTS_PER_CALL
            || ctx
                .requests
                .iter()
                .any(|earlier| earlier.target == Target::Slot(slot));
        let is_plain = self.executing.once.is_none() && self.client.tracking.is_none();
        if may_overtake || !is_plain || !self.pipeline.is_free(Footprint::plain(slot, Access::Write)) {
            return None;
        }
        let times = Times {
            mono_us: self.executing.now_us,
            wall_ms: ctx.wall_ms,
        };
        Some((ctx.fast_path.as_deref_mut()?, times))
    }

    /// Whether reads may take the fast path, which asks only leaders and reserves no memory for its answers.
    #[inline(always)]
    fn may_read_fast(&self) -> bool {
        self.client.routing.read_from == ReadFrom::Leader && !self.flow.is_memory_scarce
    }

    /// The answers to reads in several slots, if the store has all of them at once.
    pub(super) fn try_fast_reads(
        &mut self,
        ctx: &mut ClientContext<'_>,
        reads: &[(u16, Query)],
    ) -> Option<Vec<Answer>> {
        let (stream, ((first, _), others)) = (self.stream(), reads.split_first()?);
        if !self.may_read_fast()
            || others
                .iter()
                .any(|(slot, _)| self.fast_path(ctx, *slot).is_none())
        {
            return None;
        }
        let (store, times) = self.fast_path(ctx, *first)?;
        store.read_together(times, stream, reads)
    }

    /// Replies to a read if the store can answer it at once. Returns whether it has replied.
    #[inline]
    pub(crate) fn try_fast_read(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        query: &Query,
        shape: Shape,
    ) -> bool {
        let (stream, protocol) = (self.stream(), self.client.protocol);
        if self.may_read_fast()
            && let Some((store, times)) = self.fast_path(ctx, slot)
            && let Some(answer) = store.read(times, stream, slot, query)
        {
            let (bytes, answer) = (answer.bytes(), shape.resolve_time(answer, ctx.wall_ms));
            if self.replies.is_empty() {
                shape.put(answer, protocol, &mut self.output);
                self.replies.bypassed = self.replies.bypassed.wrapping_add(1);
            } else {
                let entry_id = self.replies.push(Entry::Answered {
                    shape,
                    protocol,
                    answer,
                });
                self.replies.add_bytes(entry_id, bytes);
            }
            return true;
        }
        false
    }

    /// Offers a write to the store, and returns whether it was accepted. If so, its outcome arrives like that of a
    /// request.
    #[inline]
    pub(crate) fn try_fast_write(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        body: &mut ForwardBody,
        shape: Shape,
    ) -> bool {
        let (id, stream) = (self.request_id(self.replies.next()), self.stream());
        let timeout_ms = ctx.node.config.request_timeout_ms;
        let is_taken = self
            .fast_path(ctx, slot)
            .is_some_and(|(store, times)| store.write(times, id, stream, slot, body, timeout_ms));
        if is_taken {
            let entry_id = self.replies.push(Entry::Single {
                shape,
                protocol: self.client.protocol,
                slot,
                write: true,
            });
            self.replies
                .swap_footprint(entry_id, Some(Footprint::plain(slot, Access::Write)));
        }
        is_taken
    }
}
