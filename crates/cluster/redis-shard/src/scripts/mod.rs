//! Lua scripts and functions at a shard's leader (rules X). The leader runs the waiting scripts together, as a *round*, on
//! another thread, and proposes their effects.
//!
//! | file | contents |
//! | --- | --- |
//! | `queue` | the scripts that run or are next, and the requests after them |
//! | `scheduling` | begins rounds, and turns their results into proposals |
//! | `run_round`, `tasks` | executes a round; the work that the server or the simulator is given for that |
//! | `overlay` | the rows of unapplied entries, which scripts see |
//! | `read_only` | read-only scripts, which need no round |
//! | `code_cache`, `function_leases` | a node's cache of scripts and functions, and what keeps it current |
//! | `missing_code` | adds their code to the calls that are under way when a database moves |
//! | `gathered_rest` | since when the rest of a pipeline has waited for its round |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod code_cache;
pub(crate) mod function_leases;
pub(crate) mod gathered_rest;
pub(crate) mod missing_code;
pub(crate) mod overlay;
pub(crate) mod queue;
pub(crate) mod read_only;
pub(crate) mod run_round;
pub(crate) mod scheduling;
pub(crate) mod tasks;
