//! Describes a request as a `Demand`, from which admission control estimates its cost (`pending/cost.rs`). A demand has a
//! *kind*, a hash that similar requests share, so that their measured costs can be reused, and a first guess at the work.
//!
//! Work is counted in *rows*, the engine's key-value pairs. A request has Redis's `commands`, or a `call` on ordered keys,
//! or is an operation that is already parsed, such as a SET.

use std::hash::{Hash as _, Hasher};
use std::mem::discriminant;

use quorate_proto::addressing::cross_shard;
use quorate_proto::properties::item_count;
use quorate_proto::{ForwardBody, Op};
use quorate_storage::engine::View;
use rustc_hash::FxHasher;

use super::registry::Models;
use crate::pending::cost::Demand;
use crate::records::descriptor::Descriptor;

/// A request that works on whole values reads their rows and writes as many.
pub const WORK_PER_ROW: u64 = 2;

/// The demand of a request that is charged to its client: a write, or a transaction at its coordinator. `view` is the
/// applied state, and must not wait for the disk.
#[inline]
pub(crate) fn of_body(
    models: Models,
    view: &dyn View,
    shard: &Descriptor,
    body: &ForwardBody,
) -> Option<Demand> {
    match (cross_shard(body), body) {
        (Some(request), _) => Some(models.redis.demand_of_transaction(request)),
        (None, ForwardBody::Write(op)) => Some(of_write(models, view, shard, op)),
        (None, ForwardBody::Read(_) | ForwardBody::Manage(_)) => None,
    }
}

#[inline]
pub(crate) fn of_write(models: Models, view: &dyn View, shard: &Descriptor, op: &Op) -> Demand {
    if op.commands().is_some() {
        return models.redis.demand_of_commands(view, shard, op);
    }
    let mut kind = FxHasher::default();
    let items = match op.call() {
        Some(call) => {
            call.hash_kind(&mut kind);
            call.keys().count()
        }
        None => item_count(op),
    };
    discriminant(op).hash(&mut kind);
    Demand::of_size(kind, items as u64, op.bytes())
}

impl Demand {
    /// The demand of a request with `size` keys, words or rows. Each doubling of the size begins a new kind. So a key that
    /// grows, or a pipeline that turns to larger keys, is guessed at anew before it is measured.
    #[inline]
    pub fn of_size(mut kind: impl Hasher, size: u64, bytes: usize) -> Self {
        kind.write_u32(size.leading_zeros());
        Self {
            kind: kind.finish() as u32,
            guessed_rows: WORK_PER_ROW * size,
            rows_min: 0,
            bytes,
        }
    }
}
