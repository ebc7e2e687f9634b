//! Commands that wait for data in keys, such as BLPOP and XREAD BLOCK (rules W).
//!
//! A blocked pop holds no thread and takes nothing while it waits. It sends a read that the shard's leader answers when
//! the key has data, and only then a write that takes the element. The store's [`Blocked`] decides on each next step;
//! this module sends the requests, checks permissions again on wake-up, and cancels the wait if the client disconnects.
//!
//! Codes such as W4 name rules in `docs/internals/rules.md`.

use quorate_api::CUT_OFF;
use quorate_model_redis::slot_of;
use quorate_proto::{Answer, ForwardBody, Op, Reply, Run, Session, Wait};
use quorate_random::mix;
use quorate_redis_shard::{Blocked, BlockedStep};
use quorate_store::{ClientOutcome, Standing};

use super::multi_slot::{self, MultiSlotWait};
use super::{Blocking, Progress, unblocked};
use crate::commands::once;
use crate::connection::{CommandContext, Part, WaitContext};
use crate::failure::{self, Handled};
use crate::wire::Args;

/// The longest wait of a command that follows unanswered ones. The pipeline may hold such a wait back, and a request
/// that cancels it may then reach the leader first, and find nothing to cancel.
const PIPELINED_WAIT_MS: u32 = 250;

#[derive(Debug)]
struct KeyWait {
    blocked: Blocked,
    /// Set if the keys are in several slots.
    multi_slot: Option<MultiSlotWait>,
    /// The command as the client sent it, for the permission check on wake-up.
    args: Args,
    /// The step that is due: the first, or one that waits until this node's copy of the users is confirmed.
    held: Option<BlockedStep>,
    /// CLIENT UNBLOCK has asked for an error.
    is_refused: bool,
}

/// Starts a command that blocks for at most `timeout_ms`. `slot` is `None` if its keys are in several slots.
pub(crate) fn block(
    ctx: &mut CommandContext<'_>,
    args: &Args,
    mut run: Run,
    slot: Option<u16>,
    timeout_ms: u64,
) -> Handled {
    if slot.is_none() {
        multi_slot::check_size(ctx.node, &run.keys)?;
    }
    let first_slot = slot
        .or_else(|| Some(slot_of(run.keys.first()?)))
        .unwrap_or_default();
    run.seed = match ctx.once() {
        Some(once) => mix(mix(once.client as u64, (once.client >> 64) as u64), once.seq),
        None => mix(
            mix(ctx.node.secret as u64, ctx.client().identity.number),
            ctx.position().into(),
        ),
    };
    let wait = Wait {
        database: ctx.routing().database,
        run,
        since_ms: ctx.wall_ms,
        session: ctx.once(),
    };
    let (mut blocked, mut step) = Blocked::begin(wait, first_slot, timeout_ms, ctx.now_us());
    // Waits on several slots bypass the pipeline's ordering, and could time out before an earlier push is sent. So
    // skip the first wait, and try to take at once.
    if slot.is_none() && ctx.follows_others() && blocked.is_waiting() {
        step = blocked.take(ClientOutcome::Done(Answer::Ok), ctx.now_us());
    }
    ctx.block(KeyWait {
        blocked,
        multi_slot: slot.is_none().then(MultiSlotWait::default),
        args: args.clone(),
        held: Some(step),
        is_refused: false,
    });
    Ok(())
}

impl Blocking for KeyWait {
    fn proceed(&mut self, ctx: &mut WaitContext<'_>) -> Progress {
        self.held
            .take()
            .map_or(Progress::Waits, |step| self.take_step(step, ctx))
    }

    fn take(&mut self, id: u32, outcome: ClientOutcome, ctx: &mut WaitContext<'_>) -> Progress {
        if id != ctx.command_id {
            let Some(others) = self
                .multi_slot
                .as_mut()
                .and_then(|waits| waits.take(id, &outcome))
            else {
                return Progress::Waits;
            };
            self.leave_slots(others, ctx);
        }
        let step = self.blocked.take(outcome, ctx.now_us);
        if !self.takes_element(&step)
            && let Some(slots) = self.multi_slot.as_mut().map(MultiSlotWait::slots_to_leave)
        {
            self.leave_slots(slots, ctx);
        }
        self.take_step(step, ctx)
    }

    /// A command whose write is in flight leaves too, because it would wait again if that write finds nothing. If the write
    /// takes an element, the client gets it.
    fn unblock(&mut self, with_error: bool, ctx: &mut WaitContext<'_>) -> Progress {
        self.is_refused = with_error;
        self.leave(ctx);
        Progress::Waits
    }

    fn hang_up(&mut self, ctx: &mut WaitContext<'_>) -> Progress {
        if self.blocked.is_taking() {
            return Progress::Waits;
        }
        self.leave(ctx);
        Progress::Abandoned
    }

    fn is_held(&self) -> bool {
        self.held.is_some()
    }

    fn spans_slots(&self) -> bool {
        self.multi_slot.is_some()
    }
}

impl KeyWait {
    fn takes_element(&self, step: &BlockedStep) -> bool {
        self.blocked.is_taking() && matches!(step, BlockedStep::Ask { .. })
    }

    /// Carries out the next step. Before a step that takes an element, permissions are checked again: those at the time
    /// of the wake-up count, and nothing has been taken yet (W4).
    fn take_step(&mut self, step: BlockedStep, ctx: &mut WaitContext<'_>) -> Progress {
        if self.takes_element(&step) && !ctx.has_hung_up() {
            let checked = match ctx.node.access.standing {
                Standing::InDoubt => {
                    self.held = Some(step);
                    return Progress::AwaitsUsers;
                }
                Standing::CutOff => Err(failure::unavailable(CUT_OFF)),
                Standing::Current => ctx.check_permissions(&self.args),
            };
            if let Err(text) = checked {
                self.leave(ctx);
                let refusal = Answer::Reply(Reply::of(|reply| reply.error(&text)));
                return Progress::ended(ClientOutcome::Done(refusal));
            }
        }
        match step {
            BlockedStep::End {
                mut outcome,
                is_write,
            } => {
                // Only a timeout becomes the error. It must hide neither an element, nor that one may have been taken.
                if self.is_refused
                    && matches!(&outcome, ClientOutcome::Done(Answer::Reply(reply)) if reply.is_nil())
                {
                    outcome = ClientOutcome::Done(unblocked());
                }
                Progress::Ended {
                    outcome,
                    slot: self.blocked.slot(),
                    is_write,
                }
            }
            // Take nothing for a client that has disconnected (W2).
            BlockedStep::Ask { .. } if ctx.has_hung_up() => {
                self.leave(ctx);
                Progress::Abandoned
            }
            BlockedStep::Ask {
                body,
                session,
                timeout_ms,
            } => {
                self.ask(body, session, timeout_ms, ctx);
                Progress::Waits
            }
        }
    }

    /// Sends the request of a step, or one for each shard.
    fn ask(
        &mut self,
        body: ForwardBody,
        once: Option<Session>,
        mut timeout_ms: Option<u32>,
        ctx: &mut WaitContext<'_>,
    ) {
        if ctx.follows_others() {
            timeout_ms = timeout_ms.map(|ms| ms.min(PIPELINED_WAIT_MS + Wait::GRACE_MS));
        }
        let request = match (body, ctx.routing().database) {
            // Only the database's own shard knows whether an earlier attempt has taken an element (W3).
            (ForwardBody::Write(Op::Settle { .. }), database @ 1..) => once::settle_in(database),
            (body, _) => Part::to_slot(self.blocked.slot(), body),
        };
        let requests = match &mut self.multi_slot {
            Some(waits) => waits.divide((ctx.command_id, request), ctx.node, ctx.stream(), || {
                ctx.detached_id()
            }),
            None => vec![(ctx.command_id, request)],
        };
        let timeout_ms = timeout_ms.unwrap_or(ctx.node.config.request_timeout_ms);
        for (id, request) in requests {
            self.send(id, request.waiting(timeout_ms), once, ctx);
        }
    }

    fn send(&self, id: u32, mut request: Part, once: Option<Session>, ctx: &mut WaitContext<'_>) {
        ctx.routing().name_database(&mut request.body, ctx.node);
        if self.spans_slots() {
            request = request.forwarded();
        }
        // A follower may not have the element yet for which the leader has woken the client.
        ctx.send(id, request.at_leader(), once);
    }

    /// Cancels the wait at the leader. The wait then ends as if it had timed out.
    fn leave(&mut self, ctx: &mut WaitContext<'_>) {
        self.blocked.leave();
        let slots = self
            .multi_slot
            .as_mut()
            .map_or_else(|| vec![self.blocked.slot()], MultiSlotWait::slots_to_leave);
        self.leave_slots(slots, ctx);
    }

    fn leave_slots(&self, slots: Vec<u16>, ctx: &mut WaitContext<'_>) {
        for slot in slots {
            self.send(
                ctx.detached_id(),
                Part::to_slot(slot, self.blocked.leaving(slot)),
                None,
                ctx,
            );
        }
    }
}
