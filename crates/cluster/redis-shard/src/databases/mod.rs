//! Moves one of the databases 1 to 15 to a shard of its own (rules I).
//!
//! | file | contents |
//! | --- | --- |
//! | `copying` | copies its rows, on every replica |
//! | `commands` | what the move means for a command |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod commands;
pub(crate) mod copying;
