//! Keeps pipelined scripts in order when one of them turns out to need the cross-shard coordinator (Q3).
//!
//! The scripts of a pipeline share a *chain* id. Once one is sent back for leaving its slot, the leader also sends back
//! the later scripts of that chain, so that they cannot overtake it.
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis::scripts::chain_of;
use quorate_proto::Op;

/// At least this many chains are remembered. If one is forgotten too early, the client's node refuses the script that
/// was overtaken.
const KEPT_MIN: usize = 1 << 14;

#[derive(Default)]
pub(super) struct BrokenChains {
    newer: BTreeSet<u64>,
    older: BTreeSet<u64>,
}

impl BrokenChains {
    pub(super) fn add(&mut self, left: &Op) {
        if self.newer.len() >= KEPT_MIN {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.extend(chain_of(left));
    }

    pub(super) fn has(&self, op: &Op) -> bool {
        chain_of(op).is_some_and(|chain| self.newer.contains(&chain) || self.older.contains(&chain))
    }
}
