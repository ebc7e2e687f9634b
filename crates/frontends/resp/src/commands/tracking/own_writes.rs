//! Invalidates a client's cache together with the reply to its own cross-shard write (E8).
//!
//! The coordinator replies one commit before the shards apply the write and report its keys. In between, the client
//! would read the old values from its cache. So the session (a connection's state) invalidates every key that the write
//! may change, which can be more than it does change.
//!
//! Codes such as E8 name rules in `docs/internals/rules.md`.

use quorate_model_redis::request::wire::{self, BodyView};
use quorate_model_redis::request::{Scope, ScriptMode, View};
use quorate_proto::ForwardBody;

use super::Invalidation;

/// A write of more keys drops the whole cache.
pub(crate) const KEYS_MAX: usize = 1024;

/// Like [`changed_by`], for an encoded request. `None` if it goes to a shard.
pub(crate) fn changed_by_body(body: &ForwardBody) -> Option<Invalidation> {
    wire::cross_shard(body)?;
    changed_by(&BodyView::of(body)?)
}

/// What a cross-shard request may change. `None` if it writes nothing.
pub(crate) fn changed_by(request: &impl View) -> Option<Invalidation> {
    if !request.access().writes() {
        return None;
    }
    let mut writes = request.scope() == Scope::EachKey;
    for step in request.steps() {
        match (step.script(), step.spec()) {
            // A script need not declare the keys that it writes.
            (Some(call), _) if call.mode == ScriptMode::Run => return Some(Invalidation::All),
            (_, Some(spec)) if spec.replaces_databases => return Some(Invalidation::All),
            (_, Some(spec)) => writes |= spec.writes,
            _ => {}
        }
    }
    writes.then(|| Invalidation::Keys(request.keys().cloned().collect()))
}
