//! Keeps a connection's requests in order across shards (rules Q). Within a slot or a shard the store does that.
//!
//! Requests to different shards would run concurrently, so a pipelined SET of a flag could become visible before the data
//! that it stands for. To prevent that, each request leaves a [`Footprint`] in its entry of the reply queue until it has
//! its outcome, and a request that must follow an earlier one is held here. Held requests that would also wait for each
//! other are gathered, and travel as the *steps* of one request.
//!
//! The setting [`PipelineOrder`] says how strict that is. A command *announces work* if another client may act on it, as on
//! a push to a queue. Under the weaker orders, *plain* requests (such as GET or HSET, which announce none) for other slots
//! may pass a held one, so a pipeline of pairs of HSET and LPUSH takes two commits in all.
//!
//! A script may turn out to need keys outside its slot. Its shard then returns it without running it, and it is sent to
//! the coordinator of cross-shard transactions. So nothing is sent while such a script is in flight (Q3).
//!
//! | file | what it has |
//! | --- | --- |
//! | `footprint` | which request must follow which |
//! | `held` | a request that waits |
//! | `gather` | several requests as one |
//! | `failures` | the requests that are refused after a failed write |
//! | `known_scripts`, `declared_keys` | which scripts leave their slot, and which cannot |
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

mod declared_keys;
mod failures;
mod footprint;
mod gather;
mod held;
mod known_scripts;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_proto::{CoordinatorReason, Delay};
use quorate_store::{ClientOutcome, ClientRequest, Refusal, RequestId};

use super::reply_queue::ReplyQueue;
use failures::Failures;
use gather::Plan;
use known_scripts::KnownScripts;

pub(crate) use footprint::Footprint;
pub use footprint::PipelineOrder;
pub(crate) use held::{Held, Payload};

/// What the connection's settings and the cluster's version allow.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) order: PipelineOrder,
    /// Whether requests may go to the coordinator, and so whether scripts may leave their slot.
    pub(crate) allows_cross_shard: bool,
    /// Whether the cluster has [`quorate_proto::Feature::OrderInShards`].
    pub(crate) keeps_order_in_shards: bool,
    /// Whether the client caches values, and must hear of its own cross-shard writes.
    pub(crate) is_tracking: bool,
}

/// Invariants: `held` is sorted by entry id, and comes after `in_flight`. `held_slots` and `waits` count its requests.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    rules: Rules,
    /// How many unfinished requests are [barriers](Footprint::is_barrier), which may use any slot.
    barriers: usize,
    held: VecDeque<Held>,
    /// How many held requests each slot has.
    held_slots: BTreeMap<u16, usize>,
    /// How many held requests wait for another held one.
    waits: usize,
    /// The entry of the reply queue whose request the first held one waits for, if known.
    awaited: Option<u32>,
    /// Set while a gathered pipeline is in flight, or waits for the requests that have passed its steps.
    is_gathering: bool,
    /// Whether the last held write was gathered, and ordered within its shard. The next pipeline is probably alike, and saves a commit if its
    /// first write is gathered too.
    was_gathered: bool,
    /// The requests in flight that may have to be sent again: a script that may leave its slot, or the steps of a gathered
    /// pipeline. Nothing else is sent meanwhile.
    in_flight: Vec<Held>,
    /// How many steps were sent by themselves after the last gathered pipeline, because its first had filled it.
    ungathered: usize,
    failures: Failures,
    /// The first slot of the shard in which a request has last waited in vain for a leader or a lock, until one succeeds
    /// there. Its requests are not gathered, since the other steps would wait with them.
    stuck_shard: Option<u16>,
    scripts: KnownScripts,
    /// Final outcomes that the store has not reported by themselves: refusals, and those of steps.
    ended: VecDeque<(RequestId, ClientOutcome)>,
}

/// What the outcome of a request means.
pub(crate) enum Completed {
    /// It is the outcome of its command.
    Final,
    /// A script has left its slot, and will be sent to the coordinator.
    Rerouted,
    /// It was a gathered pipeline, whose outcomes [`Pipeline::next_ended`] has. With the keys that the client must drop
    /// from its cache, or `None` for all.
    Gathered(Option<Vec<Bytes>>),
}

/// Compares entry ids, which wrap around.
fn is_before(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() < 0
}

impl Pipeline {
    /// Adopts the connection's present settings. Called before each request, since a command may have changed them.
    #[inline]
    pub(crate) fn follow(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// Called when more input arrives.
    #[inline]
    pub(crate) fn input_arrived(&mut self, replies: &ReplyQueue) {
        self.failures.input_arrived(replies);
    }

    /// Registers a plain request as sent if it has nothing to wait for. Otherwise it must go through [`Pipeline::admit`].
    #[inline(always)]
    pub(crate) fn try_pass(&self, replies: &mut ReplyQueue, entry_id: u32, footprint: Footprint) -> bool {
        let passes = if self.is_free(replies, entry_id, footprint) {
            self.awaited_read(replies, entry_id, footprint).is_none()
        } else {
            footprint.is_plain()
                && !self.expects_steps(footprint)
                && !self.has_failure()
                && replies.has(entry_id)
                && self.is_next(replies, entry_id, footprint)
        };
        if passes {
            replies.swap_footprint(entry_id, Some(footprint));
        }
        passes
    }

    /// Whether nothing is held, and a request follows none of those in flight.
    fn is_next(&self, replies: &ReplyQueue, entry_id: u32, footprint: Footprint) -> bool {
        self.unsent() == 0 && self.blocker(replies, entry_id, footprint).is_none()
    }

    /// Like [`Pipeline::admit`], for the encoded requests from index `first` on. It takes out those that must wait.
    #[inline]
    pub(crate) fn admit_parts(
        &mut self,
        replies: &mut ReplyQueue,
        requests: &mut Vec<ClientRequest>,
        first: usize,
        has_more_input: bool,
    ) {
        for at in first..requests.len() {
            if !self.try_pass(
                replies,
                requests[at].id.0 as u32,
                Footprint::of_part(&requests[at]),
            ) {
                for request in requests.split_off(at) {
                    if replies.has(request.id.0 as u32) {
                        self.admit(replies, Held::of_part(request), has_more_input, requests);
                    } else {
                        requests.push(request);
                    }
                }
                return;
            }
        }
    }

    /// Whether the request of this entry, which may be the next one, can be sent without comparing it with those in flight.
    #[inline]
    pub(crate) fn is_free(&self, replies: &ReplyQueue, entry_id: u32, footprint: Footprint) -> bool {
        footprint.is_plain()
            && self.barriers == 0
            && !self.is_gathering
            && !self.expects_steps(footprint)
            && match self.rules.order {
                // All requests in flight share the queue of the last one, unless they are the parts of one command.
                PipelineOrder::Full => {
                    let previous = || replies.footprint_of_command(entry_id.wrapping_sub(1));
                    entry_id == replies.first()
                        || self.held.is_empty()
                            && previous().is_some_and(|previous| footprint.continues(previous))
                }
                _ => self.held.is_empty() || !self.held_slots.contains_key(&footprint.slot),
            }
    }

    /// Whether a request is likely to be the first step of a gathered pipeline.
    #[inline]
    fn expects_steps(&self, footprint: Footprint) -> bool {
        self.was_gathered && footprint.writes
    }

    /// The read that a write waits for in a run of requests that the store keeps in order. The store would make it wait too,
    /// but here the requests after it can be gathered.
    #[inline]
    fn awaited_read(&self, replies: &ReplyQueue, entry_id: u32, footprint: Footprint) -> Option<u32> {
        let earlier = |back: u32| {
            let earlier = replies.footprint(entry_id.wrapping_sub(back));
            earlier.filter(|earlier| earlier.shares_queue(footprint))
        };
        let waits = footprint.writes && !earlier(1)?.writes && earlier(2).is_some();
        (waits && self.may_gather_slot(footprint.slot)).then_some(entry_id.wrapping_sub(1))
    }

    /// Whether the reads and writes of a slot are gathered. Not if several slots have such requests and need no order among
    /// them: in the store, they wait side by side.
    fn may_gather_slot(&self, slot: u16) -> bool {
        self.rules.order == PipelineOrder::Full || self.held_slots.keys().all(|held| *held == slot)
    }

    /// Sends a new request to `out`, or holds it if it must wait. If `has_more_input`, the caller must call
    /// [`Pipeline::release`] when it has run that input.
    #[inline(never)]
    pub(crate) fn admit(
        &mut self,
        replies: &mut ReplyQueue,
        mut held: Held,
        has_more_input: bool,
        out: &mut Vec<ClientRequest>,
    ) {
        if held.footprint.may_leave_slot
            && let Some(request) = held.typed()
        {
            if self.scripts.leaves(request) {
                held.reroute(CoordinatorReason::UndeclaredData);
            } else if self.rules.order == PipelineOrder::Slot {
                // With the other orders, everything waits for a script anyway (Q5).
                held.footprint.may_leave_slot = !self.scripts.stays(request);
            }
        }
        let (entry_id, footprint) = (held.entry_id(), held.footprint);
        // A request that the next commands are likely to wait for is held until they are parsed, to be gathered with them.
        let lingers = has_more_input
            && self.rules.allows_cross_shard
            && (footprint.is_often_awaited(self.rules.order) || self.expects_steps(footprint));
        let goes = if self.is_free(replies, entry_id, footprint) {
            self.awaited_read(replies, entry_id, footprint).is_none()
        } else {
            !lingers && self.is_next(replies, entry_id, footprint)
        };
        self.barriers += usize::from(footprint.is_barrier());
        replies.swap_footprint(entry_id, Some(footprint));
        if goes {
            self.was_gathered &= !footprint.writes;
            return self.send(replies, held, out);
        }
        held.waits = self.follows_held(footprint);
        held.may_gather =
            held.can_be_step(replies) && (self.stuck_shard.is_none() || self.stuck_shard != footprint.shard);
        self.count(&held, true);
        self.held.push_back(held);
    }

    /// Whether a request would wait for a held one. Only the last, and the last write, are looked at: whatever else it
    /// follows, these follow too.
    fn follows_held(&self, footprint: Footprint) -> bool {
        let earlier = || self.held.iter().rev().map(|held| held.footprint);
        let follows = |earlier: Footprint| {
            footprint.follows(earlier, self.rules.order)
                || footprint.writes && !earlier.writes && self.may_gather_slot(footprint.slot)
        };
        earlier().next().is_some_and(follows)
            || footprint.writes && earlier().find(|earlier| earlier.writes).is_some_and(follows)
    }

    /// Counts a request that enters or leaves `held`.
    fn count(&mut self, held: &Held, enters: bool) {
        let count = self.held_slots.entry(held.footprint.slot).or_default();
        if enters {
            (*count, self.waits) = (*count + 1, self.waits + usize::from(held.waits));
        } else {
            (*count, self.waits) = (*count - 1, self.waits - usize::from(held.waits));
            if *count == 0 {
                self.held_slots.remove(&held.footprint.slot);
            }
        }
    }

    fn take_first(&mut self) -> Option<Held> {
        self.held.pop_front().inspect(|held| self.count(held, false))
    }

    /// Puts requests that were in flight and have not run before the held ones.
    fn hold_again(&mut self, requests: Vec<Held>) {
        // The first held request was not compared with them while they were in flight. A pipeline that ends after each step
        // would otherwise stop being gathered, and its leader would not see how much waits.
        if let (Some(last), Some(next)) = (requests.last(), self.held.front_mut())
            && !next.waits
            && next.footprint.follows(last.footprint, self.rules.order)
        {
            next.waits = true;
            self.waits += 1;
        }
        for held in requests.into_iter().rev() {
            self.count(&held, true);
            self.held.push_front(held);
        }
    }

    /// Whether a write has failed, and the client may not know that yet.
    pub(crate) fn has_failure(&self) -> bool {
        self.failures.has_any()
    }

    /// Records a failed write, so that later requests that depend on it are refused.
    pub(crate) fn note_failure(&mut self, entry_id: u32, footprint: Footprint, outcome: &ClientOutcome) {
        self.failures.add(entry_id, footprint, outcome);
    }

    pub(crate) fn held_request(&self, id: RequestId) -> Option<&Payload> {
        let held = self.held.iter().rfind(|held| held.envelope.id == id)?;
        Some(&held.payload)
    }

    /// The nearest earlier entry whose request must end before this one is sent. No earlier request may be held.
    fn blocker(&self, replies: &ReplyQueue, entry_id: u32, footprint: Footprint) -> Option<u32> {
        let (mut alike_at, command_id) = (None, replies.command_of(entry_id));
        for (at, earlier) in replies.footprints_before(entry_id) {
            // The parts of one command have no order among themselves.
            let order = match self.rules.order {
                PipelineOrder::Full if replies.command_of(at) == command_id => PipelineOrder::Work,
                order => order,
            };
            if footprint.follows(earlier, order) {
                return Some(at);
            }
            // An earlier request of the same kind has already waited for the same requests, except those of its own
            // slot or command. Stopping here keeps long pipelines linear.
            if footprint.is_like(earlier)
                && (replies.command_of(at) == command_id
                    || replies.footprint_of_command(at).is_some()
                    || order != PipelineOrder::Full)
                && (earlier.slot == footprint.slot || *alike_at.get_or_insert(earlier.slot) != earlier.slot)
            {
                break;
            }
        }
        self.awaited_read(replies, entry_id, footprint)
    }

    /// Sends a request by itself, or refuses it if it depends on a write that has failed.
    fn send(&mut self, replies: &mut ReplyQueue, held: Held, out: &mut Vec<ClientRequest>) {
        if self
            .failures
            .affect(held.entry_id(), held.footprint, self.rules.order)
            // ONCE STATUS builds on no write, and its further questions are sent after the commands that follow it.
            && !held.is_status_query()
        {
            self.failures.add_refused();
            self.forget(replies, held.entry_id());
            let outcome = ClientOutcome::NotApplied(Refusal::EarlierFailed);
            self.ended.push_back((held.envelope.id, outcome));
        } else if let Some(refusal) = held.refusal {
            let outcome = ClientOutcome::NotApplied(refusal);
            self.end(replies, held.entry_id(), &outcome);
            self.ended.push_back((held.envelope.id, outcome));
        } else if held.footprint.may_leave_slot {
            out.push(held.clone().encode());
            self.in_flight.push(held);
        } else {
            out.push(held.encode());
        }
    }

    /// Sends the held requests from the front, until one has to wait.
    #[inline]
    pub(crate) fn release(&mut self, replies: &mut ReplyQueue, out: &mut Vec<ClientRequest>) {
        while self.awaited.is_none() && self.in_flight.is_empty() && !self.held.is_empty() {
            self.release_first(replies, out);
        }
    }

    #[inline(never)]
    fn release_first(&mut self, replies: &mut ReplyQueue, out: &mut Vec<ClientRequest>) {
        let (entry_id, footprint) = (self.held[0].entry_id(), self.held[0].footprint);
        self.awaited = self.blocker(replies, entry_id, footprint);
        if self.awaited.is_some() {
            return;
        }
        let plan = self.plan(replies);
        self.is_gathering = !matches!(plan, Plan::Alone);
        if footprint.writes {
            self.was_gathered = self.is_gathering && footprint.shard.is_some();
        }
        match plan {
            Plan::Await(entry_id) => self.awaited = Some(entry_id),
            Plan::Gather(count) => {
                self.in_flight = (0..count).filter_map(|_| self.take_first()).collect();
                out.push(self.gather(&self.in_flight));
            }
            // A blocked command gives up its entry when its client disconnects.
            Plan::Alone => {
                if let Some(held) = self.take_first().filter(|_| replies.awaits(entry_id)) {
                    self.send(replies, held, out);
                }
            }
        }
    }

    /// Records the outcome of a request. The caller then calls [`Pipeline::release`].
    #[inline]
    pub(crate) fn complete(
        &mut self,
        replies: &mut ReplyQueue,
        entry_id: u32,
        outcome: &ClientOutcome,
    ) -> Completed {
        self.awaited.take_if(|awaited| *awaited == entry_id);
        if self
            .in_flight
            .first()
            .is_some_and(|first| first.entry_id() == entry_id)
        {
            let mut sent = std::mem::take(&mut self.in_flight);
            if std::mem::take(&mut self.is_gathering) {
                return Completed::Gathered(self.gathered_ended(replies, sent, outcome));
            }
            if let ClientOutcome::NotApplied(Refusal::NeedsCoordinator(reason)) = *outcome {
                self.reroute(replies, &mut sent[0], reason);
                self.hold_again(sent);
                return Completed::Rerouted;
            }
        }
        if let ClientOutcome::NotApplied(refusal) = *outcome
            && let Some(failed) = replies.footprint(entry_id)
        {
            self.refuse_alike(failed, refusal);
        }
        self.end(replies, entry_id, outcome);
        Completed::Final
    }

    /// Marks the held requests that would wait for the same leader or lock as one that has waited in vain. If each of them
    /// waited as long again in its turn, the others between them would hardly get on.
    #[cold]
    fn refuse_alike(&mut self, failed: Footprint, refusal: Refusal) {
        let is_whole_shard = match refusal {
            _ if failed.shard.is_none() => return,
            Refusal::NoLeader(_) | Refusal::NoMajority { .. } => true,
            Refusal::Delayed(Delay::Lock) => false,
            _ => return,
        };
        self.stuck_shard = failed.shard;
        for held in &mut self.held {
            if held.footprint.shard == failed.shard && (is_whole_shard || held.footprint.slot == failed.slot)
            {
                (held.refusal, held.may_gather) = (Some(refusal), false);
            }
        }
    }

    /// Addresses a script that has left its slot to the coordinator.
    fn reroute(&mut self, replies: &mut ReplyQueue, held: &mut Held, reason: CoordinatorReason) {
        if let Some(request) = held.typed() {
            self.scripts.has_left(request);
        }
        self.forget(replies, held.entry_id());
        held.reroute(reason);
        self.barriers += 1;
        replies.swap_footprint(held.entry_id(), Some(held.footprint));
    }

    /// Records the final outcome of a request.
    #[inline(always)]
    fn end(&mut self, replies: &mut ReplyQueue, entry_id: u32, outcome: &ClientOutcome) {
        let Some(footprint) = self.forget(replies, entry_id) else {
            return;
        };
        if matches!(outcome, ClientOutcome::Done(_)) {
            self.stuck_shard.take_if(|shard| footprint.shard == Some(*shard));
        } else if footprint.writes {
            self.failures.add(entry_id, footprint, outcome);
        }
    }

    #[inline]
    fn forget(&mut self, replies: &mut ReplyQueue, entry_id: u32) -> Option<Footprint> {
        let footprint = replies.swap_footprint(entry_id, None)?;
        self.barriers -= usize::from(footprint.is_barrier());
        Some(footprint)
    }

    /// Whether [`Pipeline::next_ended`] has something.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Takes the next final outcome that has not come from the store.
    #[inline]
    pub(crate) fn next_ended(&mut self) -> Option<(RequestId, ClientOutcome)> {
        self.ended.pop_front()
    }

    /// How many requests have yet to be sent, or may have to be sent again.
    #[inline]
    pub(crate) fn unsent(&self) -> usize {
        self.held.len() + self.in_flight.len()
    }

    pub(crate) fn free_buffers(&mut self) {
        self.held.shrink_to_fit();
        self.ended.shrink_to_fit();
    }
}
