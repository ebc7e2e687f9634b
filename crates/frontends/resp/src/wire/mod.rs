//! Redis's wire protocol, RESP: parses requests and encodes replies, and knows nothing of their meaning.
//!
//! [`Parser`] cuts requests (arrays of bulk strings, or inline lines) out of an input buffer as they arrive. It keeps
//! its position between calls, so a large value that comes in thousands of pieces is read only once. Arguments are
//! slices of the input, not copies, and no memory is reserved for a length that was only announced. A request that is
//! too large is read to its end and discarded, so that its client gets an error reply.
//!
//! [`Writer`] encodes replies as RESP2 or RESP3. [`RespValue`] is a reply as a tree, for the few that are easier to
//! build than to write.

mod inline;
mod parse;
mod skip;
mod value;
mod write;

pub use inline::split_line;
pub use parse::UNAUTHENTICATED_BYTES_MAX;
pub(crate) use parse::parse_i64;
pub use parse::{Args, Limits, Parser, ProtocolError};
pub use value::RespValue;
pub(crate) use write::encoded;
pub use write::{Protocol, Writer};
