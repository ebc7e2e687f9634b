//! What a connection has learned about its Lua scripts, in order to route and pipeline them.
//!
//! A script *leaves* its slot if it uses keys of another. Its shard then returns it, and it goes to the coordinator of
//! cross-shard transactions; later calls go there at once. A script *stays* if its text proves that it cannot leave.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::request::{Request, ScriptCall, View};

use super::declared_keys::uses_only_declared_keys;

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
    pub(super) fn leaves(&self, request: &Request) -> bool {
        !self.leaving.is_empty()
            && request.scripts().any(|call| {
                self.leaving
                    .contains(&(call.digest.clone(), call.function.cloned()))
            })
    }

    /// Records that a shard has returned this request.
    pub(super) fn has_left(&mut self, request: &Request) {
        // Copied, because a slice would keep the connection's input in memory.
        let copy = |name: &Bytes| Bytes::copy_from_slice(name);
        let calls = request.scripts().take(SCRIPTS_MAX - self.leaving.len());
        self.leaving
            .extend(calls.map(|call| (copy(call.digest), call.function.map(copy))));
    }

    /// Whether the texts of this request's scripts prove that they stay in its slot.
    pub(super) fn stays(&mut self, request: &Request) -> bool {
        // Outside database 0 it is not keys that make a request leave, but databases.
        request.database() == 0 && request.scripts().all(|call| self.uses_declared_keys(&call))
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
