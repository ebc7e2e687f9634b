//! Sends a connection's held requests (those that wait for earlier ones) as the *steps* of one request, a gathered
//! pipeline, and hands its replies back to them (Q6).
//!
//! Their order is then kept by their position in that request, and not by a round trip for each. It goes to their shard
//! if they share one, and otherwise to the coordinator of cross-shard transactions.
//! `quorate_model_redis::scripts::gathered` runs it there.
//!
//! Whatever has certainly not run is held again. If that is all of it, for example because one step needs a shard that
//! is down, the steps are sent one after the other, and each gets its own outcome.
//!
//! A request's *footprint* has its slot, and says which others it must follow. Its *entry* is its place in the reply queue.
//!
//! Codes such as Q6 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::cross_shard::only_write;
use quorate_model_redis::request::router;
use quorate_model_redis::request::{GatheredStep, Request, Step, StepView, View, Work};
use quorate_model_redis::scripts::gathered::{self, Replies};
use quorate_model_redis::sessions::fingerprint;
use quorate_proto::{Answer, COORDINATOR_SLOT, ForwardBody, Op, SessionWrite};
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, Refusal};

use super::{Held, Payload, Pipeline};
use crate::connection::envelope::Envelope;
use crate::connection::reply::Shape;
use crate::connection::reply_queue::{Entry, ReplyQueue};

/// A gathered pipeline takes no further step once it has this many keys. The coordinator's batches have the same limit.
const KEYS_MAX: usize = 2048;

/// How many of the requests must wait for another one of them, before the coordinator is quicker than the waits.
const CROSS_SHARD_WAITS_MIN: usize = 2;

/// How many reads must wait for a request to another shard, before the coordinator's locks are quicker than the waits.
const READ_WAITS_MIN: usize = 16;

/// So many steps are sent by themselves after one that has filled a gathered pipeline, and twice as many each further time.
/// They are probably as large, and a coordinator would fetch all their values for each one that it runs.
const UNGATHERED_MIN: usize = 8;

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
    /// Whether a request that is about to be held could be a step of some gathered pipeline.
    pub(super) fn can_be_step(&self, replies: &mut ReplyQueue) -> bool {
        let is_for_leader = self.footprint.writes || self.envelope.read_from == ReadFrom::Leader;
        let Some(request) = self.typed().filter(|_| is_for_leader) else {
            return false;
        };
        match request.work() {
            Work::Compact { .. } => true,
            Work::Single(_) | Work::Transaction { .. } => {
                matches!(
                    replies.get_mut(self.entry_id()),
                    Some(Entry::Single {
                        shape: Shape::Plain,
                        ..
                    })
                ) && request.watched().is_empty()
                    && !request.steps().any(StepView::is_common_to_databases)
            }
            Work::Gathered { .. } | Work::Each(_) | Work::Snapshot { .. } => false,
        }
    }

    /// Whether it can be a step of a gathered pipeline in this database.
    fn fits(&self, database: u8, allows_cross_shard: bool) -> bool {
        let needs_coordinator = self.envelope.session.is_some() || self.footprint.slot == COORDINATOR_SLOT;
        self.may_gather
            && (!needs_coordinator || allows_cross_shard && database == 0)
            && self.typed().is_some_and(|request| request.database() == database)
    }

    /// The slot that stores its answer under ONCE (an exactly-once write), and its identity there. Both are as if it were
    /// sent by itself, so that the client may retry it either way.
    fn once(&self) -> Option<(u16, SessionWrite)> {
        let session = self.envelope.session?;
        let (slot, fingerprint) = match self.clone().encode().body {
            ForwardBody::Write(Op::CrossShard(cross_shard)) => only_write(&cross_shard.work)?,
            ForwardBody::Write(op) => (self.footprint.slot, fingerprint(&op)),
            ForwardBody::Read(_) | ForwardBody::Manage(_) => return None,
        };
        Some((slot, SessionWrite { session, fingerprint }))
    }

    fn to_step(&self) -> GatheredStep {
        let Payload::Typed(request, destination) = &self.payload else {
            unreachable!("{:?} cannot be gathered", self.payload)
        };
        GatheredStep {
            request: request.clone(),
            destination: *destination,
            once: self.once(),
        }
    }
}

impl Pipeline {
    /// Decides on the first held request, which has no earlier one to wait for. Picks the longest prefix of `held` that
    /// fits the limits and saves enough waits. Unless these are many, it neither begins nor ends with a plain read.
    pub(super) fn plan(&mut self, replies: &ReplyQueue) -> Plan {
        // A read is cheaper by itself, and a long reply is better sent in parts.
        let waits_min = |first: &Held| {
            if first.footprint.is_plain_read() {
                READ_WAITS_MIN
            } else {
                1
            }
        };
        let first = self.held.front().filter(|first| self.waits >= waits_min(first));
        let Some((first, database)) = first.and_then(|first| Some((first, first.typed()?.database()))) else {
            return Plan::Alone;
        };
        let begins_with_read = first.footprint.is_plain_read();
        // The previous release runs the first step however long it is.
        if begins_with_read && !self.rules.keeps_order_in_shards {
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
        // Totals of the prefix so far. `is_local`: it stays in one slot and has no ONCE, so it needs no coordinator.
        // `chosen` is the longest prefix that is worth gathering, with the entry that must end first.
        let (mut waits, mut keys, mut bytes, mut is_local) = (0, 0, 0, slot != COORDINATOR_SLOT);
        let (mut read_waits, mut is_one_shard) = (0, is_local);
        for (entry_id, footprint) in replies.footprints_from(first.entry_id()) {
            let Some((at, next)) = held.next_if(|(_, next)| next.entry_id() == entry_id) else {
                // This request has passed the held ones. If it is a read, it may be deferred until they have replied.
                if !footprint.writes {
                    break;
                }
                awaited = Some(entry_id);
                continue;
            };
            is_local &= footprint.slot == slot && next.envelope.session.is_none();
            is_one_shard &= footprint.shares_queue(first.footprint) && next.envelope.session.is_none();
            let fits = next.fits(database, crosses) && (is_local || crosses);
            let Some(request) = next.typed().filter(|_| fits) else {
                break;
            };
            keys += request.keys().count().max(1);
            bytes += request.work().steps().iter().map(Step::word_bytes).sum::<usize>();
            if keys > KEYS_MAX
                || bytes > gathered::bytes_max()
                || self.failures.affect(entry_id, footprint, self.rules.order)
            {
                break;
            }
            waits += usize::from(at > 0 && next.waits);
            read_waits += usize::from(at > 0 && next.waits && footprint.is_plain_read());
            let is_worth = waits
                >= if is_one_shard || slot == COORDINATOR_SLOT {
                    1
                } else {
                    CROSS_SHARD_WAITS_MIN
                };
            if is_worth && !begins_with_read && !footprint.is_plain_read() || read_waits >= READ_WAITS_MIN {
                chosen = Some((at + 1, awaited));
            }
        }
        let seen = held.peek().map_or(self.held.len(), |(at, _)| at - 1);
        match chosen {
            Some((_, Some(awaited))) => Plan::Await(awaited),
            Some((count, None)) => Plan::Gather(count),
            None => {
                // Looking at them again for each one that is sent would take quadratic time. A write after reads gets its
                // own look.
                self.held
                    .iter_mut()
                    .take(seen)
                    .take_while(|held| !begins_with_read || held.footprint.is_plain_read())
                    .for_each(|held| held.may_gather = false);
                Plan::Alone
            }
        }
    }

    /// The request that carries these steps. It has the id of the first.
    pub(super) fn gather(&self, steps: &[Held]) -> ClientRequest {
        let gathered = steps.iter().map(|step| step.to_step()).collect();
        let request = Request::gathered(gathered, self.rules.is_tracking);
        // The plan has left out the steps that would need a coordinator which the connection may not use.
        let destination = router::address(&request, || quorate_proto::UnsplittableSet::NONE);
        let envelope = Envelope {
            stream: steps[0].envelope.stream & !ClientRequest::ACROSS_SLOTS,
            session: None,
            read_from: ReadFrom::Leader,
            ..steps[0].envelope
        };
        envelope.encode(request, destination)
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
                    self.ended.push_back((step.envelope.id, outcome.clone()));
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
            let changed = match *outcome {
                ClientOutcome::NotApplied(Refusal::NeedsCoordinator(reason))
                    if steps[0].footprint.may_leave_slot =>
                {
                    self.reroute(replies, &mut steps[0], reason);
                    // The script may go on by itself, and then nothing says which keys it changes.
                    None
                }
                _ => {
                    steps.iter_mut().for_each(|step| step.may_gather = false);
                    Some(Vec::new())
                }
            };
            self.hold_again(steps);
            return changed;
        };
        let bytes = if let ClientOutcome::Done(answer) = outcome {
            answer.bytes()
        } else {
            0
        };
        let ran = Vec::from_iter(ran);
        let is_filled = ran.len() == 1 && bytes > gathered::bytes_max();
        self.ungathered = if is_filled {
            UNGATHERED_MIN.max(self.ungathered.saturating_mul(2))
        } else {
            0
        };
        // If no step has run, the first is a read that is too long for one.
        for step in steps.iter_mut().take(self.ungathered.saturating_add(1)) {
            step.may_gather = false;
        }
        let mut steps = steps.into_iter();
        for (reply, step) in ran.into_iter().zip(&mut steps) {
            // The reply is that of the command as the client has sent it, not the answer to a compact operation, the form
            // in which a GET or SET travels alone.
            if let Some(Entry::Single { shape, .. }) = replies.get_mut(step.entry_id()) {
                *shape = Shape::Plain;
            }
            let outcome = ClientOutcome::Done(Answer::Reply(reply));
            self.end(replies, step.entry_id(), &outcome);
            self.ended.push_back((step.envelope.id, outcome));
        }
        self.hold_again(steps.collect());
        changed
    }
}
