//! Asks the Redis model's router where an encoded request runs, and gives the request the form for that destination.
//!
//! Only the body changes. The request keeps its session and its target, and so its place among those of its connection.
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

use quorate_model_redis as kv;
use quorate_model_redis::request::router::{self, Allowed, Conditions, NoShardMap, ShardMap};
use quorate_model_redis::request::wire::{self, BodyView};
use quorate_model_redis::request::{ScriptMode, View};
use quorate_proto::{COORDINATOR_SLOT, CoordinatorReason, Destination, ForwardBody, Op, Unsplittable};

use crate::api::{ClientRequest, RouteMode, Target};

/// What a worker knows when it sends a request that its connection has addressed to the coordinators.
pub(crate) struct Attempt<'a, F> {
    pub(crate) cluster_version: u16,
    /// Tells the shards of slots apart.
    pub(crate) shard_of: F,
    /// Whether the request would keep its order at a shard.
    pub(crate) may_try_shard: bool,
    /// The numbers of the coordinators that can be reached.
    pub(crate) coordinators: &'a [u8],
    /// The only coordinator that the request may use, if the choice is not free.
    pub(crate) required_coordinator: Option<u8>,
}

impl<S: PartialEq, F: Fn(u16) -> Option<S>> Attempt<'_, F> {
    /// The destination of this attempt. `None` if the request has only one form, so that there is nothing to choose.
    pub(crate) fn route(&self, body: &ForwardBody) -> Option<Destination> {
        let allowed = if self.may_try_shard {
            Allowed::Any
        } else {
            Allowed::Coordinator
        };
        let conditions = Conditions {
            coordinator: self.required_coordinator,
            ..Conditions::new(self.cluster_version, allowed)
        };
        router::route(&BodyView::of(body)?, self, conditions).ok()
    }
}

impl<S: PartialEq, F: Fn(u16) -> Option<S>> ShardMap for Attempt<'_, F> {
    fn is_one_shard(&self, slots: impl Iterator<Item = u16>) -> bool {
        let mut shards = slots.map(&self.shard_of);
        let first = shards.next().flatten();
        first.is_some() && shards.all(|shard| shard == first)
    }

    fn coordinators(&self) -> &[u8] {
        self.coordinators
    }
}

/// The next destination of a request that was returned. `None` if the store cannot send it anywhere else.
///
/// A connection that has foreseen the refusal reroutes the request itself, because it must reorder its pipeline (Q3). It
/// cannot foresee that the store tries a shard in place of a coordinator, or that a database moves.
pub(crate) fn after_refusal(
    request: &ClientRequest,
    reason: CoordinatorReason,
    cluster_version: u16,
) -> Option<Destination> {
    let is_unforeseen = request.target == Target::Slot(COORDINATOR_SLOT)
        || reason == CoordinatorReason::StoredCode
        || expects_one_shard(&request.body);
    let allowed = if is_unforeseen {
        Allowed::Any
    } else {
        Allowed::OneSlot
    };
    let conditions = Conditions {
        last_refusal: Some(reason),
        ..Conditions::new(cluster_version, allowed)
    };
    router::route(&BodyView::of(&request.body)?, &NoShardMap, conditions).ok()
}

/// Gives a request the form for a destination that the router has chosen.
pub(crate) fn readdress(request: &mut ClientRequest, destination: Destination) {
    wire::readdress(&mut request.body, destination, request.stream);
    // A redirect would name the slot of the request's target, which this destination does not have.
    request.mode = RouteMode::Proxy;
}

/// Why a request was returned by a store that gives no reasons.
pub(crate) fn legacy_reason(body: &ForwardBody) -> CoordinatorReason {
    wire::legacy_reason(body)
}

/// Whether a write has a script that was sent on the assumption that the databases 1 to 15 are all in one shard.
pub(crate) fn expects_one_shard(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Write(Op::RunIn(_)))
        && BodyView::of(body).is_some_and(|request| {
            request
                .scripts()
                .any(|call| call.mode == ScriptMode::Run && !call.may_cross())
        })
}

/// Whether a request has the form for a coordinator.
#[inline]
pub(crate) fn is_for_coordinator(body: &ForwardBody) -> bool {
    wire::cross_shard(body).is_some()
}

/// The slot of the shard or coordinator for which a request has its present form.
pub(crate) fn addressed_slot(body: &ForwardBody) -> u16 {
    let number = wire::cross_shard(body).map_or(0, |request| request.coordinator);
    kv::address_of_body(body).map_or(Unsplittable::coordinator(number).slot(), |address| address.slot())
}
