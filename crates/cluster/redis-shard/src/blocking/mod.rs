//! Blocking commands, such as BLPOP and XREAD (rules W).
//!
//! | file | contents |
//! | --- | --- |
//! | `client` | a blocked client, at its own node |
//! | `waits` | the leader's table of blocked clients |
//! | `waking`, `dry_run` | decides which of them to wake |
//! | `reservations` | keeps an element for a client between its wake-up and its pop |
//! | `ready_keys`, `readiness` | the keys whose blocked clients must be served first |
//! | `yielding`, `yield_queue` | makes other commands on those keys wait for that |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod client;
pub(crate) mod dry_run;
pub(crate) mod readiness;
pub(crate) mod ready_keys;
pub(crate) mod reservations;
pub(crate) mod waits;
pub(crate) mod waking;
pub(crate) mod yield_queue;
pub(crate) mod yielding;
