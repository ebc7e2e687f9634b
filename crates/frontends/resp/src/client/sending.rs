//! How the handlers of commands make requests.

use quorate_proto::{COORDINATOR_SLOT, CrossShard, Feature, ForwardBody, Op, Query, Session, Work};
use quorate_store::kv::slot_of;
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode, Target};

use super::add_replicas::{self, AddReplicas};
use super::gather::{Gather, Group, MakePart, Part, Unsent};
use super::reply::Shape;
use super::ring::Entry;
use super::walk::{Next, Walk};
use super::{ClientContext, ClientSession, Handled, NodeCommand, PipelineOrder};
use crate::wire::Args;

/// Gives the requests of a large command as much time again for each 16 MiB, which a busy disk needs.
pub(super) fn allow_time(requests: &mut [ClientRequest], bytes: usize) {
    for request in requests {
        request.timeout_ms = request
            .timeout_ms
            .saturating_add((request.timeout_ms / 16).saturating_mul((bytes >> 20) as u32));
    }
}

impl ClientSession {
    /// Whether commands may use keys of several slots.
    #[inline]
    pub(super) fn crosses(&self, ctx: &ClientContext<'_>) -> bool {
        ctx.node.knows(Feature::CrossShard)
            && (self.routing.mode() == RouteMode::Proxy || self.routing.is_direct())
    }

    /// A client that finds leaders itself divides its pipelines among the nodes, so none of them could keep an order.
    #[inline]
    pub(super) fn pipeline_order(&self, ctx: &ClientContext<'_>) -> PipelineOrder {
        match self.routing.mode() {
            RouteMode::Proxy => ctx.node.config.pipeline_order,
            RouteMode::Redirect => PipelineOrder::Slot,
        }
    }

    pub(super) fn stream(&self) -> u64 {
        u64::from(self.identity.id())
    }

    /// Sends work to the coordinator, whose answer becomes the reply.
    pub(super) fn send_cross_shard(
        &mut self,
        ctx: &mut ClientContext<'_>,
        work: Work,
        writes: bool,
    ) -> Handled {
        let stream = self.stream();
        self.send_single(
            ctx,
            COORDINATOR_SLOT,
            CrossShard { stream, work }.into_body(writes),
            Shape::Plain,
        )
    }

    /// Takes the outcome of a group's request, and sends those that follow from it.
    pub(super) fn complete_part(
        &mut self,
        number: u32,
        part: usize,
        outcome: ClientOutcome,
        ctx: &mut ClientContext<'_>,
    ) {
        let Some(Entry::Group(group)) = self.ring.get_mut(number) else {
            debug_assert!(false, "a group stays as long as it has requests under way");
            return;
        };
        let next = group.take(part, outcome, ctx);
        let sent_all = group
            .unsent
            .as_ref()
            .is_none_or(|unsent| unsent.next >= unsent.parts);
        if sent_all {
            self.order.end_sending(number);
        }
        if let Some((part, request)) = next {
            let sent = ctx.requests.len();
            self.send_part(number, part, request, ctx);
            self.pipeline.admit(&mut self.ring, ctx.requests, sent);
        } else if let Some((shape, answer)) = group.whole_answer() {
            let single = (shape, group.protocol, group.slot, false);
            self.complete_single(number, single, ClientOutcome::Done(answer), ctx);
        } else {
            // They belong before the commands that have come since, so they must not wait for those.
            for request in group.further_looks() {
                self.send_part(number, 0, request, ctx);
            }
        }
    }

    /// Sends a further request of a group.
    pub(super) fn send_part(
        &mut self,
        group_number: u32,
        part: usize,
        request: Part,
        ctx: &mut ClientContext<'_>,
    ) {
        let Some(Entry::Group(group)) = self.ring.get_mut(group_number) else {
            return;
        };
        group.pending += 1;
        let session = group.identity_of_part(part);
        let number = self.ring.push(Entry::Member {
            group: group_number,
            part: part as u32,
        });
        self.send_of_group(number, request, session, ctx);
    }

    fn send_of_group(
        &self,
        number: u32,
        request: Part,
        session: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        self.send(number, request, session, ctx);
        // Its parts may have different leaders.
        if self.routing.is_direct() {
            ctx.forward_last();
        }
    }

    pub(super) fn send(
        &self,
        number: u32,
        mut request: Part,
        session: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        let mode = match &request.body {
            // Every node accepts what concerns the cluster, whatever the mode of the connection.
            ForwardBody::Manage(_)
            | ForwardBody::Read(Query::Control(_) | Query::Timestamps { .. } | Query::TxnTimestamps { .. })
            | ForwardBody::Write(Op::Control(_)) => RouteMode::Proxy,
            // MOVED can only name a slot.
            ForwardBody::Write(Op::SettleAt(_)) => RouteMode::Proxy,
            // A walk has chosen its shards, and must not pass over one whose leader moves.
            ForwardBody::Read(Query::Scan { .. } | Query::ScanIn(_)) => RouteMode::Proxy,
            // A follower has left the long reply to the leader, and the client has its beginning.
            ForwardBody::Read(Query::Rest(_)) => RouteMode::Proxy,
            // No client knows who coordinates.
            ForwardBody::Read(Query::CrossShard(_)) | ForwardBody::Write(Op::CrossShard(_)) => {
                RouteMode::Proxy
            }
            ForwardBody::Write(Op::Settle { .. }) | ForwardBody::Read(Query::Leave { .. }) => {
                self.name_database(&mut request.body, ctx.node);
                self.routing.mode()
            }
            _ => self.routing.mode(),
        };
        ctx.requests.push(ClientRequest {
            id: self.request_id(number),
            stream: self.stream(),
            target: request.target,
            body: request.body,
            session,
            mode,
            read_from: match self.routing.read_from() {
                // A value that is older than its invalidation would stay in the client's cache for ever.
                ReadFrom::Stale if self.tracks() => ReadFrom::Follower,
                // EXEC would not notice a change that came before WATCH, and that the read has missed.
                ReadFrom::Stale if !self.watched.is_empty() => ReadFrom::Follower,
                chosen => chosen,
            },
            timeout_ms: ctx.node.config.request_timeout_ms,
        });
    }

    pub(super) fn request_id(&self, number: u32) -> RequestId {
        RequestId(u64::from(self.identity.id()) << 32 | u64::from(number))
    }

    /// Sends a read of `key`, whose answer becomes the reply.
    pub(super) fn read(
        &mut self,
        ctx: &mut ClientContext<'_>,
        key: &[u8],
        query: Query,
        shape: Shape,
    ) -> Handled {
        let slot = slot_of(key);
        if self.read_at_once(ctx, slot, &query, shape) {
            return Ok(());
        }
        self.send_single(ctx, slot, ForwardBody::Read(query), shape)
    }

    /// Sends a write of `key`, whose answer becomes the reply.
    pub(super) fn write(&mut self, ctx: &mut ClientContext<'_>, key: &[u8], op: Op, shape: Shape) -> Handled {
        let slot = slot_of(key);
        if self.write_at_once(ctx, slot, &op, shape) {
            return Ok(());
        }
        self.send_single(ctx, slot, ForwardBody::Write(op), shape)
    }

    pub(super) fn send_single(
        &mut self,
        ctx: &mut ClientContext<'_>,
        slot: u16,
        body: ForwardBody,
        shape: Shape,
    ) -> Handled {
        let write = matches!(body, ForwardBody::Write(_));
        let number = self.ring.push(Entry::Single {
            shape,
            protocol: self.protocol,
            slot,
            write,
        });
        self.send(
            number,
            Part {
                target: Target::Slot(slot),
                body,
            },
            self.executing.once,
            ctx,
        );
        Ok(())
    }

    /// Sends `parts` requests, whose answers together become the reply. At most `pipeline_depth_max` of them are under
    /// way. No later command is parsed until the last one is sent.
    pub(super) fn send_group(
        &mut self,
        ctx: &mut ClientContext<'_>,
        args: &Args,
        (slot, write, gather): (u16, bool, Gather),
        (parts, make): (usize, MakePart),
    ) {
        let mut group = Group::new(self.protocol, slot, write, gather);
        group.once = self.executing.once;
        let number = self.ring.push(Entry::Group(Box::new(group)));
        let window = parts.min(self.limits().pipeline_depth_max.max(1));
        for part in 0..window {
            let request = make(args, part);
            if part > 0 {
                self.send_part(number, part, request, ctx);
            } else {
                self.send_first(number, request, ctx);
            }
        }
        if window < parts
            && let Some(Entry::Group(group)) = self.ring.get_mut(number)
        {
            group.unsent = Some(Unsent {
                args: args.clone(),
                next: window,
                parts,
                make,
            });
            self.order.begin_sending(number);
        }
    }

    /// Sends a request to each of several shards, whose answers together become the reply.
    pub(super) fn send_parts(
        &mut self,
        ctx: &mut ClientContext<'_>,
        (slot, write, gather): (u16, bool, Gather),
        parts: Vec<Part>,
    ) {
        let group = Group::new(self.protocol, slot, write, gather);
        let number = self.ring.push(Entry::Group(Box::new(group)));
        for (part, request) in parts.into_iter().enumerate() {
            if part > 0 {
                self.send_part(number, part, request, ctx);
            } else {
                self.send_first(number, request, ctx);
            }
        }
    }

    /// Sends a change that adds replicas, after a query to the controller.
    pub(super) fn send_add_replicas(&mut self, ctx: &mut ClientContext<'_>, slot: u16, change: AddReplicas) {
        let group = Group::new(
            self.protocol,
            slot,
            true,
            Gather::AddReplicas(Some(Box::new(change))),
        );
        let number = self.ring.push(Entry::Group(Box::new(group)));
        self.send_first(number, AddReplicas::controller_query(), ctx);
        if let Some(query) = ctx.requests.last_mut() {
            query.timeout_ms = query.timeout_ms.min(add_replicas::QUERY_TIMEOUT_MS);
        }
    }

    /// Begins a walk, whose result becomes the reply.
    pub(super) fn send_walk(&mut self, ctx: &mut ClientContext<'_>, mut walk: Walk) {
        match walk.next(ctx) {
            Next::Failed(text) => self.reply(|writer| writer.error(&text)),
            Next::Done => self.reply(|writer| walk.write(writer)),
            Next::Request(request) => {
                let slot = walk.from.slot;
                let group = Group::new(self.protocol, slot, false, Gather::Walk(walk));
                let number = self.ring.push(Entry::Group(Box::new(group)));
                self.send_first(number, request, ctx);
            }
        }
    }

    /// Sends the first request of a group, which shares the group's place in the ring.
    pub(super) fn send_first(&mut self, number: u32, request: Part, ctx: &mut ClientContext<'_>) {
        let mut session = None;
        if let Some(Entry::Group(group)) = self.ring.get_mut(number) {
            group.pending += 1;
            session = group.identity_of_part(0);
        }
        self.send_of_group(number, request, session, ctx);
    }

    /// Leaves a command to the node.
    pub(super) fn send_to_node(&mut self, ctx: &mut ClientContext<'_>, args: &Args) {
        let number = self.ring.push(Entry::Node(self.protocol));
        let args = (0..args.len()).map(|index| args.bytes(index)).collect();
        ctx.node_commands.push(NodeCommand {
            id: self.request_id(number),
            args,
        });
    }
}
