//! How command handlers make requests to the store.
//!
//! Each method here reserves an entry in the reply queue and appends requests to the [`ClientContext`], from which the
//! driver (the server's event loop) takes them. A command makes either a single request or a group of them
//! (`scatter_gather`).

use quorate_model_redis::slot_of;
use quorate_proto::{COORDINATOR_SLOT, CrossShard, Feature, ForwardBody, Op, Query, Session, Work};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode};

use super::part::MakePart;
use super::pipeline::{PipelineOrder, Rules};
use super::reply::Shape;
use super::reply_queue::Entry;
use super::scatter_gather::{Gather, Group, Unsent};
use super::{ClientContext, ClientSession, Part};
use crate::failure::Handled;
use crate::wire::Args;

/// Extends the timeouts of a large command's requests by their own length for each 16 MiB, which a busy disk needs.
pub(crate) fn allow_time(requests: &mut [ClientRequest], bytes: usize) {
    for request in requests {
        request.timeout_ms = request
            .timeout_ms
            .saturating_add((request.timeout_ms / 16).saturating_mul((bytes >> 20) as u32));
    }
}

impl ClientSession {
    /// Whether commands may use keys of several slots.
    #[inline]
    pub(crate) fn allows_cross_shard(&self, ctx: &ClientContext<'_>) -> bool {
        ctx.node.knows(Feature::CrossShard)
            && (self.routing.mode == RouteMode::Proxy || self.routing.is_direct)
    }

    /// How strictly this connection's pipelines are ordered. A cluster client divides its pipelines among the nodes, so
    /// no node could order them across slots.
    #[inline]
    pub(crate) fn pipeline_order(&self, ctx: &ClientContext<'_>) -> PipelineOrder {
        match self.routing.mode {
            RouteMode::Proxy => ctx.node.config.pipeline_order,
            RouteMode::Redirect => PipelineOrder::Slot,
        }
    }

    /// What the connection's pipeline goes by.
    #[inline]
    pub(crate) fn pipeline_rules(&self, ctx: &ClientContext<'_>) -> Rules {
        Rules {
            order: self.pipeline_order(ctx),
            allows_cross_shard: self.allows_cross_shard(ctx),
            may_gather: ctx.node.config.gathers_pipelines && ctx.node.knows(Feature::GatheredPipelines),
            is_tracking: self.tracking.is_some(),
        }
    }

    /// The id under which the store keeps this connection's requests in order.
    pub(crate) fn stream(&self) -> u64 {
        u64::from(self.identity.id)
    }

    /// Sends work to the coordinator, whose answer becomes the reply.
    pub(crate) fn send_cross_shard(
        &mut self,
        ctx: &mut ClientContext<'_>,
        work: Work,
        writes: bool,
    ) -> Handled {
        let stream = self.stream();
        let body = CrossShard::new(stream, work).into_body(writes);
        self.send_single(ctx, COORDINATOR_SLOT, body, Shape::Plain)
    }

    /// Takes the outcome of a group's request, and sends those that follow from it.
    pub(crate) fn complete_part(
        &mut self,
        entry_id: u32,
        part: usize,
        outcome: ClientOutcome,
        ctx: &mut ClientContext<'_>,
    ) {
        let Some(Entry::Group(group)) = self.replies.get_mut(entry_id) else {
            debug_assert!(false, "a group stays as long as it has requests under way");
            return;
        };
        let next = group.take(part, outcome, ctx);
        let sent_all = group
            .unsent
            .as_ref()
            .is_none_or(|unsent| unsent.next >= unsent.parts);
        if sent_all {
            self.order.end_sending(entry_id);
        }
        if let Some((part, request)) = next {
            let sent = ctx.requests.len();
            self.send_part(entry_id, part, request, ctx);
            self.pipeline.admit(&mut self.replies, ctx.requests, sent, false);
        } else if let Some((shape, answer)) = group.whole_answer() {
            let single = (shape, group.protocol, group.slot, false);
            self.complete_single(entry_id, single, ClientOutcome::Done(answer), ctx);
        } else {
            // These requests belong to an earlier command, so they bypass the pipeline, where they could wait for later
            // ones.
            let (requests, is_validated) = (group.follow_up_requests(ctx), group.validated_read.is_some());
            let first = self.replies.next();
            for (part, request) in requests.into_iter().enumerate() {
                self.send_part(entry_id, part, request, ctx);
            }
            if is_validated {
                self.slots_to_validate.add_entries(first..self.replies.next());
            }
        }
    }

    /// Sends a further request of a group.
    fn send_part(&mut self, group_id: u32, part: usize, request: Part, ctx: &mut ClientContext<'_>) {
        let Some(Entry::Group(group)) = self.replies.get_mut(group_id) else {
            return;
        };
        group.pending += 1;
        let session = group.identity_of_part(part);
        let entry_id = self.replies.push(Entry::Member {
            group: group_id,
            part: part as u32,
        });
        self.send_of_group(entry_id, request, session, ctx);
    }

    fn send_of_group(
        &self,
        entry_id: u32,
        request: Part,
        session: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        self.send(entry_id, request, session, ctx);
        // The parts of a group may have different leaders, so one redirect would not help.
        if self.routing.is_direct {
            ctx.forward_last();
        }
    }

    /// Appends a request for the store. Its entry in the reply queue, if it has one, must exist already.
    pub(crate) fn send(
        &self,
        entry_id: u32,
        mut request: Part,
        session: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        let mode = match &request.body {
            // Every node accepts administrative requests, whatever the mode of the connection.
            ForwardBody::Manage(_)
            | ForwardBody::Read(Query::Control(_) | Query::Timestamps { .. } | Query::TxnTimestamps { .. })
            | ForwardBody::Write(Op::Control(_)) => RouteMode::Proxy,
            // MOVED can only name a slot.
            ForwardBody::Write(Op::SettleAt(_)) => RouteMode::Proxy,
            // A scan has chosen its shards, and must not skip one whose leader has moved.
            ForwardBody::Read(Query::Scan { .. } | Query::ScanIn(_)) => RouteMode::Proxy,
            // The client has the beginning of this long reply, so it cannot be redirected any more.
            ForwardBody::Read(Query::Rest(_)) => RouteMode::Proxy,
            // Clients do not know which node coordinates cross-shard transactions.
            ForwardBody::Read(Query::CrossShard(_)) | ForwardBody::Write(Op::CrossShard(_)) => {
                RouteMode::Proxy
            }
            ForwardBody::Write(Op::Settle { .. }) | ForwardBody::Read(Query::Leave { .. }) => {
                self.name_database(&mut request.body, ctx.node);
                self.routing.mode
            }
            _ => self.routing.mode,
        };
        ctx.requests.push(ClientRequest {
            id: self.request_id(entry_id),
            stream: self.stream(),
            target: request.target,
            body: request.body,
            session,
            mode,
            read_from: match self.routing.read_from {
                // A value that is older than its invalidation would stay in the client's cache forever.
                ReadFrom::Stale if self.tracks() => ReadFrom::Follower,
                // EXEC would not notice a change that came before WATCH but that a stale read has missed.
                ReadFrom::Stale if !self.watched.is_empty() => ReadFrom::Follower,
                chosen => chosen,
            },
            timeout_ms: ctx.node.config.request_timeout_ms,
        });
    }

    pub(crate) fn request_id(&self, entry_id: u32) -> RequestId {
        RequestId(u64::from(self.identity.id) << 32 | u64::from(entry_id))
    }

    /// Sends a read of `key`, whose answer becomes the reply.
    pub(crate) fn read(
        &mut self,
        ctx: &mut ClientContext<'_>,
        key: &[u8],
        query: Query,
        shape: Shape,
    ) -> Handled {
        let slot = slot_of(key);
        if self.try_fast_read(ctx, slot, &query, shape) {
            return Ok(());
        }
        self.send_single(ctx, slot, ForwardBody::Read(query), shape)
    }

    /// Sends a write of `key`, whose answer becomes the reply.
    pub(crate) fn write(&mut self, ctx: &mut ClientContext<'_>, key: &[u8], op: Op, shape: Shape) -> Handled {
        let slot = slot_of(key);
        let mut body = ForwardBody::Write(op);
        if self.try_fast_write(ctx, slot, &mut body, shape) {
            return Ok(());
        }
        self.send_single(ctx, slot, body, shape)
    }

    /// Sends a request for a slot, whose answer becomes the reply.
    pub(crate) fn send_single(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        body: ForwardBody,
        shape: Shape,
    ) -> Handled {
        self.send_one(ctx, slot, Part::to_slot(slot, body), shape, self.executing.once);
        Ok(())
    }

    /// Sends the only request of a command. `slot` is the one that a MOVED error would name.
    #[inline]
    pub(crate) fn send_one(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        request: Part,
        shape: Shape,
        session: Option<Session>,
    ) {
        let entry_id = self.replies.push(Entry::Single {
            shape,
            protocol: self.protocol,
            slot,
            write: !matches!(request.body, ForwardBody::Read(_)),
        });
        self.send(entry_id, request, session, ctx);
    }

    /// Sends `parts` requests, whose answers together become the reply. At most `pipeline_depth_max` of them are in
    /// flight. No later command is parsed until the last one is sent.
    pub(crate) fn send_group(
        &mut self,
        ctx: &mut ClientContext<'_>,
        args: &Args,
        (slot, write, gather): (u16, bool, Gather),
        (parts, make): (usize, MakePart),
    ) {
        let mut group = Group::new(self.protocol, slot, write, gather);
        group.once = self.executing.once;
        let entry_id = self.replies.push(Entry::Group(Box::new(group)));
        let window = parts.min(self.limits().pipeline_depth_max.max(1));
        for part in 0..window {
            let request = make(args, part);
            if part > 0 {
                self.send_part(entry_id, part, request, ctx);
            } else {
                self.send_first(entry_id, request, ctx);
            }
        }
        if window < parts
            && let Some(Entry::Group(group)) = self.replies.get_mut(entry_id)
        {
            group.unsent = Some(Unsent {
                args: args.clone(),
                next: window,
                parts,
                make,
            });
            self.order.begin_sending(entry_id);
        }
    }

    /// Sends a request to each of several shards, whose answers together become the reply.
    pub(crate) fn send_parts(
        &mut self,
        ctx: &mut ClientContext<'_>,
        (slot, write, gather): (u16, bool, Gather),
        parts: Vec<Part>,
    ) {
        let group = Group::new(self.protocol, slot, write, gather);
        let entry_id = self.replies.push(Entry::Group(Box::new(group)));
        for (part, request) in parts.into_iter().enumerate() {
            if part > 0 {
                self.send_part(entry_id, part, request, ctx);
            } else {
                self.send_first(entry_id, request, ctx);
            }
        }
    }

    /// Sends the first request of a group, which uses the group's own entry in the reply queue.
    fn send_first(&mut self, entry_id: u32, request: Part, ctx: &mut ClientContext<'_>) {
        let mut session = None;
        if let Some(Entry::Group(group)) = self.replies.get_mut(entry_id) {
            group.pending += 1;
            session = group.identity_of_part(0);
        }
        self.send_of_group(entry_id, request, session, ctx);
    }
}
