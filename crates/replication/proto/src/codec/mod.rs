//! The bytes of every type of this crate.
//!
//! Most types are declared with [`wire!`](declare), which writes the code. By hand are the head of a log entry
//! (`command.rs`), the flags of a SET (`set.rs`), a node's roles (`roles.rs`) and the rows of the session table
//! (`session.rs`).
//!
//! Conventions, the same everywhere ([`forms`]): a number is a varint (LEB128, shortest form only), except times and
//! others that are large anyway, which are little-endian and have a fixed size; byte strings and lists begin with their
//! length as a varint; an enum begins with a byte that says which variant it is; an option is a byte 0 or 1 and the value.
//! Every value has exactly one form, so what decodes encodes to the same bytes again.
//!
//! Two places carry versions: what is stored begins with a version byte; what only travels is covered by the version that
//! the peers' handshake agrees on.

mod declare;
mod error;
mod forms;
#[cfg(test)]
pub(crate) mod page;
mod raft;
mod reader;
mod span;

pub(crate) use declare::{Usual, Wire, least, only, wire};
pub use error::{DecodeError, DecodeProblem};
pub(crate) use forms::{AtMost, Fixed, bytes_len, ids, put_bytes, put_list, put_varint, varint_len};
#[cfg(test)]
pub(crate) use page::Page;
pub(crate) use reader::Reader;
