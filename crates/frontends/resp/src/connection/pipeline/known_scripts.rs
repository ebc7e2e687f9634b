//! What a connection has learned about its scripts: which ones leave their slot, and which ones cannot.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::scripts::ScriptCall;
use quorate_store::ClientRequest;

use super::declared_keys::uses_only_declared_keys;
use super::footprint::run_of;

/// The most scripts in each of the two tables.
const SCRIPTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct KnownScripts {
    /// The scripts that have left their slot before. Later calls go straight to the coordinator.
    leaving: BTreeSet<ScriptName>,
    /// By digest, whether a script provably uses only its declared keys.
    examined: BTreeMap<Bytes, bool>,
}

/// The digest of a script, or that of a library with the name of a function.
type ScriptName = (Bytes, Option<Bytes>);

impl KnownScripts {
    /// Whether a script of this request has left its slot before.
    pub(super) fn leaves(&self, request: &ClientRequest) -> bool {
        !self.leaving.is_empty()
            && calls_of(request).any(|call| {
                self.leaving
                    .contains(&(call.digest.clone(), call.function.cloned()))
            })
    }

    /// Records that a shard has returned this request.
    pub(super) fn has_left(&mut self, request: &ClientRequest) {
        // Copied, because a slice would keep the connection's input in memory.
        let copy = |name: &Bytes| Bytes::copy_from_slice(name);
        let calls = calls_of(request).take(SCRIPTS_MAX - self.leaving.len());
        self.leaving
            .extend(calls.map(|call| (copy(call.digest), call.function.map(copy))));
    }

    /// Whether the texts of this request's scripts prove that they stay in its slot.
    pub(super) fn stays(&mut self, request: &ClientRequest) -> bool {
        // Outside database 0 it is not keys that make a request leave, but databases.
        run_of(&request.body).is_some_and(|(database, _)| database == 0)
            && calls_of(request).all(|call| self.uses_declared_keys(&call))
    }

    fn uses_declared_keys(&mut self, call: &ScriptCall<'_>) -> bool {
        // A function gets its keys as a parameter, which the proof does not follow.
        let (Some(source), None) = (call.source, call.function) else {
            return false;
        };
        if let Some(known) = self.examined.get(call.digest) {
            return *known;
        }
        if self.examined.len() >= SCRIPTS_MAX {
            self.examined.clear();
        }
        let is_proved = uses_only_declared_keys(source);
        self.examined
            .insert(Bytes::copy_from_slice(call.digest), is_proved);
        is_proved
    }
}

fn calls_of(request: &ClientRequest) -> impl Iterator<Item = ScriptCall<'_>> {
    let commands = run_of(&request.body)
        .into_iter()
        .flat_map(|(_, run)| &run.commands);
    commands.filter_map(|command| ScriptCall::of(command))
}
