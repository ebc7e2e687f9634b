//! No call of any model allocates much more than its budget, however large the data is (A13, A14).
//!
//! The calls are derived from the tables of commands, so a new command needs no case here. They run on data of five times a shrunken
//! budget, and the allocator measures their peak. With `--nocapture` the large ones are printed.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

#![allow(clippy::unwrap_used, reason = "an error is a failed test, in helpers too")]

mod disk;
mod entry;
mod etcd;
mod redis;
mod requests;
mod subjects;
