//! Numbers and glob patterns, parsed and printed the way Redis does it.

pub(crate) mod decimal;
pub(crate) mod glob;
pub(crate) mod integer;
pub(crate) mod murmur;
