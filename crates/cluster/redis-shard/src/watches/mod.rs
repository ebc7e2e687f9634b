//! WATCH at a shard's leader (rules V).
//!
//! | file | contents |
//! | --- | --- |
//! | `table` | when the table of watched keys can be trusted, and how its size is bounded |
//! | `handover` | passes it on when the keys get another leader |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod handover;
pub(crate) mod table;
