//! Ties a sharded subscription to the owner of its slot, in cluster mode (E14).
//!
//! Any node could deliver a sharded channel's messages. But a cluster client subscribes again wherever the slot map moves
//! the slot, and expects the former owner to end the old subscription, as in Redis Cluster. Otherwise it gets each message
//! twice. So SSUBSCRIBE is served only by the nodes that the map lists for the slot, and the subscription ends with an
//! unsolicited `sunsubscribe` when the slot gets another owner.
//!
//! Codes such as E14 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::slot_of;
use quorate_storage::StoreId;
use quorate_store::RouteMode;

use crate::commands::pubsub::Subscriptions;
use crate::connection::NodeView;
use crate::connection::routing::Routing;
use crate::failure::{Failure, Text};
use crate::wire::Args;

/// The owner of the slot of an SSUBSCRIBE's channels, or `None` if the connection's subscriptions do not depend on it.
///
/// # Errors
///
/// The error reply, if the channels have several slots, or the client is to ask another node.
pub(crate) fn owner_for(routing: &Routing, node: &NodeView, args: &Args) -> Result<Option<StoreId>, Text> {
    if routing.mode == RouteMode::Proxy || routing.is_direct {
        return Ok(None);
    }
    let slot = slot_of(args.get(1));
    if args.iter().skip(2).any(|name| slot_of(name) != slot) {
        return Err(Failure::CrossSlot.to_string().into());
    }
    // During an election the map names any node, so the client is right to come here.
    let Some((route, leader)) = node.route_of(slot).and_then(|route| Some((route, route.leader?))) else {
        return Ok(Some(node.store));
    };
    let is_replica = route.stores.contains(&node.store) && node.covered(RouteMode::Redirect).next().is_none();
    if leader == node.store || is_replica {
        Ok(Some(leader))
    } else {
        Err(node.moved_error(slot, leader, false))
    }
}

/// The subscribed channels whose slots have got another owner.
pub(crate) fn moved(subscriptions: &Subscriptions, node: &NodeView) -> Vec<Bytes> {
    let leader_of = |name: &[u8]| node.route_of(slot_of(name))?.leader;
    let owners = subscriptions.owners();
    let moved = owners.filter(|(name, owner)| leader_of(name).is_some_and(|leader| leader != *owner));
    moved.map(|(name, _)| name.clone()).collect()
}
