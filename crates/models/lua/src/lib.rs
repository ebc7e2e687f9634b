//! Redis's environment for Lua scripts.
//!
//! `docs/internals/lua.md` describes the sandbox, the limits and the differences from Redis.

mod arguments;
mod budget;
mod convert;
mod functions;
mod interpreter;
mod library;
mod pool;
mod raise;
mod sandbox;
mod shebang;
mod text;
mod vm;

use bytes::Bytes;

pub use crate::interpreter::Interpreter;
pub use crate::pool::{MemoryPool, Share};

/// `redis.acl_check_cmd` calls a command with this word before it. The reply is 1 if the script's user may run it, and else 0.
pub const MAY_RUN: &str = "may run";

/// SHA-1 as 40 lower-case hex digits.
#[must_use]
pub fn digest(source: &[u8]) -> Bytes {
    sha1_smol::Sha1::from(source).digest().to_string().into()
}

/// A script and what it is given.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// The [`digest`] of the source.
    pub digest: &'a [u8],
    /// The text.
    pub source: &'a [u8],
    /// `KEYS`.
    pub keys: &'a [Bytes],
    /// `ARGV`.
    pub args: &'a [Bytes],
    /// Where `math.random` starts.
    pub seed: u64,
}

/// What a first line `#!lua flags=...` says.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct Flags {
    /// There is such a line.
    pub has_shebang: bool,
    /// The script promises not to write.
    pub no_writes: bool,
}

/// Why a script was ended from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutOff {
    /// `must_stop` said so.
    Stopped,
    /// It needed more memory than it may have.
    Memory,
    /// Other scripts have taken the memory of its [`MemoryPool`].
    PoolEmpty,
    /// A command gave no reply.
    ByHost,
    /// Its reply would be longer than 64 MiB.
    ReplyTooLong,
}
