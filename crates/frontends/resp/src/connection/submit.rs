//! Builds, addresses and sends the store's request for a Redis command that needs only one, or tries the fast path for it.
//! That hands the command straight to a leader on this thread, without a request.
//!
//! Pipelined commands must take effect in order. The store keeps the order of requests with the same *stream* (a number for
//! the connection) and slot, or on request within a shard. Any other order is up to the connection's `pipeline`, which
//! holds a request back until those before it have ended. It goes by the request's *footprint*: its slot and shard, whether
//! it writes, and what kind of command it is. A request's *envelope* has its id, its stream and the connection's settings.
//!
//! The pipeline keeps a waiting request *typed* (as a `Request`, not yet encoded), so that it can be *gathered* with others
//! into one request. Commands such as GET and SET come parsed (in *compact form*), and become typed requests only if they
//! have to wait.
//!
//! Codes such as O8 name rules in `docs/internals/rules.md`.

use quorate_model_redis::commands::Form;
use quorate_model_redis::request::router;
use quorate_model_redis::request::{Access, Request, Scope, View, Work};
use quorate_model_redis::slot_of;
use quorate_proto::{Destination, Feature, ForwardBody, Op, Query};
use quorate_random::mix;
use quorate_store::{ReadFrom, Target};

use super::envelope::Envelope;
use super::pipeline::{Footprint, Held, Payload, PipelineOrder};
use super::reply::Shape;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession, Part};
use crate::commands::data;
use crate::commands::table::CommandSpec;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const TEXT_NEEDED: Failure = Failure::Fixed(
    "EXECABORT a transaction that uses other databases cannot contain EVALSHA; use EVAL; nothing was run",
);

impl ClientSession {
    /// Requests work in a database. The answer becomes the reply, in this shape.
    pub(crate) fn submit_in(
        &mut self,
        ctx: &mut ClientContext<'_>,
        database: u8,
        work: Work,
        shape: Shape,
    ) -> Handled {
        let request = self.request(ctx, database, work);
        let destination = self.destination_of(ctx, &request)?;
        if destination.is_coordinator() && database > 0 && request.scripts().any(|call| call.source.is_none())
        {
            return Err(TEXT_NEEDED);
        }
        let rules = self.pipeline_rules(ctx);
        // Updates the pipeline's copy of the connection's settings, which an earlier command may have changed.
        self.pipeline.follow(rules);
        let (envelope, footprint) = self.address(
            ctx,
            Footprint::of(&request, destination, rules.allows_cross_shard),
        );
        let (slot, access) = (destination.slot(), request.access());
        let is_plain_read = access == Access::Read
            && shape == Shape::Plain
            && !request.is_transaction()
            && request.scope() != Scope::CodeStorage;
        // `is_free` is a quick test that the request has nothing to wait for, and needs no entry in the reply queue. So the
        // fast path can still answer without one.
        if is_plain_read
            && self
                .pipeline
                .is_free(&self.replies, self.replies.next(), footprint)
        {
            let read = envelope.encode(request, destination);
            if !matches!(&read.body, ForwardBody::Read(query) if self.try_fast_read(ctx, slot, query, shape))
            {
                let entry_id = self.await_answer(slot, access, shape);
                self.replies.swap_footprint(entry_id, Some(footprint));
                ctx.requests.push(read);
            }
            return Ok(());
        }
        let entry_id = self.await_answer(slot, access, shape);
        // `try_pass` also compares the request with those in flight, and if it may go, records its footprint in its entry.
        if self.pipeline.try_pass(&mut self.replies, entry_id, footprint) {
            ctx.requests.push(envelope.encode(request, destination));
        } else {
            self.send_in_order(
                ctx,
                Held::new(envelope, Payload::Typed(request, destination), footprint),
            );
        }
        Ok(())
    }

    /// The envelope and the final footprint for the request of the next entry in the reply queue. Decides whether a
    /// follower may serve it, and whether the store keeps it in order within its slot or its whole shard.
    #[inline]
    fn address(&self, ctx: &ClientContext<'_>, footprint: Footprint) -> (Envelope, Footprint) {
        let entry_id = self.replies.next();
        let mut envelope = self.envelope(entry_id, self.executing.once, ctx);
        let mut footprint = footprint.read_from(envelope.read_from);
        // A follower keeps the order only within a slot, so it would answer a pipeline one read at a time.
        if envelope.read_from == ReadFrom::Follower
            && self.orders_shards(ctx)
            && footprint.is_read()
            && !self.pipeline.is_free(&self.replies, entry_id, footprint)
        {
            envelope.read_from = ReadFrom::Leader;
        }
        if envelope.read_from == ReadFrom::Leader || !footprint.is_read() {
            footprint = self.in_shard(ctx, footprint);
        }
        envelope.stream = footprint.stream(envelope.stream);
        (envelope, footprint)
    }

    /// Whether the store is to keep this connection's requests in order within each shard (O8).
    #[inline]
    fn orders_shards(&self, ctx: &ClientContext<'_>) -> bool {
        self.pipeline_order(ctx) == PipelineOrder::Full && ctx.node.knows(Feature::OrderInShards)
    }

    /// Adds its shard to the footprint of a request for a leader, if the order asks for that.
    #[inline]
    pub(super) fn in_shard(&self, ctx: &ClientContext<'_>, footprint: Footprint) -> Footprint {
        if !self.orders_shards(ctx) {
            return footprint;
        }
        footprint.in_shard(|slot| Some(ctx.node.route_of(slot)?.span.first_slot()))
    }

    /// Builds the request for the command that is being executed.
    #[inline]
    pub(crate) fn request(&self, ctx: &ClientContext<'_>, database: u8, mut work: Work) -> Request {
        // Clients may number the databases differently from the cluster. This rewrites arguments such as MOVE's target.
        for step in work.steps_mut() {
            self.client.routing.numbering.translate(step.words_mut());
        }
        let request = Request::of_client(database, work, self.random(ctx));
        // ONCE (the exactly-once wrapper) needs the answer to be stored for a retry.
        if self.executing.once.is_some() {
            request.into_write()
        } else {
            request
        }
    }

    /// The slot of a new request, if it has only one. Otherwise the store will route it, or it gets CROSSSLOT.
    #[inline]
    pub(crate) fn destination_of(
        &self,
        ctx: &ClientContext<'_>,
        request: &Request,
    ) -> Result<Destination, Failure> {
        if self.client.routing.allows_cross_shard() {
            return Ok(router::address(request, || ctx.node.dedicated()));
        }
        router::address_for_cluster_client(request).map_err(|_| Failure::cross_slot(self.client.routing.mode))
    }

    /// A pseudo-random number that differs for each command.
    pub(crate) fn random(&self, ctx: &ClientContext<'_>) -> u64 {
        let position = self.replies.next().wrapping_add(self.replies.bypassed);
        mix(
            mix(ctx.node.secret as u64, ctx.wall_ms),
            self.client.identity.number << 32 ^ u64::from(position),
        )
    }

    /// Sends the compact form of a command that reads its first key.
    pub(crate) fn read(
        &mut self,
        ctx: &mut ClientContext<'_>,
        spec: &CommandSpec,
        args: &Args,
        query: Query,
    ) -> Handled {
        let slot = slot_of(args.get(1));
        if !self.try_fast_read(ctx, slot, &query, spec.form.into()) {
            self.submit_compact(ctx, (spec, args), slot, ForwardBody::Read(query));
        }
        Ok(())
    }

    /// Sends the compact form of a command that writes the slot of its first key.
    #[inline(always)]
    pub(crate) fn write(
        &mut self,
        ctx: &mut ClientContext<'_>,
        spec: &CommandSpec,
        args: &Args,
        op: Op,
    ) -> Handled {
        let slot = slot_of(args.get(1));
        let mut body = ForwardBody::Write(op);
        if !self.try_fast_write(ctx, slot, &mut body, spec.form.into()) {
            self.submit_compact(ctx, (spec, args), slot, body);
        }
        Ok(())
    }

    #[inline(never)]
    fn submit_compact(
        &mut self,
        ctx: &mut ClientContext<'_>,
        (spec, args): (&CommandSpec, &Args),
        slot: u16,
        body: ForwardBody,
    ) {
        let access = Access::of(matches!(body, ForwardBody::Write(_)));
        self.pipeline.follow(self.pipeline_rules(ctx));
        let (envelope, footprint) = self.address(ctx, Footprint::plain(slot, access));
        let entry_id = self.await_answer(slot, access, spec.form.into());
        if self.pipeline.try_pass(&mut self.replies, entry_id, footprint) {
            return ctx.requests.push(envelope.wrap(Target::Slot(slot), body));
        }
        // Only a typed request can be gathered. Under ONCE (the exactly-once wrapper) the shard stores the result, for
        // retries and for ONCE STATUS: a compact operation's answer, but a gathered command's reply. For SETNX, say, these
        // differ (OK and 1). So such a request stays encoded, and is sent alone.
        let has_same_answer = envelope.session.is_none() || access.writes() && spec.form == Form::Plain;
        let payload = if has_same_answer {
            let work = Work::Compact {
                body: Box::new(body),
                command: data::step_of(spec, args),
            };
            Payload::Typed(self.request(ctx, 0, work), Destination::Shard(slot))
        } else {
            Payload::Encoded(Part::to_slot(slot, body))
        };
        self.send_in_order(ctx, Held::new(envelope, payload, footprint));
    }

    /// Reserves the command's place in the reply queue, and returns its id. `slot` is the one that a MOVED error would name.
    #[inline]
    pub(crate) fn await_answer(&mut self, slot: u16, access: Access, shape: Shape) -> u32 {
        self.replies.push(Entry::Single {
            shape,
            protocol: self.client.protocol,
            slot,
            write: access.writes(),
        })
    }

    fn send_in_order(&mut self, ctx: &mut ClientContext<'_>, request: Held) {
        let has_more_input = !self.input.buffer().is_empty();
        self.pipeline
            .admit(&mut self.replies, request, has_more_input, ctx.requests);
    }
}
