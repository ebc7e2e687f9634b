//! The fast path for commands on one slot, and for reads of a few strings.
//!
//! Much of the cost of a small command is in creating, routing and tracking a request. So the session (a connection's
//! state) first offers it directly to the store's [`FastPath`], which accepts it if this worker leads the key's shard
//! and the command has nothing to wait for. Otherwise it takes the ordinary path.
//!
//! A command's *footprint* tells the `pipeline` which earlier requests it must follow. Its *stream* is the number under
//! which the store keeps the connection's requests in order.

use quorate_model_redis::request::Access;
use quorate_proto::{Answer, ForwardBody, Query};
use quorate_store::redis_hooks::OrderingQueueKey;
use quorate_store::{FastPath, ReadFrom, Target, Times};

use super::dispatch::REQUESTS_PER_CALL;
use super::pipeline::Footprint;
use super::reply::Shape;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession};

impl ClientSession {
    /// The store's fast path and the command's footprint, unless the command would overtake one that it must follow, or is
    /// under ONCE (the exactly-once wrapper) or CLIENT TRACKING.
    #[inline(always)]
    fn fast_path<'c>(
        &mut self,
        ctx: &'c mut ClientContext<'_>,
        slot: u16,
        access: Access,
    ) -> Option<(&'c mut dyn FastPath, Times, Footprint)> {
        self.pipeline.follow(self.pipeline_rules(ctx));
        let footprint = self.in_shard(ctx, Footprint::plain(slot, access));
        let queue = OrderingQueueKey::of(footprint.stream(self.stream()), Target::Slot(slot));
        // The store has not seen `ctx.requests` yet. If there are many, assume a conflict instead of searching them.
        let may_overtake = ctx.requests.len() > REQUESTS_PER_CALL
            || (ctx.requests.iter())
                .any(|earlier| OrderingQueueKey::of(earlier.stream, earlier.target) == queue);
        let is_plain = self.executing.once.is_none() && self.client.tracking.is_none();
        if may_overtake
            || !is_plain
            || !self
                .pipeline
                .is_free(&self.replies, self.replies.next(), footprint)
        {
            return None;
        }
        let times = Times {
            mono_us: self.executing.now_us,
            wall_ms: ctx.wall_ms,
        };
        Some((ctx.fast_path.as_deref_mut()?, times, footprint))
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
                .any(|(slot, _)| self.fast_path(ctx, *slot, Access::Read).is_none())
        {
            return None;
        }
        let (store, times, footprint) = self.fast_path(ctx, *first, Access::Read)?;
        store.read_together(times, footprint.stream(stream), reads)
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
            && let Some((store, times, footprint)) = self.fast_path(ctx, slot, Access::Read)
            && let Some(answer) = store.read(times, footprint.stream(stream), slot, query)
        {
            let bytes = answer.bytes();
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
        let Some((store, times, footprint)) = self.fast_path(ctx, slot, Access::Write) else {
            return false;
        };
        let is_taken = store.write(times, id, footprint.stream(stream), slot, body, timeout_ms);
        if is_taken {
            let entry_id = self.replies.push(Entry::Single {
                shape,
                protocol: self.client.protocol,
                slot,
                write: true,
            });
            self.replies.swap_footprint(entry_id, Some(footprint));
        }
        is_taken
    }
}
