//! Deliberate bugs, which the tests must catch: tests that cannot fail prove nothing.
//!
//! The production code holds none of them. The [`table`] says for each which text of which file it replaces; [`copy`]
//! writes a copy of the sources in which all can be switched on; `examples/search` is built there and runs the suites.
//! `docs/internals/mutants.md` says how to run and add them.

pub mod copy;
pub mod options;
pub mod table;
