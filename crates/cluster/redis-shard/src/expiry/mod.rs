//! Active expiry and garbage collection at a shard's leader (rules T).
//!
//! | file | contents |
//! | --- | --- |
//! | `sweeps` | finds expired keys and deleted collections, and proposes their removal |
//! | `state` | what the leader remembers between sweeps |
//! | `pace` | how much it removes at a time |
//! | `idle` | how long the shard may hibernate before it has such work |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod idle;
pub(crate) mod pace;
pub(crate) mod state;
pub(crate) mod sweeps;
