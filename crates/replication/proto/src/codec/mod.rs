//! The binary encoding of all types in this crate.
//!
//! Most types are declared with [`wire!`](declare), which generates the code. Handwritten are the header of a log entry
//! (`command.rs`), the flags of a SET (`set.rs`), a node's roles (`roles.rs`) and the rows of the session table
//! (`session.rs`).
//!
//! The conventions are the same everywhere ([`encodings`]):
//!
//! - A number is a varint (LEB128, minimal length only). Times and other numbers that are large anyway are fixed-size
//!   little-endian.
//! - Byte strings and lists begin with their length as a varint.
//! - An enum begins with a tag byte, and an option with a byte 0 or 1.
//! - Encodings are canonical: whatever decodes, encodes to the same bytes again.
//!
//! Stored values begin with a version byte. Messages do not: the peers' handshake agrees on a protocol version.

mod added;
mod declare;
mod encodings;
mod error;
#[cfg(test)]
pub(crate) mod page;
mod raft;
mod reader;
mod sink;
mod span;

pub use self::reader::number_at;
pub(crate) use added::Added;
pub(crate) use declare::{Usual, Wire, least, only, wire};
pub(crate) use encodings::{AtMost, Fixed, bytes_len, ids, put_bytes, put_list, put_varint, varint_len};
pub use error::{DecodeError, DecodeProblem};
#[cfg(test)]
pub(crate) use page::Page;
pub(crate) use reader::Reader;
pub use sink::LeftOut;
pub(crate) use sink::{Sharing, Sink};
