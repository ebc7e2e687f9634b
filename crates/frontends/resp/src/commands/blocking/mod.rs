//! Commands that block their connection: BLPOP, XREAD BLOCK and the like, and WAIT.
//!
//! A blocked pop holds no thread and takes nothing while it waits. It sends a read that the shard's leader answers when
//! the key has data, and only then a write that takes the element. The store's `Blocked` decides on each next step;
//! this module sends the requests, checks permissions again on wake-up, and cancels the wait if the client disconnects
//! (rules W).
//!
//! Codes such as W4 name rules in `docs/internals/rules.md`.

mod multi_slot;

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::CUT_OFF;
use quorate_model_redis::{DATABASES_SLOT, slot_of};
use quorate_proto::{Answer, ClientsQuery, ForwardBody, Query, Reply, Run, Session, Wait};
use quorate_random::mix;
use quorate_storage::ShardId;
use quorate_store::{
    Blocked, BlockedStep, ClientOutcome, ReadFrom, Refusal, Standing, hold_timeout_ms, is_worth_repeating,
};

use super::{Handler, commands, integer, table};
use crate::connection::input::Stage;
use crate::connection::pipeline::Footprint;
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, parse_i64};
use multi_slot::MultiSlotWait;

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Unblock a client blocked in a blocking command from a different connection
    "client|unblock" "client-id:int [timeout_error(TIMEOUT | ERROR)]" => unblock {
        arity: -3, flags: "admin noscript loading stale",
        since: "5.0.0", complexity: "O(N), N being the number of connections",
    }

    /// Wait for the synchronous replication of all the write commands sent in the context of the current connection
    "wait" "numreplicas:int timeout:int" => wait {
        arity: 3, group: "generic", tips: "request_policy:all_shards response_policy:agg_min",
        alone: true,
        since: "3.0.0", complexity: "O(1)",
    }

    /// Wait until the writes of the current connection are on the disks of the master and of replicas
    "waitaof" "numlocal:int numreplicas:int timeout:int" => wait_for_disks {
        arity: 4, group: "generic", tips: "request_policy:all_shards response_policy:agg_min",
        alone: true,
        since: "7.2.0", complexity: "O(1)",
    }
}

/// The longest wait of a command that follows unanswered ones. The pipeline may hold such a wait back, and a request
/// that cancels it may then reach the leader first, and find nothing to cancel.
const PIPELINED_WAIT_MS: u32 = 250;

/// The command that blocks a connection. No later command runs meanwhile.
#[derive(Debug)]
pub(crate) struct Blocking {
    /// The command's entry in the reply queue. Its requests use this id.
    entry_id: u32,
    on: BlockedOn,
    /// Set if the keys are in several slots.
    multi_slot: Option<MultiSlotWait>,
    /// The command as the client sent it, for the permission check on wake-up.
    args: Args,
    /// The next step of a woken command, held until this node's copy of the users is confirmed.
    held: Option<BlockedStep>,
    /// CLIENT UNBLOCK has asked for an error.
    is_refused: bool,
}

#[derive(Debug)]
enum BlockedOn {
    Keys(Blocked),
    Replicas(Replicas),
}

/// A WAIT or WAITAOF, which asks the shards at once.
#[derive(Debug)]
struct Replicas {
    wanted: u32,
    until_us: u64,
    /// The shards that are still to be asked.
    shards: Vec<ShardId>,
    /// The shards of the requests in flight, by request id.
    asked: BTreeMap<u32, ShardId>,
    /// The lowest replica count that a shard has reported so far.
    least: i64,
    /// Builds the reply from that count.
    answer: fn(i64) -> Answer,
}

impl ClientSession {
    /// Whether a command blocks the connection.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.blocking.is_some()
    }

    /// Tells the session (a connection's state) that nobody would read what a blocked command takes: the client has
    /// closed the connection, or the node is stopping. A command that blocks then ends the session. The driver (the
    /// server's event loop) calls [`ClientSession::process`] afterwards.
    pub fn hang_up(&mut self) {
        self.input.reach(Stage::HungUp);
    }

    /// Starts a command that blocks for at most `timeout_ms`. `slot` is `None` if its keys are in several slots.
    pub(crate) fn block(
        &mut self,
        ctx: &mut ClientContext<'_>,
        args: &Args,
        mut run: Run,
        slot: Option<u16>,
        timeout_ms: u64,
    ) -> Handled {
        let mut slots = run.keys.iter().map(|key| slot_of(key));
        if slot.is_none() && BTreeSet::from_iter(slots.clone()).len() > multi_slot::SLOTS_MAX {
            return Err(Failure::Fixed(
                "ERR a command can block on keys of at most 1024 slots",
            ));
        }
        let first_slot = slot.or_else(|| slots.next()).unwrap_or_default();
        run.seed = match self.executing.once {
            Some(once) => mix(mix(once.client as u64, (once.client >> 64) as u64), once.seq),
            None => mix(
                mix(ctx.node.secret as u64, self.identity.number),
                self.replies.next().into(),
            ),
        };
        let wait = Wait {
            database: self.routing.database,
            run,
            since_ms: ctx.wall_ms,
            session: self.executing.once,
        };
        let (mut blocked, mut step) = Blocked::begin(wait, first_slot, timeout_ms, self.executing.now_us);
        // Waits on several slots bypass the pipeline's ordering, and could time out before an earlier push is sent. So
        // skip the first wait, and try to take at once.
        let follows_others = !self.replies.is_empty() || self.pipeline.has_failure();
        if slot.is_none() && follows_others && blocked.is_waiting() {
            step = blocked.take(ClientOutcome::Done(Answer::Ok), self.executing.now_us);
        }
        self.begin_blocking(args, BlockedOn::Keys(blocked));
        if let Some(blocking) = &mut self.blocking {
            blocking.multi_slot = slot.is_none().then(MultiSlotWait::default);
        }
        self.take_step(step, ctx);
        Ok(())
    }

    fn begin_blocking(&mut self, args: &Args, on: BlockedOn) {
        let entry_id = self.replies.push(Entry::Blocked(self.protocol));
        self.blocking = Some(Box::new(Blocking {
            entry_id,
            on,
            args: args.clone(),
            multi_slot: None,
            held: None,
            is_refused: false,
        }));
        self.order.run_alone();
        // The time for which a client chooses to wait is not latency.
        self.statistics.leave_untimed();
    }

    /// Takes the outcome of a request that has no entry in the reply queue, which may be one of the waits on several
    /// slots, or a WAIT's request to a shard.
    pub(crate) fn complete_wait(
        &mut self,
        entry_id: u32,
        outcome: ClientOutcome,
        ctx: &mut ClientContext<'_>,
    ) {
        if let Some(others) = self
            .multi_slot()
            .and_then(|multi_slot| multi_slot.take(entry_id, &outcome))
        {
            self.leave_slots(others, ctx);
            self.complete_blocked(outcome, ctx);
        } else {
            self.take_replicas(entry_id, outcome, ctx);
        }
    }

    pub(crate) fn blocks_on_slots(&self) -> bool {
        self.blocking
            .as_ref()
            .is_some_and(|blocking| blocking.multi_slot.is_some())
    }

    fn multi_slot(&mut self) -> Option<&mut MultiSlotWait> {
        self.blocking.as_mut()?.multi_slot.as_mut()
    }

    /// Takes the outcome of a request of the blocking command.
    pub(crate) fn complete_blocked(&mut self, outcome: ClientOutcome, ctx: &mut ClientContext<'_>) {
        let Some(BlockedOn::Keys(blocked)) = self.blocking.as_mut().map(|blocking| &mut blocking.on) else {
            return;
        };
        let step = blocked.take(outcome, self.executing.now_us);
        let is_taking = blocked.is_taking() && matches!(step, BlockedStep::Ask { .. });
        if !is_taking && let Some(slots) = self.multi_slot().map(MultiSlotWait::slots_to_leave) {
            self.leave_slots(slots, ctx);
        }
        self.take_step(step, ctx);
    }

    fn replicas(&mut self) -> Option<&mut Replicas> {
        match &mut self.blocking.as_mut()?.on {
            BlockedOn::Replicas(replicas) => Some(replicas),
            BlockedOn::Keys(_) => None,
        }
    }

    /// Takes a shard's answer to a WAIT, unless that has ended.
    fn take_replicas(&mut self, entry_id: u32, outcome: ClientOutcome, ctx: &mut ClientContext<'_>) {
        let now_us = self.executing.now_us;
        let Some(replicas) = self.replicas() else { return };
        let Some(shard) = replicas.asked.remove(&entry_id) else {
            return;
        };
        let is_over = now_us >= replicas.until_us;
        match outcome {
            ClientOutcome::Done(Answer::Int(have)) if is_over || have >= replicas.wanted.into() => {
                replicas.least = replicas.least.min(have);
            }
            ClientOutcome::Done(_) => replicas.shards.push(shard),
            outcome if is_worth_repeating(&outcome) && !is_over => replicas.shards.push(shard),
            outcome => return self.end_blocking(outcome, (0, false), ctx),
        }
        self.ask_replicas(ctx);
    }

    /// Carries out the next step. Before a step that takes an element, permissions are checked again: those at the time
    /// of the wake-up count, and nothing has been taken yet (W4).
    fn take_step(&mut self, step: BlockedStep, ctx: &mut ClientContext<'_>) {
        let takes = matches!(step, BlockedStep::Ask { .. })
            && !self.only_waits()
            && !self.input.has_reached(Stage::HungUp);
        let Some(blocking) = self.blocking.as_mut().filter(|_| takes) else {
            return self.follow_step(step, ctx);
        };
        let checked = match ctx.node.access.standing {
            Standing::InDoubt => {
                (blocking.held, self.order.is_held) = (Some(step), true);
                return;
            }
            Standing::CutOff => Err(failure::unavailable(CUT_OFF)),
            Standing::Current => {
                let args = blocking.args.clone();
                table::look_up(&args).and_then(|spec| self.check_permissions(spec, &args, ctx))
            }
        };
        let Err(text) = checked else {
            return self.follow_step(step, ctx);
        };
        self.leave(ctx);
        let refusal = Answer::Reply(Reply::of(|reply| reply.error(&text)));
        self.end_blocking(ClientOutcome::Done(refusal), (0, false), ctx);
    }

    /// Resumes a command that was woken while this node's copy of the users was unconfirmed.
    #[inline]
    pub(crate) fn resume_woken(&mut self, ctx: &mut ClientContext<'_>) {
        if let Some(step) = self.blocking.as_mut().and_then(|blocking| blocking.held.take()) {
            self.take_step(step, ctx);
            self.drain();
        }
    }

    /// Sends the request that a step asks for, or ends the command with its outcome.
    fn follow_step(&mut self, step: BlockedStep, ctx: &mut ClientContext<'_>) {
        let Some(Blocking {
            entry_id,
            on: BlockedOn::Keys(blocked),
            ..
        }) = self.blocking.as_deref()
        else {
            return;
        };
        let (entry_id, slot) = (*entry_id, blocked.slot());
        match step {
            BlockedStep::End { outcome, is_write } => self.end_blocking(outcome, (slot, is_write), ctx),
            // Take nothing for a client that has disconnected (W2).
            BlockedStep::Ask { .. } if self.input.has_reached(Stage::HungUp) => self.abandon_blocked(ctx),
            BlockedStep::Ask {
                body,
                session,
                mut timeout_ms,
            } => {
                if !self.replies.is_head(entry_id) {
                    timeout_ms = timeout_ms.map(|ms| ms.min(PIPELINED_WAIT_MS + Wait::GRACE_MS));
                }
                let (request, stream) = (Part::to_slot(slot, body), self.stream());
                let requests = match self
                    .blocking
                    .as_mut()
                    .and_then(|blocking| blocking.multi_slot.as_mut())
                {
                    Some(multi_slot) => {
                        multi_slot.divide((entry_id, request), stream, || self.replies.detached_id())
                    }
                    None => vec![(entry_id, request)],
                };
                for (entry_id, request) in requests {
                    self.send_blocked(entry_id, request, session, ctx);
                    if let Some(request) = ctx.requests.last_mut() {
                        request.timeout_ms = timeout_ms.unwrap_or(request.timeout_ms);
                    }
                }
            }
        }
    }

    fn send_blocked(
        &mut self,
        entry_id: u32,
        request: Part,
        session: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        self.send(entry_id, request, session, ctx);
        if self.multi_slot().is_some() {
            ctx.forward_last();
        }
        if let Some(request) = ctx.requests.last_mut() {
            // A follower may not have the element yet for which the leader has woken the client.
            request.read_from = ReadFrom::Leader;
        }
    }

    /// Asks the shards that have yet to report their replicas, or ends the WAIT if all have.
    fn ask_replicas(&mut self, ctx: &mut ClientContext<'_>) {
        let asked_max = self.limits().pipeline_depth_max.max(1);
        loop {
            let entry_id = self.replies.detached_id();
            let Some(replicas) = self
                .replicas()
                .filter(|replicas| replicas.asked.len() < asked_max)
            else {
                return;
            };
            let Some(shard) = replicas.shards.pop() else {
                if replicas.asked.is_empty() {
                    let answer = (replicas.answer)(replicas.least);
                    self.end_blocking(ClientOutcome::Done(answer), (0, false), ctx);
                }
                return;
            };
            replicas.asked.insert(entry_id, shard);
            let (wanted, until_us) = (replicas.wanted, replicas.until_us);
            let body = ForwardBody::Read(Query::Replicas { wanted });
            self.send(entry_id, Part::to_shard(shard, body), None, ctx);
            if let Some(request) = ctx.forward_last() {
                request.timeout_ms = hold_timeout_ms(until_us, self.executing.now_us);
            }
        }
    }

    fn end_blocking(
        &mut self,
        outcome: ClientOutcome,
        (slot, is_write): (u16, bool),
        ctx: &ClientContext<'_>,
    ) {
        let Some(blocking) = self.blocking.take() else {
            return;
        };
        let Some(&mut Entry::Blocked(protocol)) = self.replies.get_mut(blocking.entry_id) else {
            return;
        };
        // The pipeline refuses the wait on behalf of the write that would follow it.
        let is_refused_write = outcome == ClientOutcome::NotApplied(Refusal::EarlierFailed);
        // The write of a woken command bypasses the pipeline, so its failure must be reported there (Q1).
        if is_write && !is_refused_write && !matches!(outcome, ClientOutcome::Done(_)) {
            self.pipeline
                .note_failure(blocking.entry_id, Footprint::ANY_WRITE, &outcome);
        }
        // Only a timeout becomes the error. It must hide neither an element, nor that one may have been taken.
        let outcome = match outcome {
            ClientOutcome::Done(Answer::Reply(reply)) if blocking.is_refused && reply.is_nil() => {
                ClientOutcome::Done(unblocked())
            }
            outcome => outcome,
        };
        let entry = (Shape::Plain, protocol, slot, is_write || is_refused_write);
        self.complete_single(blocking.entry_id, entry, outcome, ctx);
    }

    /// Cancels the wait at the leader. The wait then ends as if it had timed out.
    fn leave(&mut self, ctx: &mut ClientContext<'_>) {
        if let Some(Blocking {
            on: BlockedOn::Keys(blocked),
            multi_slot,
            ..
        }) = self.blocking.as_deref_mut()
        {
            blocked.leave();
            let slots = multi_slot
                .as_mut()
                .map_or_else(|| vec![blocked.slot()], MultiSlotWait::slots_to_leave);
            self.leave_slots(slots, ctx);
        }
    }

    fn leave_slots(&mut self, slots: Vec<u16>, ctx: &mut ClientContext<'_>) {
        for slot in slots {
            let Some(BlockedOn::Keys(blocked)) = self.blocking.as_ref().map(|blocking| &blocking.on) else {
                return;
            };
            let request = Part::to_slot(slot, blocked.leaving(slot));
            let ignored = self.replies.detached_id();
            self.send_blocked(ignored, request, None, ctx);
        }
    }

    /// Whether the connection is blocked, and no write is in flight that may take an element.
    fn only_waits(&self) -> bool {
        let is_taking = |on: &BlockedOn| matches!(on, BlockedOn::Keys(blocked) if blocked.is_taking());
        self.blocking
            .as_ref()
            .is_some_and(|blocking| !is_taking(&blocking.on))
    }

    /// Ends the session if it is blocked on behalf of a client that has disconnected.
    pub(crate) fn notice_hang_up(&mut self, ctx: &mut ClientContext<'_>) {
        if self.only_waits() {
            self.abandon_blocked(ctx);
        }
    }

    /// Cancels the blocked command without a reply, and ends the session.
    fn abandon_blocked(&mut self, ctx: &mut ClientContext<'_>) {
        self.leave(ctx);
        if let Some(entry) = self
            .blocking
            .take()
            .and_then(|blocking| self.replies.get_mut(blocking.entry_id))
        {
            *entry = Entry::Vacant;
        }
        self.end();
        self.drain();
    }

    /// Handles a CLIENT UNBLOCK from another client. Returns whether this connection was blocked.
    ///
    /// A command whose write is in flight counts as blocked too, because it would wait again if that write finds
    /// nothing. If the write takes an element, the client gets it.
    pub(crate) fn unblock(&mut self, with_error: bool, ctx: &mut ClientContext<'_>) -> bool {
        let Some(blocking) = &mut self.blocking else {
            return false;
        };
        blocking.is_refused = with_error;
        if let BlockedOn::Replicas(replicas) = &blocking.on {
            let answer = if with_error {
                unblocked()
            } else {
                (replicas.answer)(ctx.node.replicas_of_acknowledged() as i64)
            };
            self.end_blocking(ClientOutcome::Done(answer), (0, false), ctx);
            self.advance(ctx);
        } else {
            self.leave(ctx);
        }
        true
    }
}

/// The reply to a command that CLIENT UNBLOCK has ended with an error.
fn unblocked() -> Answer {
    Answer::Reply(Reply::of(|reply| {
        reply.error(b"UNBLOCKED client unblocked via CLIENT UNBLOCK")
    }))
}

/// `WAIT numreplicas timeout`
fn wait(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    wait_for_replicas(session, args, Answer::Int, ctx)
}

/// `WAITAOF numlocal numreplicas timeout`. A replica acknowledges only what is on its disk, so the count is that of
/// WAIT.
fn wait_for_disks(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if !(0..=1).contains(&integer(args.get(1))?) {
        return Err(Failure::Fixed(
            "ERR value is out of range, value must between 0 and 1",
        ));
    }
    if parse_i64(args.get(2)).is_none_or(|wanted| wanted < 0) {
        return Err(Failure::Fixed("ERR value is out of range, must be positive"));
    }
    let answer = |replicas| {
        Answer::Reply(Reply::of(|reply| {
            reply.array(2);
            reply.int(1);
            reply.int(replicas);
        }))
    };
    wait_for_replicas(session, args, answer, ctx)
}

/// An acknowledged write is already on a majority, so the leaders are asked only if the client wants more replicas, and
/// may wait for them.
fn wait_for_replicas(
    session: &mut ClientSession,
    args: &Args,
    answer: fn(i64) -> Answer,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    let wanted = u32::try_from(integer(args.get(args.len() - 2))?.max(0)).unwrap_or(u32::MAX);
    let until_us = match parse_i64(args.get(args.len() - 1)).map(u64::try_from) {
        None => return Err(Failure::Fixed("ERR timeout is not an integer or out of range")),
        Some(Err(_)) => return Err(Failure::Fixed("ERR timeout is negative")),
        Some(Ok(0)) => u64::MAX,
        Some(Ok(ms)) => session.executing.now_us.saturating_add(ms.saturating_mul(1000)),
    };
    let known = ctx.node.replicas_of_acknowledged();
    // All shards are asked even in cluster mode, because this node may have led any of them when the client wrote.
    let routes = ctx.node.routes.iter();
    let routes =
        routes.filter(|route| session.routing.database == 0 || route.span.first_slot() == DATABASES_SLOT);
    let shards: Vec<ShardId> = match session.dedicated_shard(ctx.node) {
        Some(own) => vec![own.shard],
        None => routes.map(|route| route.shard).collect(),
    };
    if wanted as usize <= known || session.executing.is_nested || shards.is_empty() || !ctx.node.has_queues()
    {
        session.reply(|writer| Shape::Plain.write(&answer(known as i64), writer));
    } else {
        let replicas = Replicas {
            wanted,
            until_us,
            shards,
            asked: BTreeMap::new(),
            least: i64::MAX,
            answer,
        };
        session.begin_blocking(args, BlockedOn::Replicas(replicas));
        session.ask_replicas(ctx);
    }
    Ok(())
}

/// `CLIENT UNBLOCK client-id [TIMEOUT | ERROR]`
fn unblock(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let with_error = match args
        .iter()
        .skip(3)
        .map(<[u8]>::to_ascii_lowercase)
        .collect::<Vec<_>>()[..]
    {
        [] => false,
        [ref reason] if reason == b"timeout" || reason == b"error" => reason == b"error",
        [_] => {
            return Err(Failure::Fixed(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => {
            return session.reply_error(&failure::malformed_subcommand("client", args.get(1)));
        }
    };
    let client = integer(args.get(2))?.cast_unsigned();
    session.ask_clients(ClientsQuery::Unblock { client, with_error }, true);
    Ok(())
}
