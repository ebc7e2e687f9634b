//! The encoding of rows (the engine's key-value pairs). `docs/internals/formats-engine.md` has diagrams.

pub(crate) mod key;
pub(crate) mod layout;
pub(crate) mod record;
