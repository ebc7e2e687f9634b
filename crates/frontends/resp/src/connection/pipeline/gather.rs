//! Sends held requests as one gathered pipeline, and hands its replies back to them (Q6).
//!
//! Their order is then kept by their position in that request, and not by a round trip for each. It goes to their shard
//! if they share a slot, and otherwise to the coordinator. `quorate_model_redis::scripts::gathered` runs it there.
//!
//! Whatever has certainly not run is held again. If that is all of it, for example because one step needs a shard that
//! is down, the steps are sent one after the other, and each gets its own outcome.
//!
//! Codes such as Q6 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::cross_shard::only_write;
use quorate_model_redis::dedicated::is_common;
use quorate_model_redis::scripts::gathered::{self, Replies, Step};
use quorate_model_redis::sessions::fingerprint;
use quorate_proto::{Answer, COORDINATOR_SLOT, CrossShard, ForwardBody, Op, Run, SessionWrite};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, Refusal, RouteMode, Target};

use super::footprint::run_of;
use super::{Held, Pipeline};
use crate::connection::reply::Shape;
use crate::connection::reply_queue::{Entry, ReplyQueue};

/// A gathered pipeline takes no further step once it has this many keys. The coordinator's batches have the same limit.
const KEYS_MAX: usize = 2048;

/// How many of the requests must wait for another one of them, before the coordinator is quicker than the waits.
const CROSS_SHARD_WAITS_MIN: usize = 2;

/// What is to be done with the first held requests.
pub(super) enum Plan {
    /// The first is sent by itself.
    Alone,
    /// They can be gathered once the request with this entry id has ended.
    Await(u32),
    /// So many are gathered now.
    Gather(usize),
}

impl Held {
    /// The database and the commands of a request that can be a step.
    fn commands(&self) -> Option<(u8, &Run)> {
        self.words
            .as_deref()
            .map(|run| (0, run))
            .or_else(|| run_of(&self.request.body))
    }

    /// Whether it can be a step of a gathered pipeline in this database.
    fn fits(&self, database: u8, allows_cross_shard: bool) -> bool {
        let needs_coordinator = self.request.session.is_some() || self.footprint.slot == COORDINATOR_SLOT;
        self.may_gather
            && (!needs_coordinator || allows_cross_shard && database == 0)
            && self.commands().is_some_and(|(own, _)| own == database)
    }

    /// The slot that stores its answer under ONCE, and its identity there. Both are as if it were sent by itself, so that
    /// the client may retry it either way.
    fn once(&self) -> Option<(u16, SessionWrite)> {
        let session = self.request.session?;
        let (slot, fingerprint) = match &self.request.body {
            ForwardBody::Write(Op::CrossShard(cross_shard)) => only_write(&cross_shard.work)?,
            ForwardBody::Write(op) => (self.footprint.slot, fingerprint(op)),
            ForwardBody::Read(_) | ForwardBody::Manage(_) => return None,
        };
        Some((slot, SessionWrite { session, fingerprint }))
    }
}

/// Whether a request that carries its commands may be a step.
pub(super) fn may_gather(request: &ClientRequest, replies: &mut ReplyQueue) -> bool {
    let is_plain = matches!(
        replies.get_mut(request.id.0 as u32),
        Some(Entry::Single {
            shape: Shape::Plain,
            ..
        })
    );
    let is_ordinary = |(_, run): (u8, &Run)| {
        run.watched.is_empty() && !run.commands.iter().any(|command| is_common(command))
    };
    is_plain && is_for_leader(request) && run_of(&request.body).is_some_and(is_ordinary)
}

fn is_for_leader(request: &ClientRequest) -> bool {
    request.read_from == ReadFrom::Leader || matches!(request.body, ForwardBody::Write(_))
}

fn bytes_of(run: &Run) -> usize {
    run.commands.iter().flatten().map(Bytes::len).sum()
}

impl Pipeline {
    /// Whether the request with this entry id is the last one held, and could be a step if its command were known. That is
    /// so for compact operations such as GET and SET.
    #[inline]
    pub(crate) fn lacks_words(&self, entry_id: u32) -> bool {
        self.held.back().is_some_and(|last| {
            self.rules.may_gather
                && last.entry_id() == entry_id
                && last.commands().is_none()
                && is_for_leader(&last.request)
        })
    }

    /// Gives the last held request its command.
    pub(crate) fn give_words(&mut self, run: Run) {
        if let Some(last) = self.held.back_mut() {
            last.may_gather = last.request.session.is_none() || last.once().is_some();
            last.words = Some(Box::new(run));
        }
    }

    /// Decides on the first held request, which has no earlier one to wait for.
    pub(super) fn plan(&mut self, replies: &ReplyQueue) -> Plan {
        // A read goes by itself, since the first step always counts, and a long reply is better sent in parts.
        let first = self.held.front().filter(|first| !first.footprint.is_plain_read());
        let Some((first, (database, _))) = first.and_then(|first| Some((first, first.commands()?))) else {
            return Plan::Alone;
        };
        if !self.rules.may_gather || self.waits == 0 {
            return Plan::Alone;
        }
        let (slot, crosses) = (
            first.footprint.slot,
            self.rules.allows_cross_shard && database == 0,
        );
        let mut awaited = replies
            .footprints_before(first.entry_id())
            .next()
            .map(|(at, _)| at);
        let (mut chosen, mut held) = (None, self.held.iter().enumerate().peekable());
        let (mut waits, mut keys, mut bytes, mut is_local) = (0, 0, 0, slot != COORDINATOR_SLOT);
        for (entry_id, footprint) in replies.footprints_from(first.entry_id()) {
            let Some((at, next)) = held.next_if(|(_, next)| next.entry_id() == entry_id) else {
                // This request has passed the held ones. If it is a read, it may be deferred until they have replied.
                if !footprint.writes {
                    break;
                }
                awaited = Some(entry_id);
                continue;
            };
            is_local &= footprint.slot == slot && next.request.session.is_none();
            let fits = next.fits(database, crosses) && (is_local || crosses);
            let Some((_, run)) = next.commands().filter(|_| fits) else {
                break;
            };
            (keys, bytes) = (keys + run.keys.len(), bytes + bytes_of(run));
            if keys > KEYS_MAX
                || bytes > gathered::BYTES_MAX
                || self.failures.affect(entry_id, footprint, self.rules.order)
            {
                break;
            }
            waits += usize::from(at > 0 && next.waits);
            let is_worth = waits
                >= if is_local || slot == COORDINATOR_SLOT {
                    1
                } else {
                    CROSS_SHARD_WAITS_MIN
                };
            if is_worth && !footprint.is_plain_read() {
                chosen = Some((at + 1, awaited));
            }
        }
        let seen = held.peek().map_or(self.held.len(), |(at, _)| at - 1);
        match chosen {
            Some((_, Some(awaited))) => Plan::Await(awaited),
            Some((count, None)) => Plan::Gather(count),
            None => {
                // Looking at them again for each one that is sent would take quadratic time.
                self.held
                    .iter_mut()
                    .take(seen)
                    .for_each(|held| held.may_gather = false);
                Plan::Alone
            }
        }
    }

    /// The request that carries these steps. It has the id of the first.
    pub(super) fn gather(&self, steps: &[Held]) -> ClientRequest {
        let first = &steps[0];
        let slot = first.footprint.slot;
        let is_local = slot != COORDINATOR_SLOT
            && steps
                .iter()
                .all(|step| step.footprint.slot == slot && step.request.session.is_none());
        let (mut keys, mut commands) = (Vec::new(), Vec::new());
        let (database, seed) = first
            .commands()
            .map_or((0, 0), |(database, run)| (database, run.seed));
        for (step, (_, run)) in steps.iter().filter_map(|step| Some((step, step.commands()?))) {
            let marker = Step {
                is_transaction: run.is_transaction,
                lists_changes: self.rules.is_tracking && !is_local,
                once: step.once(),
            };
            commands.push(marker.marker());
            commands.extend_from_slice(&run.commands);
            // PUBLISH names the empty key only to be routed. The coordinator need not lock that key's slot.
            keys.extend(run.keys.iter().filter(|key| is_local || !key.is_empty()).cloned());
        }
        let run = Run {
            keys,
            commands,
            is_transaction: true,
            watched: Vec::new(),
            seed,
        };
        let ClientRequest { id, stream, .. } = first.request;
        let (slot, body, mode) = if is_local {
            (slot, run.into_body(database, true), first.request.mode)
        } else {
            let writes = steps.iter().any(|step| step.footprint.writes);
            let body = CrossShard::of(stream, 0, run).into_body(writes);
            (COORDINATOR_SLOT, body, RouteMode::Proxy)
        };
        ClientRequest {
            id,
            stream,
            target: Target::Slot(slot),
            body,
            session: None,
            mode,
            read_from: ReadFrom::Leader,
            timeout_ms: steps
                .iter()
                .map(|step| step.request.timeout_ms)
                .max()
                .unwrap_or_default(),
        }
    }

    /// Takes the outcome of a gathered pipeline. Returns the keys that it may have changed; `None` for all.
    pub(super) fn gathered_ended(
        &mut self,
        replies: &mut ReplyQueue,
        mut steps: Vec<Held>,
        outcome: &ClientOutcome,
    ) -> Option<Vec<Bytes>> {
        let may_have_run = matches!(outcome, ClientOutcome::Unknown(_));
        let answer = match outcome {
            ClientOutcome::Done(Answer::Reply(answer)) => Replies::of(answer),
            _ if may_have_run => {
                for step in steps {
                    self.end(replies, step.entry_id(), outcome);
                    self.ended.push_back((step.request.id, outcome.clone()));
                }
                return None;
            }
            _ => None,
        };
        let Some(Replies {
            changed,
            replies: ran,
        }) = answer
        else {
            let has_left = steps[0].footprint.may_leave_slot
                && *outcome == ClientOutcome::NotApplied(Refusal::LeavesSlot);
            if has_left {
                self.reroute(replies, &mut steps[0]);
            } else {
                steps.iter_mut().for_each(|step| step.may_gather = false);
            }
            self.hold_again(steps);
            // A script that has left may go on by itself, and then nothing says which keys it changes.
            return (!has_left).then(Vec::new);
        };
        let mut steps = steps.into_iter();
        for (reply, step) in ran.zip(&mut steps) {
            // The reply is that of the command as the client has sent it, not the answer to a compact operation.
            if let Some(Entry::Single { shape, .. }) = replies.get_mut(step.entry_id()) {
                *shape = Shape::Plain;
            }
            let outcome = ClientOutcome::Done(Answer::Reply(reply));
            self.end(replies, step.entry_id(), &outcome);
            self.ended.push_back((step.request.id, outcome));
        }
        self.hold_again(steps.collect());
        changed
    }
}
