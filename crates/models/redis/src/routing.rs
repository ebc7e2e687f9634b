//! Finds the slot that a request is routed by, and the keys that it names. An `Address` is a position in any of the
//! cluster's key spaces; for Redis it is a slot.

pub use quorate_proto::addressing::{
    has_several_slots, key_of_query, keys_of_query, longest_key, slot_of_op, slot_of_query, slots_of_op,
    slots_of_query, slots_of_run,
};
use quorate_proto::{ForwardBody, Op, Query};
use quorate_request::Address;

/// The address that a write was routed by; `None` for one on the whole shard.
#[inline]
#[must_use]
pub fn address_of_op(op: &Op) -> Option<Address> {
    slot_of_op(op).map(Address::from_slot)
}

/// The address that a read was routed by; `None` for one on the whole shard.
#[inline]
#[must_use]
pub fn address_of_query(query: &Query) -> Option<Address> {
    slot_of_query(query).map(Address::from_slot)
}

/// The address that a request was routed by; `None` for one on the whole shard.
#[must_use]
pub fn address_of_body(body: &ForwardBody) -> Option<Address> {
    match body {
        ForwardBody::Write(op) => address_of_op(op),
        ForwardBody::Read(query) => address_of_query(query),
        ForwardBody::Manage(_) => None,
    }
}
