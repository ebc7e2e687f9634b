//! The whole-cluster scenarios of docs/internals/scenarios.md, on virtual time. A *row* is one scenario of that page.
//!
//! By default each row runs a seed or two. `QUORATE_SEEDS=full` runs as many as `support` says, a number runs
//! so many, and `QUORATE_SEED` runs one. A failure names the row, the seed and the command that runs it again.
//!
//! ```text
//! QUORATE_SEEDS=full cargo test --release -p quorate-sim --test sim lab::
//! ```
//!
//! Appends of rows K are sent under a session until they are answered, so that each is there exactly once and in
//! order; of one whose client gave up, that it is there at most once.

/// A test for each row: it runs a function with the seed and what else the row says.
macro_rules! rows {
    ($of:ident: $($name:ident($($with:expr),*);)*) => {
        $(#[test]
        fn $name() {
            crate::lab::support::row(stringify!($name), crate::lab::support::CLUSTER_SEEDS, |seed| $of(seed, $($with),*));
        })*
    };
}

mod archives;
mod bugs;
mod controller;
mod controllers;
mod databases;
mod etcd_clients;
mod etcd_key_spaces;
mod etcd_leases;
mod example_model;
mod generic;
mod group_bytes;
mod group_changes;
mod group_clients;
mod group_failures;
mod groups;
mod identities;
mod key_spaces;
mod kv;
mod left_behind;
mod locks;
mod lost_majority;
mod many_keys;
mod merges;
mod moves;
mod one_phase;
mod recovery;
mod repairs;
mod schedulers;
mod sessions;
mod splits;
mod stores;
mod support;
mod usage;
mod versions;
mod zones;
