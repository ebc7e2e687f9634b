//! Offers a command on one key to the store's [`FastPath`], which spares making a request of it.

use quorate_proto::{Op, Query};
use quorate_store::{FastPath, ReadFrom, Target, Times};

use super::dispatch::REQUESTS_PER_CALL;
use super::pipeline::Footprint;
use super::reply::Shape;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession};

impl ClientSession {
    /// The fast path, unless the command would overtake one that it must follow, or needs more than its answer.
    #[inline(always)]
    fn fast_path<'c>(
        &mut self,
        ctx: &'c mut ClientContext<'_>,
        slot: u16,
    ) -> Option<(&'c mut dyn FastPath, Times)> {
        self.pipeline
            .follow(self.pipeline_order(ctx), self.allows_cross_shard(ctx));
        // The store does not have these yet. Many are not worth a search.
        let may_overtake = ctx.requests.len() > REQUESTS_PER_CALL
            || ctx
                .requests
                .iter()
                .any(|earlier| earlier.target == Target::Slot(slot));
        let is_plain = self.executing.once.is_none() && self.tracking.is_none();
        if may_overtake || !is_plain || !self.pipeline.is_free(Footprint::of_plain_write(slot)) {
            return None;
        }
        let times = Times {
            mono_us: self.executing.now_us,
            wall_ms: ctx.wall_ms,
        };
        Some((ctx.fast_path.as_deref_mut()?, times))
    }

    /// Replies to a read if the store can answer it at once. Returns whether it has.
    #[inline]
    pub(crate) fn try_fast_read(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        query: &Query,
        shape: Shape,
    ) -> bool {
        let (stream, protocol) = (self.stream(), self.protocol);
        if self.routing.read_from() == ReadFrom::Leader
            && let Some((store, times)) = self.fast_path(ctx, slot)
            && let Some(answer) = store.read(times, stream, slot, query)
        {
            let (bytes, answer) = (answer.bytes(), shape.resolve_time(answer, ctx.wall_ms));
            if self.replies.is_empty() {
                shape.put(answer, protocol, &mut self.output);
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

    /// Returns whether the store has taken the write. Then its outcome comes like that of a request.
    #[inline]
    pub(crate) fn try_fast_write(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        op: &Op,
        shape: Shape,
    ) -> bool {
        let (id, stream) = (self.request_id(self.replies.next()), self.stream());
        let timeout_ms = ctx.node.config.request_timeout_ms;
        let is_taken = self
            .fast_path(ctx, slot)
            .is_some_and(|(store, times)| store.write(times, id, stream, slot, op, timeout_ms));
        if is_taken {
            let entry_id = self.replies.push(Entry::Single {
                shape,
                protocol: self.protocol,
                slot,
                write: true,
            });
            self.replies
                .swap_footprint(entry_id, Some(Footprint::of_plain_write(slot)));
        }
        is_taken
    }
}
