//! The tests of the ordered model. Names such as `tx_18` are those of `docs/internals/scenarios.md`.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod assertions;
mod borders;
mod collection;
mod differential;
mod harness;
mod limits;
mod one_phase;
mod optimistic;
mod pessimistic;
mod pushing;
mod raw;
mod reads;
mod recovery;
mod rows;
