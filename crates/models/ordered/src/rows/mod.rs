//! The bytes of rows. `docs/internals/formats-engine.md` draws them.

pub(crate) mod key;
pub(crate) mod layout;
pub(crate) mod record;
