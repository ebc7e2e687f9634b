//! Keeps a connection's requests in order across slots (rules Q). Within a slot the store does that.
//!
//! Requests to different shards run concurrently, so a pipelined LPUSH could become visible before the HSET that it
//! announces. To prevent that, each request leaves a [`Footprint`] in its entry of the reply queue until it has its
//! outcome, and a request that must follow an earlier one is held here. Held requests are released in order, and plain
//! ones for other slots may pass them. So a pipeline of pairs of HSET and LPUSH takes two commits in all, not two for
//! each pair.
//!
//! A script may turn out to need keys outside its slot. Its shard then returns it without running it, along with the
//! scripts that were sent after it (its chain). They are held again, and sent to the coordinator of cross-shard
//! transactions. So commands for other slots wait for a script, unless its text proves that it stays in its slot.
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

mod declared_keys;
mod footprint;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_model_redis::scripts::{self, ScriptCall};
use quorate_proto::{COORDINATOR_SLOT, CrossShard, ForwardBody, Op};
use quorate_random::mix;
use quorate_store::{ClientOutcome, ClientRequest, Refusal, RequestId, RouteMode, Target};

use super::reply_queue::ReplyQueue;
use declared_keys::uses_only_declared_keys;

pub(crate) use footprint::Footprint;
pub use footprint::PipelineOrder;

/// The capacity of `Pipeline::leaving`.
const LEAVING_MAX: usize = 64;

/// The capacity of `Pipeline::examined`.
const EXAMINED_MAX: usize = 64;

/// Invariants: `held` is sorted by entry id, and `held_slots` counts the held requests of each slot.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    order: PipelineOrder,
    /// Whether scripts may leave their slot and run at the coordinator.
    allows_cross_shard: bool,
    /// How many unfinished requests are [barriers](Footprint::is_barrier).
    barriers: usize,
    held: VecDeque<Held>,
    held_slots: BTreeMap<u16, usize>,
    /// The entry that the first held request waits for, if known.
    awaited: Option<u32>,
    failed: Option<Failed>,
    refused: VecDeque<(RequestId, Refusal)>,
    /// Copies of the script requests in flight that their shard may return, by entry id.
    scripts: BTreeMap<u32, ClientRequest>,
    /// The random value from which the ids of their chains are derived.
    chain: u64,
    /// Scripts that have left their slot before. Later calls go straight to the coordinator.
    leaving: BTreeSet<ScriptName>,
    /// By digest, whether a script provably uses only its declared keys.
    examined: BTreeMap<Bytes, bool>,
}

/// The digest of a script, or that of a library with the name of a function.
type ScriptName = (Bytes, Option<Bytes>);

#[derive(Debug)]
struct Held {
    request: ClientRequest,
    footprint: Footprint,
    /// The slot whose shard has returned this script, if any.
    left: Option<u16>,
}

/// Writes that have failed. Commands that the client sent before it could have seen the error must not run if they
/// depend on them.
#[derive(Clone, Copy, Debug)]
struct Failed {
    footprint: Footprint,
    entry_id: u32,
    /// The first entry id that is not affected: the next one at the time when more input arrived.
    until: Option<u32>,
}

fn entry_id_of(request: &ClientRequest) -> u32 {
    request.id.0 as u32
}

/// Compares entry ids, which wrap around.
fn is_before(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() < 0
}

impl Pipeline {
    #[inline]
    pub(crate) fn follow(&mut self, order: PipelineOrder, allows_cross_shard: bool) {
        (self.order, self.allows_cross_shard) = (order, allows_cross_shard);
    }

    /// Called when more input arrives. The client may have seen all errors so far, so they do not affect that input.
    #[inline]
    pub(crate) fn input_arrived(&mut self, replies: &ReplyQueue) {
        if let Some(failed) = &mut self.failed
            && !is_before(replies.first(), *failed.until.get_or_insert(replies.next()))
        {
            self.failed = None;
        }
    }

    /// Examines the new requests, from index `first` on, and takes out and holds those that must wait.
    #[inline(always)]
    pub(crate) fn admit(
        &mut self,
        replies: &mut ReplyQueue,
        requests: &mut Vec<ClientRequest>,
        first: usize,
    ) {
        for at in first..requests.len() {
            let footprint = Footprint::of(&requests[at], self.allows_cross_shard);
            if !self.is_free(footprint) {
                return self.admit_in_order(replies, requests, at);
            }
            replies.swap_footprint(entry_id_of(&requests[at]), Some(footprint));
        }
    }

    /// Whether a request can be sent without comparing it with those in flight.
    #[inline]
    pub(crate) fn is_free(&self, footprint: Footprint) -> bool {
        footprint.is_plain()
            && self.barriers == 0
            && self.order != PipelineOrder::Full
            && (self.held.is_empty() || !self.held_slots.contains_key(&footprint.slot))
    }

    fn admit_in_order(&mut self, replies: &mut ReplyQueue, requests: &mut Vec<ClientRequest>, first: usize) {
        if first + 1 == requests.len()
            && let Some(request) = requests.pop()
        {
            return self.admit_one(replies, request, requests);
        }
        for request in requests.split_off(first) {
            self.admit_one(replies, request, requests);
        }
    }

    fn admit_one(
        &mut self,
        replies: &mut ReplyQueue,
        mut request: ClientRequest,
        out: &mut Vec<ClientRequest>,
    ) {
        let entry_id = entry_id_of(&request);
        if !replies.has(entry_id) {
            return out.push(request);
        }
        let mut footprint = Footprint::of(&request, self.allows_cross_shard);
        if footprint.may_leave_slot && self.is_known_to_leave(&request) {
            request = for_coordinator(request);
            footprint = Footprint::of(&request, self.allows_cross_shard);
        }
        // With the other orders, everything waits for a script anyway.
        footprint.uses_declared_keys = footprint.may_leave_slot
            && self.order == PipelineOrder::Slot
            && calls_of(&request).all(|call| self.uses_declared_keys(&call));
        let goes = self.is_free(footprint)
            || self.held.is_empty() && self.blocker(replies, entry_id, footprint).is_none();
        self.begin(replies, entry_id, footprint);
        if goes {
            self.send(replies, request, footprint, out);
        } else {
            self.hold(request, footprint, None);
        }
    }

    pub(crate) fn is_known_to_leave(&self, request: &ClientRequest) -> bool {
        scripts_of(request).any(|name| self.leaving.contains(&name))
    }

    fn uses_declared_keys(&mut self, call: &ScriptCall<'_>) -> bool {
        // A function gets its keys as a parameter, which the proof does not follow.
        let (Some(source), None) = (call.source, call.function) else {
            return false;
        };
        if let Some(known) = self.examined.get(call.digest) {
            return *known;
        }
        if self.examined.len() >= EXAMINED_MAX {
            self.examined.clear();
        }
        let is_proved = uses_only_declared_keys(source);
        self.examined
            .insert(Bytes::copy_from_slice(call.digest), is_proved);
        is_proved
    }

    /// Whether a write has failed, and the client may not know that yet.
    pub(crate) fn has_failure(&self) -> bool {
        self.failed.is_some()
    }

    pub(crate) fn held_request(&self, id: RequestId) -> Option<&ClientRequest> {
        self.held
            .iter()
            .map(|held| &held.request)
            .find(|request| request.id == id)
    }

    fn begin(&mut self, replies: &mut ReplyQueue, entry_id: u32, footprint: Footprint) {
        replies.swap_footprint(entry_id, Some(footprint));
        self.barriers += usize::from(footprint.is_barrier());
    }

    #[inline]
    fn end(&mut self, replies: &mut ReplyQueue, entry_id: u32) -> Option<Footprint> {
        let footprint = replies.swap_footprint(entry_id, None)?;
        self.barriers -= usize::from(footprint.is_barrier());
        Some(footprint)
    }

    fn hold(&mut self, request: ClientRequest, footprint: Footprint, left: Option<u16>) {
        let is_earlier = |held: &Held| is_before(entry_id_of(&held.request), entry_id_of(&request));
        let at = self.held.partition_point(is_earlier);
        self.awaited.take_if(|_| at == 0);
        *self.held_slots.entry(footprint.slot).or_default() += 1;
        let held = Held {
            request,
            footprint,
            left,
        };
        self.held.insert(at, held);
    }

    fn take_held(&mut self, at: usize) -> Option<Held> {
        let held = self.held.remove(at)?;
        self.awaited = None;
        let count = self.held_slots.get_mut(&held.footprint.slot)?;
        *count -= 1;
        if *count == 0 {
            self.held_slots.remove(&held.footprint.slot);
        }
        Some(held)
    }

    /// The nearest earlier entry whose request must end before this one is sent. No earlier request may be held.
    fn blocker(&self, replies: &ReplyQueue, entry_id: u32, footprint: Footprint) -> Option<u32> {
        // A chain numbers its scripts by the low 16 bits of their entry ids, so it must end before those wrap around.
        if footprint.may_leave_slot
            && let Some((&last, _)) = self.scripts.last_key_value()
            && last >> u16::BITS != entry_id >> u16::BITS
        {
            return Some(last);
        }
        // With the order `Slot`, requests for other slots may pass a script that uses only its declared keys, so their
        // having been sent proves nothing about that script.
        let trusts_other_slots = self.order != PipelineOrder::Slot || self.barriers == 0;
        let mut alike_at = None;
        for (at, earlier) in replies.footprints_before(entry_id) {
            if footprint.follows(earlier, self.order) {
                return Some(at);
            }
            // An earlier request of the same kind has already waited for the same requests, except those of its own
            // slot. Stopping here keeps long pipelines linear.
            if footprint.is_like(earlier)
                && (earlier.slot == footprint.slot
                    || trusts_other_slots && *alike_at.get_or_insert(earlier.slot) != earlier.slot)
            {
                break;
            }
        }
        None
    }

    /// Sends a request, or refuses it if it depends on a write that has failed.
    fn send(
        &mut self,
        replies: &mut ReplyQueue,
        mut request: ClientRequest,
        footprint: Footprint,
        out: &mut Vec<ClientRequest>,
    ) {
        let entry_id = entry_id_of(&request);
        let follows_failure = |failed: Failed| {
            is_before(failed.entry_id, entry_id)
                && failed.until.is_none_or(|until| is_before(entry_id, until))
                && footprint.builds_on(failed.footprint, self.order)
        };
        if self.failed.is_some_and(follows_failure) {
            // Requests that depend on this refused one must not run either.
            if let Some(failed) = &mut self.failed {
                failed.footprint = Footprint::ANY_WRITE;
            }
            return self.refuse(replies, &request, Refusal::EarlierFailed);
        }
        if footprint.may_leave_slot
            && let ForwardBody::Write(Op::Run(run)) = &mut request.body
        {
            if self.scripts.is_empty() {
                self.chain = run.seed;
            }
            scripts::join_chain(run, mix(self.chain, footprint.slot.into()), entry_id as u16);
            self.scripts.insert(entry_id, request.clone());
        }
        out.push(request);
    }

    /// Refuses a request. That does not extend the failure, or a connection that is never idle would be refused
    /// forever.
    fn refuse(&mut self, replies: &mut ReplyQueue, request: &ClientRequest, refusal: Refusal) {
        self.end(replies, entry_id_of(request));
        self.refused.push_back((request.id, refusal));
    }

    /// Takes the next request that was refused and will not be sent.
    #[inline]
    pub(crate) fn next_refused(&mut self) -> Option<(RequestId, Refusal)> {
        self.refused.pop_front()
    }

    /// Records an outcome, and sends the requests that waited for it. Returns false if the outcome is not final,
    /// because the request will be sent again to the coordinator.
    #[inline]
    pub(crate) fn complete(
        &mut self,
        replies: &mut ReplyQueue,
        entry_id: u32,
        outcome: &ClientOutcome,
        out: &mut Vec<ClientRequest>,
    ) -> bool {
        let Some(footprint) = self.end(replies, entry_id) else {
            return true;
        };
        let is_final =
            !footprint.may_leave_slot || self.script_ended(replies, entry_id, footprint.slot, outcome);
        if !matches!(outcome, ClientOutcome::Done(_)) && footprint.writes && is_final {
            self.note_failure(entry_id, footprint, outcome);
        }
        if !self.held.is_empty() && self.awaited.is_none_or(|awaited| awaited == entry_id) {
            self.release(replies, out);
        }
        is_final
    }

    /// Records a failed write, so that later requests that depend on it are refused.
    pub(crate) fn note_failure(
        &mut self,
        mut entry_id: u32,
        mut footprint: Footprint,
        outcome: &ClientOutcome,
    ) {
        use Refusal::{KeyTooLong, OtherCommand, SessionFromFuture};
        // As in Redis, a pipeline continues after an error that the client itself has caused.
        if let ClientOutcome::NotApplied(KeyTooLong | OtherCommand | SessionFromFuture) = outcome {
            return;
        }
        if let Some(other) = self.failed {
            entry_id = if is_before(entry_id, other.entry_id) {
                entry_id
            } else {
                other.entry_id
            };
            footprint = if footprint == other.footprint {
                footprint
            } else {
                Footprint::ANY_WRITE
            };
        }
        self.failed = Some(Failed {
            footprint,
            entry_id,
            until: None,
        });
    }

    /// Handles the outcome of a script. Returns false if it has left its slot, and is now held for the coordinator.
    fn script_ended(
        &mut self,
        replies: &mut ReplyQueue,
        entry_id: u32,
        slot: u16,
        outcome: &ClientOutcome,
    ) -> bool {
        let was_ahead =
            |held: &Held| held.left == Some(slot) && is_before(entry_id_of(&held.request), entry_id);
        match (self.scripts.remove(&entry_id), outcome) {
            (Some(request), ClientOutcome::NotApplied(Refusal::LeavesSlot)) => {
                // Only the first returned script has left its slot. The later ones of its chain have not even started.
                if !self.held.iter().any(was_ahead) {
                    let capacity = LEAVING_MAX - self.leaving.len();
                    let copy = |name: Bytes| Bytes::copy_from_slice(&name);
                    let names = scripts_of(&request).take(capacity);
                    self.leaving
                        .extend(names.map(|(digest, function)| (copy(digest), function.map(copy))));
                }
                let request = for_coordinator(request);
                let footprint = Footprint::of(&request, self.allows_cross_shard);
                self.begin(replies, entry_id, footprint);
                self.hold(request, footprint, Some(slot));
                return false;
            }
            // This script may have run although an earlier one was returned, because a new leader does not know that
            // the chain is broken. The earlier ones can no longer run in order.
            (_, ClientOutcome::Done(_) | ClientOutcome::Unknown(_)) => {
                while let Some(held) = self.find_left(was_ahead).and_then(|at| self.take_held(at)) {
                    self.refuse(replies, &held.request, Refusal::Overtaken);
                    self.note_failure(entry_id_of(&held.request), held.footprint, outcome);
                }
            }
            _ => {}
        }
        true
    }

    /// Finds a returned script among the held requests. Such scripts are at the front, because scripts are sent in
    /// order.
    fn find_left(&self, which: impl Fn(&Held) -> bool) -> Option<usize> {
        self.held
            .iter()
            .take_while(|held| held.left.is_some())
            .position(which)
    }

    /// Sends the held requests from the front, until one has to wait.
    fn release(&mut self, replies: &mut ReplyQueue, out: &mut Vec<ClientRequest>) {
        while let Some(first) = self.held.front() {
            let entry_id = entry_id_of(&first.request);
            // A returned script goes to the coordinator only when the scripts after it are back too (Q3).
            let script = self.scripts.keys().next().filter(|_| first.left.is_some());
            self.awaited = script
                .copied()
                .or_else(|| self.blocker(replies, entry_id, first.footprint));
            if self.awaited.is_some() {
                return;
            }
            // A blocked command gives up its entry when its client disconnects.
            if let Some(held) = self.take_held(0).filter(|_| replies.awaits(entry_id)) {
                self.send(replies, held.request, held.footprint, out);
            }
        }
    }

    /// Whether a request has yet to be sent, or may have to be sent again to the coordinator.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.held.is_empty() || !self.scripts.is_empty()
    }

    pub(crate) fn free_buffers(&mut self) {
        self.held.shrink_to_fit();
        self.refused.shrink_to_fit();
    }
}

fn calls_of(request: &ClientRequest) -> impl Iterator<Item = ScriptCall<'_>> {
    let commands = match &request.body {
        ForwardBody::Write(Op::Run(run)) => &run.commands[..],
        _ => &[],
    };
    commands.iter().filter_map(|command| ScriptCall::of(command))
}

fn scripts_of(request: &ClientRequest) -> impl Iterator<Item = ScriptName> {
    calls_of(request).map(|call| (call.digest.clone(), call.function.cloned()))
}

/// The same script request, addressed to the coordinator.
fn for_coordinator(request: ClientRequest) -> ClientRequest {
    let ForwardBody::Write(Op::Run(run)) = request.body else {
        unreachable!("only scripts of database 0 leave their slot")
    };
    ClientRequest {
        target: Target::Slot(COORDINATOR_SLOT),
        body: CrossShard::of(request.stream, 0, *run).into_body(true),
        mode: RouteMode::Proxy,
        ..request
    }
}
