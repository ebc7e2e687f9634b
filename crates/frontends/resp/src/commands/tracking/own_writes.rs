//! Invalidates a client's cache together with the reply to its own cross-shard write (E8).
//!
//! The coordinator replies one commit before the shards apply the write and report its keys. In between, the client
//! would read the old values from its cache. So the session (a connection's state) invalidates every key that the write
//! may change, which can be more than it does change.
//!
//! Codes such as E8 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::commands;
use quorate_model_redis::scripts::{ScriptCall, ScriptMode};
use quorate_proto::{ForwardBody, Op, Run, Work};
use quorate_store::RequestId;

use super::Invalidation;
use crate::connection::{ClientContext, ClientSession};

/// A write of more keys drops the whole cache.
const KEYS_MAX: usize = 1024;

impl ClientSession {
    /// Queues the invalidation for a request that was just made, or that its shard has returned for the coordinator, if
    /// it is a cross-shard write.
    #[cold]
    pub(crate) fn invalidate_own_write(&mut self, id: RequestId, ctx: &ClientContext<'_>) {
        if !self.tracks() || self.skips_own_writes() {
            return;
        }
        let sent = ctx.requests.iter().rfind(|request| request.id == id);
        let Some(request) = sent.or_else(|| self.pipeline.held_request(id)) else {
            return;
        };
        let changed = match &request.body {
            ForwardBody::Write(Op::CrossShard(cross_shard)) => match &cross_shard.work {
                Work::Run { run, .. } => changed_by(run),
                work => Some(Invalidation::Keys(work.keys().cloned().collect())),
            },
            ForwardBody::Write(Op::Run(run)) if self.pipeline.is_known_to_leave(request) => changed_by(run),
            _ => None,
        };
        match changed {
            None => {}
            Some(Invalidation::Keys(keys)) => self.invalidate_own_keys(Some(&keys), ctx),
            Some(_) => self.invalidate_own_keys(None, ctx),
        }
    }

    /// Queues the invalidation for keys that the connection may have written through the coordinator; `None` for all.
    pub(crate) fn invalidate_own_keys(&mut self, keys: Option<&[Bytes]>, ctx: &ClientContext<'_>) {
        if !self.tracks() || self.skips_own_writes() || keys.is_some_and(<[Bytes]>::is_empty) {
            return;
        }
        let keys = keys.filter(|keys| keys.len() <= KEYS_MAX);
        if let Some(invalidation) = self.choose_invalidation(keys, &ctx.node.access) {
            self.hold_invalidation(invalidation);
        }
    }
}

/// What a cross-shard request may change. `None` if it writes nothing.
fn changed_by(run: &Run) -> Option<Invalidation> {
    let mut writes = false;
    for command in &run.commands {
        match (
            ScriptCall::of(command),
            command.first().and_then(|name| commands::find(name)),
        ) {
            // A script need not declare the keys that it writes.
            (Some(call), _) if call.mode == ScriptMode::Run => return Some(Invalidation::All),
            (None, Some(spec)) if spec.replaces_databases => return Some(Invalidation::All),
            (None, Some(spec)) => writes |= spec.writes,
            _ => {}
        }
    }
    writes.then(|| Invalidation::Keys(run.keys.clone()))
}
