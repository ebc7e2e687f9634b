//! Mutation testing: deliberate bugs that the tests must catch, to show that the tests can fail.
//!
//! The production code contains no mutants. The [`table`] lists the text that each one replaces. [`copy`] writes a copy
//! of the sources in which any of them can be switched on, and `examples/search` is built there to run the test suites.
//! `docs/internals/mutants.md` explains how to run and add mutants.

pub mod copy;
pub mod options;
pub mod table;
